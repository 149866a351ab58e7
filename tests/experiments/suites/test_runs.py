"""`compare`, `replay`, `rerun`, `load` and the command line on suites."""

import inspect
import json
import shlex
from dataclasses import replace
from pathlib import Path

import numpy as np
import pandas as pd
import pytest
from typer.testing import CliRunner

import k8slab
from k8slab.cli import app
from k8slab.datasets import load_suite, load_trace, window_suite
from k8slab.datasets.suites.suite import SuiteInput
from k8slab.errors import InputError, InputWarning, Interrupted, PluginError
from k8slab.experiments.suites.text import input_table
from tests.support.answers import numbers

QUIET = {"progress": False, "workers": 1}
POLICIES = ["worst-fit", "best-fit"]
# On two nodes of 4 cores, worst-fit spreads the first two pods, and best-fit packs them.
CORES = {"whole node": [1, 1, 4], "pairs": [1, 1, 3, 3], "equal": [4, 4, 4]}


def write_suite(head="", cores=CORES):
    Path("nodes.csv").write_text("node,cpu,memory\na,4,64Gi\nb,4,64Gi\n")
    for name, sizes in cores.items():
        Path(f"{name}.csv").write_text("pod,cpu,memory\n" + "".join(f"p{i},{n},1Gi\n" for i, n in enumerate(sizes)))
    tables = [f'[inputs."{name}"]\ncluster = "nodes.csv"\nworkload = "{name}.csv"\norder = "given"' for name in cores]
    Path("mine.toml").write_text("\n".join([head, *tables]))
    return "mine.toml"


def write_queue_suite():
    """On one processor, a long job and a short one arrive while the first runs."""
    Path("jobs.csv").write_text("job,submit,duration,processors\na,0,100,1\nb,1,1000,1\nc,2,100,1\n")
    head = 'metric = "wait_mean"\nbetter = "lower"\n'
    tables = [f'[inputs.p{count}]\ntrace = "jobs.csv"\nprocessors = {count}\n' for count in (1, 3)]
    Path("jobs.toml").write_text(head + "".join(tables))
    return "jobs.toml"


@pytest.fixture(autouse=True)
def _in_temporary_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def result():
    return k8slab.compare(suite=write_suite("seeds = 1"), policies=POLICIES, **QUIET)


@pytest.mark.long
def test_worked_example(result):
    rows = result.by_input("worst-fit")
    assert rows[["mean", "best_other_mean", "lead", "ratio", "outcome"]].values.tolist() == [
        [25, 75, -50, 3, "loss"],
        [100, 62.5, 37.5, 1, "win"],
        [100, 100, 0, 1, "tie"],
    ]
    assert result.summary().drop(columns=["low", "high"]).values.tolist() == [
        ["best-fit", pytest.approx(237.5 / 3), 1, 1, 1, "pairs", -37.5, pytest.approx(1.6 ** (1 / 3))],
        ["worst-fit", 75, 1, 1, 1, "whole node", -50, pytest.approx(3 ** (1 / 3))],
    ]
    assert result.profile().values.tolist() == [
        ["best-fit", 1, 2 / 3],
        ["best-fit", 1.6, 1],
        ["worst-fit", 1, 2 / 3],
        ["worst-fit", 3, 1],
    ]
    assert numbers(result.text)[:3] == [1, 1, 1]
    assert numbers(result.text.partition('"whole node"')[2])[:2] == [25, 75]
    assert '"pairs"' in result.about("best-fit").text
    assert r"worst-fit & 75.00 & 1 & 1 & 1 & $-$50.00 & 1.442 \\" in result.to_latex()
    assert result.differences(metric=result.metric)["difference"].tolist() == [pytest.approx(12.5 / 3)]


