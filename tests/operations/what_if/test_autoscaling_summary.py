"""The figures and sentences on the reaction of a node autoscaler."""

from dataclasses import replace
from types import SimpleNamespace

import pandas as pd
import pytest

from k8slab.application.node_autoscaling.karpenter.pools import DRIFTED_LABEL
from k8slab.domain.cluster.columns import NEVER
from k8slab.operations.what_if.autoscaling import autoscaling_of

SECOND = 10**9


def run(*leases):
    """Return a run of 500 s with leases (group, node row, start, end). Groups cost 1 and 10; the first has drifted."""
    kinds = [SimpleNamespace(name=name, price_per_hour=price) for name, price in (("old", 1), ("new", 10))]
    cloud = SimpleNamespace(
        groups=kinds,
        node_groups=[
            SimpleNamespace(instance_type=kind, zone="z", labels=labels)
            for kind, labels in zip(kinds, ([DRIFTED_LABEL], []), strict=True)
        ],
        leases=[
            SimpleNamespace(group=group, node_row=row, joined_ns=start, ended_ns=end)
            for group, row, start, end in leases
        ],
    )
    clock = SimpleNamespace(now=lambda: 500 * SECOND)
    state = SimpleNamespace(node_names="abcd")
    return SimpleNamespace(world=SimpleNamespace(parts=SimpleNamespace(cloud=cloud), clock=clock, state=state))


UNCHANGED = run((0, 0, 0, NEVER), (0, 1, 0, NEVER))
AFTER = run(
    (0, 0, 0, 500 * SECOND), (0, 1, 0, NEVER), (1, 2, 160 * SECOND, NEVER), (1, 3, SECOND, NEVER), (1, -1, NEVER, 9)
)


def reaction(after=AFTER):
    return autoscaling_of("Karpenter", after, UNCHANGED, 100 * SECOND, {"a": "east"})


def test_actions_are_timed_from_the_change():
    found = reaction()
    assert found.nodes[["node", "action", "zone", "time_s", "drifted"]].to_numpy().tolist() == [
        ["d", "launched", "z", 0, False],
        ["c", "launched", "z", 60, False],
        ["a", "removed", "east", 400, True],
    ]
    assert found.still_drifted == ("b",)
    assert found.describe() == [
        "2 nodes drifted, and Karpenter replaces or removes 1.",
        "Karpenter launches 2 nodes (2 new) and removes 1 node (1 old) within 6m 40s.",
        "Its nodes cost 21.000 per hour (+19.000).",
    ]
    assert replace(found, cost_unchanged=1).describe()[-1].endswith("and reach 1.000 per hour.")
    assert reaction(UNCHANGED).describe()[-1] == "Karpenter launches and removes no node."


@pytest.mark.parametrize(
    ("workload", "to_node", "after", "is_down"),
    [
        ("system/karpenter", "c", AFTER, True),
        ("system/karpenter", "", AFTER, True),
        ("system/karpenter", "b", AFTER, False),
        ("system/karpenter", "", UNCHANGED, False),
        ("karpenter/web", "", AFTER, False),
    ],
)
def test_autoscaler_is_down_if_its_pod_needs_a_new_node(workload, to_node, after, is_down):
    pods = pd.DataFrame({"workload": [workload], "to_node": [to_node]})
    assert len(reaction(after).own_outage(pods, [workload])) == is_down
