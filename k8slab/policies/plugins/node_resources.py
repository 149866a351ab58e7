"""NodeResourcesFit with its scoring strategies, and NodeResourcesBalancedAllocation, in NumPy.

The compiled version, `kernels/scheduling/scores.py`, documents the formulas. They are compared by
`test_scan_matches_stepwise_for_every_builtin_policy`. Amounts are int64 and wrap around on overflow, as in
kube-scheduler. The only rounding is that of the formulas.
"""

import operator
from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Any, Final

import numpy as np

from k8slab.domain.arrays import Floats, Ints, Mask
from k8slab.domain.cluster.resources import (
    CPU,
    EPHEMERAL_STORAGE,
    MEMORY,
    PODS,
    ResourceSchema,
    is_extended,
    is_known,
    is_scalar,
    likely_resource,
)
from k8slab.errors import InputError, UnknownName
from k8slab.policies.plugins.base import Decision, Rejection
from k8slab.validation import is_integer

# A score multiplies two weighted fractions of 10,000. Up to this weight, their sums are exact in float64.
MAX_WEIGHT: Final = 10_000
_REPORTED_FIRST: Final = (PODS, CPU, MEMORY, EPHEMERAL_STORAGE)


@dataclass(frozen=True)
class ResourceScore(ABC):
    """The base class of scores over weighted resources.

    Parameters
    ----------
    resources : mapping of str to int, optional
        The weight of each resource, from 0 to 10,000. By default cpu and memory have weight 1; the packing scores give
        weight 1 to every resource except pods. A resource that no node has is ignored, with a warning, if it has a
        valid Kubernetes name (cpu, memory, ..., or a name with "/"). Any other name is treated as a typo, and raises
        UnknownName during scoring.

    Raises
    ------
    InputError
        If a weight is not an integer in range.
    """

    resources: Mapping[str, int] | None = field(default=None)

    name = ""
    highest = 100.0

    def __post_init__(self) -> None:
        for resource, weight in (self.resources or {}).items():
            is_whole = is_integer(weight)
            if not is_whole or not 0 <= weight <= MAX_WEIGHT:
                raise InputError(
                    f"{self.name}: weight of {resource!r} is {weight!r}; expected an integer from 0 to {MAX_WEIGHT:,}"
                )

    def weighted(self, schema: ResourceSchema) -> list[tuple[int, int]]:
        """Return (row, weight) for each scored resource. The order is kept, since float sums depend on it."""
        if self.resources is None:
            return [(row, 1) for row, name in enumerate(schema.names) if self._scored_by_default(name)]
        for resource in self.resources:
            if resource not in schema.names and not is_known(resource):
                likely = likely_resource(resource, schema.names)
                raise UnknownName(f"resource of {self.name}", resource, schema.names, likely=likely)
        selected = [
            (name, int(weight)) for name, weight in self.resources.items() if weight and self._is_scorable(name)
        ]
        return [(schema.index(name), weight) for name, weight in selected if name in schema.names]

    def weights(self, schema: ResourceSchema) -> Ints:
        """Return the weight of each resource of a schema, int64[R]."""
        weights = np.zeros(len(schema), dtype=np.int64)
        for row, weight in self.weighted(schema):
            weights[row] = weight
        return weights

    def _scored_by_default(self, resource: str) -> bool:
        return resource in (CPU, MEMORY)

    def _is_scorable(self, resource: str) -> bool:
        # kube-scheduler's scores look up "pods" among a node's scalar resources, and never find it.
        return resource != PODS

    @abstractmethod
    def raw(self, decision: Decision) -> Floats:
        """Return each node's integer score as float64[N]."""

    def normalize(self, raw: Floats, decision: Decision) -> Floats:
        """Return the raw score, which is already on the final scale."""
        return raw

    def arguments(self) -> dict[str, Any]:
        """Return the settings that differ from the defaults, for manifests."""
        return {} if self.resources is None else {"resources": {name: int(w) for name, w in self.resources.items()}}


