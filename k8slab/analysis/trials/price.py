"""What the variants of an experiment paid, and the parameters that set the capacity, the load or the algorithm."""

import math
import re
from collections.abc import Mapping, Sequence
from numbers import Real
from typing import Final

import numpy as np

from k8slab.analysis.trials.labels import Label
from k8slab.domain.metrics.directions import HIGHER
from k8slab.domain.metrics.run_metrics import PRICES
lazy from k8slab.analysis.trials.trials import Trials

# The name of a parameter that sets or limits the number of nodes or replicas.
_CAPACITY: Final = re.compile(
    r"(.*[_. ])?(nodes|replicas|machines|capacity|(node|replica)_count|(min|max|cluster|pool|group)_size)",
    re.IGNORECASE,
)
# The name of a parameter that sets the amount of work.
_LOAD: Final = re.compile(r"(n_|num_)?(pods|jobs)|load(_factor)?|demand|arrival_rate", re.IGNORECASE)
# The name of a parameter that chooses the input.
_INPUT: Final = re.compile(r"(.*[_. ])?(trace|workload|cluster|scenario|dataset|input)s?", re.IGNORECASE)


def algorithm_parameters(grid: Mapping[str, Sequence[Label]]) -> list[str]:
    """Return the varied parameters of a grid that choose an algorithm. The others are its conditions.

    Loads and inputs are conditions, and so are amounts beside a parameter with named values.

    >>> algorithm_parameters({"trace": ["a", "b"], "delay": ["1s", "2s"], "protocol": ["Raft", "mine"]})
    ['protocol']
    """
    varied = [name for name, labels in grid.items() if len(labels) > 1]
    designs = [name for name in varied if not (_LOAD.fullmatch(name) or _INPUT.fullmatch(name))]
    named = [name for name in designs if not all(re.match(r"-?[\d.]|inf$|None$", str(label)) for label in grid[name])]
    return named or designs or varied


def price_column(trials: Trials) -> str:
    """Return the column of the cost, or else of the node-hours or the replica-hours if they differ, or else ""."""
    for column in filter(None, map(trials.column, PRICES)):
        means = trials.used_means(column)
        known = means[np.isfinite(means)]
        if len(known) < 2 or trials.record(column).direction == HIGHER:
            continue
        # Nodes without a price cost 0, and on a fixed cluster all variants have the same node-hours.
        uninformative = 0 if column == trials.column("cost") else known[0]
        if not np.allclose(known, uninformative):
            return column
    return ""


def asks_for_capacity(trials: Trials, column: str, variant: int, reference: int) -> bool:
    """Return whether a variant differs from another only in a parameter that gives it more capacity.

    Either the name of the parameter says so, or the price in `column` is proportional to its value.
    """
    name, own, other = _changed_number(trials, variant, reference)
    prices = trials.used_means(column)
    is_proportional = math.isclose(prices[variant] * other, prices[reference] * own, rel_tol=1e-6)
    return bool(own > other > 0 and is_proportional) or bool(own > other and _CAPACITY.fullmatch(name))


def differs_in_load(trials: Trials, variant: int, reference: int) -> bool:
    """Return whether a variant differs from another only in a parameter whose name says that it sets the load."""
    return bool(_LOAD.fullmatch(_changed_number(trials, variant, reference)[0]))


def _changed_number(trials: Trials, variant: int, reference: int) -> tuple[str, float, float]:
    """Return the only parameter in which two variants differ and both values, if they are numbers; else "" and 0s."""
    keys = trials.built_keys.iloc[[variant, reference]]
    changed = [name for name in keys if keys[name].astype(str).nunique(dropna=False) > 1]
    if len(changed) != 1 or not all(isinstance(value, Real) for value in keys[changed[0]]):
        return "", 0, 0
    return changed[0], *keys[changed[0]]
