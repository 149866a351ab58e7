"""What a text reports about one metric: one difference from the baseline, and the variants that come close to the top.

This module only chooses variants, by the verdicts that tables and `differences()` also read. `findings` has the words.

A variant is one setting of an experiment, such as a policy. A sweep repeats its variants under several conditions, such
as loads, and each condition has its own baseline. A metric's direction says which values are better: higher ones, lower
ones, or those nearest to ZERO. A metric may have none. A `Contrast` holds each variant's difference from its baseline,
and that difference's `Clarity`. From the least to the greatest, its values are SIGNIFICANT, UNTESTED, UNCLEAR, EQUAL
and NOT_RANKED, so a greater value supports a weaker claim. The first two count as clear.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final

import numpy as np

from k8slab.analysis.trials.contrast import Clarity, Contrast
from k8slab.analysis.trials.statistics import behind_best
from k8slab.domain.arrays import Floats
from k8slab.domain.metrics.directions import ZERO, as_cost

# With fewer variants, "lower" says as much as "lowest".
_MIN_FOR_A_RANKING: Final = 3


@dataclass(frozen=True)
class Standing:
    """The variants that a finding names, by number. All but `reversal` share one condition.

    quoted     : the variant whose difference from its baseline the text gives
    top        : the better of these two. Without a direction or a clear difference, it is `quoted`
    is_best    : whether `top` is clearly ahead of all other variants, of which there are at least two
    runners_up : the variants with the next mean, if `top` is clearly ahead of all that can be ranked
    equal      : the variants that equal `top` in every seed
    close      : the variants that the tests do not separate from `top`
    unranked   : the variants that are impossible, or whose means are incomplete
    reversal   : the variant with the name of `quoted` in a condition where it is clearly on the other side
    """

    quoted: int
    top: int
    is_best: bool = False
    runners_up: list[int] = field(default_factory=list)
    equal: list[int] = field(default_factory=list)
    close: list[int] = field(default_factory=list)
    unranked: list[int] = field(default_factory=list)
    reversal: int | None = None


def standing_of(contrast: Contrast, ranking: Sequence[str] = (), *, is_brief: bool = False) -> Standing:
    """Choose what to report. The contrast must have a variant apart from its baseline.

    ranking  : the names of all variants, best first, if not the metric alone decides that
    is_brief : whether to leave out the variants other than the quoted one and its baseline
    """
    quoted = min(contrast.others, key=lambda variant: _precedence(contrast, variant, ranking))
    if not contrast.is_clear(quoted):
        return Standing(quoted, top=quoted)
    baseline = int(contrast.baselines[quoted])
    top = baseline if contrast.direction and not _beats_baseline(contrast, quoted, ranking) else quoted
    # The variants of one condition are those that share a baseline.
    peers = np.flatnonzero(contrast.baselines == baseline).tolist()
    if is_brief or len(peers) < _MIN_FOR_A_RANKING:
        return Standing(quoted, top, reversal=_reversal(contrast, quoted))

    # Without a direction, the top is the end of the scale at which the quoted variant lies.
    costs = _costs(contrast) if contrast.direction else -np.sign(contrast.gap(quoted)) * contrast.means
    against_top = contrast if top == baseline else contrast.against(top)
    unranked = [one for one in peers if one != top and against_top.clarity(one) is Clarity.NOT_RANKED]
    rivals = sorted((one for one in peers if one != top and one not in unranked), key=costs.__getitem__)
    equal = [one for one in rivals if against_top.clarity(one) is Clarity.EQUAL]
    # A rival must trail as clearly as the baseline does, so that one hedge holds for the whole finding.
    unclear = {one for one in rivals if against_top.clarity(one) > contrast.clarity(quoted)}
    if top != baseline:
        unclear.update(_within_luck(against_top, top, rivals))
    # The baseline is left out, because the finding itself gives its difference.
    close = [one for one in rivals if one in unclear and one not in (*equal, baseline)]

    is_ahead = bool(rivals) and not equal and not close and costs[top] < costs[rivals[0]]
    runners_up = [one for one in rivals if is_ahead and math.isclose(costs[one], costs[rivals[0]])]
    # No variant is the best while another is unranked, or is in the ranking but missing from the contrast.
    has_all_variants = not unranked and set(ranking) <= set(contrast.names)
    # The value that is nearest to zero need be neither the highest nor the lowest, which is what `is_best` claims.
    is_best = is_ahead and has_all_variants and contrast.direction != ZERO
    if is_best and top == baseline:
        quoted = runners_up[0]  # The lead of a winner is that over the next variant, and not over the worst.
    return Standing(
        quoted,
        top,
        is_best=is_best,
        runners_up=runners_up,
        equal=equal,
        close=close,
        unranked=unranked,
        reversal=_reversal(contrast, quoted),
    )


def _precedence(contrast: Contrast, variant: int, ranking: Sequence[str]) -> tuple[float, ...]:
    """Return the sort key of a difference: the clearest comes first, then a win, and then the largest.

    Keys of different lengths never need comparing beyond their first item, because they differ in clarity.
    """
    clarity = contrast.clarity(variant)
    size = abs(np.nan_to_num(contrast.gap(variant)))
    if clarity is Clarity.UNCLEAR:  # The reader needs to know how large a difference may still be.
        return clarity, -np.nanmax(contrast.gaps.loc[variant].abs())
    # Recoveries from false alarms distort a mean, so a difference without any is the better example.
    false_alarms = contrast.trials.omissions(contrast.metric).spurious
    is_distorted = bool(false_alarms[contrast.baselines == contrast.baselines[variant]].any())
    if not contrast.is_clear(variant) or not _beats_baseline(contrast, variant, ranking):
        return clarity, math.inf, is_distorted, -size  # The infinite place puts it after every win.
    place = ranking.index(contrast.names[variant]) if contrast.names[variant] in ranking else 0
    costs = _costs(contrast)
    return clarity, place, is_distorted, costs[variant] - costs[contrast.baselines[variant]]


def _costs(contrast: Contrast) -> Floats:
    return as_cost(contrast.means, contrast.direction)


def _beats_baseline(contrast: Contrast, variant: int, ranking: Sequence[str]) -> bool:
    """Return whether a variant is ahead of its baseline: in the ranking if there is one, and else in the metric."""
    if {contrast.names[variant], contrast.baseline} <= set(ranking):
        return ranking.index(contrast.names[variant]) < ranking.index(contrast.baseline)
    return contrast.better_sides(variant) == [variant]


def _within_luck(against_top: Contrast, top: int, rivals: Sequence[int]) -> list[int]:
    """Return the rivals that trail by no more than they could if all were equal, and the top had only been lucky.

    The top was selected on the same seeds that test it, so a plain test would overstate its lead.
    """
    tested = [one for one in rivals if np.isfinite(against_top.tests[one].p_value)]
    if not tested or against_top.lacks_seeds or against_top.trials.blocks:
        return []
    variants = [top, *tested]
    values = against_top.trials.used_values(against_top.metric)[variants]
    is_behind = behind_best(values[:, against_top.shared_seeds(variants)], best=0)[1:]
    return [one for one, trails in zip(tested, is_behind, strict=True) if not trails]


def _reversal(contrast: Contrast, quoted: int) -> int | None:
    """Return the same variant in the condition where it differs most in the opposite direction, if that is clear."""
    opposite = [
        one
        for one in contrast.others
        if contrast.names[one] == contrast.names[quoted]
        and contrast.clarity(one) is contrast.clarity(quoted)
        and contrast.gap(one) * contrast.gap(quoted) < 0
    ]
    return max(opposite, key=lambda one: abs(contrast.gap(one)), default=None)
