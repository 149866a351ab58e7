"""Node templates follow the updates of DaemonSets."""

import pytest

import k8slab
from k8slab import simulation as sim

SMALL = sim.InstanceType(name="small", resources={"cpu": 4, "memory": "16Gi"}, price_per_hour=0.2)
LARGE = sim.InstanceType(name="large", resources={"cpu": 6, "memory": "24Gi"}, price_per_hour=0.3)


def cluster_autoscaler():
    groups = [sim.NodeGroup(name=item.name, instance_type=item) for item in (SMALL, LARGE)]
    return sim.ClusterAutoscaler(groups=groups)


def karpenter():
    return sim.Karpenter(node_pools=[sim.NodePool(instance_types=[SMALL, LARGE], consolidate_after="Never")])


@pytest.mark.parametrize("autoscaler", [cluster_autoscaler, karpenter])
@pytest.mark.parametrize(
    ("before", "after", "launched"),
    [("100m", "1500m", ["large"]), ("1500m", "100m", ["small"]), ("100m", "3500m", []), ("100m", 5, [])],
)
def test_launched_type_fits_the_pod_and_the_updated_daemon_set(autoscaler, before, after, launched):
    scaler = autoscaler()
    parts = [sim.DaemonSet("agent", {"cpu": before}), sim.Deployment("web", {"cpu": 3}, replicas=0)]
    updates = [
        sim.WorkloadUpdate("agent", at="1m", requests={"cpu": after}),
        sim.WorkloadUpdate("web", at="2m", replicas=1),
    ]
    run = k8slab.Simulation(sim.cluster_of(scaler.groups), parts, autoscalers=[scaler], updates=updates).run("10m")
    assert run.frames.node_intervals["instance_type"].tolist() == launched
