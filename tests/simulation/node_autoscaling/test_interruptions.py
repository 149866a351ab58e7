"""Spot interruptions and unavailable offerings, under both node autoscalers and without one."""

from dataclasses import replace

import numpy as np
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.domain.cluster.columns import NEVER
from k8slab.errors import InputError, InputWarning, UnknownName
from k8slab.experiments.runtime.scenario import parse_scenario
from k8slab.simulation.node_autoscaling.interruptions import RandomInterrupter
from k8slab.simulation.runtime.assembly import assemble
from tests.support.simulation.jobs import job, trace

HOUR_NS = 3600 * 10**9
TYPE = "node.kubernetes.io/instance-type"
SPOT_LABEL = {"karpenter.sh/capacity-type": "spot"}
ON_DEMAND = sim.InstanceType(name="box", resources={"cpu": 4, "memory": "16Gi"}, price_per_hour=1.0, boot="60s")
SPOT = replace(ON_DEMAND, name="box-spot", price_per_hour=0.3, labels=SPOT_LABEL)
WEB = sim.Deployment("web", {"cpu": 3})
WARNED_S = 600


@pytest.fixture
def first_node_is_warned(monkeypatch):
    """Replace the random draw: the first node gets its warning after ten minutes, and no other node gets one."""

    def warning_ns(self, row, name, labels, joined_ns):
        return NEVER if row else WARNED_S * 10**9

    monkeypatch.setattr(RandomInterrupter, "warning_ns", warning_ns)


def groups(spot=1, **options):
    return [
        sim.NodeGroup(name="spot", instance_type=SPOT, initial=spot, max_size=max(spot, 10), **options),
        sim.NodeGroup(name="regular", instance_type=ON_DEMAND),
    ]


def cluster_autoscaler():
    return sim.ClusterAutoscaler(groups=groups(), expander="price")


def karpenter(**options):
    pool = sim.NodePool(instance_types=[SPOT, ON_DEMAND], initial={"box-spot": 1}, **options)
    return sim.Karpenter(node_pools=[pool])


def simulate(autoscaler, *faults, workload=WEB, until="30m", **settings):
    simulation = k8slab.Simulation(
        sim.cluster_of(autoscaler.groups), workload, autoscalers=[autoscaler], faults=faults, **settings
    )
    run = simulation.run(until, progress=False)
    run.world.state.check()
    return run


def metrics(run, *names):
    return [run.metrics[name][0] for name in names]


def unavailable_s(run):
    return run.metrics["unavailable_mean"][0] / 100 * run.until_ns / 1e9


def leases(run):
    return run.frames.node_intervals[["instance_type", "launched_s", "ended_s", "end"]].to_numpy().tolist()


