"""Give each elastic job the pods for its largest size."""

from collections.abc import Sequence
from dataclasses import replace

import numpy as np

from k8slab import limits
from k8slab.application.jobs.table import job_numbers
from k8slab.datasets.workload import Workload
from k8slab.domain.arrays import Floats, Ints, Mask
from k8slab.domain.cluster.columns import Codes
from k8slab.domain.cluster.devices import MILLI_PER_GPU, milli_units
from k8slab.domain.cluster.job_columns import GANG, MIN_COUNT, NOMINAL_PODS, SIZE_RANGES, SIZE_UNITS
from k8slab.domain.cluster.resources import CPU, PODS
from k8slab.errors import InputError
from k8slab.simulation.workloads.specs import Part, PodStream


def has_size_ranges(part: Part) -> bool:
    """Return whether a source of pods has elastic jobs."""
    pods = part.pods if isinstance(part, PodStream) else part
    return isinstance(pods, Workload) and any(name in pods.arrays for name in SIZE_RANGES)


def with_elastic_pods(parts: Sequence[Part]) -> tuple[Part, ...]:
    """Return the parts with each elastic job as a gang of equal pods. Raises InputError for an invalid range."""
    return tuple(_expanded(part) if isinstance(part, Workload) and has_size_ranges(part) else part for part in parts)


def _expanded(part: Workload) -> Workload:
    job = job_numbers(part.columns(part.schema))
    count = np.bincount(job)
    first = np.unique(job, return_index=True)[1]
    total = np.zeros((len(count), len(part.schema)), dtype=np.int64)
    np.add.at(total, job, part.requests)
    gpus = total @ milli_units(part.schema.names) / MILLI_PER_GPU
    cores = total[:, part.schema.index(CPU)] / 1000

    def reject(invalid: Mask, problem: str) -> None:
        if invalid.any():
            row = first.item(invalid.argmax())
            values = [f"{name}={part.arrays[name][row]:g}" for name in SIZE_RANGES if name in part.arrays]
            raise InputError(f"the job of pod {part.names[row]!r} has {', '.join(values)}: {problem}")

    def bound(name: str) -> Floats:
        return np.asarray(part.arrays.get(name, np.full(len(job), np.nan)), dtype=np.float64)[first]

    nominal, low, high = np.zeros((3, len(count)))
    for unit, size in zip(SIZE_UNITS, (count, gpus, cores), strict=True):
        least = bound(f"min_{unit}")
        most = bound(f"max_{unit}")
        given = ~(np.isnan(least) & np.isnan(most))
        reject(given & (nominal > 0), "expected a range in only one unit")
        reject(given & ((size < 1) | (size % 1 > 0)), f"expected a job that requests a whole number of {unit}")
        if unit == "pods":
            reject(given & (part.requests[first] * count[:, None] != total).any(axis=1), "expected equal pods")
        nominal[given] = size[given]
        low[given] = np.where(np.isnan(least), size, least)[given]
        high[given] = np.where(np.isnan(most), size, most)[given]
    elastic = nominal > 0
    is_valid = (low >= 1) & (low <= high) & (np.floor(low) == low) & (np.floor(high) == high) & np.isfinite(high)
    reject(elastic & ~is_valid, "expected whole numbers with 1 <= min <= max. A missing one is the job's size")
    # An elastic job keeps only its first pod, repeated up to its largest size.
    copies = np.where(elastic[job], 0.0, 1.0)
    copies[first[elastic]] = high[elastic]
    limits.PODS.check(copies.sum(), "the elastic jobs at their largest sizes")
    rows = np.repeat(np.arange(len(job)), copies.astype(np.int64))
    pods = part.take(rows)
    of_row = job[rows]
    is_elastic = elastic[job[rows]]
    shares = total // np.maximum(nominal, 1).astype(np.int64)[:, None]
    shares[:, part.schema.index(PODS)] = 1
    gangs = part.labels.get(GANG, Codes.none(len(job))).to_array()
    alone = first[elastic & (part.labels.get(GANG, Codes.none(len(job))).codes[first] < 0)]
    gangs[alone] = part.names.take(alone).to_array()

    def per_job(operation: np.ufunc, times: Ints | None) -> Ints | None:
        if times is None:
            return None
        reduced = times[first]
        operation.at(reduced, job, times)
        return np.where(is_elastic, reduced[of_row], times[rows])

    min_count = np.where(is_elastic, low[of_row], pods.arrays.get(MIN_COUNT, np.nan))
    return replace(
        pods,
        requests=np.where(is_elastic[:, None], shares[of_row], pods.requests),
        labels={**pods.labels, GANG: Codes.of(gangs.tolist()).take(rows)},
        arrival_ns=per_job(np.minimum, part.arrival_ns),
        duration_ns=per_job(np.maximum, part.duration_ns),
        arrays={**pods.arrays, MIN_COUNT: min_count, NOMINAL_PODS: nominal[of_row]},
    )