@pytest.mark.long
def test_worst_call_repeats_the_runs_of_a_custom_policy():
    policy = replace(k8slab.policy("worst-fit"), name="mine")
    suite = load_suite("gpu")
    small = replace(suite, inputs={name: suite.inputs[name] for name in ("ten small nodes", "four nodes")})
    with pytest.warns(InputWarning, match="With 2 seeds, no loss can be significant"):
        result = k8slab.compare(suite=small, policies=[policy, "best-fit", "first-fit"], seeds=[3, 5], **QUIET)
    assert "Use at least 7 seeds" in result.text
    assert "Use at least 7 seeds" in result.to_latex()
    with pytest.warns(InputWarning, match="With 2 seeds"):
        again = eval(result.worst_call(), {"k8slab": k8slab, "policy": policy})
    worst = result.summary().set_index("policy").loc["mine"]
    assert worst["worst_lead"] < 0
    assert again.by_input("mine")[["input", "lead"]].values.tolist() == [[worst["worst_input"], worst["worst_lead"]]]
    alone = k8slab.schedule(*suite.load(worst["worst_input"], 5), policy, seed=5).allocated_percent()["gpu"]
    assert again.frame.query("policy == 'mine' and seed == 5")[result.metric].item() == pytest.approx(alone)


@pytest.mark.long
def test_worst_input_is_behind_by_the_largest_factor_of_a_custom_metric():
    """On both inputs, all pods fit, and worst-fit uses two nodes where best-fit uses one."""
    cost = {(2, 2): 150.0, (2, 1): 100.0, (3, 2): 4.0, (3, 1): 1.0}
    metrics = {"cost": lambda placement: cost[placement.placed, placement.to_frame()["node"].nunique()]}
    suite = write_suite('metric = "cost"\nbetter = "lower"\nseeds = 1', {"two": [1, 1], "three": [1, 1, 1]})
    result = k8slab.compare(suite=suite, policies=POLICIES, metrics=metrics, **QUIET)
    assert result.by_input("worst-fit")["lead"].tolist() == [-50, -3]
    assert input_table(result, "worst-fit")["input"].tolist() == ["three", "two"]
    again = eval(result.worst_call(), {"k8slab": k8slab, "metrics": metrics})
    assert again.by_input("worst-fit")[["input", "lead"]].values.tolist() == [["three", -3]]


@pytest.mark.long
def test_saved_result_loads_and_reruns(result):
    result.save("saved")
    loaded = k8slab.load("saved")
    assert (loaded.text, loaded.methods(), loaded.manifest()) == (result.text, result.methods(), result.manifest())
    pd.testing.assert_frame_equal(k8slab.rerun("saved/manifest.json", **QUIET).frame, result.frame)
    write_suite(cores={**CORES, "pairs": [1, 1, 3, 2]})
    with pytest.raises(InputError, match="its input 'pairs' has changed"):
        k8slab.rerun("saved/manifest.json", **QUIET)


@pytest.mark.long
def test_policy_cannot_win_on_nodes_by_leaving_pods_out():
    """worst-fit uses both nodes, as best-fit does, but does not place the last pod."""
    suite = write_suite('metric = "nodes_used"\nbetter = "lower"\nseeds = 1', {"whole node": CORES["whole node"]})
    with pytest.warns(InputWarning, match="In 1 run, worst-fit left out more pods"):
        result = k8slab.compare(suite=suite, policies=POLICIES, **QUIET)
    assert result.by_input()[["ratio", "outcome"]].values.tolist() == [[np.inf, "loss"], [1, "win"]]
    assert result.profile()["share"].tolist() == [1, 0]
    assert "(failed runs)" in result.plot.leads().get_yticklabels()[0].get_text()


@pytest.mark.long
def test_input_on_which_all_pods_fit_is_named():
    with pytest.warns(InputWarning, match="roomy: every policy placed all pods"):
        k8slab.compare(suite=write_suite("seeds = 1", {**CORES, "roomy": [1]}), policies=POLICIES, **QUIET)


@pytest.mark.long
def test_answer_says_that_no_input_tells_the_policies_apart():
    with pytest.warns(InputWarning, match="cannot rank them"):
        result = k8slab.compare(suite=write_suite("seeds = 1", {"too large": [9]}), policies=POLICIES, **QUIET)
    assert "cannot rank them" in result.text


