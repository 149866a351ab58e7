"""Whether the compiled loop has events left other than Kueue's timeouts, which can go on forever."""

from types import SimpleNamespace

import numpy as np
import pytest

from k8slab.domain.cluster.columns import NEVER
from k8slab.kernels.jobs.loop_state import ARRIVED, TIMERS
from k8slab.simulation.kueue.fast_forward import _has_events_ahead


@pytest.mark.parametrize(
    ("arrived", "running", "first_end_ns", "expected"),
    [(1, 0, NEVER, True), (2, 0, 5, False), (2, 1, NEVER - 1, True), (2, 1, NEVER, False)],
)
def test_pod_that_never_ends_is_no_event(arrived, running, first_end_ns, expected):
    state = SimpleNamespace(counts={ARRIVED: arrived, TIMERS: running}, timers=np.array([[first_end_ns]]))
    loop = SimpleNamespace(state=state, conditions=SimpleNamespace(arriving=np.arange(2)))
    assert _has_events_ahead(loop) is expected
