"""Worked examples of the model that is read from the filters, and of the verification with them."""

from dataclasses import replace

import numpy as np
import pytest

import k8slab
from k8slab.domain.cluster.pod_spec import HOSTNAME, ZONE, HostPort
from k8slab.kernels.plans.packing import AT_MOST, NEAR, SKEW
from k8slab.operations.plans.model import ATTACHMENTS, _scale, read_problem
from k8slab.operations.plans.settled import Settled
from k8slab.operations.plans.verification import Verifier
from k8slab.policies import plugins
from k8slab.policies.trials.inputs import filters_only
from tests.support.kubernetes.cluster_objects import node
from tests.support.kubernetes.volume_claims import bound_claim, mounting_pod
from tests.support.scheduling.packings import ints, mask
from tests.support.scheduling.small_states import add_pod, spread, state_of, term

POLICY = filters_only(k8slab.policy("kube-default"), scoring=False)


def columns(state):
    return state.node_columns(), state.pod_columns(state.pending_rows())


def read(state, offered=None):
    return read_problem(POLICY, *columns(state), np.full(len(state.pending_rows()), -1), offered)


@pytest.mark.parametrize(
    ("pod", "offered", "rule", "allowed", "is_apart"),
    [
        ({"spread": (spread(skew=2),)}, None, [SKEW, 1], "110", False),
        ({"spread": (spread(skew=2),), "app": "db"}, None, [SKEW, 2], "110", False),
        ({"spread": (spread(min_domains=2),)}, "011", [SKEW, 0], "010", False),
        ({"spread": (spread(min_domains=3),)}, None, [AT_MOST, 0], "110", False),
        ({"spread": (spread(HOSTNAME),)}, None, [SKEW, 0], "111", False),
        ({"spread": (spread(HOSTNAME),)}, "111", [AT_MOST, 0], "111", False),
        ({"affinity": (term(ZONE),)}, None, [NEAR, 1], "110", False),
        ({"affinity": (term(ZONE),), "app": "db"}, None, [NEAR, 0], "110", False),
        ({"anti_affinity": (term(),)}, None, [AT_MOST, 0], "111", True),
        ({"anti_affinity": (term(),), "app": "db"}, None, [AT_MOST, 0], "111", False),
        ({"anti_affinity": (term(ZONE),)}, None, [AT_MOST, 0], "111", False),
        ({"ports": (HostPort(80),)}, None, [AT_MOST, 0], "111", True),
    ],
)
def test_each_constraint_becomes_a_rule(pod, offered, rule, allowed, is_apart):
    state = state_of(["x", "y", None])
    add_pod(state, **pod)
    problem = read(state, offered and mask(offered))
    assert {tuple(row) for row in problem.model.rules[:, 1:].tolist()} == {tuple(rule)}
    assert (problem.model.allowed[0].tolist(), problem.is_apart[0]) == (mask(allowed).tolist(), is_apart)


def test_running_pods_are_counted_and_the_largest_pod_comes_first():
    state = state_of("xxy", [4000, 3999, 2000])
    for row in (0, 0, 2):
        add_pod(state, row, ports=(HostPort(80),) * (row == 2))
    add_pod(state, cpu=500, spread=(spread(),))
    add_pod(state, cpu=3999, ports=(HostPort(80),))
    problem = read(state, mask("111"))
    assert (problem.order.tolist(), problem.room[:, 0].tolist()) == ([1, 0], [2000, 3999, 1000])
    # The total and the two zones, and then an unused slot and the port on each node.
    assert problem.counts.toarray()[0].tolist() == [3, 2, 1, 0, 0, 0, 1]
    model = problem.model
    assert model.allowed[model.mask_of[model.class_of[0]]].tolist() == [False, True, False]


def test_scale_is_smaller_for_a_plentiful_resource():
    # The mean room is 4, 10 and 1, and the demand fills 2, 1 and 0.5 nodes.
    assert _scale(np.array([8, 10, 0.5]), ints((8, 10, 0), (-2, 10, 0))).tolist() == [0.25, 0.05, 0.25]


@pytest.fixture
def verifier():
    state = state_of("xxx", [2000, 1000, 1000])
    for _ in range(3):
        add_pod(state)
    return Verifier(POLICY, *columns(state))


