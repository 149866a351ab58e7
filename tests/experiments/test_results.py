"""The contract that the results of compare, sweep, backtest, counterfactual and replay share."""

import re
from functools import cache

import numpy as np
import pandas as pd
import pytest
from matplotlib.figure import Figure

import k8slab
from k8slab import simulation as sim
from k8slab._typography import typeset
from k8slab.errors import InputError, UnknownName
from k8slab.experiments.result import TrialResult
from k8slab.files.output import OutputFolder
from tests.support.answers import finding
from tests.support.kueue.manifests import jobs, two_teams

CLUSTER = k8slab.Cluster.synthetic(4, seed=1)
TRACE = k8slab.datasets.example_trace(jobs=60)
OPTIONS = {"workers": 1, "progress": False}
FAULTS = [sim.NodeFailures(mtbf="20h", repair="10m")]


def stream():
    shapes = k8slab.Workload.synthetic(20, classes=3, cluster=CLUSTER, seed=0)
    return sim.PodStream("batch", shapes, sim.Poisson("10s"), sim.Exponential("10m"))


def queued(queue, load_factor=1.0, seed=0):
    return k8slab.Simulation(*TRACE.pool(), queue=queue, load_factor=load_factor, seed=seed).run("completion")


def compare():
    pods = k8slab.Workload.synthetic(120, seed=1)
    return k8slab.compare(CLUSTER, pods, ["first-fit", "worst-fit"], range(3), **OPTIONS)


def sweep():
    def simulate(policy, seed):
        return k8slab.Simulation(CLUSTER, stream(), policy=policy, seed=seed).run("20m")

    return k8slab.sweep(simulate, {"policy": ["first-fit", "worst-fit"]}, range(3), **OPTIONS)


def backtest():
    machine = sim.InstanceCatalogue.example()["general-16"]
    groups = {
        name: [sim.NodeGroup(name="pool", instance_type=machine, initial=1, max_size=size)]
        for name, size in (("small", 1), ("large", 4))
    }
    variants = {name: sim.ClusterAutoscaler(groups=items) for name, items in groups.items()}
    return k8slab.backtest(k8slab.Simulation(CLUSTER, stream()), variants, seeds=3, until="10m", **OPTIONS)


def counterfactual():
    run = k8slab.Simulation(CLUSTER, stream()).run("20m")
    return run.counterfactual(faults=[sim.NodeFailures(mtbf="20m", repair="5m")], seeds=3, **OPTIONS)


def replay():
    return k8slab.replay(TRACE, queues=["fcfs", "sjf"], load_factor=8, faults=FAULTS, seeds=range(3), **OPTIONS)


EXPERIMENTS = [cache(experiment) for experiment in (compare, sweep, backtest, counterfactual, replay)]


@pytest.fixture(params=EXPERIMENTS, ids=lambda experiment: experiment.__name__)
def result(request):
    return request.param()


@pytest.fixture
def without_replay_report(monkeypatch):
    monkeypatch.setattr(k8slab.QueueComparison, "_report_html", lambda self: "")


def contents(folder):
    return {path.name: path.read_bytes() for path in folder.iterdir()}


def visible_text(html):
    return re.sub(r"(?s)<(style|pre|code)>.*?</\1>|<[^>]*>", " ", html)


@pytest.mark.long
@pytest.mark.ci_cases(1)
def test_statistics_follow_from_the_runs(result):
    assert isinstance(result, TrialResult)
    trials, metric = result.trials, result.main_metrics[0]
    first, second = (trials.runs[trials.variants == variant][metric].to_numpy() for variant in (0, 1))
    assert len(first) == len(second) == 3
    row = result.differences(metric=metric).squeeze()
    assert row["difference"] == pytest.approx(np.mean(second - first), abs=1e-6)
    assert row["verdict"] == ("too few seeds" if (second != first).any() else "equal")
    assert {"baseline", "metric", "low", "high", "p_value", "distinguishable"} < set(row.index)
    for call in (lambda: result.differences(metric="costs"), lambda: result.table("costs")):
        with pytest.raises(UnknownName, match="unknown metric 'costs'"):
            call()

    ax = Figure().subplots()
    assert result.plot.means(metric, ax=ax) is ax
    assert ax.lines[0].get_xdata() == pytest.approx([first.mean(), second.mean()])


@pytest.mark.long
@pytest.mark.ci_cases(1)
def test_text_names_no_internal_keys(result, tmp_path):
    internal = [name for name in result.trials.metrics if "_" in name]
    latex = result.to_latex(tmp_path / "table.tex", metrics=result.trials.metrics, label="tab:x")
    assert (tmp_path / "table.tex").read_text() == latex
    for text in (visible_text(result._repr_html_()), latex.replace("\\_", "_"), result.methods(), result.answer()):
        assert [name for name in (*internal, " told") if name in text] == []
    assert "3 seeds (0 to 2)" in result.methods()


