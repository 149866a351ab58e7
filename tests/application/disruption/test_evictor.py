"""Grace periods and the owners of cordons."""

import numpy as np
import pytest

from k8slab.application.disruption.budgets import Budget, DisruptionBudgets
from k8slab.application.disruption.evictor import OPERATOR, Cordon, Evictor, is_cordoned
from k8slab.application.runtime.labels import GRACE_SECONDS
from k8slab.domain.cluster.columns import Codes, Taint
from k8slab.domain.cluster.pod_spec import Requirement
from k8slab.domain.cluster.state_codes import CORDONED
from k8slab.domain.disruption.budgets import BudgetSpec
from k8slab.domain.health.node_lifecycle.node_taints import UNSCHEDULABLE
from tests.support.scheduling.small_states import add_pod, state_of

SECOND = 10**9


class Sink:
    def __init__(self):
        self.pods = []

    def emit(self, table, *, pod_row, **columns):
        self.pods += np.atleast_1d(pod_row).tolist()


def state_with(*grace_periods):
    """Return a state with a bound pod of a workload for each label of a grace period."""
    state = state_of(["x"])
    count = len(grace_periods)
    labels = {GRACE_SECONDS: Codes.of(grace_periods)}
    rows = state.add_pods([f"p{row}" for row in range(count)], [(1, 1, 1)] * count, labels=labels, owner=[0] * count)
    state.bind(rows, np.zeros(count, dtype=np.int64))
    return state, rows


def test_pod_ends_after_its_own_grace_period_or_else_thirty_seconds():
    state, rows = state_with("0", "7", "soon", None)
    evictor = Evictor(state, Sink())
    evictor.delete(rows, "test", 100 * SECOND)
    assert evictor.deadlines() == {row: [at_s * SECOND] for row, at_s in enumerate([100, 107, 130, 130])}


def test_only_a_pod_without_a_grace_period_leaves_an_unreachable_node():
    state, rows = state_with("0", "7")
    evictor = Evictor(state, Sink())
    evictor.lose(0)
    evictor.delete(rows, "test", 0)
    evictor.run_once(60 * SECOND)
    assert state.pod_alive.tolist() == [False, True]


def test_pending_and_terminating_pods_are_not_deleted():
    state = state_of(["x"])
    rows = np.array([add_pod(state, 0), add_pod(state, 0), add_pod(state)])
    sink = Sink()
    evictor = Evictor(state, sink)
    assert not evictor.draining(0)
    evictor.delete(rows[:1], "test", 0)
    assert evictor.draining(0)
    successor = Evictor(state, Sink())
    successor.take_over(SECOND)
    assert successor.deadlines() == {0: [31 * SECOND]}
    evictor.delete(rows, "test", 0)
    assert sink.pods == [0, 1]


def evict_in_requests(requests, *, is_unreachable):
    """Evict three pods of each of two budgets that need one pod, and a pod without a budget."""
    state = state_of(["x"])
    for app in "aaabbbc":
        state.set_ready(add_pod(state, 0, cpu=100, app=app), 0)
    budgets = [Budget(app, BudgetSpec(min_available=1), selector=(Requirement("app", "In", (app,)),)) for app in "ab"]
    sink = Sink()
    evictor = Evictor(state, sink, budgets=DisruptionBudgets(state, budgets))
    if is_unreachable:
        evictor.lose(0)
    admitted = np.concatenate([evictor.evict(np.array(rows), "test", 0) for rows in requests])
    return {
        "admitted": admitted.tolist(),
        "events": sink.pods,
        "deadlines": evictor.deadlines(),
        "recorded": evictor.budgets.admitted(),
        "journal": {name: column.tolist() for name, column in state.journal.columns().items()},
    }


@pytest.mark.parametrize("is_unreachable", [False, True])
def test_evicting_pods_together_equals_evicting_them_one_by_one(is_unreachable):
    rows = [0, 3, 1, 6, 6, 2, 4, 5]
    together = evict_in_requests([rows], is_unreachable=is_unreachable)
    assert together == evict_in_requests([[row] for row in rows], is_unreachable=is_unreachable)
    assert together["admitted"] == [True, True, True, True, True, False, True, False]


def test_second_drain_adds_the_pods_that_have_arrived_since():
    state = state_of(["x"])
    evictor = Evictor(state, Sink())
    evictor.drain(0, "first", 0)
    leaving, staying = add_pod(state, 0), add_pod(state, 0)
    evictor.delete(np.array([leaving]), "test", 0)
    evictor.drain(0, "second", 0, owner="other")
    assert [drain.remaining for drain in evictor.drains] == [[staying]]


def test_owner_removes_only_itself_and_the_operator_removes_all():
    cordon = Cordon(("a", "b", "c"), ("a", "b"))
    assert cordon.without_owner("a") == Cordon(("b", "c"), ("b",))
    assert cordon.without_owner(OPERATOR) == Cordon()


@pytest.mark.parametrize(("keys", "expected"), [([], False), (["other"], False), (["other", UNSCHEDULABLE], True)])
def test_taint_or_state_marks_a_cordon(keys, expected):
    state = state_of(["x"])
    state.update_node(0, taints=tuple(map(Taint, keys)))
    assert is_cordoned(state, 0) is expected
    state.set_node_state(0, CORDONED)
    assert Evictor(state, Sink()).cordon_of(0) == Cordon((OPERATOR,))
