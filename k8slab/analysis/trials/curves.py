"""The sentences that describe a metric as a function of a numeric parameter.

A curve rises or falls if its ends differ significantly, and no step significantly goes the other way. It turns if one
inner value differs significantly from both ends, and both parts obey the same rule. If the seeds are too
few for any test, two values differ unless the interval of their difference contains 0, and the claim is hedged.
"""

from typing import Final, NamedTuple

import numpy as np

from k8slab.analysis.trials.amounts import change, gap_number
from k8slab.analysis.trials.contrast import Contrast
from k8slab.analysis.trials.findings import HEDGE, Finding, scope_text, sentence
from k8slab.analysis.trials.labels import label_text
from k8slab.analysis.trials.pairing import Pairing
from k8slab.domain.arrays import Ints
from k8slab.domain.metrics.directions import as_cost

SIGNIFICANCE: Final = 0.05
_MIN_POINTS: Final = 3
# A level is near an end of a curve if it is within this share of the whole change.
_NEAR_END: Final = 0.2
# A larger rise is hard to read in percent.
_MAX_FACTOR: Final = 10


class _Shape(NamedTuple):
    """The course of the means in one condition.

    points : the variants at the first end, at the turning point if there is one, and at the last end
    verbs  : "rises" or "falls", for the part between each two points
    """

    points: tuple[int, ...]
    verbs: tuple[str, ...]


def curve_finding(contrast: Contrast, significance: float, *, follows_curve: bool = False) -> Finding | None:
    """Describe the curve over the compared parameter. Return None if it is not numeric, or the tests support no curve.

    significance  : the p-value that the tests must reach
    follows_curve : whether the line before has given the range of the parameter
    """
    pairing = contrast.pairing
    curves = _ordered(contrast, pairing.compared, pairing.by_condition().T)
    if curves is None:
        return None
    if curves[0, -1] == contrast.baselines[curves[0, -1]]:
        curves = curves[:, ::-1]  # The change is then that from the baseline, as in the table.
    shapes = [_shape(contrast, curve, significance) for curve in curves]
    if not _agree(shapes) and not contrast.has_difference:
        # A claim about only some conditions has had one chance in each.
        shapes = [_shape(contrast, curve, significance / len(curves)) for curve in curves]
    is_untested = not any(shapes) and contrast.lacks_seeds and _least_p_value(contrast) > significance
    if is_untested:
        shapes = [_shape(contrast, curve, None) for curve in curves]
    found = sorted(filter(None, shapes), key=lambda shape: _rank(contrast, shape))
    if not found:
        return None
    hedge = HEDGE if is_untested else ""
    lead = found[0]
    claim = f"Over the same range, {contrast.record.subject}" if follows_curve else _opening(contrast, curves[0])
    where = f" at {contrast.conditions[lead.points[0]]}" if len(curves) > 1 else ""
    course = _course(contrast, lead)
    alike = sum(shape.verbs == lead.verbs for shape in found)
    if where and len(lead.verbs) == 1:
        unlike = [
            curve[0] for curve, shape in zip(curves, shapes, strict=True) if not shape or shape.verbs != lead.verbs
        ]
        exceptions = [f" at {contrast.conditions[variant]}" for variant in unlike]
        scope = scope_text(len(curves), exceptions, is_counted=is_untested)
        # In a condition without a trend, the means may still move in the same direction.
        scope = scope if all(shapes) or is_untested else f"significantly {scope}"
        course = course.replace(" from ", f" {scope};{where}, from ", 1)
        where = ""
    sentences = [sentence(f"{claim} {course}{where}{hedge}")]
    if other := next((shape for shape in found if shape.verbs != lead.verbs), None):
        sentences.append(f"At {contrast.conditions[other.points[0]]}, it {_course(contrast, other)}{hedge}.")
    elif where and len(lead.verbs) > 1:
        sentences.append(f"It turns in {alike:,} of {len(curves):,} conditions{hedge}.")
    elif is_untested and not all(shapes):
        sentences.append("Elsewhere, it has no clear trend.")
    else:
        sentences.append(_baseline_sentence(contrast, lead, has_conditions=len(curves) > 1))
    favored = [variant for shape in (lead, other) if shape for variant in _best(contrast, shape)]
    return Finding(sentences, favored, is_untested=is_untested, is_firm=not is_untested)


