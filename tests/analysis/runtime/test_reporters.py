"""Custom reporters: the documented example, usage per node, and errors."""

import pickle
import threading

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab import Reporter, Section, Simulation
from k8slab.analysis.runtime.sections import render_sections
from k8slab.errors import InputError, PluginError, UnknownName
from k8slab.simulation import (
    ClusterAutoscaler,
    Deployment,
    Exponential,
    HorizontalAutoscaler,
    Load,
    NodeFailures,
    PodStream,
    Poisson,
    Usage,
    VerticalAutoscaler,
    cluster_of,
)
from tests.support.documentation import blocks, read

EXAMPLE = blocks(read("docs/guides/reporters.md"))[0].code
NODES = k8slab.Cluster.from_frame(pd.DataFrame({"node": ["a", "b"], "cpu": [10, 20], "memory": ["8Gi", "8Gi"]}))
# Uses 5 cores of node a, or of node b, from 00:30 to 01:30.
POD = k8slab.Workload.from_frame(
    pd.DataFrame({"pod": ["p"], "cpu": [5], "memory": ["1Gi"], "arrival_ns": 1800 * 10**9, "duration_ns": 3600 * 10**9})
)
# Leaves 2 of those cores unused.
USAGE = Usage(cpu=0.6)
TABLE = pd.DataFrame({"x": [1]})


@pytest.fixture(scope="module")
def slack():
    """The class of the guide, defined as in a notebook."""
    namespace = {"__name__": "__main__"}
    exec(compile(EXAMPLE, "reporters.md", "exec", dont_inherit=True), namespace)
    return namespace["Slack"]


def run_with(*reporters, usage=None):
    return Simulation(NODES, POD, policy="most-allocated", reporters=reporters, usage=usage).run("2h")


def reporter(**methods):
    return type("Custom", (Reporter,), {name: staticmethod(method) for name, method in methods.items()})()


@pytest.mark.long
def test_example_is_short_and_matches_a_calculation_by_hand(slack):
    assert len(EXAMPLE.splitlines()) < 40
    run = run_with(slack(0.043), usage=USAGE)
    assert run.frames.slack["node"].tolist() == ["a", "b"]
    assert run.frames.slack["core_hours"].tolist() == pytest.approx([2, 0])
    assert run.metrics["slack_cost"] == (pytest.approx(0.086), "EUR")
    assert run.table("slack_cost").to_numpy().tolist() == [["slack cost", "0.086 EUR"]]
    assert "0.086\u00a0EUR" in run._repr_html_()
    assert run.manifest()["reporters"] == ["Slack(price_per_core_hour=0.043)"]
    assert run.summary().iloc[:-2].equals(run_with(usage=USAGE).summary())


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("suffix", [".csv", pytest.param(".parquet", marks=pytest.mark.long)])
@pytest.mark.usefixtures("undrawn")
def test_frames_metrics_and_report_survive_saving(slack, tmp_path, suffix):
    run = run_with(slack(0.043), usage=USAGE)
    run.save(tmp_path / "first", suffix=suffix)
    k8slab.load(tmp_path / "first").save(tmp_path / "second", suffix=suffix)
    loaded = k8slab.load(tmp_path / "second")
    pd.testing.assert_frame_equal(loaded.frames.slack, run.frames.slack)
    assert loaded.custom_metrics == ["slack", "slack_cost"]
    assert loaded.metrics["slack"] == run.metrics["slack"]
    page = run.to_html(tmp_path / "run.html").read_text(encoding="utf-8")
    for text in ("<h2>Slack</h2>", 'alt="Slack per node"', "<td>a</td><td>2</td>", "0.086\u00a0EUR"):
        assert text in page
    assert loaded.to_html(tmp_path / "loaded.html").read_text(encoding="utf-8") == page
    with pytest.raises(InputError, match="not the simulation"):
        loaded.node_usage()


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("workers", [1, pytest.param(2, marks=pytest.mark.long)])
@pytest.mark.usefixtures("undrawn")
def test_sweep_has_custom_metrics(slack, tmp_path, workers):
    def simulate(price, seed):
        return Simulation(NODES, POD, seed=seed, usage=USAGE, reporters=[slack(price)]).run("2h")

    k8slab.sweep(simulate, {"price": [1, 2]}, seeds=2, workers=workers, out=tmp_path, progress=False)
    result = k8slab.load(tmp_path)
    assert result.frame["slack_cost"].tolist() == pytest.approx([2, 2, 4, 4])


@pytest.mark.long
def test_counterfactual_keeps_the_reporters(slack):
    run = run_with(slack(0.043), usage=USAGE)
    frame = run.counterfactual(reporters=[slack(0.086)], progress=False).frame
    assert frame.set_index("metric").loc["slack_cost", "difference"] == pytest.approx(0.086)
    assert "slack" in run.counterfactual("least-allocated", progress=False).other.metrics


