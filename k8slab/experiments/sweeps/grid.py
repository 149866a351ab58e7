"""The grid of a sweep: the values of each parameter, and the labels by which tables show them."""

import math
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from itertools import islice
from typing import Any, Final

from k8slab import limits
from k8slab.analysis.trials.labels import Label
from k8slab.application.jobs.checkpoints import Checkpoints
from k8slab.application.jobs.queue_policy import QUEUES, QueuePolicy, default_queue_name
from k8slab.errors import InputError, UnknownName
from k8slab.experiments.sweeps.labels import distinct_labels, label_among, label_of
from k8slab.policies.user import ArrayPlugin, default_plugin_name
from k8slab.simulation.kueue.settings import Kueue
from k8slab.simulation.runtime.settings import SETTINGS

ERROR: Final = "error"
RESERVED: Final = ("seed", ERROR)


def checked_grid(grid: Mapping[str, Iterable[Any]], seeds: int) -> dict[str, dict[Label, Any]]:
    """Return the values of each parameter by label. Raises InputError if the grid is invalid or too large."""
    if not isinstance(grid, Mapping):
        raise InputError(
            f"grid has type {type(grid).__name__}; expected a mapping from parameter names to lists of values, "
            "such as {'weight': [1, 2, 4]}"
        )
    checked = {name: _labeled_values(name, values) for name, values in grid.items()}
    limits.RUNS.check(seeds * math.prod(map(len, checked.values())), "the sweep")
    return checked


def queue_parameter(grid: Mapping[str, Mapping[Label, Any]]) -> str | None:
    """Return the parameter that sets the default baseline for the paired differences of a sweep, or None.

    It is the first parameter that compares queue policies, or else the first that varies a setting of jobs, such as
    checkpoints. A parameter with only one value compares nothing.
    """
    varied = {name: labeled for name, labeled in grid.items() if len(labeled) > 1}
    for is_match in (_compares_queues, _compares_job_setting):
        for name, labeled in varied.items():
            if is_match(name, labeled):
                return name
    return None


def _compares_queues(name: str, labeled: Mapping[Label, Any]) -> bool:
    """Return whether a parameter's values are queue policies.

    A function can be a custom queue, but also anything else. It counts as a queue only if another value is a known
    queue, or if the parameter is named "queue". In such a parameter, any string counts too.
    """
    others = [value for value in labeled.values() if not _is_queue(value)]
    if name == "queue":
        return all(callable(value) or type(value) is str for value in others)
    has_known_queue = len(others) < len(labeled)
    return has_known_queue and all(map(callable, others))


def _is_queue(value: object) -> bool:
    is_name = type(value) is str and value in QUEUES
    return is_name or isinstance(value, QueuePolicy)


def _compares_job_setting(name: str, labeled: Mapping[Label, Any]) -> bool:
    """Return whether a parameter varies a setting with `pairs_sweeps`, judging by its values or by its name."""
    if any(isinstance(value, Kueue | Checkpoints) for value in labeled.values()):
        return True
    if name == "speed":
        # The function of a sweep may use this common word for something else, so the values decide. A speed model is a
        # callable, or is named as "file.py:function" or as a CSV file.
        return any(callable(value) or re.search(r"\.py:|\.csv", str(label)) for label, value in labeled.items())
    # A dotted name varies a part of the setting before the first dot.
    return any(setting.pairs_sweeps and setting.name == name.partition(".")[0] for setting in SETTINGS)


def _labeled_values(name: str, values: Any) -> dict[Label, Any]:
    if not isinstance(name, str) or name in RESERVED:
        remedy = "pass the seeds separately" if name == "seed" else "choose another name"
        raise InputError(f"{name!r} cannot be a parameter of a sweep; {remedy}")
    if isinstance(values, str | bytes) or not isinstance(values, Iterable):
        raise InputError(f"the values of {name!r} must be a list, as in {{{name!r}: [{label_of(values)!r}]}}")
    if isinstance(values, set | frozenset):
        # A set has no stable order. Numbers come before strings, because the two cannot be compared.
        values = sorted(values, key=lambda value: (isinstance(label_of(value), str), label_of(value)))
    listed = list(islice(values, limits.RUNS.maximum + 1))
    limits.RUNS.check(len(listed), f"the values of {name!r}")
    if not listed:
        raise InputError(f"the parameter {name!r} has no values; list at least one")
    labels = distinct_labels(name, listed)
    if isinstance(values, Mapping):
        # `listed` holds the keys, which label the mapping's values.
        return {label: _under_label(value, label) for label, value in zip(labels, values.values(), strict=True)}
    return dict(zip(labels, listed, strict=True))


def _under_label(value: Any, label: Label) -> Any:
    """Give a queue or a plugin without a name of its own the name of its label."""
    if not isinstance(label, str):
        return value
    if isinstance(value, QueuePolicy) and value.name == default_queue_name(value) and value not in QUEUES.values():
        return replace(value, name=label)
    if isinstance(value, ArrayPlugin) and value.name == default_plugin_name(value.plugin.function):
        return replace(value, plugin=replace(value.plugin, name=label))
    return value


def value_position(grid: Mapping[str, Sequence[Label]], parameter: str, value: Label) -> int:
    """Return the index of a value among the labels of a parameter. Raises UnknownName if either is unknown."""
    if parameter not in grid:
        raise UnknownName("parameter", parameter, grid)
    for position, label in enumerate(grid[parameter]):
        if label == value or (isinstance(label, float) and isinstance(value, float) and math.isclose(label, value)):
            return position
    raise UnknownName(f"value of {parameter}", value, map(str, grid[parameter]))


def baseline_values(grid: Mapping[str, Sequence[Label]], baseline: Any) -> dict[str, Label] | None:
    """Return a baseline as labels by parameter. A single value stands for the one parameter that has it."""
    if baseline is None:
        return None
    values = baseline
    if not isinstance(baseline, Mapping):
        owners = [name for name, labels in grid.items() if label_among(baseline, labels) in labels or len(grid) == 1]
        values = {owners[0]: baseline} if len(owners) == 1 else {}
    if not values:
        example = {name: grid[name][0] for name in list(grid)[:1]}
        raise InputError(f"baseline is {baseline!r}; expected parameter values, such as {example}")
    labels = {name: label_among(value, grid.get(name, ())) for name, value in values.items()}
    return {name: grid.get(name, ())[value_position(grid, name, label)] for name, label in labels.items()}