def _baseline_sentence(contrast: Contrast, shape: _Shape, *, has_conditions: bool) -> str:
    """Give the level of a baseline within a curve. With conditions, only if most of the change is on one side of it."""
    baseline = int(contrast.baselines[shape.points[0]])
    means = contrast.means[list(shape.points)]
    is_near_end = np.abs(means - contrast.means[baseline]).min() <= _NEAR_END * np.ptp(means)
    if baseline in shape.points or (has_conditions and not is_near_end):
        return ""
    mean = contrast.at_least(baseline) + contrast.level(contrast.means[baseline])
    return f"The baseline, {_value(contrast, baseline)}, gives {mean}{' there' if has_conditions else ''}."


def _rank(contrast: Contrast, shape: _Shape) -> tuple[bool, float]:
    """Sort the largest change first. Recoveries from false alarms distort a curve, so one with any comes last."""
    points = list(shape.points)
    return bool(contrast.trials.omissions(contrast.metric).spurious[points].any()), -np.ptp(contrast.means[points])


def condition_sentence(contrast: Contrast, significance: float) -> str:
    """Say how all variants change with a numeric condition; empty unless they all rise, or all fall."""
    pairing = contrast.pairing
    curves = _ordered(contrast, pairing.given, pairing.by_condition())
    if curves is None:
        return ""
    shapes = [_shape(contrast, curve, significance) for curve in curves]
    if not _agree(shapes) or shapes[0] is None or len(shapes[0].verbs) > 1:
        return ""
    ends = contrast.baselines[curves[0, [0, -1]]].tolist()
    start, end = contrast.shared_means(ends)
    return sentence(
        f"With {'both' if len(curves) == 2 else 'all'}, it {shapes[0].verbs[0]} as {pairing.given[0]} grows, from "
        f"{contrast.number(start)} to {contrast.level(end)} with {contrast.short_baseline}{contrast.shared_scope(ends)}"
    )


def trend_method(contrast: Contrast) -> str:
    """Say which test a trend must pass. The table's corrected test applies if it compares the ends, and can succeed."""
    curves = _ordered(contrast, contrast.pairing.compared, contrast.pairing.by_condition().T)
    ends_at_baseline = curves is not None and contrast.baselines[curves[0, 0]] in curves[0, [0, -1]]
    test = "by this rule" if ends_at_baseline and not contrast.lacks_pairs else "in a sign-flip test of their own"
    return f"A curve counts as rising or falling if its ends differ {test}, and no part of it significantly reverses."


def has_scale(pairing: Pairing, parameter: str) -> bool:
    """Return whether a parameter has enough numeric values for a curve."""
    scale = pairing.scale(parameter)
    return scale is not None and len(set(scale.tolist())) >= _MIN_POINTS


def _ordered(contrast: Contrast, parameters: tuple[str, ...], curves: Ints) -> Ints | None:
    """Sort the variants in each row by the only parameter. Return None unless it has enough numeric values."""
    if len(parameters) != 1 or not has_scale(contrast.pairing, parameters[0]):
        return None
    scale = np.asarray(contrast.pairing.scale(parameters[0]))
    return curves[:, np.argsort(scale[curves[0]], kind="stable")]


def _least_p_value(contrast: Contrast) -> float:
    """Return the p-value of seeds that all agree."""
    return float(2 / 2 ** len(contrast.trials.seeds))


def _agree(shapes: list[_Shape | None]) -> bool:
    return all(shapes) and len({shape.verbs for shape in shapes if shape}) == 1


