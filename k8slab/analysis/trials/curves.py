"""The sentences that describe a metric as a function of a numeric parameter.

A curve rises or falls if its ends differ significantly, and no step significantly goes the other way. It turns if one
inner value differs significantly from both ends, and both parts obey the same rule. If the seeds are too
few for any test, two values differ unless the interval of their difference contains 0, and the claim is hedged.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

import numpy as np

from k8slab.analysis.trials.amounts import change
from k8slab.analysis.trials.contrast import NOT_RANKED, Contrast
from k8slab.analysis.trials.findings import HEDGE, Finding, scope_text, sentence
from k8slab.analysis.trials.labels import label_text
from k8slab.analysis.trials.pairing import Pairing
from k8slab.domain.arrays import Ints
from k8slab.domain.metrics.directions import as_cost

SIGNIFICANCE: Final = 0.05
# If the tests against the baseline find nothing, each further test gives noise another chance, so it must be stricter.
FURTHER_SIGNIFICANCE: Final = 0.01
_MIN_POINTS: Final = 3
# A level is near an end of a curve if it is within this share of the whole change.
_NEAR_END: Final = 0.2


class _Shape(NamedTuple):
    """The course of the means in one condition.

    points : the variants at the first end, at the turning point if there is one, and at the last end
    verbs  : "rises" or "falls", for the part between each two points
    """

    points: tuple[int, ...]
    verbs: tuple[str, ...]


class Trend(NamedTuple):
    """The course of a metric over a numeric parameter.

    curves      : int64[conditions, points]  the variants, in the order of the parameter
    shapes      : the shape of each curve, or None if the tests support none
    found       : the shapes that exist, the largest change first
    is_untested : whether the seeds are too few for a test, so that the intervals have decided
    """

    contrast: Contrast
    curves: Ints
    shapes: list[_Shape | None]
    found: list[_Shape]
    is_untested: bool

    @property
    def is_uniform(self) -> bool:
        """Whether the metric rises in all conditions, or falls in all."""
        return _agree(self.shapes) and len(self.found[0].verbs) == 1


def find_trend(contrast: Contrast, significance: float, min_points: int = _MIN_POINTS) -> Trend | None:
    """Return the trend over the compared parameter, or None if it is not numeric, or no test reaches `significance`."""
    curves = _ordered(contrast.pairing, min_points)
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
    return Trend(contrast, curves, shapes, found, is_untested) if found else None


def trends_finding(trends: Sequence[Trend], last_metric: str) -> Finding:
    """Put the trends over conditions into one sentence, after one on `last_metric`. Each parameter has numbers once."""
    clauses: dict[str, list[str]] = {}
    for trend in trends:
        contrast, lead = trend.contrast, trend.found[0]
        said = clauses.setdefault(_range_text(contrast, trend.curves[0]), [])
        where = f" with {contrast.conditions[lead.points[0]]}"
        if trend.is_uniform:
            course = lead.verbs[0] + ("" if said else f" ({_from_to(contrast, lead)}{where})")
        else:
            course = (" and then ".join(lead.verbs) if said else _course(contrast, lead)) + where
        subject = "it" if trend is trends[0] and contrast.metric == last_metric else contrast.record.subject
        said.append(f"{subject} {course}{HEDGE * trend.is_untested}")
    text = "; as ".join(f"{opening}, {_listed(said)}" for opening, said in clauses.items())
    is_untested = all(trend.is_untested for trend in trends)
    return Finding([f"As {text}."], [], is_untested=is_untested, is_firm=not is_untested)


def _listed(clauses: Sequence[str]) -> str:
    return ", ".join([*clauses[:-1], f"and {clauses[-1]}"]) if len(clauses) > 1 else clauses[0]


def curve_finding(contrast: Contrast, significance: float, *, follows_curve: bool = False) -> Finding | None:
    """Describe the curve over the compared parameter. Return None if it is not numeric, or the tests support no curve.

    significance  : the p-value that the tests must reach
    follows_curve : whether the line before has given the range of the parameter
    """
    trend = find_trend(contrast, significance)
    if trend is None:
        return None
    _, curves, shapes, found, is_untested = trend
    hedge = HEDGE if is_untested else ""
    lead = found[0]
    opening = "Over the same range" if follows_curve else f"As {_range_text(contrast, curves[0])}"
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
    sentences = [sentence(f"{opening}, {contrast.record.subject} {course}{where}{hedge}")]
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


def trend_method(contrast: Contrast) -> str:
    """Say which test a trend must pass. The table's corrected test applies if it compares the ends, and can succeed."""
    curves = _ordered(contrast.pairing)
    ends_at_baseline = curves is not None and contrast.baselines[curves[0, 0]] in curves[0, [0, -1]]
    test = "by this rule" if ends_at_baseline and not contrast.lacks_pairs else "in a sign-flip test of their own"
    return f"A curve counts as rising or falling if its ends differ {test}, and no part of it significantly reverses."


def has_scale(pairing: Pairing, parameter: str, min_points: int = _MIN_POINTS) -> bool:
    """Return whether a parameter has enough numeric values for a curve."""
    scale = pairing.scale(parameter)
    return scale is not None and len(set(scale.tolist())) >= min_points


def _ordered(pairing: Pairing, min_points: int = _MIN_POINTS) -> Ints | None:
    """Sort the variants of each condition by the compared parameter. Return None unless it alone has a scale."""
    if len(pairing.compared) != 1 or not has_scale(pairing, pairing.compared[0], min_points):
        return None
    curves = pairing.by_condition().T
    return curves[:, np.argsort(np.asarray(pairing.scale(pairing.compared[0]))[curves[0]], kind="stable")]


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
    corrected = significance and min(significance, max(significance / max(last - 1, 1), _least_p_value(contrast)))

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
    unclear = ["not distinguishable", NOT_RANKED]
    if not contrast.lacks_pairs:
        unclear.append("too few seeds")
    return any(contrast.verdict(int(variant)) in unclear for variant in compared)


def _course(contrast: Contrast, shape: _Shape) -> str:
    """Return the words after the subject."""
    start, end, *after = contrast.shared_means(shape.points)
    course = f"{shape.verbs[0]} {_from_to(contrast, shape)}"
    if start and not contrast.falls_behind[list(shape.points[:2])].any():
        course += f" ({change(contrast.record, end - start, start, signed=True)})"
    if after:
        last = contrast.at_least(shape.points[2]) + contrast.level(after[0])
        course += f" at {contrast.names[shape.points[1]]}, and then {shape.verbs[1]} to {last}"
    return course + contrast.shared_scope(shape.points)


def _from_to(contrast: Contrast, shape: _Shape) -> str:
    start, end, *_ = contrast.shared_means(shape.points)
    limits = [contrast.at_least(point) for point in shape.points]
    return f"from {limits[0]}{contrast.number(start)} to {limits[1]}{contrast.level(end)}"


def _best(contrast: Contrast, shape: _Shape) -> list[int]:
    """Return the best of the points that a sentence names, or all without a direction."""
    if not contrast.record.direction:
        return list(shape.points)
    return [shape.points[as_cost(contrast.means[list(shape.points)], contrast.record.direction).argmin()]]


def _range_text(contrast: Contrast, curve: Ints) -> str:
    first, last = (_value(contrast, end) for end in curve[[0, -1]])
    return f"{contrast.pairing.compared[0]} goes from {first} to {last}"


def _value(contrast: Contrast, variant: int) -> str:
    return label_text(contrast.trials.built_keys[contrast.pairing.compared[0]].tolist()[variant])
