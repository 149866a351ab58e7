"""The rules that the text of every experiment follows, and one snapshot of each kind of text.

After an intended change of the words, run this file with `--snapshot-update`, and read the difference.
"""

import re
from functools import cache

import numpy as np
import pandas as pd
import pytest
from matplotlib.figure import Figure

import k8slab
from k8slab import simulation as sim
from k8slab.analysis.trials.amounts import ComparedValues
from k8slab.analysis.trials.contrast import Clarity
from k8slab.analysis.trials.statistics import Interval
from k8slab.domain.metrics.metric import users_metric
from tests.support.answers import finding, findings, has_name, notes, numbers

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")]
QUIET = {"workers": 1, "progress": False}
NODES = k8slab.Cluster.from_frame({"count": [4], "cpu": 8, "memory": "32Gi"})
WEB = sim.Deployment("web", {"cpu": 1}, replicas=4, startup="1m", load=pd.Series([3.0, 9.0, 3.0], index=[0, 300, 600]))


def swept(means, seeds=10, loads=(), name="rtt_ms", **question):
    """Sweep designs with these means and a little noise. With `loads`, each design has one mean for each."""

    def trial(design, seed, load_percent=None):
        mean = means[design][loads.index(load_percent)] if loads else means[design]
        return {name: mean + np.random.default_rng([seed, list(means).index(design), load_percent or 0]).normal(0, 0.5)}

    grid = {"design": list(means)} | ({"load_percent": list(loads)} if loads else {})
    return k8slab.sweep(trial, grid, seeds, **question, **QUIET)


def asked(means, **options):
    return swept(means, metric="rtt_ms", better="lower", **options)


def compared():
    inputs = k8slab.Cluster.synthetic(12), k8slab.Workload.synthetic(240)
    return k8slab.compare(*inputs, ["best-fit", "first-fit", "kube-default"], baseline="best-fit", **QUIET)


def grid(effect_of_design):
    def trial(design, timeout_s, seed):
        noise = np.random.default_rng([seed, timeout_s, len(design)]).normal()
        return {"cost": (20 + timeout_s / 10 - effect_of_design * (design == "mine") + noise, "money")}

    return k8slab.sweep(trial, {"design": ["stock", "mine"], "timeout_s": [10, 60]}, **QUIET)


def with_trade_off():
    def trial(design, seed):
        return {"cost": (10 + seed - 3 * (design == "mine"), "money"), "jobs_unfinished": (len(design) % 5, "count")}

    return k8slab.sweep(trial, {"design": ["stock", "mine"]}, metric="cost", **QUIET)


def with_missing_values():
    def trial(design, seed):
        return {"rtt_ms": np.nan if design == "mine" and seed < 3 else 20 + seed}

    return k8slab.sweep(trial, {"design": ["stock", "mine"]}, **QUIET)


def with_tied_seeds():
    def trial(design, seed):
        return {"rtt_ms": 20 + seed - 4 * (design == "mine" and seed >= 3)}

    return k8slab.sweep(trial, {"design": ["stock", "mine"]}, 8, **QUIET)


def backtested():
    variants = {f"target {target}": sim.HorizontalAutoscaler("web", 2, 30, target=target) for target in (90, 40)}
    return k8slab.backtest(k8slab.Simulation(NODES, WEB, start_ready=True), variants, until="20m", seeds=2, **QUIET)


def counterfactual():
    run = k8slab.Simulation(NODES, WEB, start_ready=True).run("20m", progress=False)
    return run.counterfactual(autoscalers=[sim.HorizontalAutoscaler("web", 2, 30)], **QUIET)


def replayed(**options):
    return k8slab.replay(k8slab.datasets.example_trace(200).with_load(0.5), queues=["fcfs", "easy"], **options, **QUIET)


def suite_of_windows():
    log = k8slab.datasets.example_trace(jobs=600)
    windows = k8slab.datasets.window_suite({"log": log}, "12h", load=0.9, warmup="6h", part="all")
    return k8slab.replay(suite=windows, queues=["easy", "fcfs"], **QUIET)


