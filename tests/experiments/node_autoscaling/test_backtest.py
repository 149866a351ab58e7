"""Backtests of node autoscalers: runs paired by seed, and compared by cost and pending time."""

import matplotlib as mpl
import numpy as np
import pytest

import k8slab
from k8slab.analysis.node_autoscaling.backtest_metrics import METRICS
from k8slab.analysis.node_autoscaling.overload import overload_percent
from k8slab.analysis.trials.contrast import Clarity
from k8slab.domain.instants import SECOND_NS as S
from k8slab.errors import InputError, InputWarning, UnknownName
from k8slab.experiments.node_autoscaling.backtest_result import Backtest
from k8slab.simulation import (
    ClusterAutoscaler,
    Deployment,
    Exponential,
    InstanceType,
    Load,
    NodeGroup,
    PodStream,
    Poisson,
    VerticalAutoscaler,
)
from k8slab.simulation.node_autoscaling.instance_types import cluster_of
from k8slab.simulation.pod_autoscaling.horizontal import HorizontalAutoscaler
from tests.support.answers import finding, findings
from tests.support.kubernetes.cluster_objects import node, pod_spec, running

mpl.use("Agg")
FOUR = InstanceType(name="four", resources={"cpu": 4, "memory": "16Gi"}, price_per_hour=0.2, boot="90s")
BIG = InstanceType(name="big", resources={"cpu": 16, "memory": "64Gi"}, price_per_hour=0.9, boot="90s")
SMALL = [NodeGroup(name="small", instance_type=FOUR, min_size=1, initial=2, max_size=30)]
LARGE = [NodeGroup(name="large", instance_type=BIG, min_size=1, initial=1, max_size=30)]


def simulation():
    shapes = k8slab.Workload.from_frame({"pod": ["a", "b"], "cpu": ["500m", 2], "memory": ["1Gi", "2Gi"]})
    stream = PodStream("batch", shapes, Poisson("20s"), Exponential("10m"))
    web = Deployment("web", {"cpu": "100m", "memory": "1Gi"})
    return k8slab.Simulation(cluster_of(SMALL), [stream, web], autoscalers=[HorizontalAutoscaler("web")], seed=5)


@pytest.mark.long
def test_interrupted_backtest_compares_only_common_seeds():
    def row(name, seed, cost):
        return {"autoscaler": name, "seed": seed, **dict.fromkeys(METRICS, 1.0), "cost": cost}

    begun = Backtest.of([row("a", 0, 10.0), row("a", 1, 2.0), row("b", 0, 9.0)], ("a", "b"), 60 * S, 3600 * S)
    assert finding(begun).means == [9, 10]
    alone = Backtest.of([row("a", 0, 10.0)], ("a", "b"), 60 * S, 3600 * S)
    assert alone.differences().empty
    assert (findings(alone)[-1].clarity, findings(alone)[-1].values) == (Clarity.NOT_RANKED, [10])


@pytest.mark.long
@pytest.mark.parametrize(
    ("costs", "waits", "told"),
    [
        ((2, 3), (60, 60), ("cost", "b", [3, 2], [])),
        ((2, 3), (60, 5), ("pending_p95", "b", [5, 60], [])),
        ((2, 2, 2), (5, 5, 5), ("cost", "", [2], [])),
        ((2, 2, 3), (60, 5, 5), ("pending_p95", "b", [5, 60], ["c"])),
        ((2, 3, 4), (30, 60, 5), ("pending_p95", "c", [5, 30], ["a"])),
        ((2, 3), (np.nan, np.nan), ("cost", "b", [3, 2], [])),
        ((2, 2.05), (np.nan, np.nan), ("cost", "b", [2.05, 2], [])),
    ],
)
def test_answer_handles_ties_and_missing_pending_times(costs, waits, told):
    rows = [
        {"autoscaler": name, "seed": 0, **dict.fromkeys(METRICS, 0.0), "cost": cost, "pending_p95": wait}
        for name, cost, wait in zip("abcd", costs, waits, strict=False)
    ]
    found = Backtest.of(rows, tuple("abcd"[: len(rows)]), 60 * S, 3600 * S)
    first = finding(found)
    assert (first.metric, first.variant, first.means, first.others) == told
    assert first.sentences[0].partition("(")[0] in found._repr_html_().replace("\u00a0", " ")
    found.plot.pareto()