@pytest.mark.long
@pytest.mark.ci_cases(1)
def test_notebook_shows_the_values_of_the_table(result):
    def numbers(text):
        return [float(number.replace(",", "")) for number in re.findall(r"\d[\d,.]*", text)]

    cell = result.table().iloc[0, 1]
    shown = " ".join(visible_text(result._repr_html_()).replace("&nbsp;", " ").split())
    intervals = re.findall(r"[\d,.]+ \([\d,.]+ to [\d,.]+\)", shown)
    # The notebook rounds a mean to the digits of its difference.
    is_verbatim = typeset(" ".join(cell.split())) in shown
    assert is_verbatim or pytest.approx(numbers(cell), rel=0.005) in map(numbers, intervals)


@pytest.mark.long
@pytest.mark.ci_cases(1)
def test_loaded_result_is_the_same(result, tmp_path, without_replay_report):
    result.save(tmp_path / "first")
    loaded = k8slab.load(tmp_path / "first")
    assert isinstance(loaded, type(result))
    pd.testing.assert_frame_equal(loaded.frame, result.frame, check_exact=True)
    pd.testing.assert_frame_equal(loaded.differences(), result.differences(), check_exact=True)
    for name in ("answer", "methods", "manifest", "to_latex", "_repr_html_", "__repr__"):
        assert getattr(loaded, name)() == getattr(result, name)(), name
    loaded.save(tmp_path / "second")
    assert contents(tmp_path / "second") == contents(tmp_path / "first")
    (tmp_path / "first" / "runs.csv").unlink()
    with pytest.raises(InputError, match=r"runs\.csv is missing"):
        k8slab.load(tmp_path / "first")


@pytest.mark.long
@pytest.mark.ci_cases(1)
def test_loaded_result_has_the_same_report(result, tmp_path):
    with OutputFolder(tmp_path / "saved") as output:
        result.write_tables(output)
    page = result.to_html(tmp_path / "report.html").read_text(encoding="utf-8")
    assert k8slab.load(tmp_path / "saved").to_html(tmp_path / "again.html").read_text(encoding="utf-8") == page
    assert "<img" in page
    assert [name for name in result.trials.metrics if "_" in name and name in visible_text(page)] == []


@pytest.mark.long
def test_placement_and_run_have_the_table_of_their_latex():
    for single in k8slab.schedule(CLUSTER, k8slab.Workload.synthetic(9)), queued("fcfs"):
        label, value = single.table().iloc[0]
        assert f"{label} & {value}" in single.to_latex()


@pytest.mark.long
def test_loaded_replay_has_the_class_and_the_frames_of_a_new_one(tmp_path, without_replay_report):
    result = EXPERIMENTS[-1]()
    result.save(tmp_path)
    loaded = k8slab.load(tmp_path)
    assert type(loaded) is type(result)
    for name in ("jobs", "summary"):
        pd.testing.assert_frame_equal(getattr(loaded, name), getattr(result, name))


@pytest.mark.long
def test_replay_seeds_equal_separate_replays():
    result = EXPERIMENTS[-1]()
    alone = [k8slab.replay(TRACE, queues="sjf", load_factor=8, faults=FAULTS, seed=seed).summary for seed in range(3)]
    expected = [summary["jct_mean"].item() for summary in alone]
    assert result.frame.query("queue == 'sjf'")["jct_mean"].tolist() == expected
    assert len(set(expected)) > 1
    assert result.summary["jct_mean"][1] == pytest.approx(np.mean(expected))
    with pytest.raises(InputError, match="seed=4, but seeds starts with 0"):
        k8slab.replay(TRACE, seed=4, seeds=range(2))


@pytest.mark.long
def test_replay_is_exact_only_if_nothing_is_drawn():
    def verdict(**settings):
        result = k8slab.replay(TRACE, queues=["fcfs", "sjf"], load_factor=8, **settings)
        return result.differences(metric="jct_mean")["verdict"].item()

    assert (verdict(), verdict(faults=FAULTS, seeds=1)) == ("lower", "too few seeds")


@pytest.mark.long
def test_unnamed_queue_functions_stay_apart():
    queues = [lambda job: job.estimate_s, lambda job: -job.estimate_s]
    result = k8slab.replay(TRACE, queues=queues, load_factor=8)
    assert result.summary["queue"].tolist() == ["custom", "custom #2"]
    assert len({queue["order"] for queue in result.manifest()["queues"]}) == 2
    swept = k8slab.sweep(queued, {"queue": queues, "load_factor": [8]}, 1, **OPTIONS)
    assert swept.frame["jct_mean"].tolist() == result.summary["jct_mean"].tolist()
    assert result.summary["jct_mean"].is_unique
    assert queued(queues[0]).counterfactual(queue=queues[1]).names == ("queue=original", "queue=modified")


