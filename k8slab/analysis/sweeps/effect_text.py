"""The sentences and the table that say which parameters of a grid matter."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING, Final

import pandas as pd

from k8slab.analysis.methods import paragraph
from k8slab.analysis.outcomes import leads_with_tradeoff, shortened
from k8slab.analysis.sweeps.labels import describe_combination, label_text
from k8slab.analysis.trials.contrast import contrast_of
from k8slab.analysis.trials.effects import Certainty, Effect, chance_sentence, subject_of
from k8slab.analysis.trials.focused import baseline_sentences
from k8slab.analysis.trials.text import NumberFormat, omission_sentences
from k8slab.units import joined

if TYPE_CHECKING:
    from k8slab.experiments.sweeps.parameter_effects import ParameterEffect
    from k8slab.experiments.sweeps.result import Sweep

EFFECTS_METHOD: Final = (
    "The effect of a parameter is averaged over the other parameters and paired by seed. Its sign-flip test covers all "
    "its values, with Holm's correction over the parameters and their interactions. The two values that are quoted "
    "must also pass a test of their own."
)


def grid_answer(sweep: Sweep, metrics: Sequence[str], caveats: Sequence[str]) -> str:
    """Give each parameter's effect on the first metric, and then one effect on each other metric."""
    metric = metrics[0]
    by_metric = {name: sweep._parameter_effects(name) for name in metrics}
    effects = by_metric.pop(metric)
    found = [effect for effect in effects if effect.is_detected]
    seeds = len(effects[0].gaps)
    opening = f"Over {seeds:,} seeds," if seeds > 1 else "With one seed,"
    subject = f"the {subject_of(sweep, metric)}"
    omissions = omission_sentences(sweep.trials, metric, sweep.describe)
    # One noisy value can hide a steady difference from the test of all values.
    unconfirmed = {one.parameter: _unconfirmed(sweep, metric, one.parameter) for one in effects[len(found) :]}
    idle = [effect for effect in effects[len(found) :] if not unconfirmed[effect.parameter]]
    if not found:
        names = " or ".join(effect.parameter for effect in idle)
        lead = f"{opening} there is no detectable effect of {names} on {subject}." if idle else ""
        lacks_seeds = any(test.verdict == "too few seeds" for test in contrast_of(sweep, metric).tests.values())
        advice = "More seeds may show one." if idle and lacks_seeds else ""
        return paragraph(*unconfirmed.values(), lead, *omissions, advice, *caveats)
    clause = partial(_clause, certainty=found[0].test.certainty)
    first = clause(found[0], subject)
    others, required = _on_other_metrics(by_metric, found, is_tradeoff=leads_with_tradeoff(metrics))
    clauses = [clause(effect, f"the {subject_of(sweep, name)}") for name, effect in others]
    absent = _have(idle, "no detectable effect on it")
    quoted = [describe_combination({effect.parameter: end}) for effect in found for end in effect.ends]
    against = paragraph(_other_values(sweep, metric, quoted), *unconfirmed.values())

    def write(count: int) -> str:
        further = [f"Changing {clause(effect, 'it')}." for effect in found[1:count]]
        smaller = _have(found[count:], "a smaller effect")
        shown = max(count - len(found), required)
        tested = [(metric, found[0]), *others][: 1 + shown]
        chance = chance_sentence(sweep, [Effect(name, effect.test.certainty) for name, effect in tested])
        if len({effect.test.certainty for effect in found}) > 1:
            firm = [effect.parameter for effect in found if effect.test.certainty is Certainty.SIGNIFICANT]
            chance = f"For {subject}, only the effect of {' and of '.join(firm)} is significant."
        stated = [*found[:count], *(effect for _, effect in tested)]
        has_exception = any(effect.changes[-1].failed_test for effect in stated)
        if has_exception and all(effect.test.certainty is Certainty.SIGNIFICANT for effect in (*found, *stated)):
            chance = "The amounts given are significant."
        rest = [f"Changing {words}." for words in clauses[:shown]]
        return paragraph(
            f"{opening} changing {first}.", *further, smaller, absent, *omissions, *rest, chance, against, *caveats
        )

    return shortened(write, len(found) + len(others))


