"""Reference implementations of the scheduling kernels, one node at a time in Python arithmetic.

They follow the published formulas (kube-scheduler and the cited papers), not the kernels' code. Arguments are the
kernels' input arrays, and scores are returned as lists. `place` implements a complete policy: it filters and scores
every node for each pod, without caching.

Shapes match the kernels: amounts are [R, M] for M node-pod pairs, and weights are [R].
"""

import math
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass

import numpy as np

from k8slab.domain.cluster.columns import NodeColumns, PodColumns, Taint, Tolerations

# Indexed by node state code: ready, not ready, unknown, cordoned.
STATE_TAINTS = [
    [Taint(f"node.kubernetes.io/{why}") for why in reasons]
    for reasons in ([], ["not-ready"], ["unreachable"], ["unschedulable"])
]
GOLDEN = 0x9E3779B97F4A7C15
WORD = 2**64


def _nodes(*columns: np.ndarray) -> Iterator[tuple[list[int], ...]]:
    """Yield each node's amounts as Python integers, one list per column."""
    for i in range(columns[0].shape[1]):
        yield tuple([int(amount) for amount in column[:, i]] for column in columns)


def _mean(parts: Sequence[tuple[int, int]]) -> int:
    """Return the floored weighted mean of (weight, score) pairs, or 0 if the total weight is 0."""
    total = sum(weight for weight, _ in parts)
    return sum(weight * score for weight, score in parts) // total if total else 0


def resource_fit(used, allocatable, request, checked) -> list[bool]:
    """Return whether each checked request fits the free capacity. `used` includes the request."""
    return [
        all(
            amount <= a - (u - amount)
            for u, a, amount, is_checked in zip(us, al, requests, checked, strict=True)
            if amount > 0 and is_checked
        )
        for us, al, requests in _nodes(used, allocatable, request)
    ]


def _scored_resources(used, allocatable, request, weight, scalar) -> Iterator[list[tuple[int, int, int]]]:
    """Yield each pair's (weight, used, allocatable) rows, without absent resources and unrequested scalars."""
    for us, al, requests in _nodes(used, allocatable, request):
        rows = zip(weight, us, al, requests, scalar, strict=True)
        yield [(int(w), u, a) for w, u, a, amount, is_scalar in rows if w and a and (amount or not is_scalar)]


