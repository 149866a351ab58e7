"""Whether a job's pods can fit a set of nodes, now or after running pods have ended.

The test packs the pods first fit, largest first, and chooses no nodes: that is left to the placement policy. It is
exact for identical pods, optionally followed by one smaller pod. For those, every policy places all pods if and only if
first fit does.

N nodes, R resources, D GPU devices per node (0 if they are not tracked), P pods, S classes of node constraints.
"""

from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from k8slab.kernels._numba.jit import inlined_kernel, no_refcount_kernel
from k8slab.kernels.arrays import Ints
from k8slab.kernels.scheduling.gpu_fit import allocate, request_limit

NEVER = 2**63 - 1


class FreeCapacity(NamedTuple):
    """The free capacity of the nodes at some time.

    resources : int64[N, R]  negative where a node is overcommitted
    gpus      : int64[N, D]  the free units of each device
    total     : int64[R]     the sum of the positive entries of `resources`
    """

    resources: Ints
    gpus: Ints
    total: Ints

    def copy(self) -> FreeCapacity:
        """Return a free capacity that shares no array with this one. Not available in kernels."""
        return FreeCapacity(self.resources.copy(), self.gpus.copy(), self.total.copy())


class PodNeeds(NamedTuple):
    """What each pod needs, and scratch space for trial packings.

    request     : int64[P, R]
    gpu_request : int64[P]     device units
    node_class  : int64[P]     the pod's row of `allowed`
    allowed     : bool[S, N]   the result of the static filters
    gpu_size    : int64[N]     units per device; negative if the node's devices are not tracked
    trial_node  : int64[K]     scratch, for jobs of up to K pods
    trial_units : int64[K, D]  scratch
    """

    request: Ints
    gpu_request: Ints
    node_class: Ints
    allowed: npt.NDArray[np.bool_]
    gpu_size: Ints
    trial_node: Ints
    trial_units: Ints


class Domains(NamedTuple):
    """The topology domains, of which a job must use one. Domain k has `nodes[bounds[k] : bounds[k + 1]]`."""

    nodes: Ints
    bounds: Ints


class RunningPods(NamedTuple):
    """The n running pods, and a table of at least n pods that describes them.

    end_ns    : int64[n]     the expected ends, sorted
    row       : int64[n]     the table row that belongs to each
    pod, node : int64[.]     the table: the pod, its node, and
    units     : int64[., D]  the units that it holds on the node's devices
    """

    end_ns: Ints
    row: Ints
    pod: Ints
    node: Ints
    units: Ints


@inlined_kernel
def _add_resources(free: FreeCapacity, needs: PodNeeds, pod: int, node: int, sign: int) -> None:
    for r in range(free.total.shape[0]):
        before = free.resources[node, r]
        after = before + sign * needs.request[pod, r]
        free.resources[node, r] = after
        free.total[r] += max(after, 0) - max(before, 0)


@inlined_kernel
def add_pod(free: FreeCapacity, needs: PodNeeds, pod: int, node: int, units: Ints, sign: int) -> None:
    """Release a pod (sign 1) or charge it (sign -1) with the given device units, int64[D]."""
    _add_resources(free, needs, pod, node, sign)
    for device in range(free.gpus.shape[1]):
        free.gpus[node, device] += sign * units[device]


@inlined_kernel
def take(free: FreeCapacity, needs: PodNeeds, pod: int, node: int, units: Ints) -> None:
    """Charge a pod, and write the devices that the default rule gives it to `units`, int64[D]."""
    _add_resources(free, needs, pod, node, -1)
    if free.gpus.shape[1]:
        allocate(free.gpus[node], needs.gpu_request[pod], units)


@no_refcount_kernel
def default_units(free: FreeCapacity, needs: PodNeeds, pods: Ints, nodes: Ints, units: Ints) -> None:
    """Write the devices that placed pods would get to `units`, int64[n, D]. `free` is left unchanged."""
    for i in range(pods.shape[0]):
        take(free, needs, pods[i], nodes[i], units[i])
    add_pods(free, needs, pods, nodes, units, 1)


@no_refcount_kernel
def add_pods(free: FreeCapacity, needs: PodNeeds, pods: Ints, nodes: Ints, units: Ints, sign: int) -> None:
    """Apply `add_pod` to several pods. pods, nodes : int64[n]; units : int64[n, D]"""
    for i in range(pods.shape[0]):
        add_pod(free, needs, pods[i], nodes[i], units[i], sign)