# -- NodeResourcesFit -----------------------------------------------------------


@dataclass(frozen=True)
class _Strategy(ResourceScore):
    """A weighted mean of per-resource scores of the node's usage with the pod."""

    def raw(self, decision: Decision) -> Floats:
        """Average over the resources that a node has, skipping scalar ones that the pod does not request."""
        total, weights = (np.zeros(len(decision.nodes), dtype=np.int64) for _ in range(2))
        for row, weight in self.weighted(decision.schema):
            if is_scalar(decision.schema.names[row]) and not decision.scored[row]:
                continue
            allocatable = decision.nodes.allocatable[row]
            used = decision.scored_used[row]
            resource_score = np.where(allocatable > 0, self._resource_score(used, np.maximum(allocatable, 1)), 0)
            node_weights = np.where((allocatable > 0) & self._in_mean(resource_score), weight, 0)
            total += node_weights * resource_score
            weights += node_weights
        return self._mean(total, weights)

    @abstractmethod
    def _resource_score(self, used: Ints, allocatable: Ints) -> Ints:
        """Return the score of one resource, int64[N]."""

    def _in_mean(self, resource_score: Ints) -> Mask | bool:
        return True

    def _mean(self, total: Ints, weights: Ints) -> Floats:
        return truncated_divide(total, np.maximum(weights, 1)).astype(np.float64)


@dataclass(frozen=True)
class LeastAllocated(_Strategy):
    """Prefers idle nodes: kube-scheduler's LeastAllocated, from 0 to 100.

    Parameters
    ----------
    resources : mapping of str to int, optional
        Resource weights; see `ResourceScore`. By default cpu and memory have weight 1.
    """

    name = "LeastAllocated"

    def _resource_score(self, used: Ints, allocatable: Ints) -> Ints:
        """Return the percentage that would remain free."""
        return np.where(used > allocatable, 0, truncated_divide((allocatable - used) * 100, allocatable))


@dataclass(frozen=True)
class MostAllocated(_Strategy):
    """Prefers full nodes: kube-scheduler's MostAllocated, from 0 to 100.

    Parameters
    ----------
    resources : mapping of str to int, optional
        Resource weights; see `ResourceScore`. By default cpu and memory have weight 1.
    """

    name = "MostAllocated"

    def _resource_score(self, used: Ints, allocatable: Ints) -> Ints:
        """Return the percentage that would be in use."""
        return truncated_divide(np.minimum(used, allocatable) * 100, allocatable)