@pytest.mark.long
def test_an_infinite_metric_gives_a_warning_and_no_verdict():
    waits = {"a": [20.0] * 10, "b": [np.inf, *range(9)], "c": [*range(10)]}
    rows = [
        {"autoscaler": name, "seed": seed, **dict.fromkeys(METRICS, 0.0), "pending_p95": values[seed]}
        for seed in range(10)
        for name, values in waits.items()
    ]
    found = Backtest.of(rows, tuple(waits), 60 * S, 3600 * S)
    with pytest.warns(InputWarning, match="pending_p95 is infinite in 1 run"):
        differences = found.differences(metric="pending_p95")
    assert differences["verdict"].tolist() == ["not ranked", "lower"]
    ax = found.plot.pareto()  # the warning is not repeated
    assert ax.get_xlim()[1] == pytest.approx(20 * 1.06)


@pytest.mark.long
def test_backtest_pairs_seeds_and_finds_the_pareto_front():
    waits = ClusterAutoscaler(groups=SMALL, evict_bare_pods=True)
    variants = {
        "10 minutes": waits,
        "1 minute": ClusterAutoscaler(groups=SMALL, unneeded_time="1m", delay_after_add="1m", evict_bare_pods=True),
        "large nodes": [ClusterAutoscaler(groups=LARGE, evict_bare_pods=True)],
    }
    # This comes first, so that the workers find the kernels in the cache and do not both compile them.
    alone = simulation().replaced(seed=2, autoscalers=(HorizontalAutoscaler("web"), waits)).run("90m")
    found = k8slab.backtest(simulation(), variants, seeds=range(3), until="90m", workers=2, progress=False)
    assert found.frame["autoscaler"].tolist() == list(variants) * 3
    means = found.frame.groupby("autoscaler")["cost"].mean()
    assert means["1 minute"] < means["10 minutes"]
    cost = found.differences().query("metric == 'cost'").set_index("autoscaler")
    assert cost.loc["1 minute", "baseline"] == "10 minutes"
    assert cost.loc["1 minute", "difference"] == pytest.approx(means["1 minute"] - means["10 minutes"])
    assert set(found.pareto()) <= set(variants)
    assert "1 minute" in found.pareto("node_hours", "cost")
    ax = found.plot.pareto()
    assert "cost" in ax.get_title(loc="left").lower() + ax.get_title().lower()
    assert "10 minutes" in found._repr_html_()
    assert "The node cost" in found.text
    # A row equals a separate run of the same simulation.
    mine = found.frame.query("autoscaler == '10 minutes' and seed == 2").iloc[0]
    assert mine["cost"] == alone.metrics["cost"][0]
    assert mine["slo_missed"] == (alone.frames.pods["pending_s"] > 60).sum()
    with pytest.raises(UnknownName, match="unknown metric 'costs'; did you mean 'cost'"):
        found.plot.pareto(y="costs")
    with pytest.raises(UnknownName, match="unknown autoscaler '10 minute'; did you mean '10 minutes'"):
        found.differences("10 minute")
    with pytest.raises(UnknownName, match="unknown metric 'prise'"):
        found.plot.pareto(y="prise")


@pytest.mark.long
def test_pod_autoscaler_variant_keeps_the_node_autoscaler():
    again = ClusterAutoscaler(groups=SMALL, evict_bare_pods=True)
    run = simulation().replaced(autoscalers=(HorizontalAutoscaler("web"), again)).run("30m", progress=False)
    variants = {"as it is": [], "sized": VerticalAutoscaler("web")}
    found = k8slab.backtest(run, variants, seeds=[5], progress=False).frame
    assert found["cost"][0] == run.metrics["cost"][0] > 0
    assert found["cost"][1] > 0


@pytest.mark.parametrize(
    ("given", "message"),
    [
        (
            {"autoscalers": {"none": [], "scaled": ClusterAutoscaler(groups=SMALL)}},
            "none: no node autoscaler, so node prices are unknown, and the cost cannot be compared",
        ),
        ({"autoscalers": []}, "no autoscalers to compare"),
        ({"autoscalers": [ClusterAutoscaler(groups=SMALL)] * 2}, "two autoscalers are named 'cluster-autoscaler'"),
        ({"autoscalers": ClusterAutoscaler(groups=SMALL)}, "autoscalers: a single ClusterAutoscaler; expected a list"),
        ({"autoscalers": ["karpenter"]}, "karpenter"),
        ({"seeds": []}, "no seeds"),
        ({"until": None}, "a backtest of a Simulation needs a duration; pass until"),
        ({"slo": "soon"}, "slo"),
    ],
)
def test_invalid_arguments_are_rejected(given, message):
    arguments = {"autoscalers": [ClusterAutoscaler(groups=SMALL)], "until": "1h", "progress": False, **given}
    with pytest.raises(InputError, match=message):
        k8slab.backtest(simulation(), arguments.pop("autoscalers"), **arguments)


