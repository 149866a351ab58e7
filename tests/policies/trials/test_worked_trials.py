"""Worked examples that both forms of a trial must answer alike."""

from contextlib import nullcontext

import numpy as np
import pytest

from k8slab.domain.cluster.columns import Codes
from k8slab.domain.cluster.pod_spec import HOSTNAME, ZONE, PodSpec
from k8slab.domain.node_autoscaling.node_template import NodeTemplate
from k8slab.policies.trials.inputs import filters_only
from k8slab.policies.trials.packing import EquivalentPods, fit_new_node, pack_on_new_nodes
from k8slab.policies.trials.placement import TrialPlacement
from k8slab.policies.trials.reference import SnapshotTrial
from k8slab.policies.trials.trial import DRAINED, OVER_BUDGET, Drains
from k8slab.state import ClusterState
from tests.support.scheduling.packings import ints, mask, record_calls
from tests.support.scheduling.small_states import add_pod, spread, state_of
from tests.support.scheduling.trials import DEFAULT

TEMPLATE = NodeTemplate("new", ints(4500, 2**33, 20), ints(500, 0, 1), {ZONE: "x"})


@pytest.fixture(params=["compiled", "reference"])
def trial_of(request):
    def open_trial(state, scoring=False):
        policy, pods = filters_only(DEFAULT, scoring=scoring), np.flatnonzero(state.pod_alive)
        if request.param == "compiled":
            return TrialPlacement(policy, state).trial(pods)
        return nullcontext(SnapshotTrial(policy, state, pods))

    return open_trial


@pytest.mark.parametrize(
    ("sizes", "most", "expected"),
    [
        ([[3000] * 3], 2, (2, [2])),
        ([[3000] * 3, [1000] * 3], 2, (2, [2, 2])),
        ([[4001] * 2, [2000] * 3], 9, (2, [0, 3])),
        ([[4001], [4002]], 9, (0, [0, 0])),
        # The small pods take turns, which leaves no node with room for the last pod.
        ([[2001] * 2, [500] * 2, [1999]], 9, (3, [2, 2, 1])),
        ([[1000]], 0, (0, [0])),
    ],
)
def test_pods_are_packed_on_new_nodes_up_to_a_limit(sizes, most, expected, trial_of):
    state = state_of("x")
    groups = [EquivalentPods(ints(*(add_pod(state, cpu=cpu) for cpu in group)), PodSpec()) for group in sizes]
    with trial_of(state) as trial:
        assert pack_on_new_nodes(trial, TEMPLATE, groups, most) == expected
        assert trial.node_count == 1


def test_pod_that_is_skewed_on_the_last_new_node_may_use_an_old_one(trial_of):
    state = state_of("x")
    spec = PodSpec(spread=(spread(HOSTNAME),))
    pods = ints(*(add_pod(state, spread=spec.spread) for _ in range(4)))
    with trial_of(state) as trial:
        # The old node counts as used.
        assert pack_on_new_nodes(trial, TEMPLATE, [EquivalentPods(pods, spec)], 1) == (2, [4])


def test_new_node_has_the_room_that_its_daemons_leave(trial_of):
    state = state_of("x", [9000])
    pods = [add_pod(state, cpu=cpu) for cpu in (4000, 4001)]
    with trial_of(state) as trial:
        assert (fit_new_node(trial, TEMPLATE, pods), trial.node_count) == ([True, False], 1)


@pytest.mark.parametrize(("scoring", "first"), [(False, 3), (True, 2)])
def test_pod_takes_the_first_or_the_first_best_of_the_given_nodes(scoring, first, trial_of):
    state = state_of("xxxx", [64000, 4000, 4000, 2000])
    small, large, other = (add_pod(state, cpu=cpu) for cpu in (1000, 5000, 1000))
    with trial_of(state, scoring) as trial:
        assert trial.place_all(ints(small, large, other), ints(3, 2, 1)).tolist() == [first, -1, -1]
        assert trial.place(ints(large, other), ints(1)).tolist() == [-1, 1]


@pytest.mark.parametrize("scoring", [False, True])
@pytest.mark.parametrize(
    ("allowed", "exempt", "room", "expected"),
    [
        (1, "00", 2000, [DRAINED, OVER_BUDGET]),
        (1, "10", 2000, [DRAINED, DRAINED]),
        (2, "00", 2000, [DRAINED, DRAINED]),
        (2, "00", 1000, [DRAINED, 0]),
        (0, "00", 1000, [OVER_BUDGET, DRAINED]),
    ],
)
def test_pod_that_moves_twice_uses_its_budget_twice(allowed, exempt, room, expected, scoring, trial_of):
    state = state_of("xxx", [1000, 64000, room])
    pods = ints(add_pod(state, 0), add_pod(state, 1, app="db"))
    drains = Drains(ints(0, 1), ints(0, 1, 2), pods, mask("10")[None], mask(exempt), ints(allowed))
    with trial_of(state, scoring) as trial:
        assert trial.drain_in_order(drains).tolist() == expected


def test_first_node_of_an_empty_cluster_is_a_node_like_any_other(trial_of):
    state = ClusterState()
    groups = [
        EquivalentPods(ints(*(add_pod(state, cpu=cpu) for cpu in sizes)), PodSpec()) for sizes in ([1, 1], [1, 1])
    ]
    with trial_of(state) as trial:
        assert pack_on_new_nodes(trial, TEMPLATE, groups, 2) == (1, [2, 2])


def test_placed_batch_holds_its_room(trial_of):
    state = state_of("xx")
    pods = ints(*(add_pod(state, cpu=3000) for _ in range(4)))
    with trial_of(state) as trial:
        assert trial.place(pods[:3]).tolist() == [0, 1, -1]
        assert trial.feasible(pods[3]).tolist() == [False, False]


@pytest.mark.parametrize("scoring", [False, True])
def test_only_scores_of_images_need_the_reference(scoring):
    state = state_of("x")
    state.add_nodes(["cached"], [[1], [1], [1]], images=Codes.constant((("app:1", 2**30),), 1))
    pods = ints(add_pod(state))
    with TrialPlacement(filters_only(DEFAULT, scoring=scoring), state).trial(pods) as trial:
        assert trial.is_compiled != scoring


@pytest.mark.parametrize("zones", ["", "x"])
def test_pods_take_turns_on_the_new_nodes(zones, trial_of, monkeypatch):
    state = state_of(zones) if zones else ClusterState()
    groups = [EquivalentPods(ints(*(add_pod(state, cpu=cpu) for _ in range(3))), PodSpec()) for cpu in (3000, 100)]
    with trial_of(state) as trial:
        calls = record_calls(monkeypatch, trial, "place")
        pack_on_new_nodes(trial, TEMPLATE, groups, 3)
    assert [(among - len(zones)).tolist() for _, among in calls[-3:]] == [[0, 1, 2], [1, 2, 0], [2, 0, 1]]
