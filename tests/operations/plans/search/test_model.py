"""The counters of the packing model, and details of the searches and bounds that use it."""

import numpy as np
import pytest

import k8slab
from k8slab.domain.cluster.pod_spec import ZONE, HostPort
from k8slab.kernels.plans.packing import NEAR
from k8slab.operations.plans.bounds import cheapest_cover, demands, exact_removal
from k8slab.operations.plans.effort import Effort
from k8slab.operations.plans.model import ATTACHMENTS, read_problem
from k8slab.operations.plans.room import RoomSearch
from k8slab.operations.plans.verification import Verifier
from k8slab.policies.trials.inputs import filters_only
from tests.support.kubernetes.cluster_objects import node
from tests.support.kubernetes.settled_clusters import rows_of, settled
from tests.support.kubernetes.volume_claims import bound_claim, mounting_pod
from tests.support.scheduling.packings import ints, mask, problem_of
from tests.support.scheduling.small_states import add_pod, spread, state_of, term

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")  # the notices about what a dump lacks
POLICY = filters_only(k8slab.policy("kube-default"), scoring=False)


def columns(state):
    return state.node_columns(), state.pod_columns(state.pending_rows())


def read(state):
    return read_problem(POLICY, *columns(state), np.full(len(state.pending_rows()), -1))


@pytest.fixture(scope="module")
def mounting():
    """The pods p and q share a volume for one node, r and s share one for many nodes, and t has its own."""
    limit = {"drivers": [{"name": "disk", "allocatable": {"count": 3}}]}
    return settled(
        node("a"),
        node("b"),
        {"kind": "CSINode", "metadata": {"name": "b"}, "spec": limit},
        *bound_claim("single"),
        *bound_claim("shared", "ReadWriteMany"),
        *bound_claim("own"),
        *(mounting_pod(name, "b", "single", cpu="100m") for name in "pq"),
        *(mounting_pod(name, "b", "shared", cpu="100m") for name in "rs"),
        mounting_pod("t", "b", "own", cpu="100m"),
    )


def read_moving(cluster, names):
    rows = rows_of(cluster, *names)
    return read_problem(cluster.policy, cluster.without(rows), cluster.state.pod_columns(rows), np.full(len(rows), -1))


@pytest.mark.parametrize(("moving", "counts", "pods"), [("p", [1, 0, 1], 1), ("pq", [0, 0, 0], 2), ("rt", [], 0)])
def test_only_pods_that_share_a_volume_for_one_node_must_stay_together(moving, counts, pods, mounting):
    problem = read_moving(mounting, moving)
    # The total, and then the pods that stay on a and on b.
    assert problem.counts.toarray().tolist() == [counts]
    assert problem.model.rules.tolist() == [[0, NEAR, 1]] * pods
    assert problem.model.gains.tolist() == [[0, 1]] * pods


def test_node_has_room_for_its_free_attachments(mounting):
    # The volumes of s and t take two of the three attachments of b. Node a has no limit.
    problem = read_moving(mounting, "pqr")
    assert problem.resources[-1] == ATTACHMENTS
    assert (problem.model.request[:, -1].tolist(), problem.room[:, -1].tolist()) == ([1, 1, 1], [3, 1])


def test_pod_adds_one_to_the_users_of_its_port():
    state = state_of("xx")
    add_pod(state, ports=(HostPort(80),))
    problem = read(state)
    assert (problem.model.gain_start.tolist(), problem.model.rule_start.tolist()) == ([0, 1], [0, 1])
    assert problem.packing(ints(1), mask("11"), 0).counts[1:].tolist() == [0, 1]


def test_zone_that_a_pod_does_not_select_is_never_the_emptiest():
    state = state_of("xy")
    add_pod(state, 0)
    add_pod(state, spread=(spread(),), node_selector=((ZONE, "x"),))
    search = RoomSearch(read(state), mask("11"), Effort(1, 0, progress=False))
    assert search.run() == [(0, 0)]


def test_classes_that_count_the_same_pods_share_a_counter():
    state = state_of("xy")
    add_pod(state, cpu=1000, anti_affinity=(term(),))
    add_pod(state, cpu=500, anti_affinity=(term(),))
    model = read(state).model
    assert model.layout_of.tolist() == [model.layout_of[0]]
    assert model.gains.tolist() == [[0, 1], [0, 1]]


def test_counting_the_pods_that_fit_leaves_them_without_a_node():
    state = state_of("xxx", [2000, 1000, 1000])
    for _ in range(4):
        add_pod(state)
    verifier = Verifier(POLICY, *columns(state))
    assert verifier.count_fitting(range(4), mask("101")) == 3
    assert verifier.count_fitting(range(2), mask("111")) == 2
    assert verifier.node_of.tolist() == [-1] * 4


def test_victim_never_returns_to_the_node_that_it_leaves():
    # The new pod needs node 0. The larger pod there fits nowhere else, and moving the smaller one is not enough.
    problem = problem_of([6, 1], [4, 3, 1], [-1, 0, 0])
    search = RoomSearch(problem, mask("11"), Effort(1, 0, progress=False))
    assert search.run() is None
    assert search._displace(0, 0, [1, 2], 9, 1) is None


def test_victim_of_a_new_pod_may_displace_another_pod():
    problem = problem_of([5, 3, 1], [5, 3, 1], [-1, 0, 1])
    assert RoomSearch(problem, mask("111"), Effort(1, 0, progress=False)).run() == [(2, 2), (1, 1), (0, 0)]


def test_first_demand_is_on_all_nodes_that_any_pod_may_use():
    problem = problem_of([4, 8, 9], [1, 3], allowed=["100", "010"])
    assert demands(problem, mask("11"))[0].supply.tolist() == [1, 2, 0]


def test_demand_that_no_nodes_meet_leaves_the_cost_of_those_that_must_stay():
    cover = cheapest_cover(np.array([2.0, 3]), np.full((2, 1), 0.25), np.array([1.0, 0]), np.ones(2))
    assert (cover.bound, cover.counts.tolist()) == (2, [1, 0])


def test_exact_removal_moves_no_pod_to_a_node_that_goes():
    # The pods request nothing, so only the nodes that they may use keep them apart.
    problem = problem_of([1, 1, 1], [0, 0], [0, 1], allowed=["101", "010"])
    bound, solution = exact_removal(problem, np.array([4.0, 2, 1]), mask("111"))
    assert (bound, solution.node_of.tolist(), solution.is_open.tolist()) == (
        pytest.approx(3),
        [2, 1],
        [False, True, True],
    )
