"""The tables, and the upgrade of a database to the current format."""

import threading
from pathlib import Path
from typing import Final

import sqlalchemy as sa
lazy from alembic import command
lazy from alembic.config import Config

from k8slab.domain.ports.object_store import NewerSchema
from k8slab.infrastructure.sql.session import Session

# The latest revision in migrations/versions. With this constant, opening a current database does not import Alembic.
FORMAT: Final = 4
VERSION_TABLE: Final = "k8slab_alembic_version"
# An arbitrary key for PostgreSQL's advisory lock.
_UPGRADE_LOCK_KEY: Final = 0x6B38736C6162
# Alembic keeps its context in module globals.
_ALEMBIC_LOCK: Final = threading.Lock()

METADATA: Final = sa.MetaData()
# One row. Every write updates it, which puts all writes in one order.
CLUSTER: Final = sa.Table(
    "k8slab_cluster",
    METADATA,
    sa.Column("id", sa.Integer, primary_key=True, autoincrement=False),
    sa.Column("revision", sa.BigInteger, nullable=False),  # the number of object writes so far
    sa.Column("pruned", sa.BigInteger, nullable=False),  # deletions up to this revision have no row
    sa.Column("term", sa.BigInteger, nullable=False),  # the fencing term
)
OBJECTS: Final = sa.Table(
    "k8slab_objects",
    METADATA,
    sa.Column("kind", sa.Text, primary_key=True),
    sa.Column("namespace", sa.Text, primary_key=True),
    sa.Column("name", sa.Text, primary_key=True),
    sa.Column("version", sa.BigInteger, nullable=False),  # the revision of the latest write
    sa.Column("created", sa.BigInteger, nullable=False),  # the revision of the first write
    sa.Column("body", sa.Text),  # JSON; NULL marks a deleted object, so that other processes learn of the deletion
    sa.Index("k8slab_objects_by_version", "version"),
)
_STORED_FORMAT: Final = sa.select(sa.column("version_num", sa.Text)).select_from(sa.table(VERSION_TABLE))
HAS_CURRENT_FORMAT: Final = _STORED_FORMAT.scalar_subquery() == sa.literal_column(f"'{FORMAT}'")


def upgrade(session: Session) -> None:
    """Create or upgrade the tables in one transaction. Raises NewerSchema if a later release wrote them."""
    if stored_format(session) == FORMAT:
        return
    with session.transaction():
        if session.is_postgresql:
            session.execute(sa.select(sa.func.pg_advisory_xact_lock(_UPGRADE_LOCK_KEY)))
        if stored_format(session) != FORMAT:  # another process may have been faster
            session.call(_run_migrations)


def stored_format(session: Session) -> int:
    """Return the format of the tables, or 0 if there are none. Raises NewerSchema."""
    if not session.call(lambda connection: sa.inspect(connection).has_table(VERSION_TABLE)):
        return 0
    found = ", ".join(revision for (revision,) in session.execute(_STORED_FORMAT)) or "0"
    if not found.isdecimal() or int(found) > FORMAT:
        raise NewerSchema(
            f"{session.url}: the database has schema version {found}, which is newer than version {FORMAT} of this "
            "k8slab. Upgrade k8slab, or use another database"
        )
    return int(found)


def _run_migrations(connection: sa.Connection) -> None:
    config = Config(attributes={"connection": connection, "version_table": VERSION_TABLE})
    config.set_main_option("script_location", str(Path(__file__).with_name("migrations")).replace("%", "%%"))
    with _ALEMBIC_LOCK:
        command.upgrade(config, "head")