def suite_of_loads():
    loads = {"step": pd.Series([4.0] * 5 + [8.0] * 5, index=range(0, 600, 60))}
    mine = {"mine": sim.HorizontalAutoscaler("web", 1, 30, target=50)}
    return k8slab.backtest(suite=k8slab.suite_from_loads(loads, startup=0), autoscalers=mine, **QUIET)


STUDIES = {
    "comparison": compared,
    "winner": lambda: asked({"stock": 20, "mine": 12, "other": 16}),
    "winning baseline": lambda: asked({"stock": 12, "mine": 16, "other": 20}),
    "tie at the top": lambda: asked({"stock": 20, "mine": 12, "other": 12}),
    "no clear difference": lambda: asked({"stock": 20, "mine": 20, "other": 20}),
    "few seeds": lambda: asked({"stock": 20, "mine": 12}, seeds=3),
    "tied seeds": with_tied_seeds,
    "reversal": lambda: asked({"stock": (20, 40), "mine": (12, 45)}, loads=(50, 90)),
    "grid": lambda: grid(5),
    "grid in which only the condition matters": lambda: grid(0),
    "trade-off": with_trade_off,
    "missing values": with_missing_values,
    "backtest": backtested,
    "counterfactual": counterfactual,
    "replay": replayed,
    "samples of a trace": lambda: replayed(resample=8, block="6h"),
    "suite of windows": suite_of_windows,
    "suite of loads": suite_of_loads,
}


@cache
def study(kind):
    return STUDIES[kind]()


@pytest.mark.parametrize("kind", STUDIES)
def test_text_matches_its_snapshot(kind, snapshot):
    assert study(kind).text == snapshot


@pytest.mark.parametrize("kind", STUDIES)
def test_text_is_short_and_no_sentence_begins_with_a_pronoun(kind):
    text = study(kind).text
    assert not re.search(r"(^|[.:;] |\n)Its? ", text)
    assert len(text.partition("\nNote: ")[0].split()) <= 80
    assert all(len(one.sentences) <= 2 for one in findings(study(kind)))


def random_study(case):
    """Return a sweep with planted effects, of which half are 0."""
    rng = np.random.default_rng(case)
    seeds = int(rng.choice([3, 5, 6, 10]))
    effects = {"base": 0} | dict(
        zip(["alpha", "bravo", "delta"], rng.choice([0, 0, -40, 40], rng.integers(1, 4)), strict=False)
    )
    waits = {name: 100 + effect + rng.normal(0, 12, (3, seeds)) for name, effect in effects.items()}
    parameters = {"variant": list(waits)} | ({"load": [0, 1, 2]} if case % 3 == 0 else {})

    def trial(variant, seed, load=0):
        return {"wait": waits[variant][load, seed]}

    return k8slab.sweep(trial, parameters, seeds, metric="wait", baseline="base", better="lower", **QUIET)


@pytest.mark.parametrize("case", range(24))
def test_finding_has_the_numbers_and_the_verdict_of_its_row_in_the_table(case):
    result = random_study(case)
    rows = result.differences()
    found = finding(result)
    is_quoted = (rows["variant"] == found.variant) & (
        "load" not in rows or "load=" + rows["load"].astype(str) == found.condition
    )
    (row,) = rows[is_quoted].itertuples()
    text = " ".join(found.sentences)
    interval = numbers(re.search(r"\(([^()]* CI [^()]*)\)", text)[1])
    assert interval == pytest.approx([row.difference, row.low, row.high], abs=0.51)

    claims_a_side = bool(re.search(r"\b(lower|higher|lowest|highest)\b", found.sentences[0]))
    excludes_zero = (rows["low"] > 0) | (rows["high"] < 0)
    can_be_claimed = rows["distinguishable"] | (excludes_zero & (rows["verdict"] == "too few seeds"))
    assert claims_a_side == can_be_claimed[row.Index] == can_be_claimed.any()
    assert ("chance" in found.sentences[0]) == (claims_a_side and not row.distinguishable)
    assert row.distinguishable == rows["distinguishable"].any()


@pytest.mark.parametrize(("other", "is_best"), [(16, True), (12, False)])
def test_only_a_variant_that_beats_all_others_is_the_best(other, is_best):
    found = finding(asked({"stock": 20, "mine": 12, "other": other}))
    assert (found.is_best, found.clarity) == (is_best, Clarity.SIGNIFICANT)
    assert {found.variant, *found.others} == {"mine", "other"}