@dataclass(frozen=True)
class RequestedToCapacityRatio(_Strategy):
    """Scores utilization with a piecewise linear function, from 0 to 100.

    Parameters
    ----------
    resources : mapping of str to int, optional
        Resource weights; see `ResourceScore`. By default cpu and memory have weight 1.
    shape : tuple of (int, int), default ((0, 0), (70, 10), (100, 5))
        Points of (utilization in percent, score from 0 to 10), with increasing utilization. The default peaks at 70 %.
        kube-scheduler has no default, and the example in its documentation, (0, 0), (100, 10), is equivalent to
        MostAllocated.

    Raises
    ------
    InputError
        If the shape or a weight is invalid.
    """

    shape: tuple[tuple[int, int], ...] = ((0, 0), (70, 10), (100, 5))
    name = "RequestedToCapacityRatio"

    def __post_init__(self) -> None:
        super().__post_init__()
        try:
            points = tuple((operator.index(x), operator.index(y)) for x, y in self.shape)
        except TypeError, ValueError:
            points = ()
        increasing = all(before[0] < after[0] for before, after in pairwise(points))
        in_range = all(0 <= x <= 100 and 0 <= y <= 10 for x, y in points)
        if not points or not increasing or not in_range:
            raise InputError(
                f"{self.name}: shape {self.shape!r} must be integer points "
                "(utilization 0..100, score 0..10) with increasing utilization"
            )
        object.__setattr__(self, "shape", points)

    def _resource_score(self, used: Ints, allocatable: Ints) -> Ints:
        """Evaluate the piecewise linear function."""
        percent = np.where(used > allocatable, 100, truncated_divide(used * 100, allocatable))
        x, y = self.shape[0]
        # The shape's scores run from 0 to 10, and node scores from 0 to 100.
        line = np.full(percent.shape, 10 * y, dtype=np.int64)
        # Each segment overwrites the score of the nodes beyond its start: by interpolation within the segment, and with
        # the score of its end beyond it.
        for next_x, next_y in self.shape[1:]:
            step = truncated_divide(10 * (next_y - y) * (percent - x), np.asarray(next_x - x))
            line = np.where(percent > x, np.where(percent <= next_x, 10 * y + step, 10 * next_y), line)
            x, y = next_x, next_y
        return line

    def _in_mean(self, resource_score: Ints) -> Mask | bool:
        # As in kube-scheduler, a resource with the score 0 does not count in the mean.
        return resource_score > 0

    def _mean(self, total: Ints, weights: Ints) -> Floats:
        mean = total.astype(np.float64) / np.maximum(weights, 1).astype(np.float64)
        # Round halves up, as Go's math.Round does. np.round would round them to even.
        return np.asarray(np.floor(mean + 0.5))

    def arguments(self) -> dict[str, Any]:
        """Return the shape and any resource weights, for manifests."""
        return super().arguments() | {"shape": [list(point) for point in self.shape]}


def truncated_divide(a: Ints, b: Ints) -> Ints:
    """Divide by a positive `b`, rounding toward zero as Go does. NumPy's // rounds down."""
    floored: Ints = a // b
    return np.asarray(floored + ((a < 0) & (floored * b != a)))


@dataclass(frozen=True)
class NodeResourcesFit:
    """Rejects nodes without enough free capacity, and scores the others with a strategy.

    Resources that the pod does not request are not checked.

    Parameters
    ----------
    strategy : ResourceScore, default LeastAllocated()
        The scoring strategy.
    ignored : tuple of str, default ()
        Extended resources that the filter does not check.
    ignored_groups : tuple of str, default ()
        Prefixes, up to the "/", of extended resources that the filter does not check.
    """

    strategy: ResourceScore = field(default_factory=LeastAllocated)
    ignored: tuple[str, ...] = ()
    ignored_groups: tuple[str, ...] = ()

    name = "NodeResourcesFit"

    @property
    def highest(self) -> float:
        """The maximum score of the strategy."""
        return self.strategy.highest

    def refuse(self, decision: Decision) -> Sequence[Rejection]:
        """Return one rejection per insufficient resource. A node may appear in several."""
        nodes = decision.nodes
        rejections = []
        for row in self._order(decision.schema):
            name = decision.schema.names[row]
            request = decision.request[row]
            if request > 0 and not self.ignores(name):
                insufficient = request > nodes.allocatable[row] - nodes.requested[row]
                if insufficient.any():
                    reason = "Too many pods" if name == PODS else f"Insufficient {name}"
                    unresolvable = False if name == PODS else request > nodes.allocatable[row]
                    rejections.append(Rejection(reason, insufficient, final=unresolvable))
        return rejections

    @staticmethod
    def _order(schema: ResourceSchema) -> list[int]:
        """Return rows in kube-scheduler's reporting order: pods, cpu, memory, ephemeral-storage, then by name."""
        first = [schema.index(name) for name in _REPORTED_FIRST if name in schema.names]
        return first + [schema.index(name) for name in sorted(set(schema.names) - set(_REPORTED_FIRST))]

    def ignores(self, name: str) -> bool:
        """Return whether the filter ignores a resource."""
        return is_extended(name) and (name in self.ignored or name.split("/")[0] in self.ignored_groups)

    def raw(self, decision: Decision) -> Floats:
        """Return the strategy's score."""
        return self.strategy.raw(decision)

    def normalize(self, raw: Floats, decision: Decision) -> Floats:
        """Return the raw score, which is already on the final scale."""
        return raw

    def arguments(self) -> dict[str, Any]:
        """Return the strategy and the settings that differ from the defaults, for manifests."""
        ignoring = {"ignored": list(self.ignored), "ignored_groups": list(self.ignored_groups)}
        changed = {key: value for key, value in ignoring.items() if value}
        return {"strategy": self.strategy.name, **self.strategy.arguments(), **changed}


