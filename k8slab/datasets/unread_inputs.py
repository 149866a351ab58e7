"""Protect the inputs that a suite or scenario names, but that this run does not read."""

import os
from pathlib import Path
from typing import Final

from k8slab.datasets.kubernetes.sources import has_manifest_suffix
from k8slab.datasets.tables.storage import side_files
from k8slab.files.inputs import protect_file

_RESULT_DOCUMENTS: Final = frozenset({"manifest.json", "result.json"})


def protect_input(path: Path) -> None:
    """Keep results from replacing a file with its side files, or the manifests and Parquet traces in a folder."""
    if os.path.isfile(path):
        for file in (path, *side_files(path)):
            protect_file(file)
        return
    for parent, _, names in os.walk(path):
        # The result of an earlier run is no input, and this run may replace it.
        if _RESULT_DOCUMENTS.issubset(names):
            names = [name for name in names if name not in _RESULT_DOCUMENTS]
        for name in names:
            if has_manifest_suffix(name) or name.endswith(".parquet"):
                protect_file(Path(parent, name))
