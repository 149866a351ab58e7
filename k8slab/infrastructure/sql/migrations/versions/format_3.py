"""Format 3: the owners of cordons, and new fields of pod specs. The tables and the existing rows stay as they are.

The new version keeps earlier releases from opening the database, because they would drop what they do not know.
"""

revision = "3"
down_revision = "2"


def upgrade() -> None:
    """Change nothing."""