@pytest.mark.usefixtures("first_node_is_warned")
class TestOneInterruption:
    @pytest.mark.long
    def test_karpenter_drains_and_launches_another_offering_at_once(self):
        run = simulate(karpenter(consolidate_after="Never"), sim.SpotInterruptions())
        assert leases(run) == [["box-spot", 0, 630, "removed"], ["box", 601, 1800, "still there"]]
        assert unavailable_s(run) == pytest.approx(61)
        assert metrics(run, "spot_interruptions", "spot_pods_lost", "spot_pods_killed") == [1, 1, 0]
        assert metrics(run, "cost_spot", "cost_on_demand") == pytest.approx([0.3 * 630 / 3600, 1199 / 3600])

    @pytest.mark.long
    def test_karpenter_returns_to_the_offering_after_three_minutes(self):
        run = simulate(karpenter(), sim.SpotInterruptions())
        assert [row[0] for row in leases(run)] == ["box-spot", "box", "box-spot"]
        assert WARNED_S + 180 <= leases(run)[2][1] <= WARNED_S + 180 + 330  # It repeats a fruitless search after 5m.

    @pytest.mark.long
    def test_budget_keeps_a_pod_until_the_termination_kills_it(self):
        health = sim.Health(budgets=[sim.DisruptionBudget(name="web", workload="web", min_available=1)])
        run = simulate(karpenter(consolidate_after="Never"), sim.SpotInterruptions(), health=health)
        assert leases(run)[0] == ["box-spot", 0, 720, "interrupted"]
        assert metrics(run, "spot_pods_lost", "spot_pods_killed", "nodes_removed") == [1, 1, 1]

    @pytest.mark.long
    def test_karpenter_evicts_the_other_pods_beside_one_with_do_not_disrupt(self):
        runner = sim.Deployment("runner", {"cpu": 1}, labels={"karpenter.sh/do-not-disrupt": "true"})
        run = simulate(
            karpenter(consolidate_after="Never"), sim.SpotInterruptions(), workload=[WEB, runner], until="13m"
        )
        assert run.frames.pod_intervals.query("pod.str.startswith('web')")["end_s"].iloc[0] == WARNED_S + 30
        assert metrics(run, "spot_pods_lost", "spot_pods_killed") == [2, 1]

    @pytest.mark.long
    @pytest.mark.parametrize(("min_size", "launches"), [(2, 1), (1, 0)])
    def test_group_keeps_trying_only_for_its_minimum_under_cluster_autoscaler(self, min_size, launches):
        autoscaler = sim.ClusterAutoscaler(groups=groups(spot=2, min_size=min_size), scale_down=False)
        run = simulate(autoscaler, sim.SpotInterruptions(unavailable="5m"), workload=sim.DaemonSet("agent", {"cpu": 1}))
        launched_s = [row[1] for row in leases(run)[2:]]
        assert launched_s == [pytest.approx(WARNED_S + 330, abs=30)] * launches
        assert metrics(run, "nodes_launched", "launches_failed") == [1 + launches, 1]

    @pytest.mark.long
    @pytest.mark.parametrize("refills", [False, True])
    def test_group_without_cluster_autoscaler_returns_to_its_size_once(self, refills):
        class Sizer:
            period = "15s"
            node_groups = groups(spot=2)

            def reconcile(self, cluster, actions):
                if refills and cluster.node_group("spot").size < 2:
                    actions.add_node("spot")

        faults = [sim.SpotInterruptions(unavailable="5m")]
        simulation = k8slab.Simulation(sim.cluster_of(Sizer.node_groups), WEB, controllers=[Sizer()], faults=faults)
        run = simulation.run("20m", progress=False)
        assert [row[1] for row in leases(run)[2:]] == [pytest.approx(WARNED_S + 330, abs=30)]

    @pytest.mark.long
    def test_group_does_not_exceed_the_limit_of_its_type_to_reach_its_minimum(self):
        limited = replace(SPOT, limit=1)
        first = sim.NodeGroup(name="a", instance_type=limited, zone="a", min_size=1)
        autoscaler = sim.ClusterAutoscaler(groups=[first, sim.NodeGroup(name="b", instance_type=limited, zone="b")])
        run = simulate(autoscaler, sim.SpotInterruptions(unavailable="10m"))
        assert run.frames.node_intervals["group"].tolist() == ["a", "b"]

    @pytest.mark.long
    def test_without_a_handler_the_pod_waits_for_detection_and_garbage_collection(self):
        run = simulate(cluster_autoscaler(), sim.SpotInterruptions())
        first, second = leases(run)
        assert first == ["box-spot", 0, 720, "interrupted"]
        # The node is not ready 40 to 55 s after its termination. Its group then replaces it.
        assert second[0] == "box-spot"
        assert 760 <= second[1] <= 780
        assert 100 <= unavailable_s(run) <= 120
        assert metrics(run, "spot_pods_lost", "spot_pods_killed", "nodes_launched") == [1, 1, 1]

    @pytest.mark.long
    def test_handler_drains_the_node_so_that_the_autoscaler_acts_early(self):
        run = simulate(cluster_autoscaler(), sim.SpotInterruptions(termination_handler=True))
        assert leases(run)[1][1] == WARNED_S + 10  # at the next scan
        assert unavailable_s(run) == pytest.approx(70)
        assert metrics(run, "spot_pods_lost", "spot_pods_killed") == [1, 0]

    @pytest.mark.long
    def test_grace_period_that_is_longer_than_the_warning_is_cut_short(self):
        run = simulate(cluster_autoscaler(), sim.SpotInterruptions(termination_handler=True, warning="20s"))
        assert leases(run)[0][2] == 620
        assert metrics(run, "spot_pods_killed") == [1]

    @pytest.mark.long
    def test_cluster_autoscaler_falls_back_while_the_offering_is_unavailable(self):
        run = simulate(cluster_autoscaler(), sim.SpotInterruptions(unavailable="1h"))
        assert [row[0] for row in leases(run)] == ["box-spot", "box"]
        assert metrics(run, "launches_failed") == [1]

    @pytest.mark.long
    @pytest.mark.parametrize(("checkpoints", "lost_s"), [(None, 630), (k8slab.Checkpoints("500s"), 130)])
    def test_lost_work_is_the_time_since_the_last_checkpoint(self, checkpoints, lost_s):
        jobs = k8slab.Workload.from_frame(
            {"pod": ["train"], "cpu": [3], "memory": ["1Gi"], "arrival_s": [0], "duration_s": [900]}
        )
        run = simulate(karpenter(), sim.SpotInterruptions(), workload=jobs, checkpoints=checkpoints)
        assert metrics(run, "spot_work_lost") == [pytest.approx(lost_s)]

    @pytest.mark.long
    @pytest.mark.parametrize(("checkpoints", "lost_s"), [(None, 720), (k8slab.Checkpoints("500s"), 220)])
    def test_gang_that_is_killed_loses_its_work_once(self, checkpoints, lost_s):
        gang = trace(job("train", run=900, pods=2))
        run = simulate(cluster_autoscaler(), sim.SpotInterruptions(), workload=gang, checkpoints=checkpoints)
        assert metrics(run, "spot_pods_killed", "spot_work_lost") == [2, pytest.approx(lost_s)]

    @pytest.mark.long
    def test_losses_do_not_depend_on_pods_that_have_not_arrived(self):
        late = trace(job("late", 1_000_000, 10))
        parts = [late, sim.DaemonSet("agent", {"cpu": "100m"}), sim.Job("long", {"cpu": 1}, durations=900)]
        run = simulate(cluster_autoscaler(), sim.SpotInterruptions(), workload=parts)
        assert metrics(run, "spot_pods_lost", "spot_pods_killed", "spot_work_lost") == [1, 1, pytest.approx(720)]

    @pytest.mark.long
    def test_daemon_set_pods_and_pods_that_finish_in_time_are_not_lost(self):
        parts = [sim.DaemonSet("agent", {"cpu": "100m"}), sim.Job("short", {"cpu": 1}, durations=650)]
        run = simulate(cluster_autoscaler(), sim.SpotInterruptions(), workload=parts)
        assert metrics(run, "spot_interruptions", "spot_pods_lost", "spot_work_lost") == [1, 0, 0]

    @pytest.mark.long
    def test_node_that_is_gone_before_its_warning_is_not_interrupted(self):
        run = simulate(karpenter(), sim.SpotInterruptions(), workload=sim.Job("short", {"cpu": 1}, durations=10))
        assert metrics(run, "spot_interruptions") == [0]

    def test_node_outside_all_groups_is_not_replaced_and_the_run_says_so(self):
        simulation = k8slab.Simulation(sim.cluster_of(groups()), WEB, faults=[sim.SpotInterruptions()])
        with pytest.warns(InputWarning, match="1 interrupted node had no node group"):
            run = simulation.run("30m", progress=False)
        assert not run.world.state.node_alive.any()

    @pytest.mark.long
    @pytest.mark.ci_cases(1)
    @pytest.mark.parametrize("autoscaler", [cluster_autoscaler, karpenter])
    def test_explanations_name_the_interruption(self, autoscaler):
        run = simulate(autoscaler(), sim.SpotInterruptions())
        for name in (run.frames.pods["pod"][0], run.frames.node_intervals["node"][0]):
            assert "spot interruption" in run.explain(name).text.lower(), name


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize(("launch_failure", "unavailable"), [(0, "5m"), (0.5, 0)])
def test_group_stays_near_its_minimum_despite_failed_launches(launch_failure, unavailable):
    group = sim.NodeGroup(
        name="spot", instance_type=replace(SPOT, launch_failure=launch_failure), min_size=6, max_size=6
    )
    fault = sim.SpotInterruptions(per_hour=0.3, unavailable=unavailable, termination_handler=True)
    run = simulate(sim.ClusterAutoscaler(groups=[group]), fault, until="12h")
    assert run.metrics["launches_failed"][0] > 5
    assert 5.5 < run.metrics["nodes_ready_mean"][0] < 6