@inlined_kernel
def _pod_fits(free: FreeCapacity, needs: PodNeeds, pod: int, node: int) -> bool:
    for r in range(free.total.shape[0]):
        if needs.request[pod, r] > max(free.resources[node, r], 0):
            return False
    if not needs.allowed[needs.node_class[pod], node]:
        return False
    if free.gpus.shape[1] and needs.gpu_request[pod] > 0:
        return bool(needs.gpu_request[pod] <= request_limit(free.gpus[node], needs.gpu_size[node]))
    return True


@inlined_kernel
def _is_identical(needs: PodNeeds, pod: int, other: int) -> bool:
    for r in range(needs.request.shape[1]):
        if needs.request[pod, r] != needs.request[other, r]:
            return False
    return bool(needs.node_class[pod] == needs.node_class[other])


@no_refcount_kernel
def _next_fitting(free: FreeCapacity, needs: PodNeeds, pod: int, nodes: Ints, start: int) -> int:
    """Return the first position in `nodes` from `start` on whose node fits a pod, or else the number of nodes."""
    # The scarcest resource rejects nearly all nodes that do not fit. Testing it first makes the branch predictable,
    # and a long scan several times as fast.
    scarcest = 0
    request = needs.request[pod]
    for r in range(1, request.shape[0]):
        if request[r] * (free.total[scarcest] + 1.0) > request[scarcest] * (free.total[r] + 1.0):
            scarcest = r
    amounts = free.resources[:, scarcest]
    least = request[scarcest] if request[scarcest] > 0 else -NEVER
    for position in range(start, nodes.shape[0]):
        # Unsigned indices spare Numba's check for negative ones.
        node = nodes[np.uint64(position)]
        if amounts[np.uint64(node)] >= least and _pod_fits(free, needs, pod, node):
            return position
    return int(nodes.shape[0])


@no_refcount_kernel
def fitting_nodes(free: FreeCapacity, needs: PodNeeds, pod: int, nodes: Ints, out: Ints) -> int:
    """Write those of `nodes` that fit a pod to `out`, and return their number."""
    count = 0
    position = _next_fitting(free, needs, pod, nodes, np.int64(0))
    while position < nodes.shape[0]:
        out[count] = nodes[position]
        count += 1
        position = _next_fitting(free, needs, pod, nodes, position + 1)
    return count


@no_refcount_kernel
def _pack(free: FreeCapacity, needs: PodNeeds, pods: Ints, needed: int, nodes: Ints) -> tuple[int, int]:
    """Charge up to `needed` of the pods first fit on these nodes. Return how many were placed, and how many tried."""
    placed = 0
    tried = 0
    position = 0  # in `nodes`
    # Go on while more pods are needed, and enough untried pods remain.
    while placed < needed and needed - placed <= pods.shape[0] - tried:
        pod = pods[tried]
        # An identical pod cannot fit a node that the previous one skipped.
        if tried > 0 and not _is_identical(needs, pod, pods[tried - 1]):
            position = 0
        position = _next_fitting(free, needs, pod, nodes, position)
        needs.trial_node[tried] = -1
        if position < nodes.shape[0]:
            needs.trial_node[tried] = nodes[position]
            take(free, needs, pod, nodes[position], needs.trial_units[tried])
            placed += 1
        tried += 1
    return placed, tried


@inlined_kernel
def _unpack(free: FreeCapacity, needs: PodNeeds, tried: Ints) -> None:
    """Undo `_pack` for the pods that it tried. It has recorded their nodes (-1 for none) and devices in `needs`."""
    for i in range(tried.shape[0]):
        if needs.trial_node[i] >= 0:
            add_pod(free, needs, tried[i], needs.trial_node[i], needs.trial_units[i], 1)


@no_refcount_kernel
def packs(free: FreeCapacity, needs: PodNeeds, pods: Ints, needed: int, nodes: Ints) -> bool:
    """Return whether first fit places `needed` of the pods on these nodes. `free` is left unchanged."""
    placed, tried = _pack(free, needs, pods, needed, nodes)
    _unpack(free, needs, pods[:tried])
    return bool(placed >= needed)


