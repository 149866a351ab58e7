"""The random choices: when requests arrive, which calls they make, their CPU times, and the replicas that get them.

Every draw is a hash of the request's number and of the call's place in the request. So two runs with one seed have the
same arrivals, calls and CPU times, whatever their replicas do.
"""

import math
from typing import Final

import numpy as np

from k8slab.kernels._numba.jit import inlined_kernel, no_refcount_kernel
from k8slab.kernels.call_graph.records import (
    EXPONENTIAL,
    LEAST_REQUEST,
    NONE,
    ROUND_ROBIN,
    SAME_ZONE,
    Graph,
    Kind,
)
from k8slab.kernels.runtime.keyed_random import as_fraction, mixed

# The keys that derive independent draws from one seed.
GAP: Final = 0
REQUEST: Final = 1
CPU_TIME: Final = 2
CPU_TIME_ANGLE: Final = 3
ENDPOINT: Final = 4
OTHER_ENDPOINT: Final = 5
RETRY: Final = 6
COUNT: Final = 7
QUOTA_PHASE: Final = 8
FIRST_ROUTE: Final = 9


@inlined_kernel
def draw(seed: np.uint64, key: int) -> float:
    """Return a number between 0 and 1."""
    return float(as_fraction(mixed(seed, key)))


@no_refcount_kernel
def next_arrival_s(graph: Graph, kind: Kind, now_s: float) -> float:
    """Return when the next request of a Poisson process arrives, or infinity."""
    # The area under the rate between two arrivals is exponential, with a mean of 1.
    area = -math.log(draw(mixed(kind.seed, GAP), kind.arrived_count))
    while kind.piece + 1 < kind.end_piece:
        end_s = graph.rate_starts_s[kind.piece + 1]
        area_of_piece = graph.rates[kind.piece] * (end_s - now_s)
        if area < area_of_piece:
            break
        area -= area_of_piece
        now_s = end_s
        kind.piece += 1
    rate = float(graph.rates[kind.piece])
    return now_s + area / rate if rate > 0 else math.inf


@inlined_kernel
def call_count(seed: np.uint64, route: int, mean: float) -> int:
    """Return how many calls a call makes on a route. A mean of 2.25 gives 2, or 3 with a probability of 0.25."""
    whole = int(mean)
    if whole < mean and draw(mixed(seed, COUNT), route) < mean - whole:
        return whole + 1
    return whole


@inlined_kernel
def cpu_time_s(seed: np.uint64, mean_s: float, sigma: float) -> float:
    """Return an exponential or a log-normal CPU time."""
    if sigma == 0:
        return mean_s
    exponential = -math.log(draw(seed, CPU_TIME))
    if sigma == EXPONENTIAL:
        return mean_s * exponential
    # The Box-Muller transform. Subtracting sigma**2 / 2 gives the factor a mean of 1.
    normal = math.sqrt(2 * exponential) * math.cos(2 * math.pi * draw(seed, CPU_TIME_ANGLE))
    return mean_s * math.exp(sigma * normal - sigma**2 / 2)


@inlined_kernel
def choose_replica(graph: Graph, service_index: int, caller_zone: int, seed: np.uint64) -> int:
    """Return the endpoint that a service's balancer gives a call, or NONE. The zone of a user is NONE."""
    service = graph.services[service_index]
    starts = graph.endpoint_starts
    first = starts[service_index, 0]
    count = starts[service_index, starts.shape[1] - 1] - first
    if count == 0:
        return NONE
    if service.balancer == ROUND_ROBIN:
        service.turn = (service.turn + 1) % count
        return int(graph.endpoints[first + service.turn])
    if service.balancer == SAME_ZONE and caller_zone != NONE:
        count_in_zone = starts[service_index, caller_zone + 1] - starts[service_index, caller_zone]
        if count_in_zone > 0:
            first = starts[service_index, caller_zone]
            count = count_in_zone

    position = int(draw(seed, ENDPOINT) * count)
    chosen = int(graph.endpoints[first + position])
    if service.balancer == LEAST_REQUEST and count > 1:
        distance = 1 + int(draw(seed, OTHER_ENDPOINT) * (count - 1))
        other = int(graph.endpoints[first + (position + distance) % count])
        if graph.replicas[other].awaited_count < graph.replicas[chosen].awaited_count:
            return other
    return chosen