def warnings_h(fault, *, nodes=400, hours=1000):
    """Return the hour of the warning of each of so many spot nodes in zone a, and in zone b."""
    both = [sim.NodeGroup(name=zone, instance_type=SPOT, initial=1, zone=zone) for zone in "ab"]
    world = assemble(k8slab.Simulation(sim.cluster_of(both), WEB, faults=[fault]), hours * HOUR_NS)
    interrupter = world.find_controller(RandomInterrupter)
    return [
        np.array([interrupter.warning_ns(0, f"n{k}", group.node_labels(), HOUR_NS) for k in range(nodes)]) / HOUR_NS
        for group in both
    ]


@pytest.mark.long
def test_mean_time_to_the_warning_is_the_inverse_of_the_rate_of_the_offering():
    in_a, in_b = warnings_h(sim.SpotInterruptions(per_hour=0.1, rates={"b": 0.5}))
    assert [in_a.mean() - 1, in_b.mean() - 1] == pytest.approx([10, 2], rel=0.15)
    assert len(set(in_a)) == 400


@pytest.mark.long
def test_one_event_takes_a_share_of_an_offering_and_keeps_the_rate():
    in_a, in_b = warnings_h(sim.SpotInterruptions(per_hour=0.1, together=0.5))
    assert in_a.min() > 1
    assert (in_a == in_a.min()).mean() == pytest.approx(0.5, abs=0.08)
    assert set(in_a).isdisjoint(in_b)
    assert warnings_h(sim.SpotInterruptions(per_hour=1, together=0.01))[0].mean() - 1 == pytest.approx(1, rel=0.25)


