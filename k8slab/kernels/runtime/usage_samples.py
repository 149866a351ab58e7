"""Kernels that read step functions of usage for many pods.

All of them take these arrays, for K series with S samples and n containers:

first     : int64[K + 1]  the samples of series k are first[k] to first[k + 1]
at_ns     : int64[S]      ascending within a series. A value holds until the next one, and the first also before it
value     : float64[S]
period_ns : the series repeat with this period, or 0. A repeating series has its first sample at 0
series    : int64[n]      the series of each container, which has at least one sample
origin_ns : int64[n]      the time of the run at which the container's series is at its time 0
"""

import numpy as np

from k8slab.kernels._numba.jit import no_refcount_kernel
from k8slab.kernels.arrays import Floats, Ints

NEVER = 2**63 - 1


@no_refcount_kernel
def _sample_at(at_ns: Ints, start: int, stop: int, time_ns: int) -> int:
    """Return the last sample in [start, stop) that is not after `time_ns`, or else the first."""
    while stop - start > 1:
        middle = (start + stop) // 2
        if at_ns[middle] <= time_ns:
            start = middle
        else:
            stop = middle
    return start


@no_refcount_kernel
def _cycle_start(origin_ns: int, period_ns: int, now_ns: int) -> int:
    """Return the time of the run at which a series was last at its time 0."""
    return now_ns - (now_ns - origin_ns) % period_ns if period_ns else origin_ns


@no_refcount_kernel
def _sample_end(at_ns: Ints, sample: int, stop: int, cycle_ns: int, period_ns: int) -> int:
    """Return the time of the run until which a sample holds."""
    if sample + 1 < stop:
        return cycle_ns + int(at_ns[sample + 1])
    return cycle_ns + period_ns if period_ns else NEVER


@no_refcount_kernel
def current_samples(
    first: Ints, at_ns: Ints, period_ns: int, series: Ints, origin_ns: Ints, now_ns: int, sample: Ints, until_ns: Ints
) -> None:
    """Find the sample of each container at `now_ns`, and the time until which it holds. Both outputs are int64[n]."""
    for i in range(series.shape[0]):
        stop = first[series[i] + 1]
        cycle_ns = _cycle_start(origin_ns[i], period_ns, now_ns)
        sample[i] = _sample_at(at_ns, first[series[i]], stop, now_ns - cycle_ns)
        until_ns[i] = _sample_end(at_ns, sample[i], stop, cycle_ns, period_ns)


@no_refcount_kernel
def list_steps(
    first: Ints,
    at_ns: Ints,
    period_ns: int,
    series: Ints,
    origin_ns: Ints,
    start_ns: Ints,
    end_ns: Ints,
    counts: Ints,
    step_ns: Ints,
    step_sample: Ints,
) -> None:
    """List the steps of containers that run from `start_ns` to `end_ns`. Each has a first step at its start.

    counts               : int64[n]  output: the number of steps of each container
    step_ns, step_sample : int64[sum(counts)]  output; pass empty arrays to count only
    """
    written = 0
    for i in range(series.shape[0]):
        start = first[series[i]]
        stop = first[series[i] + 1]
        now_ns = start_ns[i]
        cycle_ns = _cycle_start(origin_ns[i], period_ns, now_ns)
        sample = _sample_at(at_ns, start, stop, now_ns - cycle_ns)
        counts[i] = 0
        while counts[i] == 0 or now_ns < end_ns[i]:
            if written < step_ns.shape[0]:
                step_ns[written] = now_ns
                step_sample[written] = sample
                written += 1
            counts[i] += 1
            now_ns = _sample_end(at_ns, sample, stop, cycle_ns, period_ns)
            sample += 1
            if sample == stop:
                sample = start
                cycle_ns += period_ns


@no_refcount_kernel
def add_integrals(
    first: Ints,
    at_ns: Ints,
    value: Floats,
    period_ns: int,
    series: Ints,
    origin_ns: Ints,
    scale: Floats,
    start_ns: Ints,
    end_ns: Ints,
    group: Ints,
    edges: Ints,
    integrals: Floats,
) -> None:
    """Add the integral of `scale` times each container's series, from `start_ns` to `end_ns`, to the bins of its group.

    edges     : int64[B + 1]  ascending times in ns
    integrals : float64[groups, B]  in units of `scale * value` times ns
    """
    bins = edges.shape[0] - 1
    for i in range(series.shape[0]):
        start = first[series[i]]
        stop = first[series[i] + 1]
        now_ns = max(start_ns[i], edges[0])
        last_ns = min(end_ns[i], edges[bins])
        cycle_ns = _cycle_start(origin_ns[i], period_ns, now_ns)
        sample = _sample_at(at_ns, start, stop, now_ns - cycle_ns)
        time_bin = _sample_at(edges, 0, bins, now_ns)
        # Each round adds a piece that ends with the current sample or the current bin, whichever ends first.
        while now_ns < last_ns:
            sample_end_ns = _sample_end(at_ns, sample, stop, cycle_ns, period_ns)
            next_ns = min(sample_end_ns, edges[time_bin + 1], last_ns)
            integrals[group[i], time_bin] += scale[i] * value[sample] * np.float64(next_ns - now_ns)
            now_ns = next_ns
            if now_ns == edges[time_bin + 1]:
                time_bin += 1
            if now_ns == sample_end_ns:
                sample += 1
                if sample == stop:
                    sample = start
                    cycle_ns += period_ns
