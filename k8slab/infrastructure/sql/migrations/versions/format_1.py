"""Format 1: the objects, and the row that counts their changes."""

import sqlalchemy as sa
from alembic import op

revision = "1"
down_revision = None


def upgrade() -> None:
    cluster = op.create_table(
        "k8slab_cluster",
        sa.Column("id", sa.Integer, primary_key=True, autoincrement=False),
        sa.Column("revision", sa.BigInteger, nullable=False),
        sa.Column("pruned", sa.BigInteger, nullable=False),
        sa.Column("term", sa.BigInteger, nullable=False),
    )
    op.bulk_insert(cluster, [{"id": 1, "revision": 0, "pruned": 0, "term": 0}])
    op.create_table(
        "k8slab_objects",
        sa.Column("kind", sa.Text, primary_key=True),
        sa.Column("namespace", sa.Text, primary_key=True),
        sa.Column("name", sa.Text, primary_key=True),
        sa.Column("version", sa.BigInteger, nullable=False),
        sa.Column("created", sa.BigInteger, nullable=False),
        sa.Column("body", sa.Text),
    )
    op.create_index("k8slab_objects_by_version", "k8slab_objects", ["version"])
