"""The ready pods of a workload along a journal that is written by hand."""

from types import SimpleNamespace

import numpy as np
import pytest

from k8slab.domain.ports import EVENT_TYPES
from k8slab.operations.what_if.findings.readiness import Readiness


def replay(*events, end=100):
    """Return (final, lowest, outages) after events (time, type, pod, value). Pods 0 to 2 take 10 to start."""
    rows = [(time, EVENT_TYPES.index(name), pod, value) for time, name, pod, value in events]
    journal = dict(zip(("time_ns", "verb", "pod_row", "value"), np.array(rows).T, strict=True))
    state = SimpleNamespace(
        journal=SimpleNamespace(columns=lambda copy: journal),
        pod_count=4,
        pod_owner=np.array([0, 0, 0, 1]),
        pod_startup_ns=np.full(4, 10),
    )
    names = ["web", "other"]
    workloads = SimpleNamespace(
        find_all=lambda wanted: [names.index(name) for name in wanted],
        spec=lambda owner: SimpleNamespace(name=names[owner]),
    )
    world = SimpleNamespace(state=state, workloads=workloads, clock=SimpleNamespace(now=lambda: end))
    found = Readiness(SimpleNamespace(world=world), [], ["web"])
    assert "other" not in found.final
    return found.final["web"], found.lowest.get("web"), found.outages["web"]


def bound(time, pod):
    return time, "BOUND", pod, 0


@pytest.mark.parametrize(
    ("events", "expected"),
    [
        ([bound(90, 0), bound(90, 3), bound(91, 1)], (1, None, 0)),
        ([bound(0, 0), bound(20, 1), (30, "LEAVING", 0, 0)], (1, 1, 0)),
        ([bound(0, 0), bound(20, 1), (29, "LEAVING", 0, 0)], (1, 0, 1)),
        ([bound(0, 0), (5, "UNBOUND", 0, 0)], (0, None, 0)),
        ([bound(0, 0), (20, "LEAVING", 0, 0), (30, "READY", 0, 30)], (0, 0, 1)),
        ([bound(0, 0), (20, "READY", 0, 20)], (1, None, 0)),
        ([bound(0, 0), (20, "READY", 0, 100)], (1, 0, 1)),
        ([bound(0, 0), (20, "RESTARTED", 0, 91)], (0, 0, 1)),
        ([bound(0, 0), (20, "UNBOUND", 0, 0), bound(20, 1), bound(20, 2), (40, "FINISHED", 1, 0)], (1, 0, 1)),
    ],
)
def test_pod_is_ready_from_the_end_of_its_startup_until_it_leaves(events, expected):
    assert replay(*events) == expected