def test_later_change_to_a_reporter_does_not_affect_a_run(slack):
    model = slack(0.043)
    run = run_with(model, usage=USAGE)
    model.price_per_core_hour = 0
    assert run.metrics["slack_cost"][0] == pytest.approx(0.086)


def test_simulation_pickled_without_reporters_runs():
    simulation = Simulation(NODES, POD)
    del simulation.reporters
    assert pickle.loads(pickle.dumps(simulation)).run("2h").custom_metrics == []


def test_reporters_run_once_and_see_earlier_results():
    calls = []

    def frames(run):
        calls.append(run.metrics["pods_arrived"][0])
        return {"lazy": lambda: calls.append("built") or TABLE}

    second = reporter(metrics=lambda run: {"twice": (2 * run.metrics["rows"][0], "count")})
    run = run_with(reporter(frames=frames, metrics=lambda run: {"rows": (np.int64(3), "count")}), second)
    assert len(run.frames.pods) == 1
    assert calls == []
    assert (run.metrics["twice"], list(run.frames)[-1], calls) == ((6, "count"), "lazy", [1])
    assert run.frames.lazy is run.frames["lazy"]
    assert calls == [1, "built"]
    assert [name in run.frames for name in ("lazy", "jobs", "absent")] == [True, True, False]


@pytest.mark.long
@pytest.mark.parametrize(
    ("method", "result", "message"),
    [
        ("frames", None, "it returned NoneType; expected a dict"),
        *(
            ("frames", {name: TABLE}, f"k8slab already uses the frame name '{name}'")
            for name in ("pods", "jobs", "commits", "summary", "keys")
        ),
        ("frames", {"../x": TABLE}, "a frame is named '../x'; expected lowercase"),
        ("frames", {"x": TABLE["x"]}, "'x' has type Series; expected a pandas.DataFrame"),
        ("frames", {"x": lambda: 1 / 0}, "ZeroDivisionError"),
        ("frames", {"x": pd.DataFrame([[1]])}, "expected distinct strings"),
        ("frames", {"x": pd.DataFrame({"at": pd.to_timedelta([1])})}, "column 'at' of 'x' holds timedelta"),
        *(
            ("metrics", {name: (1, "s")}, f"k8slab already uses the metric name '{name}'")
            for name in ("pods_arrived", "cost")
        ),
        ("metrics", {"x": 1.5}, "the metric 'x' is 1.5; expected a number and its unit"),
        ("metrics", {"x": ("1", "s")}, "expected a number and its unit"),
        ("sections", Section("x"), "expected a list of k8slab.Section"),
        ("sections", [Section("x", "", [print])], "plots={description"),
        ("sections", [Section("x", plots={"y": lambda ax: ax.absent})], "AttributeError"),
    ],
)
def test_invalid_result_names_the_reporter_and_saves_nothing(method, result, message, tmp_path):
    run = run_with(reporter(**{method: lambda run: result}))
    for _ in range(2):
        with pytest.raises(PluginError, match=rf"^reporters\[0\] \(Custom\) failed in {method}\(\): ") as caught:
            run.save(tmp_path / "run")
        assert message in str(caught.value)
    assert not list(tmp_path.glob("run/*"))


def test_failing_reporter_leaves_the_built_in_frames_available():
    run = run_with(reporter(metrics=lambda run: run.frames.energy))
    with pytest.raises(PluginError, match="the run has no frame 'energy'") as caught:
        run.summary()
    assert isinstance(caught.value.__cause__, AttributeError)
    assert (len(run.frames.pods), repr(run)) == (1, repr(run_with()))


def test_collision_names_both_reporters(slack):
    message = r"reporters\[1\] \(Slack\) failed in frames\(\): reporters\[0\] \(Slack\) already uses the frame name"
    with pytest.raises(PluginError, match=message):
        run_with(slack(1), slack(2)).summary()


def test_invalid_reporters_are_rejected_before_the_run(slack):
    for reporters, message in (
        ([slack], r"is a class; expected an instance, as in Slack\(\)"),
        ([len], "expected a k8slab.Reporter"),
        (slack(1), "reporters"),
        ([reporter(metric=print)], "reports nothing; define frames, metrics or sections"),
        ([slack(threading.Lock())], "cannot be copied"),
    ):
        with pytest.raises(InputError, match=message):
            Simulation(NODES, POD, reporters=reporters)


def test_section_table_shows_its_index_and_missing_values():
    table = pd.DataFrame({"n": [1200, 2], "x": [np.nan, 0.123456], "ok": [True, False]}, index=["a", "b"])
    (section,) = render_sections([Section("t", table=table)])
    assert section["rows"] == [["a", "1,200", "-", "True"], ["b", "2", "0.1235", "False"]]


