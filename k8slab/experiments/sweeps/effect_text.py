"""The sentences and the table that say which parameters of a grid matter."""

from collections.abc import Mapping, Sequence
from itertools import chain
from typing import Final

import pandas as pd

from k8slab.analysis.outcomes import leads_with_tradeoff
from k8slab.analysis.trials.amounts import gap_text
from k8slab.analysis.trials.answer import Findings, seeds_sentence
from k8slab.analysis.trials.contrast import Contrast
from k8slab.analysis.trials.curves import (
    FURTHER_SIGNIFICANCE,
    SIGNIFICANCE,
    Trend,
    curve_finding,
    find_trend,
    trends_finding,
)
from k8slab.analysis.trials.effects import Certainty
from k8slab.analysis.trials.findings import Finding, named_finding
from k8slab.analysis.trials.labels import label_text
from k8slab.analysis.trials.question import question_of
from k8slab.analysis.trials.text import NumberFormat, omission_sentences
lazy from k8slab.experiments.sweeps.parameter_effects import ParameterEffect
lazy from k8slab.experiments.sweeps.result import Sweep

EFFECTS_METHOD: Final = (
    "The effect of a parameter is averaged over the other parameters and paired by seed. Its sign-flip test covers all "
    "its values, with Holm's correction over the parameters and their interactions. The two values that are quoted "
    "must also pass a test of their own."
)


def grid_findings(sweep: Sweep, metrics: Sequence[str]) -> Findings:
    """Give each algorithm's effect on the first metric, their main effects on the others, and then the trends."""
    metric = metrics[0]
    by_metric = {name: sweep._parameter_effects(name) for name in metrics}
    compared = {name: [one for one in by_metric[name] if one.parameter in sweep._algorithms] for name in metrics}
    effects = compared.pop(metric)
    found = [effect for effect in effects if effect.is_clear or _holds_in_all_conditions(sweep, metric, effect)]
    idle = [effect for effect in effects if effect.parameter not in [one.parameter for one in found]]
    findings = [_finding(sweep, metric, effect, is_first=effect is found[0]) for effect in found]
    if not found:
        contrast = sweep._contrast(metric)
        findings = [(contrast, Finding([_no_effect(sweep, metric, idle)], [], notes=[seeds_sentence(contrast)]))]
    elif idle:
        contrast, last = findings.pop()
        remark = f"Changing {_names(idle)} has no clear effect on it."
        findings.append((contrast, last._replace(sentences=[*last.sentences, remark])))
    others = _on_other_metrics(compared, found, is_tradeoff=bool(found) and leads_with_tradeoff(metrics))
    findings += [_finding(sweep, *entry) for entry in sorted(others, key=lambda entry: metrics.index(entry[0]))]

    trends: list[Trend] = []
    for parameter in sweep._grid_effects.grid:
        clear = [(name, one) for name in metrics for one in by_metric[name] if one.parameter == parameter]
        clear = [(name, one) for name, one in clear if one.is_clear and parameter not in sweep._algorithms]
        own = [find_trend(_contrast(sweep, name, parameter), _significance(one), min_points=2) for name, one in clear]
        trends += filter(None, own)
        if clear and not any(own):  # The values have no order, or the metric has no course. No condition is a winner.
            contrast, finding = _finding(sweep, *clear[0])
            findings.append((contrast, finding._replace(favored=[])))
    return _with_trends(findings, trends)


def with_uniform_trends(sweep: Sweep, findings: Findings) -> Findings:
    """Add the trends that all variants share, if they do not differ or the user has singled out no parameter."""
    has_baseline = question_of(sweep).baseline is not None
    trends = [
        find_trend(_contrast(sweep, contrast.metric, parameter), FURTHER_SIGNIFICANCE)
        for contrast, _ in findings
        for parameter in contrast.pairing.given
        if contrast.others and not (has_baseline and contrast.has_difference)
    ]
    return _with_trends(findings, [one for one in trends if one and one.is_uniform and not one.is_untested])


def _with_trends(findings: Findings, trends: Sequence[Trend]) -> Findings:
    """Add the sentence of the trends. It has the notes on the metrics that no other finding is about."""
    if not trends:
        return findings
    main = findings[0][0]
    said = {contrast.metric for contrast, _ in findings}
    further = [trend.contrast for trend in trends if trend.contrast.metric not in said]
    notes = [omission_sentences(one.trials, one.metric, main.describe, one.record.subject) for one in further]
    finding = trends_finding(trends, findings[-1][0].metric)
    return [*findings, (main, finding._replace(notes=list(chain.from_iterable(notes))))]


def _contrast(sweep: Sweep, metric: str, parameter: str) -> Contrast:
    """Compare the values of a parameter with its first one."""
    return sweep._contrast(metric, {parameter: sweep.grid[parameter][0]})


