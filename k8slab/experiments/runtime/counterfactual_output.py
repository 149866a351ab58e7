"""What a counterfactual says: the settings that differ, the metrics that changed, and the report."""

import re
from collections import Counter
from collections.abc import Callable, Iterator, Sequence, Sized
from dataclasses import fields, is_dataclass
from typing import Any, Final

from k8slab._user_code.redaction import is_shown_attribute, redacted, redacted_value
from k8slab._user_code.run_code import has_same_code, is_state
from k8slab._user_code.user_values import is_users
from k8slab.analysis.reports.latex import TextTable
from k8slab.analysis.runtime.metric_text import format_metric
from k8slab.analysis.trials.backlog import backlog_note, falls_behind, with_marks
from k8slab.analysis.trials.contrast import NOT_RANKED
from k8slab.analysis.trials.text import omission_marks
from k8slab.datasets.cluster import Cluster, without_overcommit
from k8slab.domain.cluster.overcommit import RATIO_NAMES, highest_ratios, ratio_columns
from k8slab.experiments.methods import changes_text
from k8slab.simulation.health.fault_base import Fault
from k8slab.simulation.health.specs import Health
from k8slab.simulation.runtime.setting_text import object_rows, value_text, without_internal_labels
from k8slab.units import counted, format_duration
lazy from k8slab.analysis.reports.page import section
lazy from k8slab.experiments.explain.result import RunExplanation
lazy from k8slab.experiments.result_report import differences_sections, page
lazy from k8slab.experiments.runtime.counterfactual import Counterfactual
lazy from k8slab.experiments.runtime.simulation import Simulation

Redact = Callable[[Any], Any]

_MAX_NAME_WIDTH: Final = 60
_MAX_LABEL_WIDTH: Final = 50
UNNAMED: Final = ("the original", "the alternative")
_VERDICTS: Final = {"not distinguishable": "not significant"}


def changed_settings(base: Simulation, other: Simulation) -> dict[str, tuple[str, str]]:
    """Return each setting that differs, with its value on each side as short text."""
    manifests = base.manifest(), other.manifest()
    changes: dict[str, tuple[str, str]] = {}
    for key in manifests[0] | manifests[1]:
        if not hasattr(base, key):
            continue
        values = getattr(base, key), getattr(other, key)
        if values[0] is values[1] and not all(key in manifest for manifest in manifests):
            continue  # It has an effect on only one side, because of another setting.
        # A manifest does not record all that the user's code depends on.
        if manifests[0].get(key) != manifests[1].get(key) or not has_same_code(*values):
            name = "workload" if key == "parts" else key
            differences = list(_differing(name, *values))
            if key == "health":  # None stands for the default settings.
                differences = list(_differing(name, values[0] or Health(), values[1] or Health())) or differences
            if not differences:  # Only the manifests show the difference.
                changes[name] = ("original", "modified")
            for path, first, second in differences:
                # Values that differ can have the same short text.
                changes[path] = (first, second) if first != second else ("original", "modified")
    return changes


def _differing(path: str, first: Any, second: Any, redact: Redact = redacted) -> Iterator[tuple[str, str, str]]:
    """Yield the path and the two texts of each difference between two values.

    Tuples of equal length are compared item by item, and other tuples by the items that only one side has. Two
    objects of one class with the same short text are compared setting by setting. All other values are compared whole.
    `redact` prepares the values for display.
    """
    if first is second or (is_users(first) and has_same_code(first, second)):
        return
    if isinstance(first, tuple) and isinstance(second, tuple):
        yield from _differing_items(path, first, second, redact)
        return
    if isinstance(first, Cluster) and isinstance(second, Cluster) and highest_ratios({**first.labels, **second.labels}):
        yield from _differing_ratios(path, first, second)
        return
    first, second = map(without_internal_labels, (first, second))
    is_alike = type(first) is type(second) and _text(first) == _text(second)
    if is_alike and path not in ("policy", "queue") and (names := _setting_names(first)):
        for name in names:
            # An autoscaler's `target` is short for its metrics, which the user has not written.
            is_derived = name == "metrics" and all(getattr(side, "target", None) for side in (first, second))
            if not is_state(first, name) and not is_derived:
                inner = redact if is_shown_attribute(first, name) else redacted_value
                yield from _differing(f"{path}.{name}", getattr(first, name), getattr(second, name, None), inner)
    elif path.endswith("_ns") and repr(first) != repr(second):
        yield path.removesuffix("_ns"), value_text(redact(first), path), value_text(redact(second), path)
    elif repr(first) != repr(second):
        describe = _detailed_text if first is None or second is None else _text
        yield path, describe(redact(first)), describe(redact(second))


