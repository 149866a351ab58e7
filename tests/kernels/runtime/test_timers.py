"""The compiled timer heap against a sorted list."""

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from k8slab.domain.cluster.columns import NEVER
from k8slab.kernels.runtime.timers import completion_times
from k8slab.simulation.runtime.timers import Timers

DUE = st.lists(st.tuples(st.sampled_from([0, 1, 5, 5, 9, 40, NEVER]), st.integers(0, 9)), max_size=100)


@pytest.mark.long
@given(st.lists(st.tuples(DUE, st.sets(st.integers(0, 9)), st.sampled_from([0, 1, 5, 6, 50])), max_size=6))
def test_latest_timer_per_row_fires_in_time_then_row_order(rounds):
    timers, naive = Timers(), {}
    timers.extend(10)
    for come, cancelled, before_ns in rounds:
        timers.put(*np.array(come, dtype=np.int64).reshape(-1, 2).T.copy())
        timers.cancel(np.array([*cancelled], dtype=np.int64))
        naive |= {row: at for at, row in come} | dict.fromkeys(cancelled, NEVER)
        assert (NEVER if timers.next_ns is None else timers.next_ns) <= min(naive.values(), default=NEVER)
        due = sorted((at, row) for row, at in naive.items() if at < before_ns)
        assert list(zip(*timers.take_before(before_ns), strict=True)) == due
        naive = {row: at for row, at in naive.items() if at >= before_ns}
        assert timers.next_ns == min(set(naive.values()) - {NEVER}, default=None)


@given(st.lists(st.tuples(st.sampled_from([0, 7, NEVER]), st.sampled_from([0, 5, NEVER]), st.integers(-1, 1))))
def test_completion_time_is_start_plus_lifetime(pods):
    start, lifetime, node = np.array(pods, dtype=np.int64).reshape(-1, 3).T.copy()
    rows, found = np.arange(len(pods))[::-1].copy(), np.empty_like(start)
    completion_times(rows, start[rows], lifetime, node.astype(np.int32), found)
    assert found[::-1].tolist() == [min(at + span, NEVER) if on >= 0 else NEVER for at, span, on in pods]
