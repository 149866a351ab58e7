"""Why a pod or a gang did not fit the nodes.

The backlog is the pods that wait for the same nodes. An obstacle is the main cause only if its removal would clear the
backlog. Otherwise the main cause is a full cluster, and the obstacle is the second cause.

A node matches if it passes the filters for taints and labels, has room if its free amounts suffice, and is unavailable
if it is down, cordoned or being removed. `Obstacles.find` asks, in order:

1. Could the matching nodes hold the pods if they were empty? (`_missing_nodes`)
2. What stops the pods on the available nodes? (`_on_available_nodes`)
3. Is a current or an earlier outage the real cause of that? (`_outage` and `_past_outage`)
"""

from contextlib import suppress
from functools import cached_property
from typing import Final, NamedTuple

import numpy as np

from k8slab.analysis.explain.backlog import Backlog
from k8slab.analysis.explain.causes import Cause, Finding
from k8slab.analysis.explain.fit import Fit
from k8slab.analysis.explain.packing import can_pack, can_share_devices
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.cluster.devices import SLICING_LABEL, device_requests
from k8slab.errors import PluginError
from k8slab.state.past import NotRecorded
from k8slab.units import counted, format_duration, joined, listed
lazy from k8slab.analysis.explain.diagnosis import Diagnosis

# A past outage is the cause while the capacity that it took would have done this share of the backlog's work.
_OUTAGE_SHARE: Final = 0.5
_LACKS_ROOM: Final = (Cause.FULL, Cause.FRAGMENTED, Cause.OVERTAKEN)


class _Restriction(NamedTuple):
    """An obstacle without which the pods would fit.

    finding : the obstacle
    nodes   : bool[N]  the nodes that the pods could use without the obstacle
    """

    finding: Finding
    nodes: Mask


