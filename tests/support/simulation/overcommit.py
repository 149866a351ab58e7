"""Small clusters and tables of usage for the tests of overcommit."""

import pandas as pd

import k8slab


def nodes(count=1):
    """Return nodes n0, n1, ... with 4 cores and 8 GiB."""
    return k8slab.Cluster.from_frame({"node": [f"n{i}" for i in range(count)], "cpu": 4, "memory": "8Gi"})


def events(run, event):
    """Return the time in seconds and the pod, or else the node, of each event of a kind."""
    rows = run.frames.events[run.frames.events["event"] == event]
    return list(zip(rows["time_ns"] / 1e9, rows["pod"].fillna(rows["node"]), strict=True))


def memory_samples(**by_pod):
    """Return a table of usage from {time in seconds: GiB} by pod."""
    rows = [(pod, at, f"{gib}Gi") for pod, samples in by_pod.items() for at, gib in samples.items()]
    return pd.DataFrame(rows, columns=["pod", "time_s", "memory"])


def by_container(amounts, workload="web"):
    """Return a table of constant usage from (CPU, memory) by container."""
    rows = [(name, *pair) for name, pair in amounts.items()]
    return pd.DataFrame(rows, columns=["container", "cpu", "memory"]).assign(workload=workload)
