"""The containers that a vertical autoscaler sizes, and the kills that it learns from.

The state has only the requests of whole pods. Amounts have a last axis of length 2: mCPU and bytes.
"""

from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple, Protocol

import numpy as np

from k8slab.domain.arrays import Floats, Ints
from k8slab.domain.cluster.running_requests import running_requests
from k8slab.domain.ports import ClusterStatePort

CPU_AXIS: Final = 0
MEMORY_AXIS: Final = 1


class SizedContainers(Protocol):
    """The C containers of a workload that get a recommendation each.

    names  : their names
    shares : the number of containers that share the minimum of a pod
    """

    names: tuple[str, ...]
    shares: int

    def usage(self, pod_rows: Ints, used: Ints, now_ns: int) -> Floats:
        """Split the usage of running pods, int64[n, 2], into float64[n, C, 2]. NaN means no sample."""

    def requests(self, pod_rows: Ints) -> Ints:
        """Return int64[n, C, 2]: the current requests."""

    def pod_request(self, requests: Ints) -> Ints:
        """Return int64[2]: the request of a pod whose containers request int64[C, 2]."""

    def running_request(self, requests: Ints) -> Ints:
        """Return the same without init containers and overhead."""

    def set_requests(self, requests: Ints, pod_row: int | None = None) -> None:
        """Note the requests, int64[C, 2], of a pod that was resized, or else of all future pods."""


class WholePod:
    """A pod that is sized as one container without a name. Implements `SizedContainers`."""

    names: tuple[str, ...] = ("",)
    shares = 1

    def __init__(self, state: ClusterStatePort, resources: Sequence[int]) -> None:
        self._state = state
        self._resources = resources

    def usage(self, pod_rows: Ints, used: Ints, now_ns: int) -> Floats:
        return used[:, None].astype(np.float64)

    def requests(self, pod_rows: Ints) -> Ints:
        return np.asarray(running_requests(self._state, pod_rows)[:, None, self._resources])

    def pod_request(self, requests: Ints) -> Ints:
        return np.asarray(requests[0])

    running_request = pod_request

    def set_requests(self, requests: Ints, pod_row: int | None = None) -> None:
        """Do nothing, because the state has these requests."""


class MemoryKill(NamedTuple):
    """An OOM kill, or an eviction by a node that was short of memory.

    evicted_bytes : the usage of an evicted pod. None for a kill
    containers    : the usage of the killed containers, or of all containers of an evicted pod. Empty if unknown
    """

    pod_row: int
    at_ns: int
    evicted_bytes: int | None
    containers: Mapping[str, int]


def exceeded_memory(kill: MemoryKill, containers: SizedContainers) -> dict[int, int]:
    """Return the amount of memory that proved too small, by the position of each container that is to blame.

    After an OOM kill, the amount is the request of each killed container. After an eviction, it is the usage of each
    container that was above its request.
    """
    requests = containers.requests(np.array([kill.pod_row]))[0, :, MEMORY_AXIS]
    # Whether the kill names containers that can be matched with the sized containers.
    is_named = bool(kill.containers) and not isinstance(containers, WholePod)
    if kill.evicted_bytes is None:
        killed = [name in kill.containers for name in containers.names]
        # Without names, the largest container is the likeliest victim.
        positions = np.flatnonzero(killed).tolist() if is_named else [int(requests.argmax())]
        return {position: int(requests[position]) for position in positions}
    if is_named:
        used = np.array([kill.containers.get(name, 0) for name in containers.names])
    else:
        used = apportioned(kill.evicted_bytes, requests)
    return {position: int(used[position]) for position in np.flatnonzero(used > requests).tolist()}


def apportioned(total: int, weights: Ints | Floats) -> Ints:
    """Split a whole amount in proportion to weights, or equally if all are 0.

    >>> apportioned(10, np.array([1, 2])).tolist(), apportioned(5, np.array([0, 0])).tolist()
    ([3, 7], [2, 3])
    """
    # Round the running totals instead of the parts, so that the parts add up to `total` exactly.
    sums = np.cumsum(weights if weights.any() else np.ones(len(weights)), dtype=np.float64)
    ends = np.rint(total * (sums / sums[-1])).astype(np.int64)
    return np.asarray(np.diff(ends, prepend=0))