def test_variant_without_a_rank_leaves_no_best():
    result = asked({"stock": 20, "mine": 12, "broken": np.nan})
    assert (finding(result).is_best, finding(result).others) == (False, ["broken"])


def test_note_on_tied_seeds_names_its_metric_its_variants_and_its_condition():
    def trial(design, load, seed):
        return {"rtt_ms": 20 + seed - load * (design == "mine" and seed >= 3)}

    result = k8slab.sweep(trial, {"design": ["stock", "mine"], "load": [1, 4]}, 8, metric="rtt_ms", **QUIET)
    (note,) = notes(result)
    assert all(has_name(note, name) for name in ("rtt (ms)", "stock", "mine", "load=4"))
    assert numbers(note)[:2] == [3, 8]


@pytest.mark.parametrize(
    ("name", "means", "gap", "shown"),
    [
        ("nodes", (161.9, 164.4), (-2.5, -3.14, -1.9), [161.9, 164.4, -2.5, -3.1, -1.9]),
        ("up_percent", (99.9512, 99.9431), (0.0081, 0.0062, 0.0101), [99.9512, 99.9431, 0.0081, 0.0062, 0.0101]),
        ("wait_s", (90.04, 90.31), (-0.27, -0.31, -0.22), [90.04, 90.31, -0.27, -0.31, -0.22]),
        ("wait_s", (90.4, 400.2), (-309.8, -350.1, -270.3), [90, 400, -310, -350, -270]),
        ("bill", (1358.4, 20.2), (1338.2, 1111.1, 1500.4), [1358, 20, 1338, 1111, 1500]),
    ],
)
def test_values_have_the_digits_that_their_difference_needs(name, means, gap, shown):
    values = ComparedValues(users_metric(name), means, Interval(*gap))
    assert numbers("; ".join([*map(values.level, means), values.difference(Interval(*gap))])) == shown


@pytest.mark.parametrize(
    ("name", "unit", "heading"),
    [
        ("rtt_ms", "", "rtt (ms)"),
        ("rtt_ms", "ms", "rtt (ms)"),
        ("user_failed_percent", "", "user failed (%)"),
        ("jobs_per_s", "", "jobs per s"),
        ("items", "", "items"),
    ],
)
def test_unit_in_the_name_of_a_metric_becomes_part_of_its_label(name, unit, heading):
    assert users_metric(name, unit).heading == heading


def test_unit_of_a_parameter_reaches_the_text_and_the_axes():
    result = asked({"stock": (20, 40), "mine": (12, 39)}, loads=(50, 90))
    assert finding(result).condition == "load=50 %"
    assert result.plot.line(ax=Figure().subplots(), x="load_percent").get_xlabel().lower() == "load (%)"
    assert "load (%)" in [ax.get_xlabel() for ax in result.plot().figure.axes]


@pytest.mark.parametrize(("count", "subject"), [(3, "kube-default, best-fit and first-fit"), (4, "4 policies")])
def test_title_names_at_most_three_variants(count, subject, undrawn):
    policies = ["kube-default", "best-fit", "first-fit", "worst-fit"][:count]
    report = k8slab.compare(NODES, k8slab.Workload.synthetic(5), policies, 1, **QUIET)._report_html()
    assert re.search("<h1>(.*?) on 4", report)[1] == subject


@pytest.mark.filterwarnings("error::k8slab.errors.InputWarning")
def test_built_in_metric_that_nobody_asked_for_gives_no_warning(undrawn):
    def trial(design, seed):
        return {"mine": (seed + len(design), ""), "pending_mean": (1.0 if (design, seed) == ("a", 0) else np.nan, "s")}

    def sweep():
        return k8slab.sweep(trial, {"design": ["a", "bb"]}, 6, metric="mine", **QUIET)

    result = sweep()
    assert result.text in result._repr_html_()
    assert len(result.table()) == 2
    with pytest.warns(k8slab.errors.InputWarning, match="pending_mean is NaN in 11 runs"):
        sweep().means("pending_mean")
