"""The user states the metric and the baseline."""

import json

import pytest
from typer.testing import CliRunner

import k8slab
from k8slab import simulation as sim
from k8slab.analysis.trials.contrast import Clarity
from k8slab.cli import app
from k8slab.errors import InputError, Interrupted, UnknownName
from k8slab.experiments.scheduling.output.report_code import example_code
from tests.support.answers import finding, has_name, note_with, numbers

QUIET = {"workers": 1, "progress": False}
GRID = {"design": ["a", "b", "c"]}


def trial(design, seed, load=1):
    size = {"a": 10, "b": 7, "c": 20}[design]
    return {"speed": load * size + seed, "noise": size * (-1) ** seed, "pods_never_placed": 3 * (design == "b")}


@pytest.fixture(scope="module")
def swept():
    return k8slab.sweep(trial, GRID, **QUIET)


@pytest.mark.long
def test_first_sentence_has_the_change_and_both_means(swept):
    found = finding(swept.focus("speed", better="higher"))
    assert (found.variant, found.baseline, found.values) == ("design=c", "design=a", [24.5, 14.5, 10])
    assert finding(swept.focus("noise")).clarity is Clarity.UNCLEAR


@pytest.mark.long
def test_winner_is_named_with_what_it_gave_up(swept):
    result = swept.focus("speed", better="lower")
    assert "design=b leaves 3 more pods unscheduled" in result.text
    assert result.table()["pods never placed"].tolist() == ["0", "3", "0"]


def test_focus_keeps_the_parts_that_are_not_given(swept):
    result = swept.focus(["noise", "speed"]).focus(baseline="c")
    assert result.leading_metrics == ["noise", "speed"]
    assert result.differences()["difference"].tolist() == [0, 0, -10, -13]
    assert len(swept.differences()) == 6


@pytest.mark.long
def test_baseline_names_the_compared_parameter(tmp_path):
    grid = {"load": [1, 2], **GRID}
    k8slab.sweep(trial, grid, 2, metric="speed", baseline={"design": "b"}, out=tmp_path, **QUIET)
    assert k8slab.load(tmp_path).differences()["difference"].tolist() == [3, 13, 6, 26]
    assert "needs at least 8 seeds" in k8slab.load(tmp_path).text


@pytest.mark.parametrize(
    ("question", "message"),
    [
        ({"metric": []}, "expected a name"),
        ({"metric": {"mine": len}}, "as metrics="),
        ({"better": "lower"}, "name the metric"),
        ({"metric": "speed", "better": "less"}, "expected 'higher' or 'lower'"),
        ({"baseline": "d"}, "value of design"),
        ({"baseline": {"desing": "a"}}, "did you mean 'design'"),
    ],
)
def test_invalid_question_is_refused_before_any_run(question, message):
    with pytest.raises(InputError, match=message) as caught:
        k8slab.sweep(trial, GRID, **question, **QUIET)
    assert caught.value.partial is None


@pytest.mark.long
def test_unknown_metric_keeps_the_runs():
    with pytest.raises(UnknownName, match="did you mean 'speed'") as caught:
        k8slab.sweep(trial, GRID, 2, metric="sped", **QUIET)
    assert len(caught.value.partial.frame) == 6


@pytest.mark.long
def test_interrupted_study_keeps_its_question():
    def stopping(design, seed):
        if design == "c":
            raise KeyboardInterrupt
        return trial(design, seed)

    with pytest.raises(Interrupted) as caught:
        k8slab.sweep(stopping, GRID, metric="speed", baseline="c", **QUIET)
    found = finding(caught.value.partial)
    assert (found.metric, found.baseline, found.clarity) == ("speed", "design=c", Clarity.NOT_RANKED)
    assert 10 in found.values


@pytest.mark.long
@pytest.mark.usefixtures("undrawn")
def test_card_and_report_list_the_other_outcomes_that_differ():
    result = k8slab.sweep(lambda x, seed: dict.fromkeys("abcd", x + seed) | {"e": seed}, {"x": [0, 1]}, **QUIET)
    for page in (result._report_html(), result._repr_html_()):
        assert "each tested alone: d. To focus on one, call result.focus(" in page
    assert "Paired differences in a from x=0" in result._report_html()
    assert "Other outcomes" not in result.focus("d")._report_html()


@pytest.mark.long
def test_impossible_placement_is_not_ranked():
    policies = {
        "spread": "kube-default",
        "full": k8slab.policy("first-fit").without("NodeResourcesFit"),
        "fit": "best-fit",
    }
    inputs = k8slab.Cluster.synthetic(12), k8slab.Workload.synthetic(60)
    with pytest.warns(k8slab.errors.InputWarning, match="NodeResourcesFit"):
        result = k8slab.compare(*inputs, policies, 7, metric="nodes_used", **QUIET)
    assert "lower with fit:" in result.text
    assert "impossible" in result.text
    assert result.table()["verdict"].tolist() == ["lower", "baseline", "not ranked"]


@pytest.mark.long
def test_backtest_takes_a_question():
    web = sim.Deployment("web", {"cpu": 1}, replicas=4, load=sim.Load(cpu=8, swing=0))
    variants = {"HPA": sim.HorizontalAutoscaler("web", 1, 20), "fixed": []}
    simulation = k8slab.Simulation(k8slab.Cluster.synthetic(2), web, start_ready=True)
    result = k8slab.backtest(simulation, variants, until="9m", metric="overload_percent", baseline="fixed", **QUIET)
    assert finding(result).means[1] == 50
    assert result.focus("cpu_requested_percent").pareto() == ["HPA", "fixed"]


