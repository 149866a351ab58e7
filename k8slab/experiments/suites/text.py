"""The answer, the tables and the methods paragraph of a run on a suite."""

import math
from collections.abc import Sequence
from typing import Any, Final

lazy import pandas as pd

from k8slab.analysis.methods.input_sentences import checksum_sentence
from k8slab.analysis.methods.paragraphs import data_sentences, paragraph, seeds_text, software
from k8slab.analysis.reports.latex import TextTable
from k8slab.analysis.trials.findings import Finding
from k8slab.analysis.trials.guardrails import with_guardrails
from k8slab.analysis.trials.table import MAX_COLUMNS
from k8slab.application.jobs.papers import paper_sentences
from k8slab.domain.metrics.directions import HIGHER, LOWER
from k8slab.domain.metrics.study_metrics import SUITE_SOURCES, direction_of
from k8slab.experiments.suites.aggregates import differ_in_scale
from k8slab.units import comment, counted, joined
lazy from k8slab.experiments.suites.result import SuiteComparison

_FAILED_RUNS: Final = (
    "A run that left out more pods or jobs than another policy, overfilled a node, or had no finite value, counted as "
    "the worst."
)
_TESTED: Final = (
    "A policy won or lost if the 95 % interval of the difference excluded zero and a two-sided sign-flip test gave "
    "p <= 0.05, for a loss after Bonferroni's correction for the number of other policies. There was no correction "
    "across inputs."
)
_UNTESTED: Final = "Differences that the seed does not affect were not tested, and won or lost whatever their size."
_PARTS: Final = {"report": "the reporting part of ", "tune": "the tuning part of ", "all": "both parts of "}
# The real data of each suite, and Kendall's tau of the two rankings. benchmarks/test_suite_agreement.py checks them.
AGREEMENT: Final = {
    "gpu-v1": ("openb", 0.18),
    "packing-v1": ("openb", 0.78),
    "queues-v1": ("real logs", -0.07),
    "queues-v2": ("real logs", 0.87),
}
_SIMILAR_TAU: Final = 0.7


def number(value: float, *, signed: bool = False) -> str:
    """Format a value of the metric. An infinite one comes from failed runs.

    >>> number(1234.567), number(-0.004, signed=True), number(2, signed=True)
    ('1,234.57', '0.00', '+2.00')
    """
    if math.isinf(value):
        return "failed" if not signed or value < 0 else "others failed"
    # A value that rounds to zero has no sign. The format option z drops the minus of a negative zero.
    sign = "+" if signed and round(value, 2) else ""
    return f"{value:{sign}z,.2f}"


def ratio_text(ratio: float) -> str:
    """Format a geometric mean ratio. It has three decimals, because ratios of allocations differ only in the third."""
    return "failed" if math.isinf(ratio) else f"{ratio:,.3f}"


def with_interval(value: float, row: Any, *, signed: bool = False) -> str:
    """Format a value with the `low` and `high` of its row, unless they are equal or missing."""
    if not row.high > row.low:  # also true for NaN
        return number(value, signed=signed)
    return f"{number(value, signed=signed)} ({number(row.low, signed=signed)} to {number(row.high, signed=signed)})"


def suite_text(result: SuiteComparison) -> str:
    """Name the suite and its part, as a noun phrase."""
    suite = result.manifest()["suite"]
    of_one = "one log of " if suite["selection"] in suite.get("logs", ()) else "one input of "
    return f"{_PARTS.get(suite['selection'], of_one)}the suite {suite['name']}"


def inputs_text(result: SuiteComparison) -> str:
    """Count the inputs, and say whether they are synthetic."""
    suite = result.manifest()["suite"]
    count = len(result.inputs)
    noun = "window" if "logs" in suite else "input"
    synthetic = _synthetic_count(result)
    if synthetic == count:
        return counted(count, f"synthetic {noun}")
    return f"{counted(count, noun)}, {synthetic:,} synthetic" if synthetic else counted(count, noun)


def _synthetic_count(result: SuiteComparison) -> int:
    suite = result.manifest()["suite"]
    return len(result.inputs) if suite["generated"] else len(suite.get("synthetic", ()))


def metric_arguments(result: SuiteComparison) -> dict[str, str]:
    """Return the arguments `metric` and `better` that repeat this ranking. Defaults are left out."""
    suite = result.manifest()["suite"]
    if not suite.get("other_metric"):
        return {}
    better = HIGHER if result.higher_is_better else LOWER
    if better == direction_of(result.metric, SUITE_SOURCES[suite["command"]]):
        return {"metric": result.metric}
    return {"metric": result.metric, "better": better}


def worst_row(result: SuiteComparison, policy: str) -> Any:
    """Return the row of `by_input` for a policy's worst input."""
    return next(worst_first(result, policy).itertuples())


def worst_first(result: SuiteComparison, policy: str) -> pd.DataFrame:
    """Return a policy's rows of `by_input`, by the factor by which it is behind, and then by its lead."""
    return result.by_input(policy).sort_values(["ratio", "lead"], ascending=[False, True], ignore_index=True)