def test_most_specific_rate_applies():
    fault = sim.SpotInterruptions(per_hour=1, rates={"a": 2, "box": 3, "box/a": 4})
    assert [fault.rate_of(kind, zone) for kind in ("box", "big") for zone in "ab"] == [4, 3, 2, 1]


@pytest.mark.parametrize(
    ("labels", "expected"),
    [
        ({"eks.amazonaws.com/capacityType": "SPOT"}, True),
        ({"eks.amazonaws.com/capacityType": "ON_DEMAND"}, False),
        ({"cloud.google.com/gke-spot": "true"}, True),
        ({"cloud.google.com/gke-preemptible": "true"}, True),
        ({"kubernetes.azure.com/scalesetpriority": "spot"}, True),
        ({"market": "spot"}, False),
    ],
)
def test_labels_of_the_providers(labels, expected):
    assert sim.SpotInterruptions().reclaims(labels) == expected
    assert sim.SpotInterruptions(nodes={"market": "spot"}).reclaims(labels) == ("market" in labels)


@pytest.mark.long
def test_run_without_spot_nodes_says_so():
    with pytest.warns(InputWarning, match="interrupted nothing"):
        run = simulate(sim.ClusterAutoscaler(groups=groups()[1:]), sim.SpotInterruptions(per_hour=60))
    assert metrics(run, "spot_interruptions", "cost_spot") == [0, 0]


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("autoscaler", [cluster_autoscaler, karpenter])
def test_skipping_ahead_changes_nothing(autoscaler):
    pods = k8slab.Workload.from_frame({"pod": ["small"], "cpu": [1], "memory": ["1Gi"]})
    stream = sim.PodStream("batch", pods, arrivals=sim.Poisson("100s"), lifetimes=sim.Exponential("10m"))
    fault = sim.SpotInterruptions(per_hour=2, together=0.5, termination_handler=True)
    fast = simulate(autoscaler(), fault, workload=stream, until="2h")
    world = assemble(fast.simulation, fast.until_ns)
    world.calendar.fast_forwarder = None
    world.calendar.run_until(fast.until_ns)
    assert fast.metrics["spot_interruptions"][0] > 3
    assert world.parts.cloud.leases == fast.world.parts.cloud.leases


@pytest.mark.mostly_long
@pytest.mark.parametrize("autoscaler", [cluster_autoscaler, lambda: karpenter(consolidate_after="Never")])
@pytest.mark.parametrize(("at", "kind"), [(100, "box-spot"), (300, "box"), (500, "box-spot")])
def test_autoscalers_fall_back_only_during_the_period(autoscaler, at, kind):
    parts = [WEB, sim.Job("late", {"cpu": 3}, at=at, durations="1h")]
    run = simulate(autoscaler(), sim.UnavailableOfferings(at=200, duration=200, nodes=SPOT_LABEL), workload=parts)
    assert [row[0] for row in leases(run)] == ["box-spot", kind]


