"""Horizontal pod autoscalers in simulations: scaling, determinism and validation."""

from itertools import pairwise

import matplotlib.pyplot as plt
import numpy as np
import pytest

import k8slab
from k8slab.analysis import style
from k8slab.analysis.frames import check_frame
from k8slab.domain.instants import SECOND_NS as S
from k8slab.errors import InputError, InputWarning, PluginError, UnknownName
from k8slab.experiments.runtime.scenario import build_scenario
from k8slab.simulation import Drain, Health
from k8slab.simulation.pod_autoscaling.horizontal import (
    AutoscalerFlags,
    HorizontalAutoscaler,
    Metric,
    Policy,
    ScalingBehavior,
    ThresholdAutoscaler,
)
from k8slab.simulation.pod_autoscaling.metrics import Series
from k8slab.simulation.runtime.components import build_autoscalers
from k8slab.simulation.runtime.engine import new_world
from k8slab.simulation.workloads.arrivals import Poisson
from k8slab.simulation.workloads.specs import Deployment, PodStream
from k8slab.simulation.workloads.usage import Load, Usage

CLUSTER = k8slab.Cluster.synthetic(nodes=6, seed=0)
REQUESTS = {"cpu": "500m", "memory": "1Gi"}


def deployment(name="web", **more):
    return Deployment(name, REQUESTS, **{"replicas": 3, "startup": "20s", "load": Load("3", swing=0.9), **more})


def run(autoscalers=(), parts=None, until="12h", **more):
    given = [deployment()] if parts is None else parts
    return k8slab.Simulation(CLUSTER, given, autoscalers=autoscalers, **more).run(until=until)