def sentences(result: SuiteComparison) -> list[str]:
    """Give the wins and the aggregates of the subject."""
    rows = list(result.summary().itertuples())
    subject = next(row for row in rows if row.policy == result.subject)
    others = [row for row in rows if row is not subject]
    heading = result.heading(result.metric)
    # If the winner is unclear, a caution names both leaders and gives their ratios.
    is_clear = result._normalized_leader == result.ranked()[0]
    return [
        wins_sentence(subject, "the best other policy on each input" if len(others) > 1 else others[0].policy, heading),
        _ratio_sentence(heading, subject, others) if is_clear and differ_in_scale(result._means) else "",
        f"The interquartile mean of {heading} is {with_interval(subject.iqm, subject)} with {subject.policy}, against "
        f"{with_interval(others[0].iqm, others[0])} with {others[0].policy}; "
        f"{'higher' if result.higher_is_better else 'lower'} is better.",
        "" if result._cautions or len(result.inputs) == 1 else worst_sentence(result),
    ]


def wins_sentence(row: Any, rival: str, heading: str) -> str:
    """Count the inputs on which the policy of a row of `summary` wins, ties and loses in the metric `heading`."""
    outcomes = f"wins on {counted(row.wins, 'input')}, ties on {row.ties:,} and loses on {row.losses:,}"
    return f"In {heading}, {row.policy} {outcomes}, against {rival}."


def conclusion(result: SuiteComparison, texts: list[str]) -> Finding:
    """Return sentences that favor the leaders by either aggregate, and the subject if it wins on any input."""
    names = [result.subject] if result.summary().set_index("policy")["wins"][result.subject] else []
    names += [result.ranked()[0], result._normalized_leader]
    is_starving = any(notice.code == "starvation" for notice in result._cautions)
    return Finding(texts, list(map(result.policies.index, names)), covers=["wait_max", "jct_max"] * is_starving)


def realism_sentence(result: SuiteComparison) -> str:
    """Give the utilization of windows, or the agreement of a built-in suite with real data on its own metric."""
    rows = result.by_input(result.subject)
    if "busy_percent" in rows and rows["busy_percent"].notna().any():
        ends = dict.fromkeys(f"{percent:.0f}" for percent in rows["busy_percent"].agg(["min", "max"]))
        return f"Under {result.subject}, utilization was {' to '.join(ends)} %."
    suite = result.manifest()["suite"]
    if not suite["generated"] or suite.get("other_metric") or suite["name"] not in AGREEMENT:
        return ""
    data, tau = AGREEMENT[suite["name"]]
    agreement = "well" if tau >= _SIMILAR_TAU else "poorly"
    return f"The suite agrees {agreement} with {data} (Kendall's tau {number(tau)})."


def _ratio_sentence(heading: str, own: Any, others: Sequence[Any]) -> str:
    other = min(others, key=lambda row: row.geomean_ratio)
    return (
        f"The geometric mean ratio to the best {heading} is {ratio_text(own.geomean_ratio)} with {own.policy}, against "
        f"{ratio_text(other.geomean_ratio)} with {other.policy}."
    )


def unclear_winner(result: SuiteComparison, by_iqm: str, by_ratio: str) -> str:
    """Say that the two aggregates have different leaders."""
    ratios = result.summary().set_index("policy")["geomean_ratio"]
    return (
        f"No clear winner: {by_iqm} leads by interquartile mean, but {by_ratio} by geometric mean ratio to the best "
        f"({ratio_text(ratios[by_ratio])} against {ratio_text(ratios[by_iqm])})."
    )


def worst_sentence(result: SuiteComparison) -> str:
    """Name the input on which the subject is furthest behind; empty if it is never behind."""
    worst = worst_row(result, result.subject)
    if not worst.lead < 0:
        return ""
    means = f"{number(worst.mean)}, against {number(worst.best_other_mean)} with {worst.best_other}"
    return f'The worst input of {result.subject} is "{worst.input}": {means}.'


def worst_call(result: SuiteComparison, policy: str) -> str:
    """Return the Python call that repeats a policy's worst input."""
    manifest = result.manifest()
    worst = worst_row(result, policy)
    seeds = result.seeds
    command = manifest["suite"]["command"]
    suite = repr(f"{manifest['suite']['name']}:{worst.input}")
    if manifest["suite"].get("in_memory"):
        suite = f"suite.select({worst.input!r})"
    if command == "backtest":  # Its variable is the original argument.
        autoscalers = ", autoscalers=autoscalers" if result.policies != manifest["built_in"] else ""
        return f"k8slab.backtest(suite={suite}{autoscalers}{'' if seeds == [0] else f', seeds={seeds}'})"
    names = {"policy": policy, "other": worst.best_other}
    # A custom policy cannot be passed by name, so the call uses a variable, which a comment explains.
    custom = {variable: name for variable, name in names.items() if name not in manifest["built_in"]}
    listed = ", ".join(variable if variable in custom else repr(name) for variable, name in names.items())
    argument = "policies" if command == "compare" else "queues"
    seed_text = len(seeds) if seeds == list(range(len(seeds))) else seeds
    legend = ", ".join(f"{variable} is {name}" for variable, name in custom.items())
    metrics = ", metrics=metrics" if result.metric in manifest["custom_metrics"] else ""
    ranking = "".join(f", {name}={value!r}" for name, value in metric_arguments(result).items())
    call = f"k8slab.{command}(suite={suite}, {argument}=[{listed}], seeds={seed_text}{metrics}{ranking})"
    return f"{call}  {comment(legend)}" if custom else call