def test_unavailable_offering_must_exist():
    fault = sim.UnavailableOfferings(at=0, duration="1h", nodes={**SPOT_LABEL, TYPE: "box"})
    with pytest.raises(InputError, match="no node group or pool has the labels"):
        simulate(cluster_autoscaler(), fault)
    with pytest.raises(InputError, match="launches no nodes"):
        k8slab.Simulation(sim.cluster_of(groups()), WEB, faults=[fault]).run("1m", progress=False)


def test_rate_of_an_unknown_offering_is_refused():
    with pytest.raises(UnknownName, match="box-spt"):
        simulate(cluster_autoscaler(), sim.SpotInterruptions(rates={"box-spt": 1}))


@pytest.mark.parametrize(
    "arguments",
    [
        {"per_hour": -1},
        {"per_hour": "5%"},
        {"per_hour": float("nan")},
        {"rates": {"a": 61}},
        {"rates": [1]},
        {"together": 0.001},
        {"together": 2},
        {"warning": "soon"},
        {"termination_handler": "yes"},
        {"nodes": ["a"]},
        {"nodes": {"spot": True}},
    ],
    ids=str,
)
def test_invalid_argument_is_named(arguments):
    with pytest.raises(InputError, match=next(iter(arguments))):
        sim.SpotInterruptions(**arguments)


@pytest.mark.long
def test_scenario_file():
    text = """
    [[autoscaler]]
    kind = "cluster"
    groups = [{name = "a", instance_type = "general-4", initial = 2, labels = {"cloud.google.com/gke-spot" = "true"}}]
    [[deployment]]
    name = "web"
    requests = {cpu = 3}
    replicas = 2
    [[fault]]
    kind = "spot"
    per_hour = 0
    rates = {general-4 = 6}
    warning = "30s"
    [[fault]]
    kind = "unavailable"
    at = "50m"
    duration = "10m"
    nodes = {"cloud.google.com/gke-spot" = "true"}
    """
    run = parse_scenario(text).simulation.run("1h", progress=False)
    warned = run.frames.faults.query("detail == 'spot interruption'")
    assert len(warned) == run.metrics["spot_interruptions"][0] > 2
    assert (warned["end_ns"] - warned["start_ns"]).max() == 30 * 10**9


@pytest.mark.long
@pytest.mark.usefixtures("first_node_is_warned")
def test_wait_for_the_only_offering_is_put_down_to_the_interruption():
    spot_only = sim.Karpenter(node_pools=[sim.NodePool(instance_types=[SPOT], initial={"box-spot": 1})])
    run = simulate(spot_only, sim.SpotInterruptions())
    causes = run.wait_causes().set_index("cause")["wait_s"]
    assert causes[["nodes unavailable", "node booting"]].tolist() == [180, 60]
    assert "was not used from 10m to 13m, because Karpenter avoids the type and zone" in run.explain().text
    assert run.text.startswith("Spot interruptions took 1 node with 1 pod; recovery took")


@pytest.mark.long
@pytest.mark.usefixtures("first_node_is_warned")
def test_history_of_a_node_has_the_warning_and_the_termination():
    history = simulate(cluster_autoscaler(), sim.SpotInterruptions()).explain("spot-0").history
    times_s = history.set_index("event")["time_s"]
    assert times_s[["got the warning of a spot interruption", "the cloud terminated its machine"]].tolist() == [
        600,
        720,
    ]


@pytest.mark.long
@pytest.mark.compiled
def test_launches_for_interrupted_pods_are_no_consolidation_loop():
    scaler = sim.Karpenter(node_pools=[sim.NodePool(instance_types=[ON_DEMAND, SPOT], zones=["a", "b"])])
    web = sim.Deployment("web", {"cpu": 1}, replicas=12)
    run = simulate(scaler, sim.SpotInterruptions(per_hour=30), workload=web, until="1h")
    assert (run.frames.disruptions["decision"] == "replace").sum() >= 3
    assert "ConsolidationLoop" not in set(run.frames.events["event"])
