"""Worked examples of the causes that keep a node."""

import pytest

from k8slab.kernels.plans.packing import AT_MOST
from k8slab.operations.plans.limits import Cause, limits_frame, why_open
from tests.support.scheduling.packings import fleet_of, mask, packing_of, problem_of

APART = "its pods need a node each"
TIED = "its selectors, tolerations or volumes allow none of the other nodes that stay"
RULES = "affinity, spread or host ports reject the other nodes that have room"


def causes(problem, is_open=None, **fields):
    return why_open(problem, packing_of(problem, is_open=is_open), fleet_of(problem, **fields), "pod {}".format)


def test_pods_that_exclude_each_other_keep_their_nodes_if_no_other_is_usable():
    rule = {"apart": [0], "counted": [0], "rules": {0: (AT_MOST, 0)}, "class_of": [0, 0, 0]}
    problem = problem_of([9] * 3, [1], [-1, 0, 1], **rule)
    expected = dict.fromkeys([0, 1], Cause(APART, "pod 1"))
    assert causes(problem) == {}
    assert causes(problem, "110") == causes(problem_of([9] * 3, [1], [-1, 0, 1], allowed=["110"], **rule)) == expected
    assert causes(problem, "110", is_optional=mask("011")) == {1: expected[1]}


def test_largest_class_of_excluding_pods_is_named():
    problem = problem_of(
        [9] * 3, [1, 1], [0, 1, 2, 0, 1], class_of=[0, 0, 0, 1, 1], allowed=["111", "110"], apart=[0, 1]
    )
    assert causes(problem) == dict.fromkeys(range(3), Cause(APART, "pod 0"))


def test_single_pod_is_tied_or_needs_the_last_node():
    problem = problem_of([9, 9], [1], [0], allowed=["10"], apart=[0])
    assert causes(problem) == {0: Cause(TIED, "pod 0")}
    assert causes(problem, "10") == {0: Cause("the pods need at least one node")}


def test_rules_are_the_cause_only_where_there_is_room():
    rule = {"counted": [0, 1], "rules": dict.fromkeys([0, 1], (AT_MOST, 0))}
    assert causes(problem_of([9, 1], [1, 1], [0, 1], **rule)) == {
        0: Cause("the other nodes have too little free cpu"),
        1: Cause(RULES, "pod 1"),
    }


@pytest.mark.parametrize(
    ("others", "wanted", "resource"),
    [
        ([(1, 9), (2, 1), (9, 1)], (2, 2), "memory"),
        ([(1, -1), (1, -1), (0, 9)], (1, 0), None),
        ([(0, -1), (1, -1), (0, -1)], (1, 0), "cpu"),
        ([(3, 2), (0, 0), (0, 0)], (2, 2), "cpu"),
        ([(30, 3)], (10, 2), "memory"),
        ([(30, 9)], (20, 2), "cpu"),
    ],
)
def test_scarcest_resource_is_the_one_that_most_nodes_lack(others, wanted, resource):
    problem = problem_of([(99, 99), *others], [wanted], [0, 0], class_of=[0, 0])
    assert causes(problem) == ({0: Cause(f"the other nodes have too little free {resource}")} if resource else {})


def test_frame_lists_the_cause_with_the_most_nodes_first():
    frame = limits_frame({2: Cause("full"), 0: Cause("tied", "db"), 1: Cause("full")}, "abc")
    assert frame.to_numpy().tolist() == [[2, "", "full", "b"], [1, "db", "tied", "a"]]


def test_closed_node_does_not_untie_a_pod():
    assert causes(problem_of([9] * 3, [1], [0], allowed=["101"]), "110") == {0: Cause(TIED, "pod 0")}