def _differing_ratios(path: str, *clusters: Cluster) -> Iterator[tuple[str, str, str]]:
    """Like `_differing`, for clusters with an overcommit: their ratios, and then their physical nodes."""
    for name in RATIO_NAMES.values():
        first, second = (ratio_columns(item.labels).get(name, [1.0]) for item in clusters)
        if set(first) != set(second) or (len(set(first)) > 1 and list(first) != list(second)):
            texts = [" to ".join(dict.fromkeys(f"{end(side):g}" for end in (min, max))) for side in (first, second)]
            yield f"{path}.{name}", texts[0], texts[1]
    yield from _differing(path, without_overcommit(clusters[0]), without_overcommit(clusters[1]))


def _setting_names(value: Any) -> list[str]:
    """Return the fields of a dataclass, or else the public attributes that hold a number or a text."""
    if is_dataclass(value):
        return [field.name for field in fields(value)]
    attributes = getattr(value, "__dict__", {}).items()
    return [name for name, item in attributes if not name.startswith("_") and isinstance(item, str | int | float)]


def _detailed_text(value: Any) -> str:
    """Like `_text`, with the chosen settings of an object if they are short."""
    settings = object_rows([value])[0].text.removeprefix("default settings") if is_dataclass(value) else ""
    return f"{_text(value)} ({settings})" if 0 < len(settings) <= _MAX_NAME_WIDTH else _text(value)


def _differing_items(
    path: str, first: tuple[Any, ...], second: tuple[Any, ...], redact: Redact
) -> Iterator[tuple[str, str, str]]:
    """Like `_differing`, for two tuples."""
    if len(first) == len(second):
        by_item = [list(_differing(path, one, other, redact)) for one, other in zip(first, second, strict=True)]
        # A setting that changes differently in several items needs the position of each.
        counts = Counter(name for name, _, _ in set().union(*by_item))
        for position, differences in enumerate(by_item):
            for name, before, after in differences:
                yield name.replace(path, f"{path}[{position}]", 1) if counts[name] > 1 else name, before, after
        return
    common = set(map(repr, first)) & set(map(repr, second))
    only_first = [item for item in first if repr(item) not in common]
    only_second = [item for item in second if repr(item) not in common]
    label = f"other {path}" if common else path
    yield label, _text(redact(only_first)), _text(redact(only_second))


def _text(value: Any) -> str:
    """Describe the value of a setting briefly: a plain value as it is, and an object by its name or its type."""
    if isinstance(value, tuple | list):
        text = " + ".join(dict.fromkeys(map(_text, value))) or "none"
        return text if len(text) <= _MAX_NAME_WIDTH else counted(len(value), "item")
    if value is None or isinstance(value, str | int | float | dict):
        if isinstance(value, float):
            return f"{value:g}"
        return "none" if value in (None, {}) else str(value)
    size = f" of {len(value):,}" if isinstance(value, Sized) else ""
    name = "" if isinstance(value, Fault) else getattr(value, "name", "")
    return str(name or type(value).__name__ + size)


