"""Decaying histograms for many workloads, bit-identical to domain.pod_autoscaling.vertical.histogram.

There are W workloads and B exponential buckets. Bucket n starts at first * (ratio^n - 1) / (ratio - 1). A sample's
weight halves with each half-life of age.
"""

import math

import numpy as np

from k8slab.kernels._numba.jit import kernel

NO_TIME = np.int64(2**63 - 1)
# A workload's reference time is shifted before a weight can exceed 2 ** MAX_DECAY_EXPONENT.
MAX_DECAY_EXPONENT = 100


@kernel
def _bucket(value, first, ratio, buckets):
    if value < first:
        return 0
    position = math.log(value * (ratio - 1.0) / first + 1.0) / math.log(ratio)
    # Compare as floats, because an infinite value cannot be converted to an integer.
    return buckets - 1 if position >= buckets - 1 else int(position)


@kernel
def _start(bucket, first, ratio):
    return first * (ratio**bucket - 1.0) / (ratio - 1.0)


@kernel
def _decay(at_ns, w, epsilon, half_life_ns, weights, total, reference_ns):
    """Return the weight factor of a sample at `at_ns`, shifting the reference time if the factor is too large."""
    reference = reference_ns[w]
    if reference == NO_TIME or at_ns > reference + half_life_ns * MAX_DECAY_EXPONENT:
        rounded = (at_ns + half_life_ns // 2) // half_life_ns * half_life_ns
        if reference != NO_TIME:
            # Shift in whole half-lives, so that weights scale by exact powers of two.
            factor = 2.0 ** float((reference - rounded) // half_life_ns)
            # As upstream, scale only from the first to the last non-empty bucket. Residues outside are unchanged.
            low, high = weights.shape[1], -1
            for b in range(weights.shape[1]):
                if weights[w, b] >= epsilon:
                    low, high = min(low, b), b
            for b in range(low, high + 1):
                weights[w, b] *= factor
            total[w] *= factor
        reference_ns[w] = rounded
        reference = rounded
    return 2.0 ** ((at_ns - reference) / half_life_ns)


@kernel
def add_samples(workload, value, weight, at_ns, epsilon, first, ratio, half_life_ns, weights, total, reference_ns):
    """Add samples in order. A negative weight removes a sample, and any remainder below epsilon.

    workload     : int64[S]
    value        : float64[S]     cores or bytes
    weight       : float64[S]
    at_ns        : int64[S]
    first, ratio : size of the first bucket, and growth factor
    weights      : float64[W, B]  updated
    total        : float64[W]     updated
    reference_ns : int64[W]       updated; NO_TIME before the first sample
    """
    for i in range(workload.shape[0]):
        w = workload[i]
        decayed = abs(weight[i]) * _decay(at_ns[i], w, epsilon, half_life_ns, weights, total, reference_ns)
        b = _bucket(value[i], first, ratio, weights.shape[1])
        if weight[i] < 0.0:
            left, total_left = weights[w, b] - decayed, total[w] - decayed
            weights[w, b] = left if left >= epsilon else 0.0
            total[w] = total_left if total_left >= epsilon else 0.0
        else:
            weights[w, b] += decayed
            total[w] += decayed


@kernel
def percentiles(quantiles, epsilon, first, ratio, weights, total, out):
    """Find the end of the first bucket at which each workload's cumulative weight reaches each quantile.

    quantiles : float64[K]
    weights   : float64[W, B]
    total     : float64[W]
    out       : float64[W, K]  output; 0 for an empty histogram
    """
    buckets = weights.shape[1]
    for w in range(weights.shape[0]):
        low, high = -1, -1
        for b in range(buckets):
            if weights[w, b] >= epsilon:
                low = b if low < 0 else low
                high = b
        for k in range(quantiles.shape[0]):
            if low < 0:
                out[w, k] = 0.0
                continue
            threshold, partial, b = quantiles[k] * total[w], 0.0, low
            while b < high:
                partial += weights[w, b]
                if partial >= threshold:
                    break
                b += 1
            out[w, k] = _start(min(b + 1, buckets - 1), first, ratio)


@kernel
def memory_peaks(pod, workload, value, at_ns, oom, interval_ns, window_end_ns, last_ns, peak, oom_peak, out):
    """Reduce memory samples to one peak per pod and interval. Return the number of rows written to `out`.

    pod, workload, at_ns : int64[S]
    value : float64[S]  bytes
    oom   : bool[S]     the sample represents an OOM kill
    window_end_ns, last_ns : int64[P]  updated; NO_TIME before a pod's first sample
    peak, oom_peak : float64[P]  updated; peaks of the current interval
    out   : float64[2 S, 4]  output rows (workload, value, weight, time). Weight 1 adds a sample at the end of the
            interval, and weight -1 removes the sample that it replaces

    A sample older than the pod's previous sample is skipped, unless it represents an OOM kill.
    """
    count = 0
    for i in range(pod.shape[0]):
        p, at = pod[i], at_ns[i]
        if not oom[i] and last_ns[p] != NO_TIME and at < last_ns[p]:
            continue
        last_ns[p] = at
        if window_end_ns[p] == NO_TIME:
            window_end_ns[p] = at
        is_peak = False
        if at < window_end_ns[p]:
            highest = max(peak[p], oom_peak[p])
            if highest != 0.0 and value[i] > highest:
                out[count, 0], out[count, 1], out[count, 2] = workload[i], highest, -1.0
                out[count, 3] = window_end_ns[p]
                count += 1
                is_peak = True
        else:
            window_end_ns[p] += (at - window_end_ns[p]) // interval_ns * interval_ns + interval_ns
            peak[p] = oom_peak[p] = 0.0
            is_peak = True
        if is_peak:
            out[count, 0], out[count, 1], out[count, 2] = workload[i], value[i], 1.0
            out[count, 3] = window_end_ns[p]
            count += 1
            if oom[i]:
                oom_peak[p] = value[i]
            else:
                peak[p] = value[i]
    return count
