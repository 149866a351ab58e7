"""The text and the table that answer a stated question."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Sequence
from itertools import islice
from typing import TYPE_CHECKING, Final

from k8slab.analysis.dropped_work import dropped_work_text, favored, impossible_text, losses
from k8slab.analysis.latex import TextTable
from k8slab.analysis.methods import paragraph
from k8slab.analysis.trials.contrast import Contrast, contrast_of
from k8slab.analysis.trials.effects import subject_of
from k8slab.analysis.trials.question import question_of
from k8slab.analysis.trials.text import key_cells, omission_sentences
from k8slab.units import counted, joined

if TYPE_CHECKING:
    from k8slab.experiments.result import TrialResult

# With more variants or conditions, a text counts their verdicts.
_MAX_NAMED: Final = 3
_PHRASES: Final = {
    "higher": "significantly higher",
    "lower": "significantly lower",
    "too few seeds": "not distinguishable (too few seeds)",
}


def asked_contrasts(result: TrialResult, default: str | None = None) -> list[Contrast]:
    """Return the contrast of each stated metric, or else of `default` or the metric that the result leads with."""
    return [contrast_of(result, metric) for metric in question_of(result).metrics or [default]]


def focused_answer(result: TrialResult, ranking: Sequence[str] = ()) -> str:
    """Compare the best other variant with the baseline in each metric, and say what the winners gave up.

    A `ranking` of the variants' names decides which is best, instead of the first metric.
    """
    contrasts = asked_contrasts(result)
    main = contrasts[0]
    trials = main.trials
    seeds = int(trials.omissions(main.metric).runs.any(axis=0).sum())
    opening = f"Over {counted(seeds, 'sample' if trials.blocks else 'seed')}, the"
    impossible = impossible_text(trials, main.describe)
    if not main.others:
        means = [f"{subject_of(result, one.metric)} is {joined(one.cells())}" for one in contrasts]
        return paragraph(f"{opening} {'; the '.join(means)}. There is no other variant to compare.", impossible)

    ranks = {name: rank for rank, name in enumerate(ranking)}
    best, *rest = sorted(main.groups(), key=lambda group: ranks.get(main.names[group[0]], len(ranks)))
    metrics = [contrast.metric for contrast in contrasts]
    sentences = []
    mentioned: set[int] = set()

    def dropped_work(variants: list[int]) -> str:
        new = [variant for variant in variants if variant not in mentioned]
        mentioned.update(new)
        return dropped_work_text(trials, new, main.baselines, main.describe, metrics)

    for contrast in contrasts:
        first, *further = _quoted(contrast, best)
        subject = f"{opening if contrast is main else 'The'} {subject_of(result, contrast.metric)}"
        sentences.append(_pair_sentence(contrast, first, subject))
        sentences += [f"At {main.conditions[one]}, it is {_gap(contrast, one)}." for one in further]
        if len(best) > _MAX_NAMED:
            sentences.append(_verdicts(contrast, [best]))
        winners = [side for one in (first, *further) for side in contrast.favored(one)]
        winners += _winners_with_losses(contrast, [best])
        sentences.append(dropped_work(winners))
        if contrast is main:
            sentences += [_verdicts(main, rest), dropped_work(_winners_with_losses(main, rest))]
        sentences += omission_sentences(contrast.trials, contrast.metric, main.describe)
    if any(test.verdict == "too few seeds" for contrast in contrasts for test in contrast.tests.values()):
        sentences.append(f"A significant difference needs at least {trials.seeds_needed(main.baselines)} seeds.")
    if rest and not main.direction:
        sentences.append(f'{main.names[best[0]]} differs most; to rank the variants, pass better="higher" or "lower".')
    return paragraph(*sentences, impossible)


def _quoted(contrast: Contrast, group: list[int]) -> list[int]:
    """Return a variant in all its conditions, or only in those with the lowest and the highest difference."""
    gaps = contrast.gaps["mean"][group].dropna()
    if len(group) <= _MAX_NAMED or gaps.empty:
        return group[:_MAX_NAMED]
    return sorted({int(gaps.idxmin()), int(gaps.idxmax())})


def _pair_sentence(contrast: Contrast, variant: int, subject: str) -> str:
    where = f" at {contrast.conditions[variant]}" if contrast.conditions[variant] else ""
    return (
        f"{subject}{where} is {contrast.mean(variant)} with {contrast.names[variant]} and "
        f"{contrast.mean(contrast.baselines[variant])} with the baseline {contrast.baseline}; the paired difference is "
        f"{_gap(contrast, variant, '95 % CI ')}."
    )


def _gap(contrast: Contrast, variant: int, label: str = "") -> str:
    """Give a difference and its verdict, and whether that is better."""
    verdict = contrast.verdict(variant)
    text = f"{contrast.difference(variant, label)}: {_PHRASES.get(verdict, verdict)}"
    sides = contrast.favored(variant)
    if contrast.is_distinguishable(variant) and len(sides) == 1:
        text += ", which is better" if variant in sides else ", which is worse"
    test = contrast.tests.get(variant)
    if test and verdict == "not distinguishable" and not test.interval.holds(0):
        # The interval alone would suggest a difference.
        if not math.isnan(test.p_value):
            text += f" (corrected p = {test.p_value:.2g})"
        elif not contrast.trials.omissions(contrast.metric).ranked[[variant, contrast.baselines[variant]]].all():
            text += ", because an incomplete mean cannot win"
    return text


def baseline_sentences(contrast: Contrast, groups: Sequence[list[int]]) -> str:
    """Give the verdicts of some `Contrast.groups` in a default answer, and what those that win gave up."""
    covered = favored(contrast.trials, [contrast.metric])  # The answer itself says what these gave up.
    winners = [one for one in _winners_with_losses(contrast, groups) if one not in covered]
    dropped = dropped_work_text(contrast.trials, winners, contrast.baselines, contrast.describe)
    return paragraph(_verdicts(contrast, groups, f" in {contrast.heading}"), dropped)


def _winners_with_losses(contrast: Contrast, groups: Sequence[list[int]]) -> list[int]:
    """Return each variant that `_verdicts` names, in the first condition in which it leads and gave up work."""
    if len(groups) > _MAX_NAMED:
        return []
    winners: list[int] = []
    for group in groups:
        leading = (one for one in group if one in contrast.favored(one))
        winners += islice(
            (one for one in leading if losses(contrast.trials, one, contrast.baselines, [contrast.metric])), 1
        )
    return winners


def _verdicts(contrast: Contrast, groups: Sequence[list[int]], scope: str = "") -> str:
    """Say how these `Contrast.groups` compare with the baseline, which `scope` follows; empty if there are none."""

    def counts(variants: Sequence[int], noun: str) -> str:
        verdicts = Counter(map(contrast.verdict, variants))
        parts = [f"{_PHRASES.get(verdict, verdict)} in {count:,}" for verdict, count in verdicts.items()]
        return f"{joined(parts)} of {counted(len(variants), noun)}"

    if len(groups) > _MAX_NAMED:
        clauses = [f"the other variants are {counts([one for group in groups for one in group], 'comparison')}"]
    elif any(contrast.conditions):
        clauses = [f"{contrast.names[group[0]]} is {counts(group, 'condition')}" for group in groups]
    else:
        clauses = [f"{contrast.names[variant]} differs by {_gap(contrast, variant)}" for (variant,) in groups]
    return f"Against {contrast.baseline}{scope}, {'; '.join(clauses)}." if clauses else ""


def focused_table(result: TrialResult, metrics: Sequence[str]) -> TextTable:
    """Return the means of `metrics`, with the difference and the verdict in each metric of the question."""
    contrasts = asked_contrasts(result)
    keys = contrasts[0].trials.keys
    columns = []
    for metric in metrics:
        contrast = contrast_of(result, metric)
        columns.append((contrast.heading, contrast.cells()))
        if metric in question_of(result).metrics:
            columns += _difference_columns(contrast, names_metric=len(contrasts) > 1)
    if not question_of(result).metrics:  # The columns of the default table keep their positions.
        columns += _difference_columns(contrasts[0], names_metric=True)
    rows = [[*names, *(cells[variant] for _, cells in columns)] for variant, names in enumerate(key_cells(keys))]
    return TextTable(rows, columns=[*keys, *(heading for heading, _ in columns)])


def _difference_columns(contrast: Contrast, *, names_metric: bool) -> list[tuple[str, list[str]]]:
    prefix = f"{contrast.heading}: " if names_metric else ""
    variants = range(len(contrast.names))
    return [
        (f"{prefix}difference", list(map(contrast.difference, variants))),
        (f"{prefix}verdict", list(map(contrast.verdict, variants))),
    ]


def pairing_note(contrast: Contrast) -> str:
    """Say how to read a table of differences."""
    if not contrast.others:
        return ""
    scope = " in the same condition" if any(contrast.conditions) else ""
    return (
        f"A difference is the row minus {contrast.baseline}{scope}, paired by seed. Parentheses give 95 % confidence "
        "intervals. Verdicts have Holm's correction within each metric; the intervals do not."
    )
