"""Karpenter checks a user's filter on each instance type, whatever the form of the filter."""

import pytest

import k8slab
from k8slab import simulation as sim

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")]

TYPES = [
    sim.InstanceType(name=f"m{cores}", resources={"cpu": cores, "memory": "64Gi"}, price_per_hour=cores)
    for cores in (8, 2, 32, 16)
]


def per_node(low, high):
    return k8slab.node_filter(lambda node, pod: low <= node.allocatable_cpu_milli <= high, name="size")


def with_nodes(low, high):
    @k8slab.filter_plugin
    def size(nodes, feasible):
        feasible[:] = (low <= nodes.allocatable_cpu_milli) & (nodes.allocatable_cpu_milli <= high)

    return size


def launched(rule, replicas=1):
    """Return the cores of the launched nodes, and the number of placed pods."""
    karpenter = sim.Karpenter(node_pools=[sim.NodePool(instance_types=TYPES, zones=["a", "b"])])
    web = sim.Deployment("web", {"cpu": 1}, replicas=replicas)
    policy = k8slab.policy("first-fit").with_filter(rule)
    run = k8slab.Simulation(sim.cluster_of(karpenter.groups), web, policy=policy, autoscalers=[karpenter]).run("10m")
    return (run.frames.nodes["allocatable_cpu_milli"] // 1000).tolist(), run.metrics["pods_placed"][0]


@pytest.mark.parametrize("form", [per_node, with_nodes])
@pytest.mark.parametrize(
    ("low", "high", "expected"),
    [(12_000, 64_000, ([16], 1)), (4_000, 12_000, ([8], 1)), (0, 64_000, ([2], 1)), (40_000, 64_000, ([], 0))],
)
def test_cheapest_type_that_passes_the_filter_is_launched(form, low, high, expected):
    assert launched(form(low, high)) == expected


def test_filter_sees_the_pods_that_a_new_node_is_to_hold():
    headroom = k8slab.node_filter(lambda node, pod: node.free_cpu_milli - pod.cpu_milli >= 6_000, name="headroom")
    assert launched(headroom, replicas=2) == ([8], 2)
    assert launched(headroom, replicas=3) == ([16], 3)