def side_names(changes: dict[str, tuple[str, str]]) -> tuple[str, str]:
    """Name the two sides by what differs. A policy needs no prefix."""
    if list(changes) == ["policy"]:
        return changes["policy"]
    first, second = (", ".join(f"{name}={texts[side]}" for name, texts in changes.items()) for side in (0, 1))
    fits = 0 < max(len(first), len(second)) <= _MAX_NAME_WIDTH
    if fits:
        return first, second
    return "original", "modified" if changes else "repeated"


def side_labels(changes: dict[str, tuple[str, str]]) -> tuple[str, str]:
    """Name the two sides in a sentence: by their values if one setting differs and they are short, else `UNNAMED`."""
    if len(changes) != 1:
        return UNNAMED
    ((path, values),) = changes.items()
    first, second = (value if path in ("policy", "queue") else f"{path.rpartition('.')[2]}={value}" for value in values)
    is_plain = "modified" not in values and not re.search(r"[{(]", first + second)
    return (first, second) if is_plain and max(len(first), len(second)) <= _MAX_LABEL_WIDTH else UNNAMED


def changes_in_words(changes: dict[str, tuple[str, str]]) -> str:
    """List the settings that differ for a sentence, each by its argument, or by its path if two share that name."""
    by_argument = {path.rpartition(".")[2]: values for path, values in changes.items()}
    text = changes_text(by_argument if len(by_argument) == len(changes) else changes).replace(" from none to ", " to ")
    return re.sub(r"\{[^}]*\}", lambda found: found[0].translate(str.maketrans("{}", "()", "'")), text)


def table(result: Counterfactual, metrics: Sequence[str]) -> TextTable:
    """Return one row of text per metric."""
    rows = [
        (
            result.trials.record(row.Index).label,
            *_mean_texts(result, row),
            _difference_text(row),
            _VERDICTS.get(row.verdict, row.verdict),
        )
        for row in result.built_frame.set_index("metric").loc[list(metrics)].itertuples()
    ]
    cells = TextTable(rows, columns=["metric", *result.names, "difference", "verdict"])
    # The verdict, which is the last column, needs more than one pair of runs.
    return cells if len(result.pairs) > 1 else cells.iloc[:, :-1]


def _mean_texts(result: Counterfactual, row: Any) -> list[str]:
    """Return the mean of each side, with a mark if the mean leaves out some runs or values."""
    marks = omission_marks(result.trials, row.Index)
    cells = [
        format_metric(mean, row.unit) + (f" ({mark})" if mark else "")
        for mean, mark in zip((row.base, row.other), marks, strict=True)
    ]
    return with_marks(cells, falls_behind(result.trials, row.Index))


def _difference_text(row: Any) -> str:
    if row.verdict == NOT_RANKED:
        return "n/a"
    unit = "percentage points" if row.unit == "percent" else row.unit
    mean, low, high = (format_metric(value, unit) for value in (row.difference, row.low, row.high))
    sign = "+" if row.difference > 0 and mean != format_metric(0, unit) else ""
    return sign + (f"{mean} ({low} to {high})" if row.low < row.high else mean)


def render(result: Counterfactual, difference: RunExplanation | None) -> str:
    """Return the report as HTML with embedded plots."""
    changed = list(dict.fromkeys([*result.leading_metrics, *result.changed_metrics]))
    first, second = result.names
    text = (
        f"Means over the seeds. A difference is {second} minus {first} (pp: percentage points), with its 95 % "
        "confidence interval if the seeds differ."
    ) + backlog_note(falls_behind(result.trials, *changed))
    sections = [section("Metrics that changed", text, table=table(result, changed))] if changed else []
    sections += differences_sections(result, result._metrics)
    if difference is not None:
        sections.append(section("First difference", " ".join([difference.answer, *difference.details])))
    same = [name for name in result.main_metrics if name not in changed]
    values = table(result, same).iloc[:, :2].set_axis(["metric", "value"], axis="columns")
    sections += [section("Metrics with equal means", table=values)] if same else []
    facts = [("seeds", f"{len(result.pairs):,}"), ("simulated time", format_duration(result.manifest()["until_ns"]))]
    return page(result, f"{second} against {first}", None, facts, sections, result.notices)