def test_table_labels_metrics_and_rejects_unknown_ones():
    run = run_with()
    assert list(run.table()) == ["metric", "most-allocated"]
    assert not any("_" in label or "told" in label for label in run.table(run.metrics)["metric"])
    with pytest.raises(UnknownName, match="pending_p95"):
        run.table("pending_p96")


def test_node_usage_splits_a_pod_between_bins():
    usage = run_with().node_usage("45m").query("node == 'a'")
    assert usage["present_s"].tolist() == [2700, 2700, 1800]
    assert usage["cpu_used_percent"].tolist() == pytest.approx([50 / 3, 50, 0])
    with pytest.raises(InputError, match="Use a longer step"):
        run_with().node_usage("1ns")


@pytest.mark.long
def test_node_usage_adds_up_to_the_cluster_under_autoscalers_and_faults():
    scaler = ClusterAutoscaler(groups=[{"name": "g", "instance_type": "general-16", "min_size": 1, "max_size": 9}])
    parts = [
        Deployment("web", {"cpu": 2}, replicas=2, load=Load(cpu=30, swing=0.9, period="4h")),
        Deployment("db", {"cpu": 1, "memory": "1Gi"}, replicas=2),
        PodStream("batch", k8slab.Workload.synthetic(5), Poisson(every="5m"), Exponential("20m")),
    ]
    scalers = [scaler, HorizontalAutoscaler("web", 1, 40), VerticalAutoscaler("db", update_mode="in-place")]
    faults = [NodeFailures(mtbf="5h", repair="10m")]
    run = Simulation(cluster_of(scaler.groups), parts, autoscalers=scalers, faults=faults).run("336m")
    usage, nodes = run.node_usage("1m"), run.frames.node_intervals.dropna(subset="joined_s").set_index("node")
    assert run.metrics["nodes_removed"][0] > 0
    present_s = usage.groupby("node")["present_s"].sum()
    assert present_s.to_dict() == pytest.approx((nodes["ended_s"] - nodes["joined_s"]).to_dict())
    edges = np.arange(337) * 60 * 10**9
    capacity = run.history.usable(run.world.state.schema.index("cpu")).means(edges)
    # The shares of the cluster leave out the nodes that are not ready.
    outages = run.history.outages
    is_whole = ~((outages.start_ns < edges[1:, None]) & (edges[:-1, None] < outages.end_ns)).any(axis=1)
    down = run.frames.faults
    is_whole &= ~((down["start_ns"].to_numpy() < edges[1:, None]) & (edges[:-1, None] < down["end_ns"].to_numpy())).any(
        1
    )
    assert 200 < is_whole.sum() < 336
    for column, tolerance in (("cpu_requested_percent", 1e-9), ("cpu_used_percent", 0.01)):
        total = (usage[column] * usage["cpu_milli"] * usage["present_s"] / 60).groupby(usage["start_s"]).sum()
        expected = (run.frames.utilization[column] * capacity).to_numpy()
        assert total.to_numpy()[is_whole] == pytest.approx(expected[is_whole], rel=tolerance)
        assert not (expected > total.to_numpy() * (1 + tolerance)).any()


class Warner(Reporter):
    def __init__(self, messages):
        self.messages = messages

    def notices(self, run):
        return self.messages


def test_notices_of_a_reporter_are_warned_of_and_listed():
    simulation = Simulation(NODES, Deployment("web", {"cpu": 1}), reporters=[Warner(["The prices are guesses."])])
    with pytest.warns(k8slab.errors.InputWarning, match="The prices are guesses"):
        run = simulation.run("1m")
    assert [notice.message for notice in run.notices] == ["The prices are guesses."]
    with pytest.raises(PluginError, match=r"failed in notices\(\): .* expected a list of messages"):
        simulation.replaced(reporters=[Warner("text")]).run("1m")


def test_reporter_may_keep_its_own_data_under_the_name_notices():
    reporter = Warner([])
    reporter.notices = ["mine"]
    assert Simulation(NODES, Deployment("web", {"cpu": 1}), reporters=[reporter]).run("1m").notices == ()


@pytest.mark.long
@pytest.mark.parametrize("name", ["pod_intervals", "wait_causes"])
def test_frame_may_have_a_name_that_was_free_in_an_earlier_release(name, tmp_path, undrawn):
    class Mine(Reporter):
        def frames(self, run):
            return {name: pd.DataFrame({"mine": [1]})}

    pods = k8slab.Workload.from_frame({"pod": ["p"], "cpu": [1], "memory": ["1Gi"]})
    run = Simulation(NODES, pods, reporters=[Mine()]).run("1h")
    assert list(run.frames[name]) == ["mine"]
    run.save(tmp_path / "run")
    assert list(k8slab.load(tmp_path / "run").frames[name]) == ["mine"]
