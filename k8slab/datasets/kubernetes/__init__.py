"""Read Kubernetes manifests and cluster dumps.

`pipeline` runs these stages and returns columns, which Cluster and Workload wrap:

1. `sources` decodes and parses files, folders and streams.
2. `dump` merges their objects into one set, and `spelling` checks field names.
3. `controllers` creates and deletes pods as the workload controllers would.
4. `admission` applies the API server's defaults to new pods.
5. `columns` builds the arrays.

Each stage records what it skips in a `report.Report`.
"""

from __future__ import annotations

import sys
from typing import Any

from k8slab.datasets.kubernetes.pipeline import Which as Which
from k8slab.datasets.kubernetes.sources import Source as Source

_ALIASES = {"cluster_from_kubernetes": "Cluster", "workload_from_kubernetes": "Workload"}


def __getattr__(name: str) -> Any:
    """Resolve the function names of release 0.1.0 to the class methods that replace them."""
    if name not in _ALIASES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(sys.modules["k8slab.datasets"], _ALIASES[name]).from_kubernetes
