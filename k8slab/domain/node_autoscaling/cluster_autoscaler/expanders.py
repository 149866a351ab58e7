"""Expanders, which choose the node group to scale up.

Follows cluster-autoscaler's expander packages. Each expander is a filter that keeps the best options, including ties.
A chain applies filters until one option remains. Otherwise its fallback, which is random upstream, breaks the tie.
"""

import math
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from k8slab.domain.node_autoscaling.cluster_autoscaler.snapshot import NodeShape, PodShape
from k8slab.errors import InputError

GPU_UNFITNESS: Final = 1000.0
NOT_EXIST_COEFFICIENT: Final = 2.0
# The initial value of upstream's search for the highest priority.
MIN_PRIORITY: Final = -1
# (maximum cluster size in nodes, cores of the preferred node). Larger clusters prefer _LARGEST_CORES.
_PREFERRED_CORES: Final = ((2, 1), (6, 2), (20, 4), (60, 8), (200, 16))
_LARGEST_CORES: Final = 32


@dataclass(frozen=True)
class ExpansionOption:
    """A possible scale-up: a node group, a number of new nodes and the pods that they would run.

    node   : the group's node template, or None if unknown
    exists : False if the group would have to be created first
    """

    group: str
    node_count: int = 1
    pods: tuple[str, ...] = ()
    pod_shapes: tuple[PodShape, ...] = ()
    node: NodeShape | None = None
    exists: bool = True
    gpu: bool = False


Options = Sequence[ExpansionOption]


def least_waste(options: Options) -> list[ExpansionOption]:
    """Keep the options with the smallest sum of unused CPU and memory fractions on the new nodes.

    Options without a node template are dropped.
    """
    return _keep_lowest([(option, _waste(option, option.node)) for option in options if option.node is not None])


def most_pods(options: Options) -> list[ExpansionOption]:
    """Keep the options that schedule the most pods."""
    return _keep_lowest([(option, -len(option.pods)) for option in options])


def least_nodes(options: Options) -> list[ExpansionOption]:
    """Keep the options that add the fewest nodes. Options that add no node are dropped."""
    return _keep_lowest([(option, option.node_count) for option in options if option.node_count > 0])


def priority(options: Options, priorities: Mapping[int, Sequence[str]]) -> list[ExpansionOption]:
    """Keep the options whose group name matches the highest-priority pattern, or all if none matches.

    Priorities below -1 are ignored. Raises InputError for an invalid regular expression.
    """
    compiled = {rank: [_compile_pattern(pattern) for pattern in patterns] for rank, patterns in priorities.items()}
    ranked = []
    for option in options:
        matches = [rank for rank, patterns in compiled.items() if any(regex.search(option.group) for regex in patterns)]
        if matches and max(matches) >= MIN_PRIORITY:
            ranked.append((option, -max(matches)))
    return _keep_lowest(ranked) or list(options)


@dataclass(frozen=True)
class Pricing:
    """Prices of node groups and pods, by name. A missing name has an unknown price.

    stabilization : hourly price of a pod with 500 mCPU and 500 MiB, which damps the scores of options with few
                    pods; None (unknown) counts as 0
    """

    nodes: Mapping[str, float]
    pods: Mapping[str, float]
    stabilization: float | None
    preferred_cpu_milli: int


def price(options: Options, pricing: Pricing) -> list[ExpansionOption]:
    """Keep the options that minimize unfitness * (node price + stabilization) / (pod price + stabilization).

    Unfitness is the ratio between the node's CPU and the preferred CPU, and tends to 1 as the node count grows. GPU
    nodes have an unfitness of 1,000. The score doubles for a group that does not exist yet. Options with an unknown
    price are dropped.
    """
    scored = []
    for option in options:
        has_prices = option.group in pricing.nodes and all(pod in pricing.pods for pod in option.pods)
        if has_prices and option.node is not None:
            scored.append((option, _price_score(option, option.node, pricing, pricing.stabilization or 0.0)))
    return _keep_lowest(scored)


def preferred_node_cores(cluster_nodes: int) -> int:
    """Return the core count of the node that the price expander prefers in a cluster of this size.

    >>> preferred_node_cores(2), preferred_node_cores(7), preferred_node_cores(201)
    (1, 4, 32)
    """
    return next((cores for max_nodes, cores in _PREFERRED_CORES if cluster_nodes <= max_nodes), _LARGEST_CORES)


@dataclass(frozen=True)
class Chain[T]:
    """A sequence of expanders, and a fallback that breaks the remaining ties."""

    filters: Sequence[Callable[[Sequence[T]], Sequence[T]]]
    fallback: Callable[[Sequence[T]], T | None]

    def best(self, options: Sequence[T]) -> T | None:
        """Return the best option, or None if no option remains."""
        remaining = options
        for narrow in self.filters:
            remaining = narrow(remaining)
            if len(remaining) == 1:
                return remaining[0]
        return self.fallback(remaining)


def _keep_lowest[T](scored: Sequence[tuple[T, float]]) -> list[T]:
    lowest = min((score for _, score in scored), default=0.0)
    return [option for option, score in scored if score == lowest]


def _waste(option: ExpansionOption, node: NodeShape) -> float:
    def unused_fraction(amount: int, requested: int) -> float:
        total = amount * option.node_count
        return (total - requested) / total if total else 0.0

    cpu = unused_fraction(node.cpu_milli, sum(pod.cpu_milli for pod in option.pod_shapes))
    return cpu + unused_fraction(node.memory_bytes, sum(pod.memory_bytes for pod in option.pod_shapes))


def _compile_pattern(pattern: str) -> re.Pattern[str]:
    try:
        return re.compile(pattern)
    except re.error as error:
        raise InputError(f"priority expander: {pattern!r} is not a valid regular expression: {error}") from error


def _price_score(option: ExpansionOption, node: NodeShape, pricing: Pricing, stabilization: float) -> float:
    nodes_price = pricing.nodes[option.group] * option.node_count
    pods_price = sum(pricing.pods[pod] for pod in option.pods)
    preferred, offered = pricing.preferred_cpu_milli, node.cpu_milli
    unfitness = max(preferred / offered, offered / preferred)
    fading = 1.0 - math.tanh((option.node_count - 1) / 15.0)
    suppressed = GPU_UNFITNESS if option.gpu else (unfitness - 1.0) * fading + 1.0
    denominator = pods_price + stabilization
    score = suppressed * (nodes_price + stabilization) / denominator if denominator else math.inf
    return score if option.exists else score * NOT_EXIST_COEFFICIENT