# -- NodeResourcesBalancedAllocation ----------------------------------------------


@dataclass(frozen=True)
class BalancedAllocation(ResourceScore):
    """Prefers nodes whose resources would be equally utilized, from 0 to 100, as kube-scheduler.

    Parameters
    ----------
    resources : mapping of str to int, optional
        Each resource with a nonzero weight is balanced. By default cpu and memory.
    """

    name = "NodeResourcesBalancedAllocation"

    def passes_over(self, decision: Decision) -> bool:
        """Return whether the pod requests none of the resources."""
        return not any(decision.held[row] for row, _ in self.weighted(decision.schema))

    def raw(self, decision: Decision) -> Floats:
        """Return the balance of each node with the pod on it."""
        return self._balance(decision, decision.held_used)

    def _balance(self, decision: Decision, used: Ints) -> Floats:
        """Return trunc(100 * (1 - standard deviation of the utilization fractions)). used : int64[R, N]"""
        rows = [row for row, _ in self.weighted(decision.schema)]
        # Scalar resources, such as GPUs, count only if the pod requests them.
        rows = [row for row in rows if decision.held[row] or not is_scalar(decision.schema.names[row])]
        # The following arrays are [resource, node]. Each node counts only the resources that it has.
        allocatable = decision.nodes.allocatable[rows]
        has_resource = allocatable > 0
        fractions = np.minimum(1.0, used[rows] / np.maximum(allocatable, 1))
        count = has_resource.sum(axis=0)
        total, squares, difference = (np.zeros(count.shape) for _ in range(3))
        # Sum one resource at a time, since float sums depend on the order.
        for fraction, present in zip(fractions, has_resource, strict=True):
            total += np.where(present, fraction, 0.0)
            # `difference` is used only for nodes with exactly two resources. It starts at 0, becomes the first
            # fraction, and then the second fraction minus the first.
            difference = np.where(present, fraction - difference, difference)
        mean = total / np.maximum(count, 1)
        for fraction, present in zip(fractions, has_resource, strict=True):
            squares += np.where(present, (fraction - mean) * (fraction - mean), 0.0)
        deviation_of_many = np.sqrt(squares / np.maximum(count, 1))
        # As in kube-scheduler, two resources use half their difference, which can round differently from the root.
        deviation_of_two = np.abs(difference / 2.0)
        deviation = np.where(count == 2, deviation_of_two, np.where(count < 2, 0.0, deviation_of_many))
        return np.asarray(np.trunc((1.0 - deviation) * 100.0), dtype=np.float64)


@dataclass(frozen=True)
class BalanceImprovement(BalancedAllocation):
    """NodeResourcesBalancedAllocation as of Kubernetes 1.36: prefers nodes whose balance the pod improves.

    The score is 75 if the pod leaves the balance unchanged, and always lies between 50 and 100.

    Parameters
    ----------
    resources : mapping of str to int, optional
        Each resource with a nonzero weight is balanced. By default cpu and memory.
    """

    def raw(self, decision: Decision) -> Floats:
        """Return 50 + (50 + balance with the pod - balance without it) / 2, rounded down."""
        with_pod = self._balance(decision, decision.held_used)
        without_pod = self._balance(decision, decision.held_used - decision.held[:, np.newaxis])
        return np.asarray(50.0 + np.trunc((50.0 + with_pod - without_pod) / 2.0))