def _on_other_metrics(
    by_metric: Mapping[str, Sequence[ParameterEffect]], found: Sequence[ParameterEffect], *, is_tradeoff: bool
) -> tuple[list[tuple[str, ParameterEffect]], int]:
    """Return effects on the further metrics, and the number of first ones that no word limit drops.

    These are the other half of a trade-off, and an effect of each parameter that is not among those `found` so far.
    """
    options = [(metric, effect) for metric, effects in by_metric.items() for effect in effects]
    required = []
    if is_tradeoff and options:  # Its two halves concern the same parameter.
        metric = options[0][0]
        half = min(
            by_metric[metric], key=lambda effect: not effect.is_detected or effect.parameter != found[0].parameter
        )
        required.append((metric, half))
    for metric, effect in options:
        named = {one.parameter for one in (*found, *(one for _, one in required))}
        if effect.is_detected and effect.parameter not in named:
            required.append((metric, effect))
    repeats = [
        (metric, effects[0]) for metric, effects in by_metric.items() if effects and metric not in dict(required)
    ]
    return [*required, *repeats], len(required)


def _other_values(sweep: Sweep, metric: str, quoted: Sequence[str]) -> str:
    """Compare the values that the effect of the first parameter leaves out with the baseline, within conditions."""
    contrast = contrast_of(sweep, metric)
    is_settled = contrast.baseline in quoted and not sweep.trials.differs(metric, contrast.baselines)
    if is_settled or set(quoted).isdisjoint(contrast.names):
        return ""
    groups = contrast.groups()
    if contrast.baseline in quoted:
        groups = [group for group in groups if contrast.names[group[0]] not in quoted]
        if not any(contrast.is_distinguishable(variant) for group in groups for variant in group):
            return ""
    return baseline_sentences(contrast, groups)


def _unconfirmed(sweep: Sweep, metric: str, parameter: str) -> str:
    """Give the significant differences from the first value of a parameter that has no detected effect."""
    contrast = contrast_of(sweep, metric, {parameter: sweep.grid[parameter][0]})
    if not sweep.trials.differs(metric, contrast.baselines):
        return ""
    # Each parameter and metric gives noise another chance to pass in one condition, but hardly in all.
    if not any(all(map(contrast.is_distinguishable, group)) for group in contrast.groups()):
        passed = [contrast.describe(variant) for variant in contrast.others if contrast.is_distinguishable(variant)]
        return (
            f"An effect of {parameter} on the {subject_of(sweep, metric)} may be chance: it fails the test of the "
            f"whole grid, and passes in {len(passed):,} of {len(contrast.others):,} comparisons with "
            f"{contrast.baseline} ({'; '.join(passed[:3])})."
        )
    verdicts = baseline_sentences(contrast, contrast.groups())
    return f"{verdicts} The test of the whole grid does not confirm an effect of {parameter}."


def _clause(effect: ParameterEffect, subject: str, certainty: Certainty) -> str:
    """Return the words after "changing". They hedge an effect that is less certain than the first one."""
    number = _number_format(effect)
    start, end = map(label_text, effect.ends)
    change = effect.changes[0]
    verb = "raise" if change.amount > 0 else "lower"
    verb = f"{verb}s" if effect.test.certainty in (certainty, Certainty.SIGNIFICANT) else f"may {verb}"
    text = f"{effect.parameter} from {start} to {end} {verb} {subject}"
    if not effect.depends_on:
        return f"{text} by {number(abs(change.amount))} on average, to {number(change.after)}"
    weakest = effect.changes[1]
    amount = "no significant change" if weakest.failed_test else number(weakest.amount, signed=True)
    return (
        f"{text} by {number(abs(change.amount))} with {change.where}, but this depends on {joined(effect.depends_on)}: "
        f"{amount} with {weakest.where}"
    )


def _number_format(effect: ParameterEffect) -> NumberFormat:
    """Return a format with three digits of an effect, which pairing can resolve better than the means."""
    size = abs(effect.changes[0].amount)
    if all(mean.is_integer() for change in effect.changes for mean in (change.before, change.after)):
        size = 0
    return NumberFormat(pd.DataFrame({"mean": [size], "low": 0.0, "high": size / 10}))


def _have(effects: Sequence[ParameterEffect], what: str) -> str:
    names = [effect.parameter for effect in effects]
    return f"Changing {' or '.join(names)} has {what}." if names else ""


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