@pytest.mark.long
def test_three_seeds_are_reported_as_too_few():
    variants = {"small": ClusterAutoscaler(groups=SMALL), "large": ClusterAutoscaler(groups=LARGE)}
    result = k8slab.backtest(simulation(), variants, until="10m", seeds=3, workers=1, progress=False)
    assert result.seeds_needed == 6
    assert "A significant difference needs at least 6 seeds." in result.answer()
    assert "6 needed" in repr(result)


@pytest.mark.long
def test_differences_are_exact_if_the_seed_has_no_effect():
    steady = k8slab.Simulation(cluster_of(SMALL), Deployment("web", {"cpu": 1}, replicas=2), policy="first-fit")
    variants = {"small": ClusterAutoscaler(groups=SMALL), "large": ClusterAutoscaler(groups=LARGE)}
    result = k8slab.backtest(steady, variants, until="6m", workers=1, progress=False)
    differences = result.differences().set_index("metric")
    assert differences[["low", "high", "p_value"]].isna().all(axis=None)
    assert differences.loc["cost", "difference"] == pytest.approx((0.9 - 2 * 0.2) / 10)
    assert differences.loc["cost", "verdict"] == "higher"
    assert "exact values" in result.text

    pairs = steady.run("1m", progress=False).counterfactual(policy="worst-fit", seeds=6, workers=1, progress=False)
    assert pairs.exact
    assert pairs.frame[["low", "high"]].isna().all(axis=None)


@pytest.mark.long
def test_backtest_reports_the_overload_of_a_variant_with_too_few_replicas(tmp_path):
    web = Deployment("web", {"cpu": "1"}, replicas=3, load=Load(cpu=4))
    best_effort = Deployment("logs", {"memory": "1Gi"}, load=Load(cpu=9))
    scaler = ClusterAutoscaler(groups=[NodeGroup(name="small", instance_type=FOUR, initial=1)])
    loaded = k8slab.Simulation(cluster_of(scaler.groups), [web, best_effort], autoscalers=[scaler])
    variants = {"three": HorizontalAutoscaler("web", 3, 3), "eight": HorizontalAutoscaler("web", 8, 8)}
    found = k8slab.backtest(loaded, variants, until="20m", seeds=1, workers=1)
    three, eight = found.frame["overload_percent"]
    assert three == pytest.approx(25, abs=0.5)
    assert eight < 1
    assert f"against {found.frame['cpu_throttled_percent'][0]:.1f} %" in found.text
    assert found.pareto(x="overload_percent") == ["three", "eight"]
    found.save(tmp_path / "saved")
    assert k8slab.load(tmp_path / "saved").answer() == found.answer()


def fixed_cluster(**settings):
    cluster = k8slab.Cluster.from_frame({"node": ["a", "b"], "cpu": 8, "memory": "64Gi"})
    return k8slab.Simulation(cluster, Deployment("web", {"cpu": "1"}, replicas=3, load=Load(cpu=4)), **settings)


FIXED_VARIANTS = {"three": [], "eight": HorizontalAutoscaler("web", 8, 8)}


class Replicas(k8slab.Reporter):
    def metrics(self, run):
        return {"replicas": (len(run.frames.pods), "count"), "evictions": (7, "count")}

    def assumptions(self, run):
        return ["Every pod is a replica."]


@pytest.mark.long
def test_only_a_run_with_a_load_has_the_overload():
    assert fixed_cluster().run("10m").metrics["overload_percent"] == (25.0, "percent")
    idle = fixed_cluster().replaced(workload=Deployment("web", {"cpu": "1"}))
    assert "overload_percent" not in idle.run("10m").metrics


@pytest.mark.long
def test_reporter_of_an_earlier_release_can_name_a_metric_overload_percent():
    class Own(k8slab.Reporter):
        def metrics(self, run):
            return {"overload_percent": (1.0, "percent")}

    assert fixed_cluster(reporters=[Own()]).run("10m").metrics["overload_percent"] == (1.0, "percent")


