"""Hashes of code and data, by which a sweep decides whether a stored run is still valid."""

import functools
from collections.abc import Iterable
from importlib import metadata
from pathlib import Path
from typing import Any

import numpy as np

import k8slab
from k8slab._user_code import fingerprint
from k8slab.datasets import Cluster, Workload
from k8slab.domain.cluster.pod_spec import FEATURE_LABEL_PREFIX
from k8slab.experiments.runtime.run import Run
from k8slab.experiments.saved.ownership import checksum


class Fingerprinter(fingerprint.Fingerprinter):
    """Also hashes inputs and runs. `sources` collects the origins of the clusters and workloads among the values."""

    def __init__(self) -> None:
        super().__init__()
        self.sources: set[str] = set()

    def _parts(self, value: Any) -> Iterable[str]:
        # Each `content_hash` omits a few parts that a run can read.
        if isinstance(value, Workload):
            self.sources.add(value.source)
            omitted = value.manifest_limits, value._origin, value._workflow_files
            return [value.content_hash(), self.digest(omitted)]
        if isinstance(value, Cluster):
            self.sources.add(value.source)
            features = {key: column for key, column in value.labels.items() if key.startswith(FEATURE_LABEL_PREFIX)}
            limits = None if value.bound is None else value.bound.manifest_limits
            return [value.content_hash(), self.digest((features, limits))]
        return [self.digest(value.manifest())] if isinstance(value, Run) else super()._parts(value)


def package_digest() -> str:
    """Return a hash of k8slab's source and of NumPy's version, which determines the random numbers."""
    files = sorted(Path(k8slab.__file__).parent.rglob("*.py"))
    return fingerprint.hash_of([k8slab.__version__, np.__version__, *(file_digest(file) for file in files)])


def installed_packages() -> dict[str, str]:
    """Return a hash of each installed package, by name. It also changes if other code keeps the same version."""
    digests: dict[str, str] = {}
    for package in metadata.distributions():  # In the order of sys.path.
        # Scripts, whose paths begin with "..", contain the path of the environment.
        records = (package.read_text("RECORD") or "").splitlines()
        modules = sorted(line for line in records if ".py," in line and not line.startswith(".."))
        headers = package.metadata
        if "Name" in headers and "Version" in headers:  # An interrupted installation can leave neither.
            digests.setdefault(headers["Name"], fingerprint.hash_of([headers["Version"], *modules]))
    return digests


def file_digest(path: str | Path) -> str:
    """Return the hash of a file's content; empty if it cannot be read."""
    try:
        status = Path(path).stat()
        return _file_digest(Path(path), status.st_ino, status.st_size, status.st_ctime_ns)
    except OSError:
        return ""


@functools.lru_cache(maxsize=4096)
def _file_digest(path: Path, *_version: int) -> str:
    return checksum(path)[:32]
