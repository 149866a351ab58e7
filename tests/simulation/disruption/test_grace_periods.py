"""The grace periods of a pod that is evicted twice."""

import pytest

import k8slab
from k8slab import simulation as sim


@pytest.mark.parametrize(("until_s", "node"), [(899, "b"), (901, "c")])
def test_second_eviction_has_a_whole_grace_period(until_s, node):
    cluster = k8slab.Cluster.from_frame({"node": ["a", "b", "c"], "cpu": 4, "memory": "16Gi"})
    pods = k8slab.Workload.from_frame({"pod": ["p"], "cpu": 1, "memory": "1Gi"})
    health = sim.Health(pod_grace=600, drains=[sim.Drain(node="a", at=10), sim.Drain(node="b", at=300)])
    # The reboot ends the first termination before its deadline at 610 s.
    reboot = sim.ListedFailures(events=[{"at": 20, "node": "a", "duration": 10}])
    run = k8slab.Simulation(cluster, pods, policy="first-fit", health=health, faults=[reboot]).run(until_s)
    assert run.frames.pods["node"].tolist() == [node]
