"""An embedded snapshot of a small cluster, for trying what-if questions."""

import gzip
import json
from importlib import resources
from typing import Any


def example_snapshot() -> dict[str, Any]:
    """Return a snapshot of a generated cluster with 24 nodes in three zones.

    It was taken from a Kubernetes 1.34.3 control plane with imitated kubelets. It has 164 pods of Deployments,
    StatefulSets and DaemonSets, with zonal and local volumes, GPU claims and disruption budgets.

    Returns
    -------
    dict
        A List of Kubernetes objects, which every function that reads a dump accepts.

    Examples
    --------
    >>> sum(item["kind"] == "Node" for item in example_snapshot()["items"])
    24
    """
    content = resources.files(__package__).joinpath("example_snapshot.json.gz").read_bytes()
    snapshot: dict[str, Any] = json.loads(gzip.decompress(content))
    return snapshot
