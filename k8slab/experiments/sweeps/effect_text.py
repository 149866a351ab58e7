"""The sentences and the table that say which parameters of a grid matter."""

from collections.abc import Sequence
from typing import Final

import pandas as pd

from k8slab.analysis.trials.amounts import ComparedValues
from k8slab.analysis.trials.answer import Findings
from k8slab.analysis.trials.contrast import Contrast
from k8slab.analysis.trials.effects import Certainty
from k8slab.analysis.trials.findings import HEDGE, UNCLEAR, Finding, finding_of
from k8slab.analysis.trials.labels import Label, label_text, parameter_heading, readable_combination
from k8slab.analysis.trials.statistics import bootstrap_mean
from k8slab.analysis.trials.text import NumberFormat
from k8slab.analysis.trials.unsettled import unsettled_note
from k8slab.domain.metrics.directions import HIGHER, LOWER
from k8slab.units import joined
lazy from k8slab.experiments.sweeps.parameter_effects import ParameterEffect
lazy from k8slab.experiments.sweeps.result import Sweep

EFFECTS_METHOD: Final = (
    "The effect of a parameter is averaged over the other parameters and paired by seed. Its sign-flip test covers all "
    "its values, with Holm's correction over the parameters and their interactions. The two values that are quoted "
    "must also pass a test of their own."
)


def grid_findings(sweep: Sweep, metrics: Sequence[str]) -> Findings:
    """Give one finding for each compared parameter in the first metric, and the largest effect on each other metric."""
    metric, *further_metrics = metrics
    findings: Findings = []
    idle = []
    for effect in _compared_effects(sweep, metric):
        if effect.is_clear or _holds_in_all_conditions(sweep, metric, effect):
            findings.append(_finding(sweep, metric, effect, is_brief=False))
        else:
            idle.append(effect)
    of_conditions = [effect for effect in sweep._parameter_effects(metric) if effect.is_clear and not findings]
    if of_conditions:
        # No algorithm matters, so the reader needs to know what does. A condition is no winner, and gives up nothing.
        contrast, finding = _finding(sweep, metric, of_conditions[0], is_brief=False)
        findings.append((contrast, finding._replace(favored=[])))
    if idle:
        findings.append(_no_effect(sweep, metric, idle, is_brief=bool(findings)))
    idle_parameters = [effect.parameter for effect in idle]
    for name in further_metrics:
        if clear := [effect for effect in _compared_effects(sweep, name) if effect.is_clear]:
            # A parameter that has no finding yet comes first.
            effect = next((one for one in clear if one.parameter in idle_parameters), clear[0])
            findings.append(_finding(sweep, name, effect, is_brief=True))
    return findings


def _compared_effects(sweep: Sweep, metric: str) -> list[ParameterEffect]:
    """Return the effects of the parameters that are no conditions, the largest detectable one first."""
    return [effect for effect in sweep._parameter_effects(metric) if effect.parameter in sweep._algorithms]


def _contrast(sweep: Sweep, metric: str, parameter: str) -> Contrast:
    """Compare the values of a parameter with its first one."""
    return sweep._contrast(metric, {parameter: sweep.grid[parameter][0]})


def _finding(sweep: Sweep, metric: str, effect: ParameterEffect, *, is_brief: bool) -> tuple[Contrast, Finding]:
    """Describe an effect in one condition or, if only the test of the whole grid supports it, on average."""
    from_first_value = _contrast(sweep, metric, effect.parameter)
    # The effect may lie between two values of which neither is the first.
    for contrast in from_first_value, sweep._contrast(metric, {effect.parameter: effect.ends[0]}):
        if contrast.has_difference or (contrast.has_clear_difference and effect.test.lacks_seeds):
            return contrast, finding_of(contrast, is_brief=is_brief)

    is_untested = effect.test.certainty is Certainty.UNTESTED
    side = HIGHER if effect.changes[0].amount > 0 else LOWER
    claim = _average_sentence(contrast, effect, side, HEDGE if is_untested else "")
    changed = contrast.short_names.index(_value_name(contrast, effect.ends[1]))
    favored = [changed, int(contrast.baselines[changed])]
    if contrast.direction in (HIGHER, LOWER):
        favored = favored[:1] if contrast.direction == side else favored[1:]
    notes = [unsettled_note(contrast)] if is_untested else []
    return contrast, Finding([claim], favored, is_untested=is_untested, notes=notes)


def _average_sentence(contrast: Contrast, effect: ParameterEffect, relation: str, hedge: str = "") -> str:
    """Give the change that the table of effects quotes. `relation` is a word such as "lower"."""
    change = effect.changes[0]
    gap = bootstrap_mean(effect.gaps if effect.quoted is None else effect.quoted)
    values = ComparedValues(contrast.record, [change.before, change.after], gap)
    before, after = (_value_name(contrast, value) for value in effect.ends)
    averaged = [parameter_heading(name) for name in contrast.pairing.given if name not in effect.depends_on]
    scope = [f"at {change.where}" if change.where else "", f"averaged over {joined(averaged)}" if averaged else ""]
    opening = ", and ".join(filter(None, scope))
    return (
        f"{opening[0].upper()}{opening[1:]}, {contrast.record.subject} is {relation} with {after}: "
        f"{values.level(change.after)}, against {values.level(change.before)} with {before} "
        f"({values.difference(gap)}){hedge}."
    )


def _value_name(contrast: Contrast, value: Label) -> str:
    """Return the name in a sentence for one value of the compared parameter."""
    name = readable_combination({contrast.pairing.compared[0]: value})
    return name if name in contrast.short_names else label_text(value)


def _holds_in_all_conditions(sweep: Sweep, metric: str, effect: ParameterEffect) -> bool:
    """Return whether one value differs in every condition, which a noisy value can hide from the test of the grid."""
    contrast = _contrast(sweep, metric, effect.parameter)
    if effect.test.lacks_seeds:
        return any(all(map(contrast.is_clear, group)) for group in contrast.groups())
    if not sweep.trials.differs(metric, contrast.baselines):
        return False
    return any(all(map(contrast.is_distinguishable, group)) for group in contrast.groups())


def _no_effect(
    sweep: Sweep, metric: str, effects: Sequence[ParameterEffect], *, is_brief: bool
) -> tuple[Contrast, Finding]:
    """Name the parameters that did not pass the test of the whole grid, and give the largest of their changes."""
    largest = effects[0]
    contrast = _contrast(sweep, metric, largest.parameter)
    parameters = " or ".join(parameter_heading(effect.parameter) for effect in effects)
    sentences = [f"Changing {parameters} has no clear effect on {contrast.record.subject}."]
    if is_brief:
        return contrast, Finding(sentences, [], is_tie=True)
    if largest.interval.low < largest.interval.high:
        sentences.append(_average_sentence(contrast, largest, UNCLEAR))
    return contrast, Finding(
        sentences, [], is_tie=True, notes=[unsettled_note(contrast) if contrast.lacks_pairs else ""]
    )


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
                "change": f"{parameter_heading(effect.parameter)} from {' to '.join(map(label_text, effect.ends))}",
                "effect": "; ".join(amounts) if effect.depends_on else number(effect.interval.mean, signed=True),
                "95 % CI": "" if effect.depends_on else number.interval(effect.interval, signed=True),
                "p-value": "" if pd.isna(effect.test.p_value) else f"{effect.test.p_value:.3g}",
                "verdict": effect.verdict,
            }
        )
    return pd.DataFrame(rows)