def _shape(contrast: Contrast, curve: Ints, significance: float | None) -> _Shape | None:
    """Return the course that the paired tests support, or None. Without a `significance`, the intervals decide."""
    trials = contrast.trials
    if not contrast.is_complete[curve].all():
        return None
    means = contrast.shared_means(curve.tolist())
    last = len(curve) - 1
    # A turning point or a reversal is the most extreme of several.
    corrected = significance and min(significance, max(significance / (last - 1), _least_p_value(contrast)))

    def differ(start: int, end: int, limit: float | None) -> bool:
        test = trials.test_groups(contrast.metric, curve[[end]], curve[[start]])
        if limit is None:
            is_tie = test is None or test.verdict == "equal" or test.is_unseen
            return test is not None and not is_tie and not test.interval.low <= 0 <= test.interval.high
        return test is not None and test.distinguishable and not test.p_value > limit

    def verb(start: int, end: int, limit: float | None) -> str:
        sign = np.sign(np.diff(contrast.shared_means(curve[[start, end]].tolist()))[0])
        # A part may reverse over several small steps, so each point is compared with the most extreme one before it.
        peaks = {point: start + int((sign * means[start : point + 1]).argmax()) for point in range(start + 1, end + 1)}
        reversals = (differ(peak, point, corrected) for point, peak in peaks.items() if peak != point)
        if not differ(start, end, limit) or any(reversals) or _is_unclear_in_table(contrast, curve[start], curve[end]):
            return ""
        return "rises" if sign > 0 else "falls"

    for turn in int(means.argmin()), int(means.argmax()):
        if 0 < turn < last and all(verbs := (verb(0, turn, corrected), verb(turn, last, corrected))):
            return _Shape(tuple(curve[[0, turn, last]].tolist()), verbs)
    whole = verb(0, last, significance)
    return _Shape(tuple(curve[[0, last]].tolist()), (whole,)) if whole else None


def _is_unclear_in_table(contrast: Contrast, first: int, second: int) -> bool:
    """Return whether one variant is the baseline of the other, and their corrected test found no difference."""
    compared = [one for one, other in ((first, second), (second, first)) if contrast.baselines[one] == other]
    unclear = ["not distinguishable"] if contrast.lacks_pairs else ["not distinguishable", "too few seeds"]
    return any(contrast.verdict(int(variant)) in unclear for variant in compared)


def _course(contrast: Contrast, shape: _Shape) -> str:
    """Return the words after the subject."""
    record = contrast.record
    start, end, *after = contrast.shared_means(shape.points)
    limits = [contrast.at_least(point) for point in shape.points]
    course = f"{shape.verbs[0]} from {limits[0]}{contrast.number(start)} to {limits[1]}{contrast.level(end)}"
    signed = f" ({change(record, end - start, start, signed=True)})" if start else ""
    if 0 < _MAX_FACTOR * start <= end and not record.is_share:
        signed = f" ({gap_number(end / start)}-fold)"
    turn = ""
    if after:
        turn = (
            f" at {contrast.names[shape.points[1]]}, and then {shape.verbs[1]} to {limits[2]}{contrast.level(after[0])}"
        )
    return course + signed + turn + contrast.shared_scope(shape.points)


def _best(contrast: Contrast, shape: _Shape) -> list[int]:
    """Return the best of the points that a sentence names, or all without a direction."""
    if not contrast.record.direction:
        return list(shape.points)
    return [shape.points[as_cost(contrast.means[list(shape.points)], contrast.record.direction).argmin()]]


def _opening(contrast: Contrast, curve: Ints) -> str:
    first, last = (_value(contrast, end) for end in curve[[0, -1]])
    return f"As {contrast.pairing.compared[0]} goes from {first} to {last}, {contrast.record.subject}"


def _value(contrast: Contrast, variant: int) -> str:
    return label_text(contrast.trials.built_keys[contrast.pairing.compared[0]].tolist()[variant])