@pytest.mark.long
def test_sweep_over_queues_reports_jct_and_pairs_within_each_load(tmp_path):
    k8slab.sweep(queued, {"load_factor": [4, 8], "queue": ["fcfs", "easy"]}, 1, out=tmp_path, **OPTIONS)
    result = k8slab.load(tmp_path)
    assert result.main_metrics[0] == "jct_mean"
    rows = result.differences(metric="jct_mean")
    assert rows["baseline"].tolist() == ["load_factor=4, queue=fcfs", "load_factor=8, queue=fcfs"]
    assert rows["difference"].tolist() == result.frame["jct_mean"].diff()[1::2].tolist()


@pytest.mark.long
def test_sweep_over_queues_measures_the_jobs_of_the_default_queue():
    def simulate(order, seed):
        return k8slab.Simulation(CLUSTER, stream(), queue=order, seed=seed).run("20m")

    result = k8slab.sweep(simulate, {"order": ["kubernetes", "sjf"]}, 1, **OPTIONS)
    assert result.frame["jct_mean"].notna().all()


def under_quota(**settings):
    workload = jobs(("borrower", "b", 0, 1000, 8), ("owner", "a", 100, 50, 4))
    cluster = k8slab.Cluster.from_frame({"node": ["n"], "cpu": [64], "memory": ["1Gi"]})
    return k8slab.Simulation(cluster, workload, **settings).run("completion")


@pytest.mark.long
def test_sweep_over_kueue_configurations_reports_jct():
    grid = {"quotas": [None, k8slab.Kueue(two_teams())]}
    result = k8slab.sweep(lambda quotas, seed: under_quota(kueue=quotas), grid, 1, **OPTIONS)
    assert result.main_metrics[0] == "jct_mean"
    assert result.frame["jct_mean"].tolist() == [525, 600]


@pytest.mark.mostly_long
@pytest.mark.parametrize(("values", "expected"), [(["a.csv", "b.csv"], True), ([abs, len], True), ([1, 2], False)])
def test_only_a_sweep_over_speed_functions_compares_jobs(values, expected):
    result = k8slab.sweep(lambda speed, seed: {"x": 1}, {"speed": values}, 1, **OPTIONS)
    assert (result.queue_parameter == "speed") == expected


@pytest.mark.long
def test_counterfactual_with_none_turns_a_feature_of_jobs_off():
    run = under_quota(kueue=two_teams(), checkpoints=k8slab.Checkpoints(60), speed=lambda job: 2)
    changes = run.counterfactual(kueue=None, checkpoints=None, speed=None).changes
    assert [changes[name][1] for name in ("kueue", "checkpoints", "speed")] == ["none"] * 3


@pytest.mark.long
def test_counterfactual_names_what_differs_and_leads_with_the_changes():
    result = queued("fcfs", 8).counterfactual(queue="sjf")
    assert result.names == ("queue=fcfs", "queue=sjf")
    assert (finding(result).variant, finding(result).baseline) == ("sjf", "fcfs")
    assert re.search("backlog.*fcfs", result.text)
    table, changed = result.table(), len(result.changed_metrics)
    assert table["metric"][0] == "mean JCT"
    assert result.frame.set_index("metric")["difference"].abs().gt(1e-9)[result.main_metrics].tolist() == [
        position < changed for position in range(len(table))
    ]

    web = sim.Deployment("web", {"cpu": 1}, load=sim.Load(3))
    run = k8slab.Simulation(CLUSTER, web, autoscalers=[sim.HorizontalAutoscaler("web", 2, 9)]).run("2m")
    changes = run.counterfactual("best-fit", autoscalers=[sim.HorizontalAutoscaler("web", 2, 3)]).changes
    assert changes == {"autoscalers.max_replicas": ("9", "3"), "policy": ("kube-default", "best-fit")}
    assert run.counterfactual().answer() == "Repeating the run changed no metric in 1 pair of runs."
    added = run.counterfactual(workload=[web, stream()], store=sim.Store(), faults=FAULTS)
    assert added.changes == {
        "other workload": ("none", "batch"),
        "faults": ("none", "NodeFailures"),
        "store": ("none", "Store"),
    }
    assert "commits" in added.manifest()["uncompared_metrics"]
    assert added.answer().endswith("metrics that only one side has.")


@pytest.mark.long
def test_counterfactual_still_saves_one_csv_file(tmp_path):
    result = EXPERIMENTS[3]()
    assert result.save(tmp_path / "differences.csv") == tmp_path / "differences.csv"
    assert pd.read_csv(tmp_path / "differences.csv")["metric"].tolist() == result.frame["metric"].tolist()
