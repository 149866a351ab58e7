"""A node is ready for a controller once it can take pods."""

import pytest

import k8slab
from k8slab import simulation as sim

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")]
NODES = k8slab.Cluster.from_frame({"node": ["a", "b", "c"], "cpu": 8, "memory": "32Gi"})
WEB = sim.Deployment("web", {"cpu": 1}, replicas=6)


def outage_until(repair_s):
    return sim.ListedFailures(events=[{"at": 100, "duration": repair_s - 100, "node": "a"}])


class MoveBack:
    """Moves a pod to the repaired node as soon as it learns that the node is ready."""

    def __init__(self, **settings):
        vars(self).update(settings)
        self.moves = []
        self.has_failed = False

    def reconcile(self, cluster, actions):
        (listed,) = (node for node in cluster.nodes() if node.name == "a")
        assert listed == cluster.node("a")
        self.has_failed |= listed.state != "ready"
        if listed.state == "ready" and (cluster.events or self.has_failed) and not self.moves:
            pod = next(pod for pod in cluster.pods(workload="web") if pod.ready and pod.node != "a")
            self.moves.append((cluster.time_s, actions.move(pod.name, "a"), cluster.events))


@pytest.mark.parametrize("settings", [{"watches": ["node_ready"]}, {"period": "1s"}], ids=["event", "state"])
@pytest.mark.parametrize("repair_s", [201.5, 205])
def test_repaired_node_takes_a_pod_as_soon_as_it_is_ready(settings, repair_s):
    run = k8slab.Simulation(NODES, WEB, faults=[outage_until(repair_s)], controllers=[MoveBack(**settings)]).run(240)
    ((at_s, is_accepted, events),) = run.controllers["MoveBack"].moves
    assert is_accepted
    assert at_s == run.frames.events.query("event == 'TaintRemoved'")["time_ns"].item() / 1e9
    assert [(event.kind, event.time_s) for event in events] == [("node_ready", at_s)] * ("watches" in settings)


@pytest.mark.parametrize("step_s", [1, 240])
def test_stepped_run_has_one_event_when_the_taint_goes(step_s):
    stepped = k8slab.Simulation(NODES, WEB, faults=[outage_until(201.5)]).start(300, progress=False)
    times_s = []
    for _ in range(240 // step_s):
        times_s += [event.time_s for event in stepped.advance(step_s).view.events if event.kind == "node_ready"]
    removed_ns = stepped.finish().frames.events.query("event == 'TaintRemoved'")["time_ns"].item()
    assert times_s == [removed_ns / 1e9]


@pytest.mark.parametrize(
    ("taint", "state"), [("ToBeDeletedByClusterAutoscaler:NoSchedule", "cordoned"), ("team=ml:NoSchedule", "ready")]
)
def test_only_a_taint_that_means_no_pods_changes_the_state(taint, state):
    nodes = k8slab.Cluster.from_frame({"node": ["a", "b"], "cpu": 8, "memory": "32Gi", "taints": [taint, ""]})
    view = k8slab.Simulation(nodes, WEB).start(60, progress=False).view
    assert [node.state for node in view.nodes()] == [state, "ready"]
