"""When Karpenter repeats a search, and when repeated consolidations count as a loop."""

import pytest

from k8slab.domain.node_autoscaling.karpenter.loops import LoopDetector
from k8slab.domain.node_autoscaling.karpenter.scans import FruitlessSearches

SECOND = 10**9


@pytest.mark.parametrize(
    ("cluster", "now_ns", "methods"),
    [("same", 310 * SECOND - 1, {"single"}), ("same", 310 * SECOND, set()), ("new", 11 * SECOND, set())],
)
def test_search_is_repeated_after_a_change_or_five_minutes(cluster, now_ns, methods):
    fruitless = FruitlessSearches()
    fruitless.update("same", 10 * SECOND)
    fruitless.methods.add("single")
    fruitless.update(cluster, now_ns)
    assert fruitless.methods == methods


def cycle(detector, number, workload=1, price=2.0, delay_ns=120 * SECOND):
    """Consolidate pods of the workloads 1 and 2 for savings of 2, then launch a node."""
    detector.consolidated({1, 2}, 2.0, number * 1000 * SECOND)
    return detector.launched({workload}, price, number * 1000 * SECOND + delay_ns)


def test_third_undone_consolidation_in_a_row_is_a_loop():
    detector = LoopDetector()
    assert [cycle(detector, number) for number in range(4)] == [False, False, True, True]
    assert not detector.launched({1}, 2.0, 3001 * SECOND)


@pytest.mark.parametrize("launch", [{"workload": 3}, {"price": 1.9}, {"delay_ns": 120 * SECOND + 1}])
def test_consolidation_that_is_not_undone_starts_the_count_again(launch):
    detector = LoopDetector()
    results = [cycle(detector, number, **(launch if number == 2 else {})) for number in range(6)]
    assert results == [False] * 5 + [True]
