"""Alembic migrations. Never edit a released one: add a file to `versions`, and update `schema.FORMAT`."""