@pytest.mark.long
def test_suite_scores_again_as_a_new_run_would_or_refuses():
    options = {"suite": "gpu:four nodes", "policies": ["best-fit", "worst-fit"], "seeds": 6, **QUIET}
    result = k8slab.compare(**options)
    assert result.focus("placed").summary().equals(k8slab.compare(metric="placed", **options).summary())
    with pytest.raises(InputError, match="Run the suite with metric='nodes_used'"):
        result.focus("nodes_used")


@pytest.mark.long
@pytest.mark.compiled
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize(
    ("command", "metric", "baseline"),
    [
        ("compare -p first-fit -p best-fit --cluster nodes.csv --workload pods.csv", "imbalance_percent", "best-fit"),
        ("replay", "wait_p95", "easy"),
        ("sweep scenario.toml --until 2m --set cluster.nodes=12,14", "cpu_requested_mean", "cluster.nodes=14"),
    ],
)
@pytest.mark.filterwarnings("ignore:All failures of")
def test_commands_take_a_question(command, metric, baseline, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    k8slab.Cluster.synthetic(5).save("nodes.csv")
    k8slab.Workload.synthetic(20).save("pods.csv")
    (tmp_path / "scenario.toml").write_text(CliRunner().invoke(app, ["simulate", "--example"]).stdout, encoding="utf-8")
    arguments = f"{command} --metric {metric} --baseline {baseline} --seeds 1 --workers 1 --no-report -o out".split()
    assert "verdict" in CliRunner().invoke(app, arguments).stdout
    answer = json.loads(CliRunner().invoke(app, [*arguments, "--json"]).stdout)["answer"]
    assert has_name(answer.partition(". ")[0], baseline)
    assert ("exact" if command == "replay" else "chance") in answer
    assert k8slab.load("out").leading_metrics == [metric]


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
def test_sweep_command_with_only_a_metric_saves_that_question(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "scenario.toml").write_text(CliRunner().invoke(app, ["simulate", "--example"]).stdout, encoding="utf-8")
    command = "sweep scenario.toml --set cluster.nodes=12,14 --until 2m --seeds 1 --workers 1 --no-report"
    assert "verdict" in CliRunner().invoke(app, f"{command} --metric pending_mean").stdout
    assert set(k8slab.load("sweep").differences()["metric"]) == {"pending_mean"}


@pytest.mark.long
def test_rerun_and_the_code_of_the_report_keep_the_question():
    inputs = k8slab.Cluster.synthetic(5), k8slab.Workload.synthetic(20)
    result = k8slab.compare(*inputs, ["first-fit", "best-fit"], 1, metric="placed", baseline="best-fit", **QUIET)
    assert k8slab.rerun(json.loads(json.dumps(result.manifest())), *inputs, **QUIET).text == result.text
    assert '\ncomparison = comparison.focus(metric=["placed"], baseline="best-fit")\n' in example_code(result, None)


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
def test_text_says_why_an_incomplete_mean_is_not_ranked():
    def gaps(design, seed):
        return {"cost": 100 + seed if design == "a" else seed or float("nan")}

    result = k8slab.sweep(gaps, {"design": ["a", "b"]}, metric="cost", **QUIET)
    assert finding(result).clarity is Clarity.NOT_RANKED
    assert numbers(note_with(result, "design=b", "no value")) == [1, 10]


@pytest.mark.long
def test_one_direction_reaches_the_metric_that_has_none():
    inputs = k8slab.Cluster.synthetic(3), k8slab.Workload.synthetic(3), ["best-fit", "worst-fit"]
    options = {"metrics": {"cost": lambda one: one.metrics["nodes_used"]}, "seeds": 1, "workers": 1, "progress": False}
    result = k8slab.compare(*inputs, metric=["placed", "cost"], better="higher", **options)
    assert result.trials.record("cost").direction == "higher"
    for focused in (result.focus(better={"cost": "lower"}), result.focus(["cost", "placed"], better="lower")):
        assert focused.trials.record("cost").direction == "lower"


def test_variant_with_a_value_is_not_called_unranked_beside_a_baseline_without_one():
    def without(missing):
        def run(design, seed):
            return {"speed": float("nan") if design == missing else {"a": 10, "b": 11, "c": 12}[design]}

        return finding(k8slab.sweep(run, GRID, metric="speed", baseline="c", **QUIET))

    assert without("c").values == [10, 11]
    assert (without("b").variant, without("b").others) == ("design=a", ["design=b"])


@pytest.mark.long
@pytest.mark.parametrize(("parameter", "is_choice"), [("pods", False), ("batch", True)])
def test_a_load_is_no_favored_variant(parameter, is_choice):
    def place(seed, **size):
        return k8slab.schedule(k8slab.Cluster.synthetic(10), k8slab.Workload.synthetic(size[parameter], seed=seed))

    text = k8slab.sweep(place, {parameter: [50, 100, 200]}, seeds=8, **QUIET).text
    assert "share of CPU allocated is higher" in text
    assert (f"Trade-off: {parameter}=200" in text) == is_choice
