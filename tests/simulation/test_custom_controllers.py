"""Custom controllers in simulations: fresh state, node groups, fast-forwarding, stores and reports."""

import pickle
from dataclasses import replace

import pytest
from pandas.testing import assert_frame_equal

import k8slab
from k8slab import simulation as sim
from k8slab.application.runtime import calendar
from k8slab.errors import InputError, InputWarning, PluginError
from k8slab.simulation.runtime.fast_forward import FastForwarder
from tests.support.simulation.custom_controllers import MACHINE, POOL, Script, wait

WEB = sim.Deployment("web", {"cpu": 0.5}, replicas=2)
SHAPES = k8slab.Workload.from_frame({"pod": ["a"], "cpu": [1], "memory": ["1Gi"]})
STREAM = sim.PodStream("batch", SHAPES, sim.Poisson("10s"), sim.Exponential("90s"))


def simulation(*controllers, workload=WEB, **options):
    return k8slab.Simulation(sim.cluster_of([POOL]), workload, controllers=controllers, **options)


class Counter(sim.Controller):
    period = "1m"
    draws = []  # noqa: RUF012

    def __init__(self):
        self.calls = 0

    def reconcile(self, cluster, actions):
        self.calls += 1
        self.draws.append(cluster.rng.random())
        actions.scale("web", self.calls)


class Churn:
    """Adds and removes nodes at random."""

    period = "4m"
    watches = ("node_not_ready", "pod_terminating")

    def __init__(self, *groups):
        self.node_groups, self.seen = groups, []

    def reconcile(self, cluster, actions):
        self.seen.append((cluster.time_s, cluster.events, cluster.pods(), cluster.nodes()))
        nodes = [node for node in cluster.nodes() if not node.removing]
        if cluster.events or not nodes:
            return
        node = nodes[cluster.rng.integers(len(nodes))]
        group = cluster.node_group(node.group)
        if cluster.rng.random() < 0.5 and group.size > group.min_size:
            actions.remove_node(node.name)
        elif self.node_groups and group.size < group.max_size:
            actions.add_node(group.name)


@pytest.mark.long
def test_each_run_starts_from_a_fresh_copy():
    mine = Counter()
    setup = simulation(mine)
    mine.calls = 100
    first, second = (setup.run("5m").controllers["Counter"] for _ in range(2))
    assert (first.calls, second.calls, len(first.draws), Counter.draws) == (5, 5, 5, [])
    assert first.draws == second.draws != setup.replaced(seed=1).run("5m").controllers["Counter"].draws
    assert pickle.loads(pickle.dumps(setup)).run("5m").controllers["Counter"].draws == first.draws


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("workers", [1, pytest.param(2, marks=pytest.mark.long)])
def test_counterfactual_starts_each_controller_fresh(workers):
    result = simulation(Counter()).run("5m").counterfactual(controllers=[], seeds=3, workers=workers)
    assert [(base["pods_arrived"][0], other["pods_arrived"][0]) for base, other in result.pairs] == [(6, 2)] * 3


@pytest.mark.long
def test_backtest_compares_a_controller_with_a_node_autoscaler():
    setup = simulation(autoscalers=[sim.ClusterAutoscaler(groups=[POOL])])
    variants = {"current": [], "mine": Script(lambda c, a: a.add_node("pool", 2))}
    frame = k8slab.backtest(setup, variants, until="6m", seeds=range(2), workers=1).frame
    assert frame["cost"].tolist() == pytest.approx([0.5 * 12 / 60, 0.5 * 22 / 60] * 2)


@pytest.mark.long
def test_added_nodes_boot_and_get_daemon_sets_faults_and_cost():
    script = Script(lambda c, a: a.add_node("pool"), lambda c, a: [pod.workload for pod in c.pods(node="pool-2")])
    outage = sim.ListedFailures(events=[{"at": "5m", "duration": "5m", "label": "node-group", "value": "pool"}])
    run = simulation(script, workload=[WEB, sim.DaemonSet("logs", {"cpu": 0.1})], faults=[outage]).run("1h")
    assert run.controllers["Script"].results == [1, ["logs"]]
    assert "pool-2" in run.frames.faults["node"].tolist()
    assert run.frames.node_intervals["joined_s"].tolist() == [0, 0, 80]
    assert run.metrics["cost"][0] == pytest.approx(0.5 * (3 - 1 / 60))
    assert run.metrics["nodes_launched"][0] == 1


@pytest.mark.long
def test_a_failed_node_can_be_removed():
    script = Script(wait, wait, lambda c, a: a.remove_node("pool-0"), wait, lambda c, a: c.workload("web").ready)
    outage = sim.ListedFailures(events=[{"at": "1m", "duration": "1h", "node": "pool-0"}])
    run = simulation(script, faults=[outage]).run("10m")
    assert (run.metrics["nodes_removed"][0], run.controllers["Script"].results[-1]) == (1, 2)


@pytest.mark.long
def test_an_ordered_stateful_set_can_grow_beyond_the_round_limit(monkeypatch):
    monkeypatch.setattr(calendar, "MAX_ROUNDS", 10)
    run = simulation(Script(lambda c, a: a.scale("db", 40)), workload=sim.StatefulSet("db", {"cpu": "10m"})).run("1m")
    assert run.metrics["pods_placed"][0] == 40


def test_a_daemon_set_cannot_be_scaled():
    with pytest.raises(PluginError, match="one pod per node"):
        simulation(Script(lambda c, a: a.scale("logs", 1)), workload=sim.DaemonSet("logs", {"cpu": "10m"})).run("1m")