@pytest.mark.parametrize(
    ("wanted", "is_open", "nodes", "sequence"),
    [([1, 1, 2], "111", [1, 0, 2], [0, 2, 1]), ([0, 0, 1], "011", [2, -1, 1], [2, 0]), ([0] * 3, "000", [-1] * 3, [])],
)
def test_rejected_pod_takes_the_first_open_node_after_all_others(wanted, is_open, nodes, sequence, verifier):
    rejected = verifier.place(range(3), ints(*wanted), mask(is_open))
    assert (verifier.node_of.tolist(), verifier.sequence) == (nodes, sequence)
    assert rejected == [pod for pod, node in enumerate(nodes) if node < 0]


def test_rehearsal_and_refused_move_change_nothing(verifier):
    verifier.place(range(3), ints(0, 0, 1), mask("111"))
    assert verifier.rehearse([0, 1], ints(2, 2, 2), ints(1, 2)) == [1]
    assert not verifier.relocate(0, 1)
    assert (verifier.node_of.tolist(), verifier.sequence) == ([0, 0, 1], [0, 1, 2])
    assert [verifier.relocate(0, 2), verifier.relocate(2, 0)] == [True, True]
    verifier.assume(0, -1)
    assert verifier.obstacle(0, mask("100")) == "the filter NodeResourcesFit rejects the nodes that stay"
    assert verifier.obstacle(0, mask("110")) == "the filters reject the nodes that stay"


def read_moving(objects, *names):
    cluster = Settled(k8slab.ClusterWhatIf([node("a"), node("b"), *objects], progress=False)._baseline())
    rows = ints(*(row for row, pod in cluster.pods.items() if pod.name.partition("/")[2] in names))
    return read_problem(cluster.policy, cluster.without(rows), cluster.state.pod_columns(rows), np.full(len(rows), -1))


@pytest.mark.mostly_long
@pytest.mark.filterwarnings("ignore::UserWarning")  # the notices about what a dump lacks
@pytest.mark.parametrize(
    ("mode", "pods", "moving", "counts"),
    [("ReadWriteOnce", "pq", "p", [1, 0, 1]), ("ReadWriteOnce", "pq", "pq", [0, 0, 0]), ("ReadWriteOnce", "p", "p", []),
     ("ReadWriteMany", "pq", "p", [])],
)  # fmt: skip
def test_pods_that_share_a_volume_for_one_node_stay_together(mode, pods, moving, counts):
    problem = read_moving([*bound_claim("data", mode), *(mounting_pod(name, "b", "data") for name in pods)], *moving)
    assert problem.counts.toarray()[0].tolist() == counts
    assert problem.model.rules.tolist() == [[0, NEAR, 1]] * (len(moving) if counts else 0)


@pytest.mark.filterwarnings("ignore::UserWarning")  # the notices about what a dump lacks
def test_attachments_are_a_resource_up_to_what_all_pods_need():
    limits = [
        {
            "kind": "CSINode",
            "metadata": {"name": name},
            "spec": {"drivers": [{"name": "disk", "allocatable": {"count": count}}]},
        }
        for name, count in [("a", 1), ("b", 9)]
    ]
    problem = read_moving([*limits, *bound_claim("x"), *bound_claim("y"), mounting_pod("p", "b", "x", "y")], "p")
    assert problem.resources == ("cpu", "memory", "pods", ATTACHMENTS)
    assert (problem.model.request[0, -1], problem.room[:, -1].tolist()) == (2, [1, 2])


def test_size_is_the_share_of_a_node_and_never_zero():
    state = state_of("x")
    add_pod(state)
    # Each share counts in proportion to that of the CPU.
    expected = sum(share**2 for share in (1 / 4, 2**-13, 1 / 20)) * 4
    assert read(state).model.size[0] == pytest.approx(expected + 1e-6, abs=1e-9)


def test_profile_without_a_filter_has_no_rule_or_request_for_it():
    state = state_of("x")
    add_pod(state, ports=(HostPort(80),))
    policy = replace(POLICY, filters=(plugins.TaintToleration(),))
    problem = read_problem(policy, *columns(state), ints(-1))
    assert (problem.resources, problem.model.request.tolist(), len(problem.model.rules)) == (
        ("cpu", "memory"),
        [[0, 0]],
        0,
    )
