"""The filter phase: run all filters in order, and account for nominated pods as kube-scheduler does."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace

import numpy as np
import numpy.typing as npt

from k8slab.domain.arrays import Mask
from k8slab.policies.plugins.base import (
    UNRESOLVABLE,
    UNSCHEDULABLE,
    Decision,
    Filter,
    Rejection,
    RejectionKind,
    call_optional,
)

Rejections = tuple[tuple[int, Rejection], ...]


@dataclass(frozen=True, eq=False)
class PreFilter:
    """The result of the PreFilter phase, which restricts the nodes before any filter runs.

    plugin  : the plugin that restricted the nodes
    names   : the remaining node names, whether or not they exist; () if the pod was rejected outright
    reason  : why no node can be feasible, or ""
    outside : bool[N]  the excluded nodes
    kind    : `reason` as a value
    """

    plugin: str
    names: tuple[str, ...]
    reason: str
    outside: Mask
    kind: RejectionKind = RejectionKind.OTHER

    @property
    def message(self) -> str:
        """The reason that is reported for the excluded nodes."""
        return self.reason or f"node(s) didn't satisfy plugin(s) [{self.plugin}]"


@dataclass(frozen=True, eq=False)
class FilterResult:
    """The result of all filters on all nodes.

    prefilter   : the PreFilter result, or None if no plugin restricted the nodes
    rejections  : (filter index, Rejection) pairs, in reporting order
    rejected_by : int8[N]  index of the first filter that rejected each node, or -1
    code        : int8[N]  0 feasible, 1 Unschedulable, 2 UnschedulableAndUnresolvable
    active      : indices of the filters that did not skip the pod
    """

    prefilter: PreFilter | None
    rejections: Rejections
    rejected_by: npt.NDArray[np.int8]
    code: npt.NDArray[np.int8]
    active: tuple[int, ...]

    @property
    def feasible(self) -> Mask:
        """bool[N]: the nodes that passed every filter."""
        return np.asarray(self.code == 0)

    @classmethod
    def compute(cls, filters: Sequence[Filter], decision: Decision) -> FilterResult:
        """Run all filters on all nodes of the decision's snapshot."""
        nodes = decision.nodes
        # Evaluated once: adding nominated pods or removing victims does not reactivate a filter that skips the pod.
        active = tuple(index for index, plugin in enumerate(filters) if not call_optional(plugin, "skips", decision))
        prefilter = _run_prefilters(filters, decision)
        rejections = run_filters(filters, active, decision)
        for node in decision.snapshot.nominating_nodes(decision.pod):
            rejections = _with_nominated(filters, active, decision, node, rejections)
        rejected_by, code = _first_failures(rejections, len(nodes))
        outside = ~nodes.alive if prefilter is None else prefilter.outside | ~nodes.alive
        rejected_by[outside] = -1
        code[outside] = UNRESOLVABLE
        return cls(prefilter, rejections, rejected_by, code, active)


def fit_message(available: int, nodes: int, messages: Iterable[str]) -> str:
    """Format kube-scheduler's message about how many nodes are feasible and why the others are not.

    >>> fit_message(0, 15, ["12 Too many pods", "3 Insufficient cpu"])
    '0/15 nodes are available: 12 Too many pods, 3 Insufficient cpu.'
    """
    reasons = ", ".join(messages)
    return f"{available}/{nodes} nodes are available{': ' if reasons else ''}{reasons}."


def passing_nodes(filters: Sequence[Filter], decision: Decision) -> Mask:
    """Return `FilterResult.feasible` without the reasons, on a snapshot without nominated pods."""
    rejected = ~decision.nodes.alive
    if (prefilter := _run_prefilters(filters, decision)) is not None:
        rejected |= prefilter.outside
    for plugin in filters:
        if call_optional(plugin, "skips", decision):
            continue
        for rejection in _refuse(plugin, decision):
            rejected |= rejection.nodes
    return ~rejected