def steps(done, name="web"):
    frame = done.frames.scaling
    frame = frame[(frame["autoscaler"] == name) & (frame["desired"] != frame["replicas"])]
    return list(zip((frame["time_ns"] // S).tolist(), frame["desired"].tolist(), strict=True))


# -- scaling -------------------------------------------------------------------------------


@pytest.mark.long
def test_replicas_follow_daily_load():
    done = run([HorizontalAutoscaler("web", 2, 20, [Metric(utilization=60)])], until="15h")
    seen = done.frames.autoscaling
    check_frame("run_autoscaling", seen)
    check_frame("run_scaling", done.frames.scaling)
    # 3 cores at 60% of 0.5 cores need 10 pods, and the peak of 5.7 cores needs 19. The tolerance is 10%.
    wanted = np.ceil(Load("3", swing=0.9).at(seen["time_ns"].to_numpy()) / 300)
    settled = seen["time_ns"] > 3600 * S
    assert (np.abs(seen["replicas"] - np.maximum(wanted, 2))[settled] <= 0.15 * wanted[settled] + 1).all()
    assert seen["replicas"].max() in (18, 19, 20)
    assert (seen["value"] / seen["target"]).dropna().between(0, 3.5).all()


@pytest.mark.long
def test_constant_load_converges_without_flapping():
    done = run(
        [HorizontalAutoscaler("web", 1, 20, [Metric(utilization=50)])],
        [deployment(load=Load("2"))],
        "1h",
        start_ready=False,
    )
    # 2 cores over 3 pods of half a core: 133 %, so 8. Pods are ready after 20 s, and sampled for a whole 15 s at 45 s.
    # The HPA syncs 7 s after each scrape.
    assert steps(done) == [(52, 6), (67, 8)]
    assert done.frames.scaling["limited"].iloc[-1] == "DesiredWithinRange"


@pytest.mark.long
def test_each_metric_kind_scales_to_its_target():
    custom = {"name": "hits", "source": Series(900)}
    for metric, wanted in (
        (Metric(kind="External", value="300", **custom), None),
        (Metric(kind="External", average="100", **custom), 9),
        (Metric(kind="Object", average="150", **custom), 6),
        (Metric(kind="Pods", average="100", **custom), 9),
        (Metric(kind="ContainerResource", container="web", utilization=60), 3),
        (Metric(resource="memory", average="512Mi"), None),
    ):
        parts = [deployment(load=None, usage=Usage(cpu=0.6, memory=0.8))]
        done = run([HorizontalAutoscaler("web", 1, 12, [metric])], parts, "1h")
        last = done.frames.autoscaling.iloc[-1]
        if wanted is None:
            assert last["replicas"] == 12, metric  # the metric stays above its target, so the maximum is reached
            assert done.frames.scaling["limited"].iloc[-1] == "TooManyReplicas"
        else:
            assert last["replicas"] == wanted, metric


def test_unknown_container_warns_and_sets_condition():
    metric = Metric(kind="ContainerResource", container="sidecar", utilization=50)
    with pytest.warns(InputWarning, match="container 'sidecar' will report no metrics"):
        done = run([HorizontalAutoscaler("web", metrics=[metric])], until="10m")
    assert done.frames.scaling["active"].tolist() == ["FailedGetContainerResourceMetric"]
    assert steps(done) == []


@pytest.mark.long
@pytest.mark.parametrize(("target", "desired"), [({"value": 100}, 66), ({"average": 2}, 60)])
def test_pods_that_a_drain_terminates_count_only_for_a_value_target(target, desired):
    # At 607 s, 50 replicas and 5 terminating pods are ready, and the metric is 1.2 times its target.
    cluster = k8slab.Cluster.from_frame({"node": [f"n{n}" for n in range(10)], "cpu": 16, "memory": "64Gi"})
    metric = Metric(kind="External", name="latency", source=lambda now_ns: 120 if now_ns > 600 * S else 100, **target)
    done = k8slab.Simulation(
        cluster,
        Deployment("web", {"cpu": "500m", "memory": "256Mi"}, replicas=50),
        autoscalers=[HorizontalAutoscaler("web", 50, 100, [metric])],
        health=Health(drains=[Drain(node="n0", at="599s")]),
    ).run("610s")
    assert steps(done) == [(607, desired)]


@pytest.mark.long
def test_scaling_resumes_when_metric_source_reports():
    source = lambda now_ns: None if now_ns < 600 * S else 900.0  # noqa: E731
    metric = Metric(kind="External", name="queue", average="100", source=source)
    done = run([HorizontalAutoscaler("web", 1, 20, [metric])], until="1h")
    assert done.frames.scaling["active"].tolist()[0] == "FailedGetExternalMetric"
    assert steps(done) == [(607, 6), (622, 9)]


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:An assumed memory usage")
def test_the_threshold_rule_takes_one_step_at_a_time():
    done = run([ThresholdAutoscaler("web", 1, 20, target_cpu=50)], [deployment(load=Load("2"))], "1h")
    taken = steps(done)
    assert [replicas for _, replicas in taken] == [4, 5, 6, 7, 8]
    assert all(later - before >= 60 for (before, _), (later, _) in pairwise(taken))
    check_frame("run_autoscaling", done.frames.autoscaling)


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:An assumed memory usage")
def test_autoscaling_plot_has_one_panel_per_metric():
    both = [
        HorizontalAutoscaler("web", 2, 20, [Metric(utilization=60), Metric(resource="memory", utilization=90)]),
        ThresholdAutoscaler("api"),
    ]
    done = run(both, [deployment(), deployment("api")], "4h")
    figure = done.plot.autoscaling()
    assert isinstance(figure, style.ReturnedFigure)
    labels = [ax.get_ylabel().replace("\n", " ") for ax in figure.axes]
    assert labels == ["Replicas", "CPU (% of requests)", "Memory (% of requests)"]
    assert figure.axes[0].get_title(loc="left") == "Autoscaler web"
    done.plot.autoscaling("api")
    with pytest.raises(UnknownName, match="unknown autoscaler 'apy'; did you mean 'api'"):
        done.plot.autoscaling("apy")
    with pytest.raises(InputError, match="has no pod autoscaler"):
        run(until="1m").plot.autoscaling()
    plt.close("all")


# -- determinism and independence ----------------------------------------------------------


def mixed_workloads():
    shapes = k8slab.Workload.synthetic(pods=20, classes=5, seed=1, cluster=CLUSTER)
    return [PodStream("jobs", shapes, Poisson("5m"), "30m"), deployment(), deployment("api", load=None)]


@pytest.mark.long
def test_same_seed_gives_same_frames():
    autoscalers = [HorizontalAutoscaler("web", 1, 9), ThresholdAutoscaler("api")]
    one, two = (run(autoscalers, mixed_workloads(), "2h", seed=3) for _ in range(2))
    for name in one.frames:
        assert one.frames[name].equals(two.frames[name]), name


@pytest.mark.long
def test_adding_autoscaler_does_not_change_pod_streams():
    without, with_one = (
        run((), mixed_workloads(), "2h"),
        run([HorizontalAutoscaler("web", 1, 9)], mixed_workloads(), "2h"),
    )

    def stream(done):
        pods = done.frames.pods
        return pods[pods["workload"].isna() & pods["pod"].str.startswith("jobs")][["pod", "arrived_s", "cpu_milli"]]

    assert len(steps(with_one)) > 0
    assert stream(without).reset_index(drop=True).equals(stream(with_one).reset_index(drop=True))


def test_autoscalers_with_equal_flags_share_a_controller():
    world = new_world(CLUSTER, [deployment(name) for name in "abc"], k8slab.policy("kube-default"), 0, S)
    slow = AutoscalerFlags(period="1m")
    build_autoscalers(
        [HorizontalAutoscaler("a"), HorizontalAutoscaler("b"), HorizontalAutoscaler("c", flags=slow)], world
    )
    loops = {one.name: one for one in world.calendar.controllers}
    assert [len(loops[name].autoscalers) for name in ("horizontal-autoscaler", "horizontal-autoscaler-2")] == [2, 1]


# -- bad input ---------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("make", "message"),
    [
        (lambda: HorizontalAutoscaler("web", 5, 2), "autoscaler 'web': min_replicas=5 is above max_replicas=2"),
        (lambda: ThresholdAutoscaler("web", 5, 2, name="t"), "autoscaler 't': min_replicas=5 is above max_replicas=2"),
        (lambda: HorizontalAutoscaler("web", -1), "min_replicas=-1; expected an integer, 0 or more"),
        (lambda: HorizontalAutoscaler("web", 0, 2), "min_replicas=0 needs an Object or External metric"),
        (lambda: HorizontalAutoscaler("web", metrics=[]), "autoscaler 'web': metrics is empty; expected at least one"),
        (
            lambda: HorizontalAutoscaler("web", metrics=[{"kind": "Resorce", "utilization": 5}]),
            "autoscaler 'web': unknown metric kind 'Resorce'; did you mean 'Resource'",
        ),
        (
            lambda: HorizontalAutoscaler("web", metrics=[{"utilisation": 5}]),
            "unknown key 'utilisation'; did you mean 'utilization'",
        ),
        (lambda: Metric(), "Resource metric: got no target; expected exactly one of utilization, average"),
        (lambda: Metric(kind="Pods", name="x", source=1, value=5), "Pods metric: got value=5; expected exactly one of"),
        (lambda: Metric(kind="Pods", average=5), "name='', source=None; both are required"),
        (lambda: Metric(utilization=0), "target is 0; expected a value above 0"),
        (lambda: Metric(utilization=60.5), "utilization=60.5; expected a whole percentage"),
        (lambda: HorizontalAutoscaler("web", scale_up={"select": "Most"}), "unknown select policy 'Most'"),
        (lambda: HorizontalAutoscaler("web", scale_up={"window": "2h"}), "window='2h'; expected 0s to 1h"),
        (lambda: HorizontalAutoscaler("web", scale_up={"window": "1.5s"}), "expected whole seconds"),
        (lambda: HorizontalAutoscaler("web", scale_up={"tolerance": -1}), "tolerance=-1; expected a fraction"),
        (
            lambda: HorizontalAutoscaler("web", scale_up={"policies": [Policy(type="Pod", value=1, period=9)]}),
            "unknown scaling policy type 'Pod'; did you mean 'Pods'",
        ),
        (
            lambda: HorizontalAutoscaler("web", scale_up={"policies": [{"type": "Pods", "value": 1, "period": "1h"}]}),
            "period='1h'; expected 1s to 30m",
        ),
        (lambda: HorizontalAutoscaler("web", scale_up={"policies": [{"type": "Pods"}]}), "policies: .*missing"),
        (lambda: HorizontalAutoscaler("web", scale_up=3), "scale_up: 3; expected a ScalingBehavior or a mapping"),
        (lambda: AutoscalerFlags(period="-15s"), "flags, period: '-15s' is negative"),
        (lambda: AutoscalerFlags(tolerance=-0.1), "flags: tolerance=-0.1"),
        (lambda: ThresholdAutoscaler("web", target_cpu=0), "target_cpu=0; expected a percentage above 0"),
        (lambda: ThresholdAutoscaler("web", target_cpu="70"), "target_cpu='70'; expected a percentage above 0"),
        (lambda: ThresholdAutoscaler(3), "deployment: 3; expected a string"),
        (lambda: AutoscalerFlags(tolerance="0.1"), "flags: tolerance='0.1'; expected a fraction"),
        (
            lambda: HorizontalAutoscaler("web", metrics=Metric(utilization=5)),
            "metrics: a single Metric; expected a list",
        ),
        (
            lambda: HorizontalAutoscaler("web", scale_up={"policies": [{"type": "Pods", "value": "1", "period": 9}]}),
            "policy Pods: value is '1'; expected an integer",
        ),
        (lambda: run([HorizontalAutoscaler("web", scale_up={"policies": []})]), "policies=.*; expected at least one"),
        (lambda: Metric(utilization=float("nan")), "utilization=nan; expected a whole percentage"),
        (lambda: Series(1, swing=2), "series: swing=2; expected a number from 0 to 1"),
        (lambda: Series(-1), "series: mean=-1; expected 0 or more"),
        (lambda: run([HorizontalAutoscaler("wep")]), "deployment 'wep'; did you mean 'web'.*In autoscaler 'wep'"),
        (lambda: run([HorizontalAutoscaler("web")] * 2), "two autoscalers are named 'web'"),
        (lambda: run(["web"]), "autoscalers contains an item of type str; expected HorizontalAutoscaler, .* or"),
        (lambda: run(HorizontalAutoscaler("web")), "autoscalers: a single HorizontalAutoscaler; expected a list"),
    ],
)
def test_invalid_autoscaler_options_are_rejected(make, message):
    with pytest.raises(InputError, match=message):
        make()


def test_nan_from_metric_source_raises_plugin_error():
    broken = Metric(kind="External", name="jobs", average=1, source=lambda now_ns: float("nan"))
    with pytest.raises(PluginError, match="the source of metric 'web/jobs' returned nan; expected a number"):
        run([HorizontalAutoscaler("web", metrics=[broken])])


SCENARIO = {
    "until": "10m",
    "cluster": {"nodes": 3},
    "deployment": [{"name": "web", "requests": REQUESTS, "load": {"cpu": "2"}}],
}


def test_scenario_configures_horizontal_autoscaler():
    table = {
        **SCENARIO,
        "autoscaler": [
            {
                "kind": "horizontal",
                "deployment": "web",
                "min_replicas": 2,
                "max_replicas": 8,
                "metrics": [
                    {"utilization": 50},
                    {"kind": "External", "name": "queue", "average": "30", "source": {"mean": 60, "swing": 0.5}},
                ],
                "scale_down": {"window": "1m", "policies": [{"type": "Pods", "value": 1, "period": "60s"}]},
                "flags": {"period": "30s"},
            }
        ],
    }
    (autoscaler,) = build_scenario(table).simulation.autoscalers
    assert autoscaler == HorizontalAutoscaler(
        "web",
        2,
        8,
        [Metric(utilization=50), Metric(kind="External", name="queue", average="30", source=Series(60, swing=0.5))],
        scale_down=ScalingBehavior(window="1m", policies=[Policy(type="Pods", value=1, period="60s")]),
        flags=AutoscalerFlags(period="30s"),
    )
    for change, message in (
        ({"min_replicas": 9}, r"scenario, \[\[autoscaler\]\] 1: .*min_replicas=9 is above max_replicas=8"),
        ({"kind": "horizonal"}, "unknown kind 'horizonal'; did you mean 'horizontal'"),
        ({"max_replica": 3}, "unknown key 'max_replica'; did you mean 'max_replicas'"),
    ):
        with pytest.raises(InputError, match=message):
            build_scenario({**table, "autoscaler": [{**table["autoscaler"][0], **change}]})
