"""The pods that a workload gave up, which can stay on a node while their job goes on elsewhere. P counts pods."""

from collections import defaultdict

import numpy as np

from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.cluster.state_codes import TERMINATING_EVENT
lazy from k8slab.simulation.runtime.history import History
lazy from k8slab.simulation.runtime.world import World


def abandoned_ns(world: World, history: History) -> Ints:
    """Return int64[P]: from when each terminating pod of a workload holds nothing for its job, or NEVER.

    That is as soon as its node is down or cut off, or its replacement has a node.
    """
    state = world.state
    at_ns = np.full(state.pod_count, NEVER)
    if not world.workloads.names:
        return at_ns
    # The latest pods come first, because a replacement can itself be replaced before it has a node.
    for new, old in reversed(world.workloads.jobs.predecessors().items()):
        at_ns[old] = min(history.bound_ns[new], at_ns[new])

    faults = world.sink.columns("faults")
    outages = defaultdict(list)
    for row in np.flatnonzero(np.isin(faults["detail"], ("down", "partition"))).tolist():
        outages[faults["node_row"].item(row)].append((faults["start_ns"].item(row), faults["end_ns"].item(row)))
    journal = state.journal.columns(copy=False)
    entries = np.flatnonzero((journal["verb"] == TERMINATING_EVENT) & (journal["value"] != 0))
    evicted_ns = dict(zip(journal["pod_row"][entries].tolist(), journal["time_ns"][entries].tolist(), strict=True))
    for pod in world.jobs.owned_job_pods(np.fromiter(evicted_ns, np.int64)).tolist():
        for start_ns, end_ns in outages[state.pod_last_node.item(pod)]:
            if end_ns >= evicted_ns[pod] and start_ns <= history.until_ns:
                at_ns[pod] = min(at_ns[pod], max(start_ns, evicted_ns[pod]))
    return np.where(at_ns < history.ended_ns, at_ns, NEVER)


def job_bindings(history: History, abandoned: Ints) -> tuple[Ints, Ints, Ints]:
    """Return the time, the pod and the sign of each binding (1) and release (-1), given `abandoned_ns`."""
    at_ns, _, pod, sign = history.bindings(with_live_moves=False)
    is_abandoned = abandoned < NEVER
    if not is_abandoned.any():
        return at_ns, pod, sign
    still_bound = np.flatnonzero(is_abandoned & (history.state.pod_node >= 0))
    at_ns = np.append(np.minimum(at_ns, abandoned[pod]), abandoned[still_bound])
    order = at_ns.argsort(kind="stable")
    return at_ns[order], np.append(pod, still_bound)[order], np.append(sign, np.full(len(still_bound), -1))[order]


def requeue_counts(world: World, history: History) -> Ints:
    """Return int64[P]: how often each pod, or a pod that it replaces, lost its node and had to wait for another."""
    counts = history.evictions.copy()
    for new, old in world.workloads.jobs.predecessors().items():
        counts[new] += counts[old] + (history.bound_ns[old] < NEVER)
    return counts