def _significance(effect: ParameterEffect) -> float:
    """The test of the grid allows for the choice of the metric and the values. Without it, no further test may pass."""
    return 0.0 if effect.test.certainty is Certainty.UNTESTED else SIGNIFICANCE


def _finding(sweep: Sweep, metric: str, effect: ParameterEffect, *, is_first: bool = False) -> tuple[Contrast, Finding]:
    """Describe an effect in the sentences of a stated question."""
    contrast = _contrast(sweep, metric, effect.parameter)
    if curve := curve_finding(contrast, _significance(effect)):
        return contrast, curve
    is_shown = contrast.has_difference or (contrast.has_clear_difference and effect.test.lacks_seeds)
    if not is_shown:  # The effect may be between two other values.
        contrast = sweep._contrast(metric, {effect.parameter: effect.ends[0]})
    has_only_baseline = sweep._algorithms == [effect.parameter] and not contrast.baselines[0]
    prefix = "" if has_only_baseline else f"against {contrast.short_baseline}, "
    return contrast, named_finding(contrast, _significance(effect), prefix=prefix, is_first=is_first)


def _holds_in_all_conditions(sweep: Sweep, metric: str, effect: ParameterEffect) -> bool:
    """Return whether one value differs in every condition, which a noisy value can hide from the test of the grid."""
    contrast = _contrast(sweep, metric, effect.parameter)
    if effect.test.lacks_seeds:
        return any(all(map(contrast.is_clear, group)) for group in contrast.groups())
    if not sweep.trials.differs(metric, contrast.baselines):
        return False
    return any(all(map(contrast.is_distinguishable, group)) for group in contrast.groups())


def _no_effect(sweep: Sweep, metric: str, effects: Sequence[ParameterEffect]) -> str:
    """Say that no parameter passed the test of the whole grid, and which change remains possible."""
    record = sweep.trials.record(metric)
    largest = effects[0]
    interval = largest.interval
    claim = f"Changing {_names(effects)} has no clear effect on {record.subject}."
    if not interval.low < interval.high:
        return claim
    values = " to ".join(map(label_text, largest.ends))
    possible = (
        f"a change of {gap_text(record, min(interval.low, 0), max(interval.high, 0), signed=True)} remains possible"
    )
    return f"{claim} As {largest.parameter} goes from {values}, {possible}."


def _names(effects: Sequence[ParameterEffect]) -> str:
    return " or ".join(effect.parameter for effect in effects)


def _on_other_metrics(
    by_metric: Mapping[str, Sequence[ParameterEffect]], found: Sequence[ParameterEffect], *, is_tradeoff: bool
) -> list[tuple[str, ParameterEffect]]:
    """Return one effect on each further metric, and one of each parameter that is not among those `found`."""
    options = [(metric, effect) for metric, effects in by_metric.items() for effect in effects]
    required = []
    if is_tradeoff and options:  # Its two halves concern the same parameter.
        metric = options[0][0]
        half = min(by_metric[metric], key=lambda effect: not effect.is_clear or effect.parameter != found[0].parameter)
        required.append((metric, half))
    for metric, effect in options:
        named = {one.parameter for one in (*found, *(one for _, one in required))}
        if effect.is_clear and effect.parameter not in named:
            required.append((metric, effect))
    repeats = [
        (metric, clear[0])
        for metric, effects in by_metric.items()
        if (clear := [effect for effect in effects if effect.is_clear]) and metric not in dict(required)
    ]
    return [*required, *repeats]


def _number_format(effect: ParameterEffect) -> NumberFormat:
    """Return a format with three digits of an effect, which pairing can resolve better than the means."""
    size = abs(effect.changes[0].amount)
    if all(mean.is_integer() for change in effect.changes for mean in (change.before, change.after)):
        size = 0
    return NumberFormat(pd.DataFrame({"mean": [size], "low": 0.0, "high": size / 10}))


def effects_table(sweep: Sweep, metric: str) -> pd.DataFrame:
    """Return the effects that the text quotes."""
    rows = []
    for effect in sweep._parameter_effects(metric):
        number = _number_format(effect)
        amounts = [
            f"{number(change.amount, signed=True)} with {change.where}"
            + (" (not significant)" if change.failed_test else "")
            for change in effect.changes
        ]
        rows.append(
            {
                "metric": sweep.heading(metric),
                "change": f"{effect.parameter} from {' to '.join(map(label_text, effect.ends))}",
                "effect": "; ".join(amounts) if effect.depends_on else number(effect.interval.mean, signed=True),
                "95 % CI": "" if effect.depends_on else number.interval(effect.interval, signed=True),
                "p-value": "" if pd.isna(effect.test.p_value) else f"{effect.test.p_value:.3g}",
                "verdict": effect.verdict,
            }
        )
    return pd.DataFrame(rows)