@pytest.mark.long
def test_fixed_cluster_is_compared_by_requests_and_has_no_cost():
    found = k8slab.backtest(fixed_cluster(), FIXED_VARIANTS, until="30m", seeds=2, workers=1)
    k8slab.analysis.check_frame("backtest", found.frame)
    assert found.frame["cost"].isna().all()
    assert found.frame["node_hours"].tolist() == [1.0] * 4
    assert found.frame["cpu_requested_percent"][:2].tolist() == pytest.approx([100 * 3 / 16, 50], abs=0.5)
    overload, requested = findings(found)
    assert (overload.baseline, overload.means[1], requested.means) == ("three", 25, [49.9, 18.8])
    assert "fixed cluster" in found.text
    assert found.pareto("pending_p95") == ["three"]
    assert found.pareto() == found.pareto("overload_percent") == ["three", "eight"]
    assert "cost" not in " ".join(found.table().columns)


@pytest.mark.long
@pytest.mark.usefixtures("undrawn")
def test_backtest_has_the_metrics_and_assumptions_of_reporters(tmp_path):
    found = k8slab.backtest(fixed_cluster(reporters=[Replicas()]), FIXED_VARIANTS, until="5m", seeds=1, workers=1)
    found.save(tmp_path / "saved")
    for result in (found, k8slab.load(tmp_path / "saved")):
        assert result.frame["replicas"].tolist() == [3, 8]
        assert result.main_metrics[-1] == "replicas"
        assert result.summary().query("metric == 'replicas'")["unit"].tolist() == ["count", "count"]
        assert result.methods().count("Every pod is a replica.") == 1
        assert result.frame["evictions"].tolist() == [0, 0]
        assert "metric 'evictions' is left out" in result.manifest()["notices"][-1]
    assert "Metrics of reporters" in found._report_html()


@pytest.mark.long
def test_overload_counts_the_requests_before_a_resize():
    web = Deployment("web", {"cpu": "500m", "memory": "1Gi"}, replicas=2, load=Load(cpu=2))
    scalers = [ClusterAutoscaler(groups=SMALL), VerticalAutoscaler("web", update_mode="in-place")]
    run = k8slab.Simulation(cluster_of(SMALL), web, autoscalers=scalers).run("20m")
    resizes = run.frames.right_sizing.query("action == 'resize'")
    at_ns = np.arange(0, 1200 * S, 5 * S)
    growth = (resizes["cpu_milli"] - resizes["cpu_milli_before"]).to_numpy()
    requested = 1000 + (at_ns[:, None] >= resizes["time_ns"].to_numpy()) @ growth
    expected = 100 * np.maximum(2000 - requested, 0).mean() / 2000
    assert 0 < expected < 50
    assert overload_percent(run.world) == pytest.approx(expected, abs=0.5)


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
def test_variants_keep_the_nodes_outside_groups_only_if_all_can():
    pool = {"eks.amazonaws.com/nodegroup": "general", "node.kubernetes.io/instance-type": "four"}
    scaler = {"containers": [{"name": "main", "command": ["./cluster-autoscaler", "--nodes=1:5:general"]}]}
    dump = [
        node("worker", cpu="4", labels=pool),
        node("control", cpu="4", labels={"role": "control"}),
        *running("Deployment", "cluster-autoscaler", ["control"], scaler, namespace="kube-system"),
        *running("Deployment", "dns", ["control"], pod_spec("1", nodeSelector={"role": "control"})),
    ]
    run = k8slab.Simulation.from_kubernetes(dump).run("10m")
    same_groups = {"current": [], "hpa": HorizontalAutoscaler("default/dns", 1, 1)}
    kept = k8slab.backtest(run, same_groups, seeds=1, workers=1)
    assert kept.frame["pods_never_placed"].tolist() == [0, 0]
    assert kept.frame["cost"].tolist() == [run.metrics["cost"][0]] * 2
    assert "start on the initial nodes" not in str(kept.manifest()["notices"])

    with pytest.warns(InputWarning, match="^Deployment 'default/dns' has pods that will stay pending"):
        moved = k8slab.backtest(run, {"current": [], "other": ClusterAutoscaler(groups=SMALL)}, seeds=1, workers=1)
    assert moved.frame["pods_never_placed"].tolist() == [1, 1]
    assert moved.manifest()["notices"][-1].endswith("not on the run's cluster: 'current' and 'other'.")
