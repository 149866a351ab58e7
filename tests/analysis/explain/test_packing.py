"""Whether a tighter packing would hold some pods, and how much of a backlog it must hold at once."""

import numpy as np
import pytest

from k8slab.analysis.explain.backlog import Backlog
from k8slab.analysis.explain.packing import can_pack, can_share_devices
from k8slab.domain.cluster.columns import NEVER


@pytest.mark.parametrize(
    ("capacity", "requests", "expected"),
    [
        ([4, 4], [2, 2, 3], True),
        ([4, 4], [3, 3, 2], False),
        ([4, 4], [1, 1, 3, 3], True),
        ([4, 4], [1, 1, 1, 3, 3], False),
        ([2, 6], [5, 2, 1], True),
        ([2, 6], [3, 4], False),
        ([4], [0, 4], True),
    ],
)
def test_largest_pods_are_packed_first(capacity, requests, expected):
    assert can_pack(np.array([capacity]), np.array(requests)[:, None]) == expected


def test_pod_needs_all_its_resources_on_one_node():
    capacity = np.array([[4, 1], [1, 4]])
    assert can_pack(capacity, np.array([[4, 1], [1, 4]]))
    assert not can_pack(capacity, np.array([[2, 2]]))


def test_many_sizes_are_rounded_down_but_keep_their_total():
    # Each of the 40 sizes takes more than half of a node, also on the grid of 100.
    large = np.arange(900, 940)[:, None]
    assert can_pack(np.full((1, 40), 1600), large)
    assert not can_pack(np.full((1, 39), 1600), large)
    small = np.arange(1, 58)[:, None]
    assert [can_pack(np.array([[size]]), small) for size in (1652, 1653)] == [False, True]


@pytest.mark.parametrize(("smallest", "count", "expected"), [(867, 32, False), (867, 33, True), (900, 33, False)])
def test_more_than_32_sizes_are_rounded_down_to_sixteenths_of_the_largest_node(smallest, count, expected):
    # Two pods must share a node of 1,600. They do only if sizes up to 899 count as 800.
    requests = smallest + np.arange(count)[:, None]
    assert can_pack(np.full((1, count - 1), 1600), requests) == expected


@pytest.mark.parametrize(
    ("units", "expected"),
    [([600, 600, 600, 600], False), ([600, 400, 2000], True), ([600, 600, 2000], False), ([300, 300, 600, 600], True)],
)
def test_share_of_a_device_cannot_be_split(units, expected):
    assert can_share_devices(np.full(3, 1000), np.array(units)) == expected


def backlog(durations, own=1):
    """Return pods of 1, 2, 3, ... cores in a backlog that has lasted for 100 ns."""
    count = len(durations)
    return Backlog(np.arange(count), own, np.arange(1, count + 1)[:, None], np.array(durations), 50, 150)


@pytest.mark.parametrize(
    ("durations", "own", "expected"),
    [
        ([NEVER, 100, 500], 1, [1, 2, 3]),
        ([25, 25, 25, 25, 25], 1, [1]),
        ([25, 25, 25, 25, 25, 25], 1, [1, 6]),
        ([1, 1, 1], 2, [1, 2]),
        ([NEVER, 49], 1, [1]),
    ],
)
def test_short_pods_count_by_their_share_of_the_time_of_the_backlog(durations, own, expected):
    assert backlog(durations, own).at_once()[:, 0].tolist() == expected


def test_backlog_fits_in_the_sum_of_the_free_amounts():
    pods = backlog([NEVER, NEVER, NEVER])
    assert [pods.fits_in(np.array([[3, last]])) for last in (2, 3)] == [False, True]


def test_own_pods_stay_in_a_backlog_whatever_their_size():
    pods = backlog([10, 20, 30, 40], own=2)
    assert [pods.up_to(np.array([most])).pods.tolist() for most in (1, 3)] == [[0, 1], [0, 1, 2]]
    assert pods.work.tolist() == [10 + 40 + 90 + 160]