@inlined_kernel
def covers(total: Ints, amounts: Ints) -> bool:
    """Return whether `total` is at least `amounts` in every resource. Both are int64[R]."""
    short = False
    for r in range(total.shape[0]):
        short |= amounts[r] > total[r]
    return not short


@no_refcount_kernel
def first_domain(free: FreeCapacity, needs: PodNeeds, pods: Ints, needed: int, domains: Domains, start: int) -> int:
    """Return the first domain from `start` on that fits `needed` of the pods, or -1."""
    for domain in range(start, domains.bounds.shape[0] - 1):
        if packs(free, needs, pods, needed, domains.nodes[domains.bounds[domain] : domains.bounds[domain + 1]]):
            return domain
    return -1


@no_refcount_kernel
def fits_any(free: FreeCapacity, needs: PodNeeds, pods: Ints, node: int) -> bool:
    """Return whether a node fits at least one of the pods."""
    i = 0
    while i < pods.shape[0] and not _pod_fits(free, needs, pods[i], node):
        i += 1
    return bool(i < pods.shape[0])


@inlined_kernel
def _add_node(domain: Domains, node: int) -> None:
    """Insert a node into a single domain whose nodes ascend, unless the domain has it."""
    position = domain.bounds[1]
    while position > 0 and domain.nodes[position - 1] > node:
        position -= 1
    if position == 0 or domain.nodes[position - 1] != node:
        for later in range(domain.bounds[1], position, -1):
            domain.nodes[later] = domain.nodes[later - 1]
        domain.nodes[position] = node
        domain.bounds[1] += 1


@no_refcount_kernel
def shadow_time(
    future: FreeCapacity,
    needs: PodNeeds,
    pods: Ints,
    needed: int,
    least: Ints,
    domains: Domains,
    running: RunningPods,
    now_ns: int,
    grows: bool,
) -> int:
    """Return the first expected end of a running pod at which a job fits, or NEVER.

    This is the shadow time of EASY backfilling (Lifka 1995). `future` starts as the current free capacity, and becomes
    that at the shadow time. A pod that has exceeded its estimate is expected to end now.

    least : int64[R]  a lower bound on the total request of `needed` of the pods
    grows : whether the only domain lists just the nodes that fit a pod. It then gains the nodes that come to fit one
    """
    count = running.row.shape[0]
    may_fit = True
    for i in range(count):
        end_ns = max(running.end_ns[i], now_ns)
        row = running.row[i]
        add_pod(future, needs, running.pod[row], running.node[row], running.units[row], 1)
        # After a failed test, only a node that fits one of the pods can change the answer.
        if (grows or not may_fit) and fits_any(future, needs, pods, running.node[row]):
            may_fit = True
            if grows:
                _add_node(domains, running.node[row])
        is_last_at_this_time = i + 1 == count or running.end_ns[i + 1] > end_ns
        if not (may_fit and is_last_at_this_time and covers(future.total, least)):
            continue
        if first_domain(future, needs, pods, needed, domains, 0) >= 0:
            return int(end_ns)
        may_fit = False
    return NEVER


@no_refcount_kernel
def reserved_nodes(
    free: FreeCapacity,
    future: FreeCapacity,
    needs: PodNeeds,
    head: Ints,
    needed: int,
    domain: Ints,
    pod: int,
    candidates: Ints,
    out: Ints,
) -> int:
    """Find the `candidates` on which a pod fits now, but not beside the head job at its shadow time. Count them.

    The head is the first waiting job. It must fit `needed` of its pods, `head`, into the free capacity `future`.
    The head's pods are packed into their `domain`, starting with the nodes that do not fit the pod now.

    out : int64[N]  output: the nodes
    """
    # Order the domain's nodes in `out`: those that do not fit the pod from the front, and the others from the back.
    front = 0
    back = domain.shape[0]
    for node in domain:
        if _pod_fits(free, needs, pod, node):
            back -= 1
            out[back] = node
        else:
            out[front] = node
            front += 1
    _, tried = _pack(future, needs, head, needed, out[: domain.shape[0]])

    count = 0
    for node in candidates:
        if _pod_fits(free, needs, pod, node) and not _pod_fits(future, needs, pod, node):
            out[count] = node
            count += 1
    _unpack(future, needs, head[:tried])
    return count