@pytest.mark.long
def test_answer_says_that_one_input_decides_the_interquartile_mean():
    """best-fit leads by 80 on one input, and worst-fit by 1 on two."""
    by_placed = {2: 10.0, 3: 90.0, 4: 91.0}
    metrics = {"gain_allocated_percent": lambda placement: by_placed[placement.placed]}
    cores = {"whole node": [1, 1, 4], "pairs": [1, 1, 3, 3], "more pairs": [1, 1, 3, 3]}
    suite = write_suite('metric = "gain_allocated_percent"\nbetter = "higher"\nseeds = 1', cores)
    with pytest.warns(InputWarning, match="best-fit leads by interquartile mean, but worst-fit on 2 of 3"):
        result = k8slab.compare(suite=suite, policies=POLICIES, metrics=metrics, **QUIET)
    assert result.summary()[["policy", "wins"]].values.tolist() == [["best-fit", 1], ["worst-fit", 2]]
    assert "see the performance profile" in result.text
    assert "see the performance profile" in result.to_latex()


@pytest.mark.long
def test_error_of_a_custom_queue_names_the_input_and_the_seed():
    def broken(job):
        raise ZeroDivisionError

    with pytest.raises(PluginError, match=r"input 'p1', seed 0: .*ZeroDivisionError"):
        k8slab.replay(suite=write_queue_suite(), queues=["fcfs", broken], **QUIET)


@pytest.mark.long
def test_only_the_files_of_the_selected_inputs_are_read():
    suite = write_suite()
    Path("pairs.csv").unlink()
    assert list(load_suite(f"{suite}:equal").inputs) == ["equal"]
    Path(suite).rename("MINE.TOML")
    assert list(load_suite("MINE.TOML:equal").inputs) == ["equal"]


@pytest.mark.long
def test_warning_about_a_file_is_issued_once_with_its_input():
    suite = write_suite("seeds = 1")
    Path("pairs.csv").write_text("pod,cpu,memory,color\na,4,1Gi,red\nb,4,1Gi,red\nc,4,1Gi,red\n")
    with pytest.warns(InputWarning, match="^pairs: .*skipped 1 column: color") as caught:
        result = k8slab.compare(suite=suite, policies=POLICIES, **QUIET)
    assert len(caught) == 1
    assert [notice.message for notice in result.notices] == [str(caught[0].message)]


@pytest.mark.long
def test_interruption_keeps_the_finished_seeds():
    def stop(row):
        if row["seed"] == 1:
            raise KeyboardInterrupt

    with pytest.raises(Interrupted) as caught:
        k8slab.compare(suite=write_suite(), policies=POLICIES, on_run=stop, **QUIET)
    assert len(caught.value.partial.frame) == 6
    assert "Only 1 of 16 seeds finished" in caught.value.partial.text


@pytest.mark.long
def test_queues_on_a_suite_of_traces():
    def newest(job):
        return -job.submit_s

    queue = k8slab.QueuePolicy(name="newest", order=newest)
    with pytest.warns(InputWarning, match="No job waits in p3, which decides nothing"):
        result = k8slab.replay(suite=write_queue_suite(), queues=["fcfs", queue], **QUIET)
    rows = result.by_input("fcfs")
    assert rows["outcome"].tolist() == ["loss", "tie"]
    assert rows.loc[0, ["mean", "best_other_mean", "lead"]].tolist() == pytest.approx([399, 99, -300])
    assert eval(result.worst_call(), {"k8slab": k8slab, "other": queue}).by_input("fcfs")["lead"].tolist() == [-300]
    with pytest.warns(InputWarning, match="No job waits in p3"):
        assert k8slab.rerun(result.manifest(), policies=[queue], **QUIET).text == result.text
    with pytest.raises(InputError, match="'newest' is not built in"):
        k8slab.rerun(result.manifest())


@pytest.mark.long
def test_warning_of_a_replay_names_its_input():
    path = Path(write_queue_suite())
    path.write_text(path.read_text().replace("processors = 1\n", "processors = 1\ngpus = 1\n"))
    with pytest.warns(InputWarning, match="No job waits"), pytest.warns(InputWarning, match="^p1: .*no GPU requests"):
        k8slab.replay(suite=path, queues=["fcfs", "sjf"], **QUIET)


@pytest.mark.long
@pytest.mark.compiled
@pytest.mark.usefixtures("undrawn")
def test_replay_without_seeds_takes_those_of_the_suite():
    result = k8slab.replay(suite="queues:any width", queues=["fcfs", "easy"], **QUIET)
    assert result.seeds == list(range(16))
    assert "interval" in result.to_latex()