def test_rejected_launches_are_counted():
    script = Script(lambda c, a: a.add_node("pool", 2))
    script.node_groups = [replace(POOL, instance_type=replace(MACHINE, launch_failure=1.0))]
    run = simulation(script).run("2m")
    assert (run.controllers["Script"].results, run.metrics["launches_failed"][0]) == ([0], 2)


KARPENTER = sim.Karpenter(node_pools=[sim.NodePool(instance_types=[MACHINE], initial={"m4": 2})])


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.compiled
@pytest.mark.parametrize("seed", [0, pytest.param(1, marks=pytest.mark.long)])
@pytest.mark.parametrize("scaler", [None, sim.ClusterAutoscaler(groups=[POOL]), KARPENTER], ids=["alone", "ca", "kp"])
def test_fast_forwarding_does_not_change_the_result(scaler, seed, monkeypatch):
    web = replace(WEB, load=sim.Load(1, 0.9, period="30m"))
    setup = k8slab.Simulation(
        sim.cluster_of(scaler.groups if scaler else [POOL]),
        [web, STREAM],
        seed=seed,
        autoscalers=[sim.HorizontalAutoscaler("web", 1, 6), *([scaler] if scaler else [])],
        controllers=[Churn() if scaler is KARPENTER else Churn(POOL)],
        faults=[sim.NodeFailures(mtbf="2h", repair="5m")],
    )
    fast = setup.run("1h")
    monkeypatch.setattr(FastForwarder, "fast_forward", lambda *arguments, **keywords: False)
    slow = setup.run("1h")
    assert "RemoveNode" in fast.frames.events["event"].tolist()
    assert fast.controllers["Churn"].seen == slow.controllers["Churn"].seen
    for name in ("pods", "scaling", "healing", "node_intervals"):
        assert_frame_equal(fast.frames[name], slow.frames[name])


@pytest.mark.long
@pytest.mark.compiled
def test_a_periodic_controller_keeps_fast_forwarding_and_a_pod_watcher_sees_each_event_on_time():
    steps = []
    stream = replace(STREAM, arrivals=sim.Poisson("1s"), lifetimes=sim.Exponential("2s"))
    run = simulation(Script(), workload=stream).run("10m", progress=steps.append)
    assert len(steps) < 40 < 500 < run.metrics["pods_arrived"][0]
    watcher = Churn()
    watcher.period, watcher.watches = None, ["pod_created"]
    run = simulation(watcher, workload=STREAM).run("5m")
    assert [call[0] for call in run.controllers["Churn"].seen] == run.frames.pods["arrived_s"].tolist()


def test_a_store_delays_actions():
    run = simulation(Counter(), store=sim.Store()).run("90s")
    (commit,) = run.frames.commits.query("controller == 'Counter'").itertuples()
    assert commit.writes == 1
    assert 60e9 < run.frames.scaling["time_ns"].item() < 61e9


@pytest.mark.long
def test_manifest_and_report_list_the_controller(tmp_path):
    run = simulation(Counter()).run("3m")
    assert run.manifest()["controllers"] == {"Counter": "Counter(calls=0, draws=[], period='1m')"}
    assert "0x" not in simulation(Script(wait)).manifest()["controllers"]["Script"]
    assert "controllers" not in simulation().manifest()
    assert "Events: 3 Scale." in run.to_html(tmp_path / "run.html").read_text(encoding="utf-8")


def test_a_simulation_pickled_without_controllers_runs():
    old = simulation()
    vars(old).pop("controllers", None)
    assert pickle.loads(pickle.dumps(old)).replaced(seed=2).run("1m").metrics["pods_arrived"][0] == 2


def counter(**attributes):
    controller = Counter()
    vars(controller).update(attributes)
    return controller


@pytest.mark.parametrize(
    ("controllers", "message"),
    [
        ([Counter], "pass an instance"),
        (Counter(), "expected a list"),
        ([Counter(), Counter()], "two controllers are named 'Counter'"),
        ([sim.HorizontalAutoscaler("web", 1, 2)], "belong in autoscalers"),
        ([counter(period=None)], "would never run"),
        ([counter(period="0s")], "period"),
        ([counter(watches=["pod_restart"])], "did you mean 'pod_restarted'"),
        ([counter(reconcile=lambda cluster: None)], r"expected \(cluster, actions\)"),
        ([counter(numbers=(number for number in range(3)))], "cannot be copied"),
        ([counter(name="workloads")], "built-in controller"),
        ([counter(node_groups=["pool"])], "expected a NodeGroup"),
        ([counter(metric_sources={"queue": 3})], "functions of the time"),
    ],
)
def test_invalid_controllers_are_rejected(controllers, message):
    with pytest.raises(InputError, match=message):
        k8slab.Simulation(sim.cluster_of([POOL]), WEB, controllers=controllers).check()


@pytest.mark.long
def test_conflicts_with_node_autoscalers_are_rejected():
    with pytest.raises(InputError, match="one set of node groups"):
        simulation(Script(), autoscalers=[sim.ClusterAutoscaler(groups=[replace(POOL, max_size=9)])]).check()
    script = Script(lambda c, a: a.add_node(c.nodes()[0].group))
    script.node_groups = ()
    with pytest.raises(PluginError, match="Karpenter launches all nodes"):
        k8slab.Simulation(sim.cluster_of(KARPENTER.groups), WEB, autoscalers=[KARPENTER], controllers=[script]).run(90)


@pytest.mark.parametrize(("written", "meant"), [("watch", "watches"), ("nodegroups", "node_groups")])
def test_misspelled_setting_is_reported(written, meant):
    controller = counter(**{written: ["node_added"]})
    with pytest.warns(InputWarning, match=f"attribute '{written}', which is not a setting. Did you mean '{meant}'"):
        k8slab.Simulation(sim.cluster_of([POOL]), WEB, controllers=[controller]).check()
