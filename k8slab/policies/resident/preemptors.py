"""The filter phase of a pod with inter-pod constraints on the resident tables, as the search for victims needs it."""

from typing import Final, NamedTuple

import numpy as np

from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.cluster.columns import PodColumns
from k8slab.domain.cluster.resources import PODS
from k8slab.domain.cluster.selectors import selector_mask
from k8slab.domain.ports import ClusterStatePort
from k8slab.domain.ports.state import is_terminating
from k8slab.kernels.scheduling.inter_pod import ANTI_AFFINITY
from k8slab.kernels.scheduling.preemption import ConstraintSearch
from k8slab.kernels.scheduling.scan import SELECTOR_KEY
from k8slab.kernels.trials import placement
from k8slab.kernels.trials.nominees import next_feasible, skipped_rejections
from k8slab.kernels.trials.tables import COUNTER, Tables
from k8slab.policies.plugins import NodeResourcesFit
from k8slab.policies.policy import Policy
from k8slab.policies.resident.nominees import prepare_nominees
from k8slab.policies.resident.tables import ResidentTables
from k8slab.policies.trials.compiled import REJECTION_BITS

# The rejections that no eviction resolves, and the rejections that the dry run checks without the tables.
_UNRESOLVABLE: Final = placement.BY_MISSING_KEY | placement.BY_AFFINITY
_WITHOUT_TABLES: Final = placement.BY_STATIC_FILTER | placement.BY_RESOURCES | placement.BY_DEVICES


class FilteredPod(NamedTuple):
    """The result of the filters for one pod.

    fits        : whether a node is feasible
    potential   : int64[K]  the nodes on which preemption might help, ascending
    constraints : what the dry run needs to check the inter-pod constraints
    """

    fits: bool
    potential: Ints
    constraints: ConstraintSearch


def filter_pod(policy: Policy, state: ClusterStatePort, tables: ResidentTables, pod: PodColumns) -> FilteredPod | None:
    """Run a policy's filters, of which the static ones come first. Return None if the tables do not support the pod."""
    nominees = prepare_nominees(tables, pod)
    if nominees is None:
        return None
    arrays = tables.arrays()
    if _spreads_over_terminating_pods(state, pod) or _has_shared_port(arrays, nominees.incoming_class[0]):
        return None
    # By node, a bit for each reason for which it rejects the pod. The kernel returns the first pod that fits.
    rejections = np.empty(len(tables.nodes), dtype=np.int64)
    fits = next_feasible(arrays, nominees, 0, rejections) == 0
    # The first filter that rejects a node decides whether evictions can help there.
    undecided = (rejections & placement.BY_STATIC_FILTER) == 0
    potential = np.zeros_like(undecided)
    for plugin in policy.filters:
        if type(plugin) in REJECTION_BITS:
            plugin_rejections = rejections & REJECTION_BITS[type(plugin)]
            if type(plugin) is NodeResourcesFit:
                is_unresolvable = _exceeds_allocatable(plugin, state, pod)
            else:
                is_unresolvable = (plugin_rejections & _UNRESOLVABLE) > 0
            potential |= undecided & (plugin_rejections > 0) & ~is_unresolvable
            undecided &= plugin_rejections == 0
    ignored = _WITHOUT_TABLES | skipped_rejections(arrays, nominees, 0)
    return FilteredPod(fits, np.flatnonzero(potential), ConstraintSearch(arrays, nominees, ignored))


def _exceeds_allocatable(fit: NodeResourcesFit, state: ClusterStatePort, pod: PodColumns) -> Mask:
    """Return the nodes, bool[N], that are too small even if empty. As upstream, the number of pods does not count."""
    rows = [row for row, name in enumerate(state.schema.names) if name != PODS and not fit.ignores(name)]
    return np.asarray((pod.requests[0, rows, None] > state.allocatable[rows]).any(axis=0))


def _spreads_over_terminating_pods(state: ClusterStatePort, pod: PodColumns) -> bool:
    """Return whether a hard spread constraint selects a terminating pod of lower priority.

    Such a pod does not count, but kube-scheduler's dry run subtracts it all the same. The tables do not.
    """
    selectors = [spread.selector for spread in pod.spec(0).spread if spread.hard]
    if not selectors:
        return False
    lower = np.flatnonzero((state.pod_node >= 0) & (state.pod_priority < pod.priority[0]))
    others = state.pod_columns(lower[is_terminating(state, lower)])
    return any(selector_mask(selector, others.labels, len(others)).any() for selector in selectors)


def _has_shared_port(tables: Tables, pod_class: int) -> bool:
    """Return whether two pods on one node use a host port that a class conflicts with.

    In kube-scheduler's dry run, removing either pod frees the port. The tables count both.
    """
    inter_pod = tables.inter_pod
    key = tables.classes.key[SELECTOR_KEY, pod_class]
    # Host ports are stored as anti-affinity rows with the mark IS_PORT. Their counters count the users by node.
    start = inter_pod.start[ANTI_AFFINITY, key]
    stop = inter_pod.start[ANTI_AFFINITY, key + 1]
    rows = inter_pod.rows[start:stop]
    is_port = rows[:, placement.IS_PORT] > 0
    # Each counter is its layout, its first slot in `counts`, and its number of domains.
    counters = inter_pod.counter[rows[is_port, COUNTER]]
    return any((tables.counts[first : first + size + 1] > 1).any() for _, first, size in counters.tolist())
