"""Why a node was launched, kept or removed, in runs that are worked out by hand."""

import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.experiments.explain.kept_nodes import why_kept
from tests.support.simulation.small_inputs import nodes, pods

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
MACHINE = sim.InstanceType(name="m", resources={"cpu": 4, "memory": "8Gi"}, price_per_hour=1, boot="90s")
KEPT = "cluster-autoscaler kept it because "
TIMER = "a node must be unneeded for 1m, and "


def autoscaled(workload, until, group, **settings):
    groups = [sim.NodeGroup(name="g", instance_type=MACHINE, **group)]
    scaler = sim.ClusterAutoscaler(groups=groups, unneeded_time="1m", delay_after_add="3m", **settings)
    return k8slab.Simulation(sim.cluster_of(groups), workload, autoscalers=[scaler]).run(until)


def reason(run, node, at_s):
    return why_kept(run.diagnosis, node, run.diagnosis.run.world.parts.cloud.leases[node], round(at_s * 10**9))


@pytest.fixture(scope="module")
def grown():
    """A node for b is launched at 10 s and joins at 100 s. b ends at 200 s, and the node is then unneeded."""
    workload = pods(name=list("ab"), cpu=3, duration_s=[9000, 100])
    return autoscaled(workload, 400, {"initial": 1, "min_size": 1, "max_size": 2})


@pytest.mark.long
def test_launched_node_names_its_pods_and_its_removal(grown):
    explanation = grown.explain(grown.frames.nodes["node"][1])
    assert " was launched at 10s by cluster-autoscaler (1 waiting pod" in explanation.answer
    assert " by cluster-autoscaler (" in explanation.answer.partition("The node was removed at")[2]
    assert "not ready" not in explanation.answer
    assert explanation.details == (
        "The node joined at 1m 40s, in group g. Of the pods that were pending at its launch, it received b.",
        "Over the run, it had 1 binding.",
    )
    events = explanation.history.to_numpy().tolist()
    assert (events[0], events[-1][1]) == ([10, "billing began in group g"], "left the cluster")
    assert "The node was removed" in grown.explain(explanation.name, events[-1][0]).answer


@pytest.mark.long
def test_node_has_a_load_from_the_time_of_joining(grown):
    first, added = grown.frames.nodes["node"]
    assert grown.explain(added, 99).answer.endswith("At 1m 39s, it had not yet joined.")
    assert grown.explain(added, 100).answer.endswith(
        "At 1m 40s, its state was ready, and it held 1 pod, with requests for 75 % of its cpu and 12 % of its memory. "
        f"{KEPT}its utilization, 75 %, was above the threshold of 50 %."
    )
    assert grown.explain(first).answer.startswith(f"Node {first} was in the cluster from the start. At the end of the")


@pytest.mark.long
@pytest.mark.parametrize(("at_s", "is_minimal"), [(9, True), (10, False), (400, True)])
def test_group_size_counts_nodes_from_their_launch_to_their_end(grown, at_s, is_minimal):
    assert ("group g was at its minimum of 1 node" in reason(grown, 0, at_s)) == is_minimal


def test_empty_node_waits_for_the_unneeded_time(grown):
    assert {reason(grown, 1, at_s) for at_s in (200, 269)} == {f"{KEPT}{TIMER}it had been unneeded only since 3m 20s."}
    assert reason(grown, 1, 270) == "cluster-autoscaler had begun to remove it."


@pytest.mark.long
def test_booting_node_is_the_cause_from_its_launch(grown):
    assert grown.explain("b", 10).details[0].endswith("was launched at 10s, and took 1m 30s to join.")
    assert grown.explain("b", 99).details[1].endswith(" joined.")


@pytest.mark.long
def test_recent_scale_up_delays_the_removal():
    run = autoscaled(pods(name=list("ab"), cpu=[3, 2], duration_s=9000), 200, {"initial": 1, "max_size": 2})
    # A utilization of exactly 50 % is not above the threshold.
    bare = f"{KEPT}b cannot be evicted (NotReplicated)"
    recent = "a recent scale-up blocked scale-down until 3m 10s"
    assert reason(run, 1, 189) == f"{bare}; {recent}."
    assert reason(run, 1, 190) == f"{bare}."


@pytest.mark.long
def test_replica_needs_room_on_another_node():
    for cpu, is_stuck in ((3, True), (2, False)):
        workloads = [sim.Deployment("large", {"cpu": cpu}, replicas=1), sim.Deployment("web", {"cpu": 2}, replicas=1)]
        run = autoscaled(workloads, 20, {"initial": 2, "max_size": 2})
        assert any("no other node had room for web" in reason(run, node, 20) for node in (0, 1)) == is_stuck