def least_allocated(used, allocatable, request, weight, scalar) -> list[int]:
    """kube-scheduler's LeastAllocated score: 100 if idle, 0 if full or overcommitted."""
    pairs = _scored_resources(used, allocatable, request, weight, scalar)
    return [_mean([(w, 0 if u > a else (a - u) * 100 // a) for w, u, a in pair]) for pair in pairs]


def most_allocated(used, allocatable, request, weight, scalar) -> list[int]:
    """kube-scheduler's MostAllocated score: 0 if idle, 100 if full or overcommitted."""
    pairs = _scored_resources(used, allocatable, request, weight, scalar)
    return [_mean([(w, min(u, a) * 100 // a) for w, u, a in pair]) for pair in pairs]


def piecewise_linear(x: int, xs: Sequence[int], ys: Sequence[int]) -> int:
    """Interpolate linearly between points, clamped at both ends. Division truncates, as in Go."""
    if x <= xs[0]:
        return ys[0]
    for i in range(1, len(xs)):
        if x <= xs[i]:
            rise = (ys[i] - ys[i - 1]) * (x - xs[i - 1])
            step = abs(rise) // (xs[i] - xs[i - 1])
            return ys[i - 1] + (step if rise >= 0 else -step)
    return ys[-1]


def requested_to_capacity(used, allocatable, request, weight, scalar, shape_x, shape_y) -> list[int]:
    """kube-scheduler's RequestedToCapacityRatio score. Only resources that score above 0 count."""
    xs, ys = [int(x) for x in shape_x], [int(y) for y in shape_y]
    scores = []
    for pair in _scored_resources(used, allocatable, request, weight, scalar):
        weighted_sum = total_weight = 0
        for w, u, a in pair:
            score = piecewise_linear(100 if u > a else u * 100 // a, xs, ys)
            if score > 0:
                weighted_sum += w * score
                total_weight += w
        # half away from zero, as Go rounds
        scores.append((2 * weighted_sum + total_weight) // (2 * total_weight) if total_weight else 0)
    return scores


def balanced_allocation(used, allocatable, request, rows, scalar) -> list[int]:
    """kube-scheduler's BalancedAllocation score: 100 if all resources are equally utilized.

    The floating-point operations are in kube-scheduler's order. `rows` lists the scored resources. A pod that requests
    none of them scores 0.
    """
    scores = []
    for us, al, requests in _nodes(used, allocatable, request):
        scored_rows = [r for r in rows if al[r] and (requests[r] or not scalar[r])]
        full = [min(1.0, float(us[r]) / float(al[r])) for r in scored_rows]
        if len(full) == 2:
            deviation = abs((full[0] - full[1]) / 2)
        elif len(full) > 2:
            total = 0.0
            for f in full:
                total += f
            mean = total / len(full)
            squares = 0.0
            for f in full:
                squares += (f - mean) * (f - mean)
            deviation = math.sqrt(squares / len(full))
        else:
            deviation = 0.0
        scores.append(math.trunc((1 - deviation) * 100.0) if any(requests[r] for r in rows) else 0)
    return scores


def balance_improvement(used, allocatable, request, rows, scalar) -> list[int]:
    """BalancedAllocation as of Kubernetes 1.36: 75 if the pod leaves the balance unchanged."""
    after = balanced_allocation(used, allocatable, request, rows, scalar)
    before = balanced_allocation(used - request, allocatable, request, rows, scalar)
    return [50 + int((50 + new - old) / 2) if new else 0 for new, old in zip(after, before, strict=True)]


def worst_fit(used, allocatable, weight, largest) -> list[int]:
    """Score the remaining capacity in units of 1/10,000 of the largest node. A missing resource counts as 0."""
    return [
        _mean(
            [
                (int(w), 10_000 * max(a - u, 0) // int(big))
                for u, a, w, big in zip(us, al, weight, largest, strict=True)
                if big > 0
            ]
        )
        for us, al in _nodes(used, allocatable)
    ]


def best_fit(used, allocatable, weight, largest) -> list[int]:
    """Return the complement of `worst_fit`: 10,000 if no capacity would remain."""
    return [10_000 - score for score in worst_fit(used, allocatable, weight, largest)]


def dot_product(used, allocatable, weight, request, largest) -> list[int]:
    """Tetris score (Grandl et al., SIGCOMM 2014): free capacity weighted by the pod's requests."""
    scores = []
    for us, al, requests in _nodes(used, allocatable, request):
        parts = []
        for u, a, amount, w, big in zip(us, al, requests, weight, largest, strict=True):
            if big > 0:
                free = 10_000 * max(a - (u - amount), 0) // int(big)
                demand = int(w) * -(-10_000 * amount // int(big))
                parts.append((demand, free))
        scores.append(_mean(parts))
    return scores


def select_lowest(score, feasible) -> int:
    """Return the lowest feasible row with the highest score, or -1 if no row is feasible."""
    rows = [i for i, fits in enumerate(feasible) if fits]
    return max(rows, key=lambda i: (score[i], -i)) if rows else -1


def select_random(score, feasible, seed: int, pod_row: int) -> int:
    """Return a feasible row with the highest score, breaking ties by the seed and the pod's row."""
    rows = [i for i, fits in enumerate(feasible) if fits]
    if not rows:
        return -1
    best = max(score[i] for i in rows)
    tied = [i for i in rows if score[i] == best]
    return tied[math.floor(draw01(seed, pod_row) * len(tied))]


def draw01(seed: int, pod_row: int) -> float:
    """Return a 53-bit float in [0, 1) from position `pod_row` of the seed's splitmix64 stream."""
    start = splitmix64((seed + GOLDEN) % WORD)
    return (splitmix64((start + GOLDEN * (pod_row + 1)) % WORD) >> 11) * 2.0**-53


def splitmix64(x: int) -> int:
    """Apply the SplitMix finalizer (Steele, Lea and Flood, OOPSLA 2014), as published by Vigna."""
    x = ((x ^ (x >> 30)) * 0xBF58476D1CE4E5B9) % WORD
    x = ((x ^ (x >> 27)) * 0x94D049BB133111EB) % WORD
    return x ^ (x >> 31)


# -- complete policies ---------------------------------------------------------

Score = Callable[["ScoreInputs"], list[int]]


@dataclass(frozen=True)
class ScoreInputs:
    """Inputs of a score function. `used` includes the pod's request on every node."""

    used: np.ndarray
    allocatable: np.ndarray
    request: np.ndarray
    names: tuple[str, ...]
    fits: list[bool]
    soft_taint_counts: list[int]

    @property
    def kube_args(self) -> tuple[np.ndarray, np.ndarray, np.ndarray, list[int], list[bool]]:
        """Arguments of kube-scheduler's resource scores."""
        return self.used, self.allocatable, self.request, self.cpu_memory, [False] * len(self.names)

    @property
    def largest(self) -> np.ndarray:
        """The largest allocatable amount of each resource on any node."""
        return np.array([max((int(a) for a in row), default=0) for row in self.allocatable])

    @property
    def cpu_memory(self) -> list[int]:
        """kube-scheduler's default weights."""
        return [int(name in ("cpu", "memory")) for name in self.names]

    @property
    def all_but_pods(self) -> list[int]:
        """Weights of the packing scores."""
        return [int(name != "pods") for name in self.names]


SCORES: dict[str, list[tuple[int, Score]]] = {
    "kube-default": [
        (3, lambda q: taint_toleration(q.soft_taint_counts, q.fits)),
        (1, lambda q: least_allocated(*q.kube_args)),
        (1, lambda q: balanced_allocation(*q.kube_args[:3], [0, 1], q.kube_args[4])),
    ],
    "least-allocated": [(1, lambda q: least_allocated(*q.kube_args))],
    "most-allocated": [(1, lambda q: most_allocated(*q.kube_args))],
    "requested-to-capacity": [(1, lambda q: requested_to_capacity(*q.kube_args, [0, 70, 100], [0, 100, 50]))],
    "balanced": [(1, lambda q: balanced_allocation(*q.kube_args[:3], [0, 1], q.kube_args[4]))],
    "best-fit": [(1, lambda q: best_fit(q.used, q.allocatable, q.all_but_pods, q.largest))],
    "worst-fit": [(1, lambda q: worst_fit(q.used, q.allocatable, q.all_but_pods, q.largest))],
    "first-fit": [],
    "dot-product": [(1, lambda q: dot_product(q.used, q.allocatable, q.all_but_pods, q.request, q.largest))],
    "random": [],
}
RANDOM_TIES = {"kube-default", "random"}


def tolerated(taint: Taint, tolerations: Tolerations) -> bool:
    """Return whether any toleration matches the taint."""
    for t in tolerations:
        same_effect = not t.effect or t.effect == taint.effect
        same_key = not t.key or t.key == taint.key
        same_value = t.operator == "Exists" or (t.operator in ("", "Equal") and t.value == taint.value)
        if same_effect and same_key and same_value:
            return True
    return False


def taint_toleration(soft_taint_counts: list[int], fits: list[bool]) -> list[int]:
    """TaintToleration score: 100 without untolerated soft taints, 0 for the feasible node with the most."""
    most = max((count for count, fit in zip(soft_taint_counts, fits, strict=True) if fit), default=0)
    return [100 - 100 * count // most if most else 100 for count in soft_taint_counts]


def count_soft_taints(nodes: NodeColumns, tolerations: Tolerations) -> list[int]:
    """Count the PreferNoSchedule taints of each node that the pod does not tolerate."""
    soft = tuple(t for t in tolerations if t.effect in ("", "PreferNoSchedule"))
    return [
        sum(taint.effect == "PreferNoSchedule" and not tolerated(taint, soft) for taint in nodes.taints[i] or ())
        for i in range(len(nodes))
    ]


def tolerated_nodes(nodes: NodeColumns, tolerations: Tolerations) -> list[bool]:
    """Return whether the pod tolerates each node's hard taints, including those implied by the node's state."""
    return [
        all(
            taint.effect not in ("NoSchedule", "NoExecute") or tolerated(taint, tolerations)
            for taint in (*(nodes.taints[i] or ()), *STATE_TAINTS[int(nodes.state[i])])
        )
        for i in range(len(nodes))
    ]


def place(policy: str, nodes: NodeColumns, pods: PodColumns, seed: int, ties: str | None = None) -> list[int]:
    """Return the node row of each pod, or -1 if the pod is unschedulable."""
    ties = ties or ("random" if policy in RANDOM_TIES else "lowest")
    requested = nodes.requested.copy()
    out = []
    for p in range(len(pods)):
        request = np.repeat(pods.requests[p][:, None], len(nodes), axis=1)
        tolerations = pods.tolerations[p] or ()
        has_capacity = resource_fit(requested + request, nodes.allocatable, request, [True] * len(request))
        fits = [a and b for a, b in zip(has_capacity, tolerated_nodes(nodes, tolerations), strict=True)]
        soft_taint_counts = count_soft_taints(nodes, tolerations)
        inputs = ScoreInputs(
            requested + request, nodes.allocatable, request, nodes.schema.names, fits, soft_taint_counts
        )
        total = [0] * len(nodes)
        for weight, score in SCORES[policy]:
            total = [t + weight * s for t, s in zip(total, score(inputs), strict=True)]
        row = select_lowest(total, fits) if ties == "lowest" else select_random(total, fits, seed, int(pods.rows[p]))
        if row >= 0:
            requested[:, row] += pods.requests[p]
        out.append(row)
    return out
