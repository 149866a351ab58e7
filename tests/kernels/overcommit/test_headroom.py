"""The kernels of the headroom, against sums and maxima that are computed from scratch."""

import numpy as np
import pandas as pd
import pytest

from k8slab.kernels.overcommit import headroom
from k8slab.kernels.runtime.fast_forward_columns import ADDED, BOUND, ENDED, NO_HEADROOM, EventBuffer, HeadroomColumns
from k8slab.simulation import Load, RecordedLoad
from tests.reference import naive_headroom

SECOND_NS = 10**9
NODES, PODS = 4, 12


@pytest.mark.parametrize("seed", range(3))
def test_headroom_follows_pods_and_loads(seed):
    rng = np.random.default_rng(seed)
    capacity = rng.integers(0, 12, (NODES, 4))
    free, short, charges = capacity.copy(), np.zeros(2, dtype=np.int64), rng.integers(0, 5, (PODS, 4))
    pod_node, charged = np.full(PODS, -1, dtype=np.int32), np.full(PODS, -1)
    owner, load_of = rng.integers(-1, 2, PODS).astype(np.int32), np.array([-1, 0])
    members = np.flatnonzero(owner >= 0)
    for _ in range(30):
        moved = rng.integers(0, PODS, 3)
        pod_node[moved] = rng.integers(-1, NODES, 3)
        has_load = headroom.follow_pods(np.append(moved, -1), pod_node, owner, load_of, charged, charges, free, short)
        assert has_load == (owner[moved] == 1).any()
        share = rng.integers(0, 5)
        headroom.charge_loads(
            np.array([-1, share]), members, owner[members], np.full(PODS, 2), charged, charges, free, short
        )
        assert (charges[owner == 1, 0] == share).all()
        assert (free == naive_headroom.free(capacity, pod_node, charges)).all()
        assert short.tolist() == naive_headroom.negative_entries(free)


@pytest.mark.parametrize("seed", range(3))
def test_peak_of_a_load_is_its_highest_value_in_a_span(seed):
    rng = np.random.default_rng(seed)
    peak_s = int(rng.integers(0, 100))
    recorded = RecordedLoad(pd.Series(rng.integers(1, 9, 10), index=pd.to_timedelta(np.arange(10) * 30, unit="s")))
    curve = np.array([[4000.0, 0], [0.5, 0], [peak_s * SECOND_NS, 0], [100 * SECOND_NS, 0]])
    columns = (
        curve,
        np.array([[0, 0], [0, 10]]),
        np.stack([recorded.times_ns, recorded.cpu_milli]),
        np.array([0, -1, 1]),
    )
    for _ in range(20):
        from_s, length_s = int(rng.integers(0, 200)), int(rng.choice([1, 15, 60, 130]))
        peaks = np.empty(3, dtype=np.int64)
        headroom.load_peaks(*columns, from_s * SECOND_NS, (from_s + length_s) * SECOND_NS, peaks)
        cosine = naive_headroom.peak(Load(4, swing=0.5, peak=peak_s, period=100), from_s, from_s + length_s + 1)
        assert peaks.tolist() == [cosine, -1, naive_headroom.peak(recorded, from_s, from_s + length_s)]


@pytest.mark.parametrize("seed", range(3))
def test_share_of_a_peak_is_the_most_that_a_pod_gets(seed):
    rng = np.random.default_rng(seed)
    for _ in range(20):
        ready_ns, terminating_ns = rng.choice([0, 5, 9, headroom.MAX], (2, PODS), p=[0.1, 0.1, 0.1, 0.7])
        owners, peaks, scratch = rng.integers(0, 3, PODS), np.array([900, -1, 77]), np.empty((3, 3), dtype=np.int64)
        headroom.share_peaks(peaks, np.arange(PODS), owners, ready_ns, terminating_ns, 4, scratch)
        serves = (ready_ns < headroom.MAX) & (terminating_ns == headroom.MAX)
        first, last = (naive_headroom.largest_share(peaks[w], ready_ns[serves & (owners == w)], 4) for w in (0, 2))
        assert scratch[2].tolist() == [first, -1, last]


def events_of(*rows):
    event_types, pods, nodes = np.array(rows).T.copy()
    return EventBuffer(np.zeros(len(rows), dtype=np.int64), event_types.astype(np.int8), pods, nodes)


@pytest.mark.parametrize(
    ("rows", "is_tight"),
    [
        ([(ADDED, 1, -1), (BOUND, 0, 0)], False),
        ([(BOUND, 1, 0)], True),
        ([(ENDED, 0, 0), (BOUND, 1, 0)], False),
        ([(BOUND, 2, 0)], False),  # a pod that the loop has created
        ([(BOUND, 2, 0), (BOUND, 3, 0)], True),
        ([(BOUND, 0, 1)], True),  # a node that has joined in the loop
    ],
)
def test_step_is_tight_if_a_node_lacks_the_charges_of_a_pod(rows, is_tight):
    columns = HeadroomColumns(np.array([[3, 0, 9, 0]]), np.array([[3, 0, 1, 0], [4, 0, 1, 0]]), np.array([2, 0, 1, 0]))
    assert headroom.makes_tight(columns, events_of(*rows), 0, len(rows)) == is_tight
    assert not headroom.makes_tight(NO_HEADROOM, events_of(*rows), 0, len(rows))
