"""Whether a pod or a gang fit the nodes at an earlier time, and if not, why."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from functools import cached_property
from typing import Final, NamedTuple

import numpy as np

from k8slab.analysis.explain.causes import Cause, Finding
from k8slab.analysis.explain.filters import DEVICE_FILTERS, PastFilters
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.columns import Codes, NodeColumns
from k8slab.domain.resources import CPU
from k8slab.policies import Evaluation, plugins
from k8slab.policies.snapshot import SchedulingSnapshot
from k8slab.units import counted, format_amount, joined

_NAMES_LISTED: Final = 3


class Demand(NamedTuple):
    """Pending pods, int64[n] with the largest first, of which `needed` must start together.

    topology_key : the node label whose value all of them must share, or ""
    peer_node    : a node in the domain that they must use, or -1
    """

    pods: Ints
    needed: int = 1
    topology_key: str = ""
    peer_node: int = -1


class Fit:
    """One demand on the nodes. It is valid until the state moves to another time.

    The filters run only if the free amounts do not decide, because their snapshot takes time for each bound pod.

    all_available   : assume that no node is down, cordoned or being removed, and that their terminating pods are gone
    with_nominated  : whether nominated pods reserve capacity
    """

    def __init__(
        self, filters: PastFilters, demand: Demand, *, all_available: bool = False, with_nominated: bool = True
    ) -> None:
        self.demand = demand
        self._filters = filters
        self._state = filters.state
        self._all_available = all_available
        self._with_nominated = with_nominated
        self._pods = self._state.pod_columns(demand.pods)
        self._profile = filters.policy.for_pod(self._pods, 0)
        self._domain = self._domains()
        self.matching: Mask = filters.matching(self._pods, all_available=all_available) & (self._domain >= 0)
        self.free = filters.free(self._pods)
        self._gone = filters.stuck_pods() if all_available else np.zeros(0, dtype=np.int64)
        np.add.at(self.free.T, self._state.pod_node[self._gone], self._state.pod_request[self._gone])
        requests = self._pods.requests * filters.is_checked
        self._smallest = requests.min(axis=0)
        self._total = np.sort(requests, axis=0)[: demand.needed].sum(axis=0)

    def _domains(self) -> Ints:
        """Return int64[N]: the topology domain of each node, or -1 if the pods cannot use it."""
        key, peer = self.demand.topology_key, self.demand.peer_node
        if not key:
            return np.zeros(self._state.node_count, dtype=np.int64)
        codes = (self._state.node_label(key) or Codes.none(self._state.node_count)).codes.astype(np.int64)
        return codes if peer < 0 else np.where(codes == codes[peer], codes, -1)

    @cached_property
    def _nodes(self) -> NodeColumns:
        nodes = self._filters.nodes(all_available=self._all_available)
        return nodes if self._with_nominated else replace(nodes, nominated=None)

    def _snapshot(self) -> SchedulingSnapshot:
        snapshot = self._filters.policy.snapshot(self._nodes, self._pods)
        if len(self._gone):
            for position in snapshot.placed.pods.rows.searchsorted(self._gone).tolist():
                snapshot.evict(position)
        return snapshot

    @property
    def gate(self) -> str:
        """Why the scheduler does not attempt the largest pod, or ""."""
        return plugins.SchedulingGates().holds(self._pods.spec(0))

    @cached_property
    def evaluation(self) -> Evaluation:
        """The result of the filters for the largest pod."""
        return self._profile.evaluate_snapshot(self._snapshot(), 0)

    @property
    def has_room(self) -> Mask:
        """bool[N]: the matching nodes whose free amounts suffice for one of the pods."""
        return np.asarray(self.matching & (self.free >= self._smallest[:, None]).all(axis=0))

    def domains_with_room(self, free: Ints) -> Ints:
        """Return the domains whose matching nodes may hold the pods, judging only by free amounts, int64[R, N]."""
        free, domain = free[:, self.matching], self._domain[self.matching]
        requested = self._smallest > 0
        slots = (free[requested] // self._smallest[requested, None]).min(axis=0, initial=self.demand.needed)
        enough = np.bincount(domain, slots) >= self.demand.needed
        for amounts, total in zip(free, self._total, strict=True):
            enough &= np.bincount(domain, amounts) >= total
        return np.flatnonzero(enough)

    @cached_property
    def depends_on_amounts(self) -> bool:
        """Whether `domains_with_room` is exact, apart from nominated pods."""
        return self._filters.depend_on_amounts(self._pods)

    @cached_property
    def fits(self) -> bool:
        """Whether enough of the pods pass all filters."""
        domains = self.domains_with_room(self.free)
        if not len(domains) or (self.depends_on_amounts and self._nodes.nominated is None):
            return bool(len(domains))
        if len(self._pods) == 1:
            return bool((self.evaluation.feasible & self.matching).any())
        return any(self._placed_in(domain) >= self.demand.needed for domain in domains.tolist())

    def _placed_in(self, domain: int) -> int:
        """Place the pods first fit in one domain, and count those that get a node."""
        policy = self._filters.policy
        snapshot = self._snapshot()
        placed = 0
        for pod in range(len(self._pods)):
            evaluation = policy.for_pod(self._pods, pod).evaluate_snapshot(snapshot, pod)
            (feasible,) = (evaluation.feasible & (self._domain == domain)).nonzero()
            if len(feasible):
                snapshot.assume(pod, feasible.item(0))
                placed += 1
        return placed

    @cached_property
    def unavailable(self) -> Ints:
        """The nodes that would match if they were not down, cordoned or being removed."""
        matching = self._filters.matching(self._pods, all_available=True) & (self._domain >= 0)
        return np.flatnonzero(matching & ~self.matching)

    def why_not(self, capacity: Ints, recovered: Ints) -> Finding:
        """Say why the pods do not fit.

        capacity  : int64[R, N]  what is free on a node with only its DaemonSet pods
        recovered : the nodes that end the wait in the time step in which their state or taints change
        """
        available = Fit(self._filters, self.demand, all_available=True) if len(self.unavailable) else self
        if not available.matching.any():
            return Finding(Cause.NO_MATCHING_NODE, "" if self._state.node_alive.any() else "The cluster had no nodes.")
        if not len(available.domains_with_room(capacity)):
            return Finding(Cause.TOO_LARGE, available._shortage(capacity, "for pods"))
        if not len(self.domains_with_room(capacity)):
            return Finding(Cause.UNAVAILABLE, "The available nodes could not hold it, even if they were empty.")
        finding = self._why_not_on_available()
        if available is self:
            return finding
        lacks_room = finding.cause in (Cause.FULL, Cause.FRAGMENTED)
        detail = f"The available nodes were {finding.cause}. {finding.detail}" if lacks_room else finding.detail
        if len(awaited := np.intersect1d(recovered, self.unavailable)):
            names = listed(map(self._state.node_name, awaited.tolist()))
            return Finding(Cause.UNAVAILABLE, f"{detail} It started as soon as {names} became available.")
        if (not lacks_room or available._holds_backlog(self.unavailable)) and available.fits:
            return Finding(Cause.UNAVAILABLE, f"{detail} It would have fit with the unavailable nodes.")
        return finding

    def _holds_backlog(self, nodes: Ints) -> bool:
        """Return whether enough is free for all pending pods that are small enough for one of some nodes.

        Otherwise one cordoned node would be blamed for every wait in an overloaded cluster.
        """
        requests = self._state.pod_request[self._state.pending_rows()] * self._filters.is_checked
        backlog = requests[(requests <= self.free[:, nodes].max(axis=1)).all(axis=1)].sum(axis=0)
        return bool((backlog <= self.free[:, self.matching].sum(axis=1)).all())

    def _why_not_on_available(self) -> Finding:
        if not len(self.domains_with_room(self.free)):
            return Finding(Cause.FULL if len(self.lacking) else Cause.FRAGMENTED, self._shortage(self.free, "free"))
        nominated = self._nodes.nominated
        if nominated is not None and Fit(self._filters, self.demand, with_nominated=False).fits:
            names = listed(nominated.pods.names.to_array())
            return Finding(Cause.RESERVATION, f"It would have fit without the nominated pods ({names}).")
        return self._rejection()

    @property
    def lacking(self) -> Ints:
        """The resources of which the matching nodes together have too little free."""
        return np.flatnonzero(self.free[:, self.matching].sum(axis=1) < self._total)

    def _shortage(self, free: Ints, adjective: str) -> str:
        """Compare the request with the amounts, int64[R, N], that do not hold it."""
        free = free[:, self.matching]
        too_little = free.sum(axis=1) < self._total
        is_short = too_little if too_little.any() else (free < self._smallest[:, None]).all(axis=1)
        # If no one resource is short everywhere, then different ones are short on different nodes.
        resources = np.flatnonzero(is_short if is_short.any() else (free < self._smallest[:, None]).any(axis=1))
        resources = resources if len(resources) else np.flatnonzero(self._total)

        def text(amounts: Ints) -> str:
            return joined(amount_text(self._state.schema.names[row], amounts.item(row)) for row in resources)

        pods = f" in {self.demand.needed:,} pods" if self.demand.needed > 1 else ""
        domain = f" within one {self.demand.topology_key}" if self.demand.topology_key else ""
        nodes = "node" if free.shape[1] == 1 else f"{free.shape[1]:,} nodes"
        start = (
            f"It requests {text(self._total)}{pods}{domain}. "
            f"The {nodes} that it could use had {text(free.sum(axis=1))} {adjective}"
        )
        if too_little.any():
            return f"{start}."
        if is_short.any():
            return f"{start}, but at most {text(free.max(axis=1))} on one node."
        if self.demand.needed == 1:
            return f"{start}, but no node had enough of each."
        return f"{start}, but not in pieces that hold so many of its pods{domain}."

    def _rejection(self) -> Finding:
        """Name the filters that rejected the nodes on which the amounts suffice."""
        has_room = self.has_room
        indices = np.unique(self.evaluation.rejected_by[has_room])
        filters = [self._profile.filters[index] for index in indices[indices >= 0]]
        filters = [item for item in filters if not isinstance(item, plugins.NodeResourcesFit)]
        if filters and all(isinstance(item, DEVICE_FILTERS) for item in filters):
            return Finding(Cause.FRAGMENTED, "Some nodes had enough free GPU capacity, but on devices in partial use.")
        if filters:
            names = joined(item.name for item in filters)
            return Finding(Cause.CONSTRAINTS, f"{names} rejected the {counted(int(has_room.sum()), 'node')} with room.")
        if len(self._pods) == 1:
            prefilter = self.evaluation.prefilter
            detail = "" if prefilter is None else f"{prefilter.plugin} rejected it: {prefilter.message}."
            return Finding(Cause.CONSTRAINTS, detail)
        cause = Cause.FRAGMENTED if self._state.plain(self.demand.pods).all() else Cause.CONSTRAINTS
        return Finding(
            cause, f"Enough was free in total, but fewer than {self.demand.needed:,} of its pods fit at once."
        )


def amount_text(resource: str, amount: int) -> str:
    """Format an amount with the name of its resource."""
    text = "0 cores" if resource == CPU and not amount else format_amount(resource, amount)
    return text if text.endswith(("core", "cores")) else f"{text} {resource}"


def listed(names: Iterable[str]) -> str:
    """Join the first few of one or more names, and count the others."""
    items = list(names)
    rest = len(items) - _NAMES_LISTED
    return joined([*items[:_NAMES_LISTED], f"{rest:,} more"] if rest > 1 else items)