@pytest.mark.long
def test_one_seed_is_not_taken_for_the_default():
    with pytest.warns(InputWarning, match="With 1 seed"):
        result = k8slab.replay(suite="queues:any width", queues=["fcfs", "easy"], seeds=1, **QUIET)
    assert result.summary()["ties"].tolist() == [1, 1]
    assert "interval" not in result.to_latex()


@pytest.mark.parametrize(
    ("function", "arguments", "message"),
    [
        (k8slab.compare, {}, "needs a cluster and a workload, or a suite"),
        (k8slab.compare, {"suite": "queues"}, "run it with replay"),
        (k8slab.compare, {"suite": "gpu", "policies": ["fgd"]}, "Add at least one baseline"),
        (k8slab.compare, {"suite": "gpu", "departures": np.arange(3)}, "combined with departures"),
        (k8slab.replay, {"suite": "queues", "baseline": "esay"}, "did you mean 'easy'"),
        (k8slab.replay, {"suite": "queues", "metric": "wait_men"}, "did you mean 'wait_mean'"),
        (k8slab.replay, {"suite": "queues", "metric": "wait_max", "better": "less"}, "expected 'higher' or 'lower'"),
        (k8slab.replay, {"suite": "gpu"}, "run it with compare"),
        (k8slab.replay, {"suite": "queues", "resample": 5, "load_factor": 2}, "with resample and load_factor"),
    ],
)
def test_invalid_call_is_refused(function, arguments, message):
    with pytest.raises(InputError, match=message):
        function(**arguments)


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        ("order", "ordr", "unknown key 'ordr'; did you mean 'order'"),
        ('"given"', '"sorted"', "input 'whole node': unknown order 'sorted'"),
        ('"given"', "1", "order is 1; expected text"),
        ("pairs.csv", "absent.csv", "mine.toml, input 'pairs': .*absent.csv"),
        ("seeds = 1", 'metric = "placed"', "together with better"),
        ("seeds = 1", 'metric = "place"\nbetter = "higher"', "unknown metric 'place'"),
        ('order = "given"', 'part = "tune"', "no input in the part 'report'"),
        ('"equal"', '"tune"', "selects a part"),
    ],
)
def test_invalid_file_is_refused(old, new, message):
    path = Path(write_suite("seeds = 1"))
    path.write_text(path.read_text().replace(old, new))
    with pytest.raises(InputError, match=message):
        k8slab.compare(suite=path, policies=POLICIES, **QUIET)


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize(
    ("command", "write", "lead"),
    [
        ("compare -p worst-fit -p best-fit", write_suite, -50),
        ("compare -p worst-fit -p best-fit --metric placed", write_suite, -1),
        ("replay -q fcfs -q sjf", write_queue_suite, -300),
        ("replay -q fcfs -q sjf --metric wait_max --better higher", write_queue_suite, 0),
    ],
)
@pytest.mark.usefixtures("undrawn")
def test_command_line_prints_a_command_that_repeats_the_worst_input(command, write, lead):
    def run(words):
        finished = CliRunner().invoke(app, [*words, "--json"], catch_exceptions=False)
        return json.loads(finished.stdout)

    first = run([*command.split(), "--suite", write(), "--seeds", "1", "--out", "out"])
    assert "The performance profile" in Path("out/report.html").read_text()
    assert k8slab.load("out").text == first["answer"]
    assert run([*shlex.split(first["worst_command"])[1:], "--no-report"])["by_input"][0]["lead"] == lead


@pytest.mark.mostly_long
@pytest.mark.parametrize("command", ["compare --suite gpu --order given", "replay jobs.csv --suite queues"])
def test_command_line_refuses_settings_beside_a_suite(command):
    finished = CliRunner().invoke(app, command.split())
    assert "--suite cannot be combined with" in " ".join(f"{finished.output}{finished.exception}".split())


@pytest.mark.parametrize(
    ("suite", "metric", "better", "is_higher"),
    [
        ("queues", "cpu_utilization", None, True),
        ("queues", "wait_p95", None, False),
        ("gpu", "stranded_gpu_percent", None, False),
        ("gpu", "cost", "lower", False),
    ],
)
def test_metric_has_its_own_direction(suite, metric, better, is_higher):
    ranked = load_suite(suite).with_metric(metric, better)
    assert (ranked.metric, ranked.higher_is_better) == (metric, is_higher)


