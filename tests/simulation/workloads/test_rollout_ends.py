"""Old pods that are terminating do not delay the end of a rollout, unless new pods must wait for them."""

import pytest

import k8slab
from k8slab import simulation as sim

CLUSTER = k8slab.Cluster.from_frame({"node": ["a", "b", "c"], "cpu": 8, "memory": "32Gi"})
WEB = sim.Deployment("web", {"cpu": 1}, replicas=6, startup="10s")


def last_rollout(workload, faults, **update):
    updates = [sim.WorkloadUpdate("web", at="10m", restart=True, **update)]
    return k8slab.Simulation(CLUSTER, workload, faults=faults, updates=updates).run("25m").frames.rollouts.iloc[-1]


@pytest.mark.long
@pytest.mark.parametrize(
    ("workload", "update", "state"),
    [
        (WEB, {}, "complete"),
        (sim.DaemonSet("web", {"cpu": 1}), {}, "stuck"),
        (WEB, {"strategy": "Recreate"}, "stuck"),
        (sim.StatefulSet("web", {"cpu": 1}, replicas=3), {}, "stuck"),
    ],
)
def test_rollout_with_an_old_pod_on_a_dead_node(workload, update, state):
    outage = sim.ListedFailures(events=[{"at": "1m", "node": "a"}])
    assert last_rollout(workload, [outage], **update)["state"] == state


def test_rollout_ends_when_the_last_new_pod_is_available():
    assert last_rollout(WEB, [], max_surge=6, max_unavailable=0)["end_s"] == 610
