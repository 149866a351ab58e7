"""The script that Alembic runs. `schema.upgrade` passes it a connection with an open transaction."""

from alembic import context

if hasattr(context, "config"):  # False if the module is merely imported
    context.configure(**context.config.attributes)
    context.run_migrations()
