"""Which fit of a flavor is better, and which ends the search."""

import pytest

from k8slab.domain.kueue.config import FAIR_STRATEGIES, ClusterQueue, PreemptionPolicy
from k8slab.domain.kueue.flavors import (
    Fit,
    FitMode,
    _fit_resource,
    _stops_search,
    is_better,
    may_ever_fit,
)
from tests.support.kueue.queues import admit, queue, scheduler, submit


@pytest.mark.parametrize(
    ("prefers_preemption", "best_first"),
    [
        (
            False,
            [
                (FitMode.FIT, 0),
                (FitMode.FIT, 1),
                (FitMode.RECLAIM, 0),
                (FitMode.PREEMPT, 0),
                (FitMode.PREEMPT, 1),
                (FitMode.NO_CANDIDATES, 0),
                (FitMode.NO_CANDIDATES, 1),
            ],
        ),
        (
            True,
            [
                (FitMode.FIT, 0),
                (FitMode.RECLAIM, 0),
                (FitMode.PREEMPT, 0),
                (FitMode.FIT, 1),
                (FitMode.PREEMPT, 1),
                (FitMode.NO_CANDIDATES, 0),
                (FitMode.NO_CANDIDATES, 1),
            ],
        ),
    ],
)
def test_order_of_fits(prefers_preemption, best_first):
    config = ClusterQueue("a", prefers_preemption=prefers_preemption)
    for rank, fit in enumerate(best_first):
        beaten = [other for other in best_first if is_better(Fit(*fit), Fit(*other), config)]
        assert beaten == best_first[rank + 1 :]


@pytest.mark.parametrize(
    ("settings", "accepted"),
    [
        ({}, [(FitMode.FIT, 0), (FitMode.FIT, 1)]),
        ({"stops_at_borrowing": False}, [(FitMode.FIT, 0)]),
        ({"stops_at_preemption": True}, [(FitMode.FIT, 0), (FitMode.FIT, 1), (FitMode.PREEMPT, 0)]),
    ],
)
def test_fungibility_ends_the_search(settings, accepted):
    fits = [(FitMode.FIT, 0), (FitMode.FIT, 1), (FitMode.PREEMPT, 0), (FitMode.NO_CANDIDATES, 0)]
    assert [fit for fit in fits if _stops_search(Fit(*fit), ClusterQueue("a", **settings))] == accepted


@pytest.mark.parametrize(
    ("settings", "strategies", "cpu", "expected"),
    [
        ({}, (), 1, (FitMode.FIT, 0)),
        ({}, (), 4, (FitMode.NO_CANDIDATES, 1)),
        ({}, (), 5, (FitMode.NO_FIT, 0)),
        ({}, FAIR_STRATEGIES, 5, (FitMode.NO_FIT, 0)),
        ({"reclaim": PreemptionPolicy.ANY}, (), 3, (FitMode.RECLAIM, 0)),
        ({"reclaim": PreemptionPolicy.ANY}, (), 5, (FitMode.NO_FIT, 0)),
        ({"reclaim": PreemptionPolicy.ANY}, FAIR_STRATEGIES, 8, (FitMode.NO_CANDIDATES, 1)),
        (
            {"reclaim": PreemptionPolicy.ANY, "within_queue": PreemptionPolicy.LOWER_PRIORITY},
            (),
            4,
            (FitMode.PREEMPT, 0),
        ),
        ({"reclaim": PreemptionPolicy.ANY, "borrow_threshold": 0}, (), 7, (FitMode.RECLAIM, 1)),
        ({"reclaim": PreemptionPolicy.ANY, "borrow_threshold": 0}, (), 9, (FitMode.NO_FIT, 0)),
    ],
)
def test_fit_of_one_resource(settings, strategies, cpu, expected):
    kueue = scheduler(queue("a", 4, **settings), queue("b", 4))
    admit(kueue, "a", 1)
    admit(kueue, "b", 6)
    workload = submit(kueue, "a", cpu, priority=1)
    assert _fit_resource(workload, 0, cpu, strategies) == expected
    assert may_ever_fit(workload.queue, workload.pod_sets) == (cpu <= 8)
