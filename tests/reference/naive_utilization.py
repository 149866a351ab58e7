"""Reference implementations of `k8slab.kernels.utilization`, in Python integers and fractions."""

import math
from collections.abc import Sequence
from fractions import Fraction

Rows = Sequence[Sequence[int]]


def naive_sums(requests: Rows, codes: Sequence[int], groups: int, resources: int) -> list[list[int]]:
    """Return the [R][G] sums of pod requests by group code."""
    sums = [[0] * groups for _ in range(resources)]
    for request, code in zip(requests, codes, strict=True):
        if code >= 0:
            for r, amount in enumerate(request):
                sums[r][code] += amount
    return sums


def naive_usage(
    requests: Rows,
    node_row: Sequence[int],
    namespace: Sequence[int],
    zone: Sequence[int],
    zones: int,
    namespaces: int,
    resources: int,
) -> tuple[list[list[int]], list[list[int]], list[list[int]]]:
    """Return the requests of bound pods by node [R][N], zone [R][Z] and namespace [R][K]."""
    zone_of_pod = [zone[n] if n >= 0 else -1 for n in node_row]
    placed_in = [k if n >= 0 else -1 for n, k in zip(node_row, namespace, strict=True)]
    return (
        naive_sums(requests, node_row, len(zone), resources),
        naive_sums(requests, zone_of_pod, zones, resources),
        naive_sums(requests, placed_in, namespaces, resources),
    )


def naive_window_mean(
    requests: Rows, codes: Sequence[int], start: Sequence[int], end: Sequence[int], lo: int, hi: int, group: int, r: int
) -> Fraction:
    """Return the exact mean request of one group for resource `r` over [lo, hi)."""
    pods = zip(requests, codes, start, end, strict=True)
    integral = sum(q[r] * max(min(e, hi) - max(s, lo), 0) for q, g, s, e in pods if g == group)
    return Fraction(integral, hi - lo)


def naive_utilization(requested: Rows, allocatable: Rows) -> list[list[float]]:
    """Return the [R][N] utilization in percent."""
    return [
        [100.0 * used / capacity if capacity else math.nan for used, capacity in zip(*rows, strict=True)]
        for rows in zip(requested, allocatable, strict=True)
    ]


def naive_dominant_and_spread(percent: Sequence[Sequence[float]]) -> tuple[list[float], list[float]]:
    """Return each node's maximum and range of utilization, ignoring NaN."""
    columns = [[value for value in column if not math.isnan(value)] for column in zip(*percent, strict=True)]
    return (
        [max(column) if column else math.nan for column in columns],
        [max(column) - min(column) if column else math.nan for column in columns],
    )


def naive_quantile(values: Sequence[float], percent: int) -> float:
    """Return the smallest value that at least `percent` percent of the values do not exceed."""
    kept = sorted(value for value in values if not math.isnan(value))
    for count, value in enumerate(kept, start=1):
        if 100 * count >= percent * len(kept):
            return value
    return math.nan


def naive_stranded(requested: Rows, allocatable: Rows, demand: Sequence[int]) -> list[list[int]]:
    """Return the [R][N] capacity left after filling each node with a fractional multiple of `demand`."""
    out = [[0] * len(requested[0]) for _ in requested]
    for n in range(len(requested[0])):
        free = [max(capacity[n] - used[n], 0) for used, capacity in zip(requested, allocatable, strict=True)]
        copies = min((Fraction(f, d) for f, d in zip(free, demand, strict=True) if d), default=Fraction(0))
        for r, d in enumerate(demand):
            out[r][n] = free[r] - math.floor(copies * d) if d else 0
    return out
