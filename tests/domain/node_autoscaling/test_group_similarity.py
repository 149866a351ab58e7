"""The limits within which cluster-autoscaler takes node groups for similar, and how it divides nodes among them."""

from dataclasses import replace

import pytest

from k8slab.domain.cluster.pod_spec import ZONE
from k8slab.domain.cluster.resources import CPU, MEMORY
from k8slab.domain.node_autoscaling.cluster_autoscaler.balancing import GroupNode, are_similar, balance, share_labels
from k8slab.domain.node_autoscaling.cluster_autoscaler.limiter import GroupSize

AMOUNTS = {CPU: 1000, MEMORY: 1000}
NODE = GroupNode({ZONE: "a", "pool": "web"}, AMOUNTS, AMOUNTS, AMOUNTS)


# Of 1000, 5 % are 50 and 1.5 % are 15. The capacity of any resource but memory must be equal.
@pytest.mark.parametrize(
    ("field", "resource", "least"),
    [("allocatable", CPU, 950), ("free", MEMORY, 950), ("capacity", MEMORY, 985), ("capacity", CPU, 1000)],
)
def test_amounts_may_differ_up_to_the_tolerance(field, resource, least):
    for amount, expected in ((least, True), (least - 1, False)):
        other = replace(NODE, **{field: AMOUNTS | {resource: amount}})
        assert are_similar(NODE, other, ()) == are_similar(other, NODE, ()) == expected


def test_only_ignored_labels_may_differ():
    other_pool = replace(NODE, labels={ZONE: "a", "pool": "db"})
    assert are_similar(NODE, replace(NODE, labels={ZONE: "b", "pool": "web"}), ())
    assert not are_similar(NODE, other_pool, ())
    assert are_similar(NODE, other_pool, ["pool"])
    assert share_labels(NODE, other_pool, [ZONE])
    assert not share_labels(NODE, other_pool, [ZONE, "pool"])
    assert not share_labels(NODE, other_pool, ["absent"])


def test_nodes_go_to_the_smallest_group_that_is_not_full():
    # The last group grows to 2, and wins the tie with the second because it was smaller at first.
    assert balance([GroupSize(0, 0), GroupSize(2, 9), GroupSize(1, 9)], 2) == [0, 0, 2]
    # Only 1 + 2 of the 9 nodes fit.
    assert balance([GroupSize(2, 3), GroupSize(0, 2)], 9) == [1, 2]