def test_group_has_its_own_threshold_and_scale_down_can_be_disabled():
    group = {"initial": 2, "max_size": 2, "utilization_threshold": 0.2}
    run = autoscaled(pods(name=["a"], cpu=1), 20, group, scale_down=False)
    assert {reason(run, node, 20) for node in (0, 1)} == {
        f"{KEPT}scale-down was disabled; its utilization, 25 %, was above the threshold of 20 %.",
        f"{KEPT}scale-down was disabled.",
    }


@pytest.mark.long
def test_node_without_an_autoscaler_has_its_own_events_only():
    faults = [sim.ListedFailures(events=[{"node": "n0", "at": 10, "duration": 20}])]
    health = sim.Health(drains=[sim.Drain(node="n1", at=5)])
    run = k8slab.Simulation(nodes(2), pods(name=["a"], cpu=1, arrival_s=6), faults=faults, health=health).run(40)
    assert run.explain("n1").answer == (
        "Node n1 was in the cluster from the start. At the end of the run, its state was cordoned, and it held 0 pods. "
        "The node's taints were node.kubernetes.io/unschedulable."
    )
    assert run.explain("n1").history["event"][0].startswith("a drain of 0 pods began")
    ((time_s, event),) = run.explain("n0").history.to_numpy()
    assert (time_s, event[:22], event[-9:]) == (10, "A listed failure began", "until 30s")


def test_cluster_at_a_time_has_only_the_nodes_of_that_time(grown):
    assert [len(grown.at(time)) for time in (99, 100, 400)] == [1, 2, 1]
    assert (grown.at(100).bound_node.tolist(), grown.at(100).nominated) == ([0, 1], None)


def test_utilization_can_leave_out_daemon_set_pods():
    # Of the 3 cores that the DaemonSet leaves, 2 are requested.
    workloads = [sim.DaemonSet("agent", {"cpu": 1}), sim.Deployment("web", {"cpu": 2}, replicas=1)]
    run = autoscaled(workloads, 5, {"initial": 1, "max_size": 1}, ignore_daemonsets_utilization=True)
    assert reason(run, 0, 5) == f"{KEPT}its utilization, 67 %, was above the threshold of 50 %."


def test_one_node_with_room_suffices_for_a_replica():
    workloads = [sim.Deployment("large", {"cpu": 4}, replicas=1), sim.Deployment("web", {"cpu": 1}, replicas=1)]
    run = autoscaled(workloads, 20, {"initial": 3, "max_size": 3})
    assert reason(run, 2, 9) == f"{KEPT}no scan had examined it yet."
    # The small replica would move to the empty node, and have no place if that went too.
    assert reason(run, 0, 10) == f"{KEPT}{TIMER}it had been unneeded only since 10s."
    assert reason(run, 2, 10).startswith(f"{KEPT}the other nodes had no room for all of its pods")


def test_expendable_pod_does_not_count_for_the_utilization():
    workload = pods(name=list("ab"), cpu=[3, 1], priority=[0, -100])
    run = autoscaled(workload, 5, {"initial": 1, "max_size": 1})
    assert reason(run, 0, 5) == f"{KEPT}its utilization, 75 %, was above the threshold of 50 %."


@pytest.mark.long
def test_events_of_pods_are_not_those_of_their_node():
    workload = pods(name=["low", "high"], cpu=4, priority=[0, 9], arrival_s=[0, 10])
    assert k8slab.Simulation(nodes(1), workload).run(20).explain("n0").history.empty


@pytest.mark.long
def test_drain_that_a_budget_holds_up_names_the_pods_until_it_ends():
    web = sim.Deployment("web", {"cpu": 2}, replicas=4)
    budget = sim.DisruptionBudget(name="few", workload="web", max_unavailable=1)
    health = sim.Health(drains=[sim.Drain(node="n0", at=60, uncordon=240)], budgets=[budget])
    run = k8slab.Simulation(nodes(2), web, health=health).run(600)
    (held,) = run.frames.healing.query("action == 'refuse'")["pod"].unique()
    answer = run.explain("n0", at=200).answer
    assert f"The node's drain could not evict {held}: " in answer
    assert "few" in answer
    assert not any("Its drain" in run.explain("n0", at=at).answer for at in (30, 400))


@pytest.mark.long
def test_each_node_names_only_the_pods_that_hold_up_its_own_drain():
    web = sim.Deployment("web", {"cpu": 4}, replicas=3)
    budget = sim.DisruptionBudget(name="none", workload="web", max_unavailable=0)
    health = sim.Health(drains=[sim.Drain(node="n0", at=60), sim.Drain(node="n1", at=60)], budgets=[budget])
    run = k8slab.Simulation(nodes(3), web, health=health).run(100)
    pod_on = run.frames.pods.set_index("node")["pod"]
    for name in ("n0", "n1"):
        assert f"The node's drain could not evict {pod_on[name]}: " in run.explain(name).answer
    assert "Its drain" not in run.explain("n2").answer