def summary_table(result: SuiteComparison) -> TextTable:
    """Return one row of text per policy."""
    rows = result.summary()
    columns = {
        "policy": rows["policy"],
        "IQM": [with_interval(row.iqm, row) for row in rows.itertuples()],
        **outcome_columns(rows),
        "worst lead": [number(lead, signed=True) for lead in rows["worst_lead"]],
        "geomean ratio": rows["geomean_ratio"].map(ratio_text),
    }
    for metric in with_guardrails(result.trials, [result.metric])[1 : 1 + MAX_COLUMNS - len(columns)]:
        means = result.built_frame.groupby("policy")[metric].mean()
        columns[result.trials.record(metric).heading] = rows["policy"].map(means).map(number)
    return TextTable(columns)


def outcome_columns(summary: pd.DataFrame) -> dict[str, pd.Series]:
    """Return the wins, ties and losses of a `summary` as text."""
    return {name: summary[name].map(str) for name in ("wins", "ties", "losses")}


def table_note(result: SuiteComparison) -> str:
    """Explain the columns of `summary_table`."""
    interval = ", with its 95 % interval" if result.summary()["low"].notna().any() else ""
    return paragraph(
        f"IQM: the interquartile mean of {result.heading(result.metric)} on {suite_text(result)}{interval}. "
        "Wins, ties and losses are against the best other policy on each input. The worst lead is on the "
        "input where a policy is behind by the largest factor. Geomean ratio: the geometric mean of the factors "
        "behind the best policy on each input.",
        "Further columns are means per run." if len(with_guardrails(result.trials, [result.metric])) > 1 else "",
        "The inputs are synthetic." if _synthetic_count(result) == len(result.inputs) else "",
    )


def input_table(result: SuiteComparison, policy: str) -> TextTable:
    """Return one row of text per input, worst first."""
    rows = worst_first(result, policy)
    columns = {
        "input": rows["input"],
        "mean": rows["mean"].map(number),
        "best other policy": rows["best_other"],
        "its mean": rows["best_other_mean"].map(number),
        "lead (95 % CI)": [with_interval(row.lead, row, signed=True) for row in rows.itertuples()],
        "outcome": rows["outcome"],
    }
    if "busy_percent" in rows:
        columns["utilization (%)"] = rows["busy_percent"].map("{:.0f}".format)
    return TextTable(columns)


def design_sentence(result: SuiteComparison) -> str:
    """Return the first sentence of a methods paragraph."""
    setup = f"{software(result.manifest()['versions'])} and {seeds_text(result.seeds)}"
    return f"We ran {joined(result.policies)} on {suite_text(result)} ({inputs_text(result)}) with {setup}."


def methods(result: SuiteComparison, sources: Sequence[str], input_sentences: Sequence[str] = ()) -> str:
    """Describe the experiment for a paper."""
    manifest = result.manifest()
    queues = manifest["policies"] if manifest["suite"]["command"] == "replay" else []
    has_intervals = result.summary()["low"].notna().any()
    has_zero = (result.by_input()["mean"] == 0).any()
    interval = (
        "The 95 % confidence interval of the interquartile mean is an expanded percentile bootstrap of the seeds, "
        "stratified by input, with 2,000 resamples. The interval holds for these inputs, and not for others."
    )
    return paragraph(
        design_sentence(result),
        *input_sentences,
        *(paper_sentences(queue, manifest["versions"]["k8slab"]) for queue in queues),
        "Each seed drew a new workload for each input, the same for all policies."
        if manifest["suite"]["generated"]
        else "For each seed, all policies had the same input in the same order.",
        f"The metric was {result.heading(result.metric)}. We report its interquartile mean over all runs (Agarwal et "
        "al., NeurIPS 2021), and performance profiles of each input's mean (Dolan and More, Mathematical Programming "
        "91, 2002).",
        interval if has_intervals else "With so few seeds, the interquartile mean has no confidence interval.",
        "We also report the geometric mean, over the inputs, of the factor by which a policy's mean was worse than the "
        "best mean.",
        "Where a mean was 0, all means on that input were first increased by 1." if has_zero else "",
        f"No job waited in {joined(result.inputs_without_waits)}." if result.inputs_without_waits else "",
        "On each input, a policy was paired by seed with the other policy that had the best mean.",
        _TESTED if len(result.seeds) > 1 and not result._exact.all() else "",
        _UNTESTED if result._exact.any() else "",
        _FAILED_RUNS if result.built_frame["failed"].any() else "",
        realism_sentence(result),
        checksum_sentence(manifest),
        data_sentences(sources),
    )
