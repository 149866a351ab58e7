"""The text of an experiment never contradicts its tables, and its report opens with the picture of its finding."""

import base64
import re

import numpy as np
import pytest
from matplotlib.figure import Figure
from matplotlib.text import Text

import k8slab
from k8slab import simulation as sim
from tests.support import outcome_cases as cases
from tests.support.planted_studies import QUIET, STUDIES
from tests.support.simulation.incidents import DOWN, incident, nodes, web
from tests.support.simulation.jobs import job, trace

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")]
# What a reader would call an outcome, and a difference in it that nobody would dismiss.
PLAIN_OUTCOMES = {r"^(wait|jct|pending|recovery)_(mean|p95|max)$": 10, "requested": 0, "^nodes_(used|occupied)": 1}


def check_chance(result):
    """The verdict on chance is that of a table. For a full grid, it is the table of effects."""
    is_grid = result.trials.keys.shape[1] > 1
    # Further sentences are about other variants, parameters and metrics.
    verdict = result.text.splitlines()[0].partition(". ")[0]
    tables = [result.effects(name) if is_grid else result.differences(metric=name) for name in result.leading_metrics]
    passed = [table["distinguishable"].any() for table in tables]
    if re.search("may be chance|not clearly different|no clear effect", verdict):
        assert not any(passed[:1]), result.text
    elif re.search(r"\b(higher|lower|highest|lowest)\b", verdict):
        assert any(passed), result.text


def check_no_difference(result):
    if "by an amount that matters" in result.text:
        for pattern, least in PLAIN_OUTCOMES.items():
            means = result.means().filter(regex=pattern)
            assert not (means.max() > 1.5 * means.min() + least).any(), (result.text, means)


def check_like_with_like(result):
    if "time to recover" in result.text:
        counts = result.means("recoveries_completed")["recoveries_completed"]
        assert counts.max() <= 1.5 * counts.min(), result.text
    if "time with a leader" in result.text:
        assert result.frame["without_leader_max_ms"].any(), result.text


def check_laws(result):
    check_chance(result)
    check_no_difference(result)
    check_like_with_like(result)


def random_experiment(number):
    """Return a sweep, a counterfactual, a backtest or a replay, whose variants may or may not differ."""
    rng = np.random.default_rng(number)
    seeds = int(rng.choice([2, 7]))
    faults = [sim.NodeFailures(mtbf=1500, repair=120), sim.LostHeartbeats(probability=rng.choice([0, 0.05]))]
    faults = faults[: rng.integers(3)]

    def health(timeout):
        return sim.Health(detector=sim.FixedTimeout(f"{timeout}s"))

    def trial(timeout, startup, seed):
        return incident([], web(startup=startup), faults=faults, health=health(timeout), seed=seed)

    timeout = int(rng.choice([12, 30, 49]))
    if number % 4 == 0:
        return k8slab.sweep(trial, {"timeout": [50, timeout], "startup": [0, 60][: rng.integers(1, 3)]}, seeds, **QUIET)
    if number % 4 == 1:
        return trial(50, 0, number).counterfactual(health=health(timeout), seeds=seeds, **QUIET)
    if number % 4 == 2:
        simulation = k8slab.Simulation(nodes("abcd"), web(load=sim.Load(2)), faults=faults)
        targets = rng.choice([30, 68, 70, 72], 3, replace=False).tolist()
        variants = {f"{target} %": sim.HorizontalAutoscaler("web", 1, 9, target=target) for target in targets}
        return k8slab.backtest(simulation, variants, until=600, seeds=seeds, **QUIET)
    times = rng.exponential(rng.choice([50, 300]), 20).cumsum().astype(int).tolist()
    jobs = trace(*(job(f"j{row}", submit=at, run=100, cores=4) for row, at in enumerate(times)))
    queues = ["fcfs", k8slab.QueuePolicy(lambda job: job.wait_s, name="lifo")]
    return k8slab.replay(jobs, nodes("ab"), queues, faults=faults, until="3h", seeds=seeds, **QUIET)


@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("number", [pytest.param(n, marks=[pytest.mark.release] * (n >= 4)) for n in range(40)])
def test_text_agrees_with_the_tables(number):
    check_laws(random_experiment(number))


def words_of(figure):
    return " | ".join(text.get_text() for text in figure.findobj(Text))


@pytest.fixture
def first_plot(monkeypatch, tmp_path):
    """Return the words of a report's first plot, which replace its rendering."""
    monkeypatch.setattr("k8slab.analysis.reports.page._svg_bytes", lambda figure: words_of(figure).encode())

    def of(result):
        page = result.to_html(tmp_path / "report.html").read_text(encoding="utf-8")
        return base64.b64decode(re.search('<img alt="[^"]*" src="[^,]*,([^"]*)', page)[1]).decode()

    return of


@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("name", STUDIES)
def test_first_sentence_and_first_plot_show_the_planted_effect(name, first_plot):
    study, sentence, plot = STUDIES[name]
    result = study()
    assert re.search(sentence, result.text.partition(". ")[0], re.IGNORECASE | re.DOTALL), result.text
    assert re.search(plot, first_plot(result), re.IGNORECASE)
    if hasattr(result, "trials"):
        check_laws(result)


def drained(**budget):
    budgets = [sim.DisruptionBudget(name="web", workload="web", **budget)]
    return incident([], health=sim.Health(budgets=budgets, drains=[sim.Drain(node="a", at=100)]))


PICTURES = {
    "Running and pending pods": lambda: incident([]),
    "Container failures": lambda: cases.using_memory(1.3),
    "Blocked evictions of drains": lambda: drained(max_unavailable=0),
    "Evictions and preemptions": lambda: drained(max_unavailable=1),
    "Node failures": lambda: incident([{**DOWN, "duration": 90, "effect": "silent"}]),
    "Spot interruptions": lambda: cases.on_spot_nodes(4),
    "Missed deadlines": lambda: cases.with_deadlines(4),
    "Failed pods": lambda: incident(
        [], sim.Job("x", {"cpu": 1}, durations=800, backoff_limit=0), [sim.PodCrashes(mtbf=60)]
    ),
    "Replicas of web": lambda: incident(
        [], web(replicas=4, startup=200), updates=[sim.WorkloadUpdate("web", at=300, restart=True)]
    ),
    "Power of all nodes": lambda: cases.powered.__wrapped__(3),
}


@pytest.mark.parametrize("title", PICTURES)
def test_run_plots_its_leading_outcome(title):
    assert PICTURES[title]().plot(Figure().subplots()).get_title(loc="left") == title


@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("title", ["Replicas of web", "Power of all nodes"])
def test_loaded_run_opens_with_the_same_picture(title, first_plot, tmp_path):
    run = PICTURES[title]()
    run.save(tmp_path / "run")
    assert title in first_plot(run) == first_plot(k8slab.load(tmp_path / "run"))
