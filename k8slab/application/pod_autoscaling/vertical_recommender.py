"""The VerticalPodAutoscaler recommender, vectorized over many workloads.

As upstream, usage goes into histograms whose weights decay over time: each CPU sample, and each pod's daily memory
peak. A recommendation is a percentile with a safety margin. Its bounds are wider while the history is short.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

import numpy as np
import numpy.typing as npt
lazy import pandas as pd

from k8slab.domain.arrays import Floats, Ints, Mask
from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.pod_autoscaling.vertical.estimates import (
    CONFIDENCE_INTERVAL_NS,
    LOWER,
    MAX_AMOUNT,
    OOM_BUMP_RATIO,
    OOM_MIN_BUMP_BYTES,
    POD_MIN_CPU_MILLI,
    POD_MIN_MEMORY_BYTES,
    SAFETY_MARGIN,
    TARGET,
    UPPER,
)
from k8slab.domain.pod_autoscaling.vertical.histogram import CPU_CORES, HALF_LIFE_NS, MEMORY_BYTES, ExponentialBuckets
lazy from k8slab.kernels.pod_autoscaling.vertical import add_samples, memory_peaks, percentiles

# The weight of each CPU sample in its histogram.
CPU_WEIGHT: Final = 0.1
MEMORY_INTERVAL_NS: Final = 24 * 3600 * 10**9
_QUANTILES: Final = np.array([TARGET, LOWER, UPPER])


@dataclass(frozen=True, eq=False)
class Recommendations:
    """Recommendations for one container, or the whole pod, of W workloads. Each field is int64[W].

    The target is the recommended request. Between the lower and the upper bound, no update is needed.
    """

    target_cpu_milli: Ints
    lower_cpu_milli: Ints
    upper_cpu_milli: Ints
    target_memory_bytes: Ints
    lower_memory_bytes: Ints
    upper_memory_bytes: Ints

    def to_frame(self, names: Sequence[str]) -> pd.DataFrame:
        """Return the `recommendations` frame, with one row per workload."""
        return pd.DataFrame({"workload": np.array(names, dtype=object), **vars(self)})


class _Histograms:
    """The histograms of all workloads for one resource."""

    def __init__(self, workloads: int, buckets: ExponentialBuckets, half_life_ns: int) -> None:
        self._buckets = buckets
        self._half_life_ns = half_life_ns
        # By workload: the weight of each bucket, their sum, and the time that the decay of weights is relative to.
        self._weights = np.zeros((workloads, buckets.count))
        self._total = np.zeros(workloads)
        self._reference_ns = np.full(workloads, NEVER)

    def add(self, workload: Ints, value: Floats, weight: Floats, at_ns: Ints) -> None:
        buckets = self._buckets
        add_samples(
            workload,
            value,
            weight,
            at_ns,
            buckets.epsilon,
            buckets.first_bucket_size,
            buckets.ratio,
            self._half_life_ns,
            self._weights,
            self._total,
            self._reference_ns,
        )

    def percentiles(self) -> Floats:
        """Return float64[W, 3]: the target, lower and upper percentiles."""
        buckets = self._buckets
        out = np.empty((len(self._total), len(_QUANTILES)))
        percentiles(
            _QUANTILES, buckets.epsilon, buckets.first_bucket_size, buckets.ratio, self._weights, self._total, out
        )
        return out


class VerticalRecommender:
    """Records the usage of one container in each pod, and recommends its requests per workload.

    workloads : number of workloads, W
    pods      : number of pod rows, P; memory peaks are tracked per pod
    """

    def __init__(self, workloads: int, pods: int, *, half_life_ns: int = HALF_LIFE_NS) -> None:
        self._cpu = _Histograms(workloads, CPU_CORES, half_life_ns)
        self._memory = _Histograms(workloads, MEMORY_BYTES, half_life_ns)
        # By workload: the times of the first and the last CPU sample, and the number of CPU samples.
        self._first_ns = np.full(workloads, NEVER)
        self._last_ns = np.zeros(workloads, dtype=np.int64)
        self._samples = np.zeros(workloads, dtype=np.int64)
        # By pod: the end of its current day (NEVER before its first sample), the time of its last sample, and the day's
        # peaks from usage and from OOM kills. The kernel `memory_peaks` updates them.
        self._window_end_ns = np.full(pods, NEVER)
        self._seen_ns = np.full(pods, NEVER)
        self._peak = np.zeros(pods)
        self._oom_peak = np.zeros(pods)

    def grow(self, pods: int) -> None:
        """Extend the per-pod arrays to `pods` rows."""
        missing = pods - len(self._peak)
        if missing > 0:
            never = np.full(missing, NEVER)
            zeros = np.zeros(missing)
            self._window_end_ns = np.concatenate([self._window_end_ns, never])
            self._seen_ns = np.concatenate([self._seen_ns, never])
            self._peak = np.concatenate([self._peak, zeros])
            self._oom_peak = np.concatenate([self._oom_peak, zeros])

    def add_cpu(self, workload: Ints, cores: Floats, at_ns: Ints) -> None:
        """Add CPU samples, one per pod and minute. All arrays have shape [S] and are in time order."""
        self._cpu.add(workload, cores, np.full(len(workload), CPU_WEIGHT), at_ns)
        np.minimum.at(self._first_ns, workload, at_ns)
        np.maximum.at(self._last_ns, workload, at_ns)
        np.add.at(self._samples, workload, 1)

    def add_memory(self, pod: Ints, workload: Ints, memory_bytes: Floats, at_ns: Ints) -> None:
        """Add memory samples. Only each pod's daily peak counts. All arrays have shape [S] and are in time order."""
        self._add_memory(pod, workload, memory_bytes, at_ns, np.zeros(len(pod), dtype=np.bool_))

    def add_oom(self, pod: Ints, workload: Ints, request_bytes: Ints, at_ns: Ints) -> Mask:
        """Add OOM kills, and return bool[n]: which kills count. Kills before a pod's current day are too old."""
        day_end_ns = self._window_end_ns[pod]
        has_no_day = day_end_ns == NEVER
        day_start_ns = day_end_ns - MEMORY_INTERVAL_NS
        fresh = has_no_day | (at_ns >= day_start_ns)
        # The kill becomes a memory sample that is somewhat above what the container had.
        used = np.maximum(request_bytes.astype(np.float64), self._peak[pod])
        needed = np.floor(np.maximum(used + OOM_MIN_BUMP_BYTES, used * OOM_BUMP_RATIO))
        self._add_memory(pod[fresh], workload[fresh], needed[fresh], at_ns[fresh], np.ones(fresh.sum(), dtype=np.bool_))
        return np.asarray(fresh)

    def _add_memory(self, pod: Ints, workload: Ints, value: Floats, at_ns: Ints, oom: Mask) -> None:
        # float64 holds nanosecond times exactly for 104 days, which is precise enough for histogram weights.
        out = np.empty((2 * len(pod), 4))
        count = memory_peaks(
            pod,
            workload,
            value,
            at_ns,
            oom,
            MEMORY_INTERVAL_NS,
            self._window_end_ns,
            self._seen_ns,
            self._peak,
            self._oom_peak,
            out,
        )
        rows = out[:count]  # The columns are the workload, the value, the weight and the time.
        self._memory.add(rows[:, 0].astype(np.int64), rows[:, 1].copy(), rows[:, 2].copy(), rows[:, 3].astype(np.int64))

    def confidence(self) -> Floats:
        """Return float64[W]: days of history, the lesser of the time span and the CPU samples at one per minute."""
        known = self._samples > 0
        span_ns = np.where(known, self._last_ns - self._first_ns, 0)
        samples_per_day = CONFIDENCE_INTERVAL_NS / (60 * 10**9)
        return np.minimum(span_ns / CONFIDENCE_INTERVAL_NS, self._samples / samples_per_day)

    def recommend(self, shares: Ints | int = 1) -> Recommendations:
        """Return the recommendation for one container of each workload.

        shares : int64[W]  the number of containers that share the minimum of a pod
        """
        confidence_days = self.confidence()
        cpu = self._cpu.percentiles() * 1000.0  # from cores to milli-CPU
        memory = self._memory.percentiles()
        cpu_estimates = _target_and_bounds(cpu, confidence_days, POD_MIN_CPU_MILLI // shares)
        memory_estimates = _target_and_bounds(memory, confidence_days, POD_MIN_MEMORY_BYTES // shares)
        return Recommendations(*cpu_estimates, *memory_estimates)


def _target_and_bounds(percentiles: Floats, confidence_days: Floats, minimum: Ints | int) -> tuple[Ints, Ints, Ints]:
    """Return the target, the lower bound and the upper bound of one resource, from its percentiles, float64[W, 3].

    Each is multiplied by a confidence factor, (1 + multiplier / days) ** exponent. After one day, that factor is 1 for
    the target, 0.998 for the lower bound and 2 for the upper bound.
    """
    target, lower, upper = (_to_amounts(column) for column in percentiles.T)
    return (
        _estimate(target, confidence_days, multiplier=0.0, exponent=1.0, minimum=minimum),
        _estimate(lower, confidence_days, multiplier=0.001, exponent=-2.0, minimum=minimum),
        _estimate(upper, confidence_days, multiplier=1.0, exponent=1.0, minimum=minimum),
    )


def _estimate(amount: Ints, confidence_days: Floats, multiplier: float, exponent: float, minimum: Ints | int) -> Ints:
    """Apply the safety margin, confidence factor and minimum, truncating at each step as upstream does."""
    amount = amount + _to_amounts(amount * SAFETY_MARGIN)
    if multiplier:
        uncertainty = np.full(len(confidence_days), np.inf)
        np.divide(multiplier, confidence_days, out=uncertainty, where=confidence_days > 0)
        factor = np.array([_power(1.0 + value, exponent) for value in uncertainty.tolist()])
        scaled = np.zeros(len(amount))
        np.multiply(amount, factor, out=scaled, where=amount > 0)
        amount = _to_amounts(scaled)
    return np.asarray(np.maximum(amount, minimum), dtype=np.int64)


def _power(base: float, exponent: float) -> float:
    if base == float("inf"):
        return 0.0 if exponent < 0 else base
    return float(base**exponent)


def _to_amounts(values: npt.NDArray[np.floating]) -> Ints:
    """Truncate floats to integer amounts between 0 and 10^14."""
    # fmax maps NaN to 0. nan_to_num with clip is five times slower, and this runs six times per sync.
    return np.asarray(np.fmin(np.fmax(values, 0.0), float(MAX_AMOUNT)), dtype=np.int64)
