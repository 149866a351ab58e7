"""Nodes and pods that are small enough to work out a run by hand."""

import pandas as pd

import k8slab


def nodes(count, **columns):
    """Return the nodes n0, n1, ..., by default with 4 cores each."""
    names = [f"n{number}" for number in range(count)]
    return k8slab.Cluster.from_frame(pd.DataFrame({"name": names, "cpu": 4, "memory": "8Gi", **columns}))


def pods(**columns):
    """Return a workload. A single value holds for all pods."""
    return k8slab.Workload.from_frame(pd.DataFrame({"memory": "1Gi", **columns}))