def run_filters(filters: Sequence[Filter], active: Sequence[int], decision: Decision) -> Rejections:
    """Return the rejections of the active filters for the decision's nodes."""
    return tuple((index, rejection) for index in active for rejection in _refuse(filters[index], decision))


def _refuse(plugin: Filter, decision: Decision) -> Sequence[Rejection]:
    """Run one filter. A filter that draws runs on all nodes, so that a node gets the same number when it is alone."""
    draws = decision.draws
    draws.begin(plugin, "refuse")
    if not draws.has_drawn:
        rejections = tuple(plugin.refuse(decision))
        if not draws.has_drawn or len(decision.nodes) == len(decision.snapshot.nodes):
            return rejections
        draws.begin(plugin, "refuse")
    on_all_nodes = plugin.refuse(replace(Decision.on(decision.snapshot, decision.pod), draws=draws))
    return [
        replace(item, nodes=decision.at(item.nodes), final=decision.at(item.nodes & item.final))
        for item in on_all_nodes
    ]


def filter_node(filters: Sequence[Filter], active: Sequence[int], decision: Decision, node_row: int) -> Rejections:
    """Return one node's rejections, first with its nominated pods and then without; () if it is feasible."""
    nominees = decision.snapshot.nominated_to(node_row, decision.pod)
    with decision.snapshot.trial(node_row) as trial:
        for other in nominees:
            trial.add(decision.snapshot.nominated, other)
        node_rejections = _first_rejections(filters, active, decision)
    if node_rejections or not nominees:
        return node_rejections
    # The nominated pods may never arrive, so the pod must also pass without them, as for its affinity.
    return _first_rejections(filters, active, decision)


def _first_rejections(filters: Sequence[Filter], active: Sequence[int], decision: Decision) -> Rejections:
    decision = replace(decision)  # a copy drops the totals that were cached before the node changed
    for index in active:
        node_rejections = tuple(
            (index, rejection) for rejection in _refuse(filters[index], decision) if rejection.nodes[0]
        )
        if node_rejections:
            return node_rejections
    return ()


def _with_nominated(
    filters: Sequence[Filter], active: Sequence[int], decision: Decision, node_row: int, rejections: Rejections
) -> Rejections:
    """Return the rejections, with one node evaluated again with its nominated pods added."""
    node_rejections = filter_node(filters, active, decision.only(node_row), node_row)
    this_node = np.arange(len(decision.nodes)) == node_row
    elsewhere = tuple(
        (index, replace(rejection, nodes=rejection.nodes & ~this_node)) for index, rejection in rejections
    )
    only_here = tuple(
        (index, replace(rejection, nodes=this_node, final=_is_final(rejection))) for index, rejection in node_rejections
    )
    return (*elsewhere, *only_here)


def _is_final(rejection: Rejection) -> bool:
    return bool(np.asarray(rejection.final).any())


def _first_failures(rejections: Rejections, count: int) -> tuple[npt.NDArray[np.int8], npt.NDArray[np.int8]]:
    """Return the first filter that rejected each node, and the most severe status code that it gave."""
    rejected_by = np.full(count, -1, dtype=np.int8)
    code = np.zeros(count, dtype=np.int8)
    for index, rejection in rejections:
        first_here = rejection.nodes & ((rejected_by < 0) | (rejected_by == index))
        rejected_by[first_here] = index
        code[first_here & (code == 0)] = UNSCHEDULABLE
        code[first_here & np.asarray(rejection.final)] = UNRESOLVABLE
    return rejected_by, code


def _run_prefilters(filters: Sequence[Filter], decision: Decision) -> PreFilter | None:
    """Return the first outright rejection of the pod, or else the first restriction of its nodes."""
    result = None
    for plugin in filters:
        narrowing = call_optional(plugin, "narrow", decision)
        if narrowing and (result is None or narrowing.reason):
            outside = np.ones(len(decision.nodes), dtype=np.bool_)
            outside[[row for row in map(decision.nodes.names.row, narrowing.names) if row >= 0]] = False
            result = PreFilter(plugin.name, narrowing.names, narrowing.reason, outside, narrowing.kind)
            if result.reason:
                break
    return result
