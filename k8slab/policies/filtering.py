"""The filter phase: run all filters in order, and account for nominated pods as kube-scheduler does."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace

import numpy as np
import numpy.typing as npt

from k8slab.domain.arrays import Mask
from k8slab.policies.plugins.base import UNRESOLVABLE, UNSCHEDULABLE, Decision, Filter, Refusal, asks

Told = tuple[tuple[int, Refusal], ...]


@dataclass(frozen=True, eq=False)
class PreFilter:
    """The result of the PreFilter phase, which restricts the nodes before any filter runs.

    plugin  : the plugin that restricted the nodes
    names   : the remaining node names, whether or not they exist; () if the pod was rejected outright
    reason  : why no node can be feasible, or ""
    outside : bool[N]  the excluded nodes
    """

    plugin: str
    names: tuple[str, ...]
    reason: str
    outside: Mask

    @property
    def told(self) -> str:
        """The reason that is reported for the excluded nodes."""
        return self.reason or f"node(s) didn't satisfy plugin(s) [{self.plugin}]"


@dataclass(frozen=True, eq=False)
class Filtering:
    """The result of all filters on all nodes.

    prefilter   : the PreFilter result, or None if no plugin restricted the nodes
    rejections  : (filter index, Refusal) pairs, in reporting order
    rejected_by : int8[N]  index of the first filter that rejected each node, or -1
    code        : int8[N]  0 feasible, 1 Unschedulable, 2 UnschedulableAndUnresolvable
    active      : indices of the filters that did not skip the pod
    """

    prefilter: PreFilter | None
    refusals: Told
    refused_by: npt.NDArray[np.int8]
    code: npt.NDArray[np.int8]
    active: tuple[int, ...]

    @property
    def feasible(self) -> Mask:
        """bool[N]: the nodes that passed every filter."""
        return np.asarray(self.code == 0)

    @classmethod
    def of(cls, filters: Sequence[Filter], decision: Decision) -> Filtering:
        """Run all filters on all nodes of the decision's snapshot."""
        nodes = decision.nodes
        # Evaluated once: adding nominated pods or removing victims does not reactivate a filter that skips the pod.
        active = tuple(i for i, item in enumerate(filters) if not asks(item, "skips", decision))
        prefilter = _narrowed(filters, decision)
        refusals = refused(filters, active, decision)
        for node in decision.snapshot.nominating_nodes(decision.pod):
            refusals = _with_nominated(filters, active, decision, node, refusals)
        refused_by, code = _first(refusals, len(nodes))
        outside = ~nodes.alive if prefilter is None else prefilter.outside | ~nodes.alive
        refused_by[outside] = -1
        code[outside] = UNRESOLVABLE
        return cls(prefilter, refusals, refused_by, code, active)


def fit_message(available: int, nodes: int, told: Iterable[str]) -> str:
    """Format kube-scheduler's message about how many nodes are feasible and why the others are not.

    >>> fit_message(0, 15, ["12 Too many pods", "3 Insufficient cpu"])
    '0/15 nodes are available: 12 Too many pods, 3 Insufficient cpu.'
    """
    reasons = ", ".join(told)
    return f"{available}/{nodes} nodes are available{': ' if reasons else ''}{reasons}."


def refused(filters: Sequence[Filter], active: Sequence[int], decision: Decision) -> Told:
    """Return the rejections of the active filters for the decision's nodes."""
    return tuple((index, refusal) for index in active for refusal in filters[index].refuse(decision))


def refused_one(filters: Sequence[Filter], active: Sequence[int], decision: Decision, node_row: int) -> Told:
    """Return one node's rejections, first with its nominated pods and then without; () if it is feasible."""
    others = decision.snapshot.nominated_to(node_row, decision.pod)
    with decision.snapshot.trial(node_row) as trial:
        for other in others:
            trial.add(decision.snapshot.nominated, other)
        told = _one(filters, active, decision)
    return told or (_one(filters, active, decision) if others else ())


def _one(filters: Sequence[Filter], active: Sequence[int], decision: Decision) -> Told:
    decision = replace(decision)  # a copy drops the totals that were cached before the node changed
    for index in active:
        told = tuple((index, refusal) for refusal in filters[index].refuse(decision) if refusal.nodes[0])
        if told:
            return told
    return ()


def _with_nominated(
    filters: Sequence[Filter], active: Sequence[int], decision: Decision, node_row: int, refusals: Told
) -> Told:
    """Return the rejections, with one node evaluated again with its nominated pods added."""
    told = refused_one(filters, active, decision.only(node_row), node_row)
    here = np.arange(len(decision.nodes)) == node_row
    elsewhere = tuple((index, replace(refusal, nodes=refusal.nodes & ~here)) for index, refusal in refusals)
    only_here = tuple((index, replace(refusal, nodes=here, final=_is_final(refusal))) for index, refusal in told)
    return (*elsewhere, *only_here)


def _is_final(refusal: Refusal) -> bool:
    return bool(np.asarray(refusal.final).any())


def _first(refusals: Told, count: int) -> tuple[npt.NDArray[np.int8], npt.NDArray[np.int8]]:
    """Return the first filter that rejected each node, and the most severe status code that it gave."""
    refused_by, code = np.full(count, -1, dtype=np.int8), np.zeros(count, dtype=np.int8)
    for index, refusal in refusals:
        mine = refusal.nodes & ((refused_by < 0) | (refused_by == index))
        refused_by[mine] = index
        code[mine & (code == 0)] = UNSCHEDULABLE
        code[mine & np.asarray(refusal.final)] = UNRESOLVABLE
    return refused_by, code


def _narrowed(filters: Sequence[Filter], decision: Decision) -> PreFilter | None:
    for item in filters:
        narrowing = asks(item, "narrow", decision)
        if narrowing:
            left = set(narrowing.names)
            outside = np.array([name not in left for name in decision.nodes.names], dtype=np.bool_)
            return PreFilter(item.name, narrowing.names, narrowing.reason, outside)
    return None
