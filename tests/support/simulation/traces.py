"""Generated pod traces, and the state columns on which two runs are compared."""

from typing import Any

import numpy as np
from hypothesis import strategies as st

from k8slab.datasets import Workload
from k8slab.state import ClusterState


def columns(state: ClusterState) -> dict[str, list[Any]]:
    names = (
        "pod_alive",
        "pod_phase",
        "pod_node",
        "pod_last_node",
        "pod_started",
        "pod_runs_ns",
        "pod_ready_ns",
        "requested",
    )
    return {
        **{name: getattr(state, name).tolist() for name in names},
        **{name: column.tolist() for name, column in state.journal.columns().items()},
    }


def trace(rows: list[tuple[int, int, int, int]]) -> Workload:
    """Build a workload from (arrival, duration, cpu, priority). Simultaneous pods arrive in list order."""
    at, lasting, cpu, priority = (np.array(column) for column in zip(*rows, strict=True))
    requests = np.stack([cpu, np.full(len(rows), 100), np.ones(len(rows), dtype=np.int64)], axis=1)
    pods = Workload.of([f"p{i}" for i in range(len(rows))], requests, priority=priority)
    return pods.with_times(at, lasting)


PODS = st.tuples(st.integers(0, 40), st.integers(0, 25), st.sampled_from([100, 300, 500, 700]), st.integers(0, 1))
