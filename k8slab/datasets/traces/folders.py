"""Traces that are folders of Parquet files: those of OpenDC and of the Workflow Trace Archive."""

from pathlib import Path
from typing import Final

from k8slab.errors import InputError

# Where a folder has its tasks. The first pattern that matches counts.
_TASK_FILES: Final = (
    "tasks.parquet",
    "meta.parquet",
    "trace/meta.parquet",
    "tasks/schema-1.0/*.parquet",
    "schema-1.0/*.parquet",
    "part.*.parquet",
)
_USAGE_FILES: Final = ("fragments.parquet", "trace.parquet")


def task_files(folder: Path) -> list[Path]:
    """Return the files that together list a folder's tasks. Raises InputError if it has none."""
    for pattern in _TASK_FILES:
        if files := sorted(folder.glob(pattern)):
            return files
    raise InputError(
        f"{folder} is a folder without a trace; expected tasks.parquet or meta.parquet of OpenDC, or "
        "tasks/schema-1.0/*.parquet of the Workflow Trace Archive. For another format, pass the file itself."
    )


def usage_files(tasks: Path) -> list[str]:
    """Return the names of the files of recorded usage beside OpenDC's table of tasks."""
    return [name for name in _USAGE_FILES if tasks.with_name(name).exists()]