class Obstacles:
    """The obstacles to one demand, at the time of the state.

    is_brief : leave the amounts out of details, which saves time if only the causes are counted
    """

    def __init__(self, diagnosis: Diagnosis, fit: Fit, *, is_brief: bool = False) -> None:
        self._is_brief = is_brief
        self._diagnosis = diagnosis
        self._state = diagnosis.state
        self._fit = fit
        # int64[R, N]: what each node would have free with only its DaemonSet pods.
        self._capacity = diagnosis.capacity()

    def find(self, recovered: Ints) -> Finding:
        """Say why the pods do not fit. `recovered` are the nodes whose change of state or taints ends the wait."""
        if missing := self._missing_nodes():
            return missing
        finding = self._on_available_nodes()
        return self._outage(finding, recovered) or self._past_outage(finding) or finding

    def unless_full(self, finding: Finding) -> Finding:
        """Return `finding` if the free capacity holds the backlog. Otherwise the main cause is a full cluster."""
        if self._backlog(self._fit.matching).fits_in(self._fit.free[:, self._fit.matching]):
            return finding
        return self._full("").along_with(finding)

    def _backlog(self, nodes: Mask) -> Backlog:
        if nodes is self._fit.matching:
            return self._own_backlog
        return self._new_backlog(nodes)

    def _new_backlog(self, nodes: Mask) -> Backlog:
        return self._diagnosis.backlogs.of(self._fit.demand.pods, self._fit.demand.needed, nodes, self._capacity)

    @cached_property
    def _own_backlog(self) -> Backlog:
        """The backlog of the matching nodes."""
        return self._new_backlog(self._fit.matching)

    @cached_property
    def _all_available(self) -> Fit:
        """The fit if no node were unavailable. It is `_fit` itself if none is."""
        return self._fit.variant(all_available=True) if len(self._fit.unavailable) else self._fit

    @cached_property
    def _anywhere(self) -> Fit:
        """The fit without the topology key. It is `_fit` itself if the pods have no such key."""
        fit = self._fit
        return fit.variant(demand=fit.demand._replace(topology_key="")) if fit.demand.topology_key else fit

    # -- nodes that could not hold the pods even if they were empty -------------------------

    def _missing_nodes(self) -> Finding | None:
        """Return a cause if the pods would not fit even on empty nodes."""
        if not self._fits_if_empty(self._all_available):
            return self._why_never_fits()
        has_unavailable = self._all_available is not self._fit
        if has_unavailable and not self._fits_if_empty(self._fit):
            return Finding(Cause.UNAVAILABLE, "The available nodes could not hold it, even if they were empty.")
        return None

    def _fits_if_empty(self, fit: Fit) -> bool:
        """Return whether the matching nodes would have room for the pods if they had only their DaemonSet pods."""
        return len(fit.domains_with_room(self._capacity)) > 0

    def _why_never_fits(self) -> Finding:
        """Say why the pods would not fit even if all nodes were available and empty."""
        key = self._fit.demand.topology_key
        if key and self._fits_if_empty(self._anywhere):
            return Finding(Cause.TOPOLOGY, f"No {key} that it could use would hold it, even if it were empty.", key)
        excluded = self._excluded_nodes()
        if self._all_available.matching.any():
            too_large = Finding(Cause.TOO_LARGE, self._all_available.shortage(self._capacity, "for pods"))
            return too_large if excluded is None else too_large.along_with(excluded.finding)
        if excluded is not None:
            return excluded.finding._replace(cause=Cause.NO_MATCHING_NODE)
        return Finding(Cause.NO_MATCHING_NODE, "" if self._state.node_alive.any() else "The cluster had no nodes.")

    # -- outages ------------------------------------------------------------------------------

    def _outage(self, finding: Finding, recovered: Ints) -> Finding | None:
        """Return the nodes that are down, cordoned or being removed as the cause, if they explain the wait."""
        available = self._all_available
        unavailable = self._fit.unavailable
        if not len(unavailable):
            return None
        noun = self._fit.demand.noun
        awaited = np.intersect1d(recovered, unavailable)
        if len(awaited):
            names = listed(map(self._state.node_name, awaited.tolist()))
            return Finding(
                Cause.UNAVAILABLE, f"{_lead(finding)} The {noun} started as soon as {names} became available."
            )
        if finding.cause is not Cause.CONSTRAINTS:
            # The unavailable nodes must clear the backlog, as far as its pods are small enough for them. Without this
            # test, one cordoned node would be blamed for every wait in an overloaded cluster.
            backlog = self._backlog(available.matching).up_to(available.free[:, unavailable].max(axis=1))
            if not backlog.fits_in(available.free[:, available.matching]):
                return None
        if not available.fits:
            return None
        return Finding(Cause.UNAVAILABLE, f"{_lead(finding)} The {noun} would have fit with the unavailable nodes.")

    def _past_outage(self, finding: Finding) -> Finding | None:
        """Return an outage as the cause if the backlog is mainly work that the unavailable nodes would have done."""
        outages = self._diagnosis.outages
        if finding.cause not in _LACKS_ROOM or not len(outages.node):
            return None
        nodes = self._all_available.matching
        backlog = self._backlog(nodes)
        start_ns = np.maximum(outages.start_ns, backlog.start_ns)
        end_ns = np.minimum(outages.end_ns, self._state.now_ns)
        # An outage counts if it overlaps the time of the backlog, and if its node could hold one of the pods.
        is_relevant = (end_ns > start_ns) & self._all_available.with_room(self._capacity)[outages.node]
        resource = self._fit.scarcest
        # The lost capacity times the length of the outages, which has the same unit as the backlog's work.
        down_nodes = outages.node[is_relevant]
        down_ns = (end_ns - start_ns)[is_relevant].astype(np.float64)
        lost = self._capacity[resource, down_nodes] @ down_ns
        if not is_relevant.any() or lost < _OUTAGE_SHARE * backlog.work[resource]:
            return None
        names = listed(map(self._state.node_name, np.unique(down_nodes).tolist()))
        span = f"{format_duration(start_ns[is_relevant].min())} and {format_duration(end_ns[is_relevant].max())}"
        return Finding(
            Cause.UNAVAILABLE,
            f"{_lead(finding)} The backlog had built up between {span}, with {names} down or cordoned.",
        )

    # -- the available nodes --------------------------------------------------------------------

    def _on_available_nodes(self) -> Finding:
        """Say why the pods do not fit the available nodes.

        The cases are, in order: nominated pods reserve the room; filters such as pod affinity reject every node; a
        restriction keeps the pods off nodes with room; or there is too little room.
        """
        fit = self._fit
        has_room = not len(fit.lacking) and bool(len(fit.domains_with_room(fit.free)))
        if has_room and (reserved := self._reservation()):
            return reserved
        if rejected := self._rejected_everywhere():
            lack = None if has_room else Finding(Cause.FULL, self._shortage(), self._resource)
            return rejected.along_with(lack)

        constraint = self._constraint() if has_room else None
        restriction = constraint or self._topology() or self._excluded_nodes()
        if restriction is None:
            return self._lack_of_room(has_room=has_room)
        return self._weigh(restriction, has_room=has_room)

    def _weigh(self, restriction: _Restriction, *, has_room: bool) -> Finding:
        """Make a restriction the main cause if its removal would clear the backlog, and else the second cause."""
        # Without the restriction, the pods would compete with all pods that wait for `restriction.nodes`.
        backlog = self._backlog(restriction.nodes)
        if not backlog.fits_in(self._fit.free[:, restriction.nodes]):
            shortage = "" if has_room else self._shortage()
            return self._full(shortage).along_with(restriction.finding)
        if restriction.finding.cause is Cause.EXCLUDED:
            return restriction.finding.along_with(self._lack_of_room(has_room=has_room))
        return restriction.finding

    def _reservation(self) -> Finding | None:
        nominated = self._fit.nominated
        if nominated is None or not self._fit.variant(with_nominated=False).fits:
            return None
        names = listed(nominated.pods.names.to_array())
        return Finding(
            Cause.RESERVATION, f"The {self._fit.demand.noun} would have fit without the nominated pods ({names})."
        )

    @cached_property
    def _rejections(self) -> dict[str, Mask]:
        """The nodes that each filter rejects for another reason than their amounts, taints and labels."""
        if not self._fit.has_constraints:
            return {}
        with suppress(NotRecorded, PluginError):
            fit = self._fit if self._fit.nominated is None else self._fit.variant(with_nominated=False)
            return fit.constraint_rejections()
        return {}

    def _rejecting(self, nodes: Mask) -> list[str]:
        """Return the filters that reject some of these nodes, if every node is rejected by some filter."""
        names = [name for name, rejected in self._rejections.items() if (rejected & nodes).any()]
        if not names:
            return []
        passing = nodes & ~self._rejected
        return [] if passing.any() else names

    @cached_property
    def _rejected(self) -> Mask:
        """bool[N]: the nodes that any filter of `_rejections` rejects."""
        return np.asarray(np.logical_or.reduce([np.zeros_like(self._fit.matching), *self._rejections.values()]))

    def _rejected_everywhere(self) -> Finding | None:
        """Return a finding if the filters reject every matching node that is large enough for one of the pods."""
        if not self._rejections:
            return None
        nodes = self._fit.with_room(self._capacity)
        names = self._rejecting(nodes)
        if not names:
            return None
        count = int(nodes.sum())
        which = "the only node" if count == 1 else f"all {count:,} nodes"
        return Finding(Cause.CONSTRAINTS, f"{joined(names)} rejected {which} that it could otherwise use.", names[0])

    def _constraint(self) -> _Restriction | None:
        """Name the filters that rejected the nodes on which the amounts suffice."""
        fit = self._fit
        names = [name for name, rejected in self._rejections.items() if (rejected & fit.has_room).any()]
        if names and (len(fit.demand.pods) > 1 or self._rejecting(fit.has_room)):
            count = int((fit.has_room & self._rejected).sum())
            detail = f"{joined(names)} rejected the {counted(count, 'node')} with room."
            return _Restriction(Finding(Cause.CONSTRAINTS, detail, names[0]), fit.matching)
        # The filters ran for one pod only. The pods of a gang with inter-pod constraints may also exclude each other.
        if len(fit.demand.pods) > 1 and not self._state.plain(fit.demand.pods).all():
            return _Restriction(Finding(Cause.CONSTRAINTS, self._pieces()), fit.matching)
        return None

    def _topology(self) -> _Restriction | None:
        """Name the topology key if the pods would fit without it."""
        fit = self._fit
        anywhere = self._anywhere
        if anywhere is fit or not anywhere.fits:
            return None
        detail = self._pieces() if len(fit.domains_with_room(fit.free)) else self._shortage()
        return _Restriction(Finding(Cause.TOPOLOGY, detail, fit.demand.topology_key), anywhere.matching)

    def _excluded_nodes(self) -> _Restriction | None:
        """Name the taints and selectors that kept the pods off available nodes that would hold them."""
        fit = self._fit
        filters = self._diagnosis.filters
        not_matching = filters.available() & ~fit.matching
        if not not_matching.any() or self._diagnosis.is_pinned(fit.demand.pods.item(0)):
            return None
        # These nodes have room, and only a taint or a selector keeps the pods off them.
        excluded = fit.with_room(fit.free, not_matching & ~self._rejected)
        nodes = fit.matching | excluded
        if not excluded.any() or not len(fit.domains_with_room(fit.free, nodes)):
            return None
        reasons = fit.exclusions(excluded)
        if not reasons:
            return None
        counts = ", ".join(f"{exclusion.nodes:,} {exclusion.reason}" for exclusion in reasons)
        detail = f"{counted(int(excluded.sum()), 'other node')} had room for it: {counts}."
        return _Restriction(Finding(Cause.EXCLUDED, detail, reasons[0].plugin, reasons[0].taint_key), nodes)

    # -- lack of room -------------------------------------------------------------------------

    @property
    def _resource(self) -> str:
        return self._state.schema.names[self._fit.scarcest]

    def _shortage(self) -> str:
        return "" if self._is_brief else self._fit.shortage(self._fit.free, "free")

    def _pieces(self) -> str:
        """Say why pods do not fit although the free amounts would suffice."""
        pods = self._fit.demand.pods
        if len(pods) == 1:
            uses_devices = device_requests(self._state.schema.names, self._state.pod_request[pods]).any()
            return "Some nodes had enough free GPU capacity, but on devices in partial use." if uses_devices else ""
        return f"Enough was free in total, but fewer than {self._fit.demand.needed:,} of its pods fit at once."

    def _full(self, shortage: str) -> Finding:
        """Return the finding for pods that have enough free capacity in total, but that no packing would hold."""
        others = len(self._own_backlog.pods) - self._own_backlog.own
        with_others = f" along with the {counted(others, 'other waiting pod')}" if others else ""
        return Finding(
            Cause.FULL, f"{shortage} No tighter packing would hold it{with_others}.".lstrip(), self._resource
        )

    def _lack_of_room(self, *, has_room: bool) -> Finding:
        """Decide among a full cluster, a fragmented cluster, and later arrivals that have overtaken the pods."""
        detail = self._pieces() if has_room else self._shortage()
        if len(self._anywhere.lacking):
            full = Finding(Cause.FULL, detail, self._resource)
        elif self._can_repack():
            return Finding(Cause.FRAGMENTED, detail, self._resource)
        else:
            full = self._full(detail)
        overtaken = self._overtaken()
        if overtaken is None:
            return full
        # Overtaking is the main cause only if the explained pod, which is first in the backlog, is also the oldest.
        # With older pods in the backlog, another order would mostly move the wait to other pods.
        arrived_ns = self._diagnosis.run.history.arrived_ns[self._own_backlog.pods]
        return overtaken.along_with(full) if arrived_ns[0] <= arrived_ns.min() else full.along_with(overtaken)

    def _can_repack(self) -> bool:
        """Return whether the matching nodes could hold their pods and the backlog."""
        state = self._state
        nodes = self._anywhere.matching
        backlog = self._backlog(nodes)
        if not backlog.fits_in(self._fit.free[:, nodes]):
            return False
        movable = state.pod_request[self._diagnosis.movable_pods(nodes)] * self._diagnosis.filters.is_checked
        requests = np.concatenate([movable, backlog.at_once()])
        if not can_pack(self._capacity[:, nodes], requests):
            return False
        if not self._diagnosis.filters.tracks_devices or state.node_label(SLICING_LABEL) is not None:
            return True
        devices = state.node_devices.capacity[nodes].ravel()
        return can_share_devices(devices[devices > 0], device_requests(state.schema.names, requests))

    @property
    def _can_starve(self) -> bool:
        """Whether the pods are a gang, and the queue gives each node that becomes free to any job that fits."""
        queue = self._diagnosis.run.simulation.queue
        return self._fit.demand.needed > 1 and queue.when_blocked == "skip" and queue.allocate is None

    def _fits_in_place_of(self, bound: Ints) -> bool:
        """Return whether the pods, and the older pods of the backlog, would fit without some bound pods."""
        state = self._state
        fit = self._fit
        free = fit.free.copy()
        np.add.at(free.T, state.pod_node[bound], state.pod_request[bound])
        arrived_ns = self._diagnosis.run.history.arrived_ns[self._own_backlog.pods]
        older = self._own_backlog.only(arrived_ns < arrived_ns[0])
        return len(fit.domains_with_room(free)) > 0 and older.fits_in(free[:, fit.matching])

    def _overtaken(self) -> Finding | None:
        """Name the later arrivals that were scheduled first, if the pods and all older pods fit in their place."""
        state = self._state
        fit = self._fit
        pod = fit.demand.pods.item(0)
        overtakers = self._diagnosis.overtakers(pod, fit.matching)
        # Even if the queue prefers no later job, smaller jobs can take each node before a whole gang fits.
        is_starved = not len(overtakers) and self._can_starve
        if is_starved:
            overtakers = self._diagnosis.later_arrivals(pod, fit.matching)
        if not len(overtakers) or not self._fits_in_place_of(overtakers):
            return None
        is_by_priority = (state.pod_priority[overtakers] > state.pod_priority[pod]).all()
        queue = self._diagnosis.run.simulation.queue.name
        if is_starved:
            how = f"fit sooner. Queue {queue} reserves no nodes for a waiting gang"
        elif is_by_priority:
            how = "had a higher priority"
        else:
            how = f"came first in the order of queue {queue}"
        names = listed(self._diagnosis.unit_names(overtakers))
        detail = f"The {self._fit.demand.noun} would have fit in place of {names}, which arrived later but {how}."
        return Finding(Cause.OVERTAKEN, detail, setting="priority" if is_by_priority else "queue")


def _lead(finding: Finding) -> str:
    """Describe the available nodes, as the start of the detail of an outage."""
    if finding.cause in (Cause.FULL, Cause.FRAGMENTED):
        return f"The available nodes were {finding.cause}. {finding.detail}"
    return finding.detail