@pytest.mark.long
def test_windows_of_a_log_are_ranked_by_a_given_metric_and_repeated():
    """Of each four jobs, the first runs at once. In the last window, they arrive too slowly to wait."""
    submits = [start + offset for start in (0, 1000, 2000) for offset in (0, 1, 2, 3)] + [3000, 3300, 3600, 3950]
    log = load_trace(pd.DataFrame({"submit": submits, "duration": [10, 200, 10, 10] * 4, "processors": 1}))
    log = replace(log, jobs=log.jobs.assign(estimate_s=[10.0, 300.0, 20.0, 20.0] * 4))
    suite = window_suite({"log": log}, 1000, processors=1, warmup=0)
    with pytest.warns(InputWarning, match="No job waits in log/4, which decides nothing"):
        result = k8slab.replay(suite=suite, queues=["fcfs", "sjf"], metric="wait_mean", **QUIET)
    assert result.by_input()["mean"].tolist() == [(9 + 208 + 217) / 4, (8 + 17 + 29) / 4, 0, 0]
    assert "(2 windows)" in result.text
    assert result.methods().count("cut log into 4 windows") == 1
    assert "true run times for 2 of 8 jobs" in result.methods()
    assert eval(result.worst_call(), {"k8slab": k8slab, "suite": suite}).by_input("fcfs")["lead"].tolist() == [-95]
    result.save("saved")
    assert k8slab.load("saved").text == result.text
    with pytest.raises(InputError, match="has no file: pass it"):
        k8slab.rerun("saved/manifest.json")
    with pytest.warns(InputWarning, match="No job waits"):
        assert k8slab.rerun("saved/manifest.json", suite=suite, **QUIET).text == result.text


@pytest.mark.long
def test_starvation_counts_the_time_for_which_a_job_is_suspended():
    """Under srtf every job starts at once, but the short jobs suspend the long one for 200 s."""
    submits = [0, *range(50, 250, 10), 1000]
    log = load_trace(pd.DataFrame({"submit": submits, "duration": [70] + [10] * 21, "processors": 1}))
    inputs = {"log": SuiteInput("report", (None, log), {"processors": 1})}
    result = k8slab.replay(
        suite=replace(load_suite("queues"), inputs=inputs), queues=["srtf", "fcfs"], seeds=6, **QUIET
    )
    assert result.frame.groupby("policy")["wait_max"].max().to_dict() == {"fcfs": 20, "srtf": 0}
    assert "srtf starves jobs: it at least doubles fcfs's longest wait on 1 input" in result.text
    result.save("saved")
    assert k8slab.load("saved").text == result.text


@pytest.mark.long
def test_workers_do_not_affect_the_result(result):
    parallel = k8slab.compare(suite="mine.toml", policies=POLICIES, workers=2, progress=False)
    assert parallel.manifest() == result.manifest()


def test_too_many_runs_are_refused_before_any_input_is_drawn(monkeypatch):
    monkeypatch.delattr("k8slab.datasets.suites.suite.Suite.load")
    policies = [replace(k8slab.policy("first-fit"), name=f"policy-{number}") for number in range(100)]
    message = "25 inputs, 100 policies and 4,001 seeds: 10,002,500 runs exceed the limit of 10,000,000"
    with pytest.raises(InputError, match=message):
        k8slab.compare(suite="gpu:tune", policies=policies, seeds=4001)


@pytest.mark.parametrize(
    ("function", "allowed"),
    [
        (k8slab.compare, {"policies", "baseline", "metrics", "on_run", "client"}),
        (k8slab.replay, {"queues", "baseline"}),
    ],
)
def test_suite_refuses_every_argument_that_it_would_ignore(function, allowed):
    shared = {"suite", "seeds", "workers", "progress", "metric", "better"}
    for name in inspect.signature(function).parameters.keys() - shared - allowed:
        with pytest.raises(k8slab.errors.InputError, match=f"combined with {name}"):
            function(suite="gpu", **{name: object()})
