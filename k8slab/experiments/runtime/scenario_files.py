"""Protect the files that a scenario names, even if an option replaces their key and they are not read."""

import os
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from k8slab.datasets.unread_inputs import protect_input
from k8slab.policies.python_file import names_python_file

# Only these keys can name a folder. Other text, such as a workload's name, may equal the name of a folder by chance.
_FOLDER_KEYS: Final = ("file", "kueue", "usage")


def protect_named_files(value: Any, folder: Path, key: str = "") -> None:
    """Keep results from replacing any file that is named in a scenario's table, or in the value of one of its keys."""
    if isinstance(value, Mapping):
        for name, item in value.items():
            protect_named_files(item, folder, name)
    elif isinstance(value, list):
        for item in value:
            protect_named_files(item, folder, key)
    elif isinstance(value, str):
        path = folder / (value.rpartition(":")[0] if names_python_file(value) else value)
        if key in _FOLDER_KEYS or os.path.isfile(path):
            protect_input(path)
