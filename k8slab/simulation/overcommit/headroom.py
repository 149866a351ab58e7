"""Know at little cost whether every pod is sure to get what it wants.

Sharing a node's CPU and checking its memory take NumPy calls at each event, and rule out the compiled loops. Most runs
need neither, most of the time. `Headroom` follows the journal, and keeps for each node its physical amounts less the
peak demand of its pods. While no node is "tight", usage is simply demand. The compiled loops then keep a copy of the
headroom, and stop before a step that makes a node tight.

The peak of a load is taken over a window of time. It is the longest of `_WINDOWS_NS` in which no node is tight.
"""

from collections.abc import Collection
from typing import Final

import numpy as np

from k8slab import kernels
from k8slab.application.runtime.calendar import Rank
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.cluster.columns import NEVER, Codes32
from k8slab.domain.cluster.resources import CPU, MEMORY
from k8slab.domain.instants import SECOND_NS
from k8slab.kernels.runtime.fast_forward_columns import NO_HEADROOM, NO_SUCCESSORS, HeadroomColumns
from k8slab.simulation.overcommit.delivered import DeliveredUsage, capacity_for_pods
from k8slab.simulation.pod_autoscaling.metrics import RESOLUTION_NS
from k8slab.simulation.workloads.specs import Job
from k8slab.simulation.workloads.usage import differs_by_pod
from k8slab.state import EVENT_TYPES
from k8slab.state.tables import Column, Rows2D
lazy from k8slab.simulation.runtime.world import World

# The position of each resource. Its two columns of headroom begin at twice this number.
_AXES: Final = {CPU: 0, MEMORY: 1}
_WINDOWS_NS: Final = (NEVER, 3600 * SECOND_NS, 300 * SECOND_NS, RESOLUTION_NS)
_UNLIMITED: Final = 2**62
_POD_UPDATED: Final = EVENT_TYPES.index("POD_UPDATED")
_NODE_UPDATED: Final = EVENT_TYPES.index("NODE_UPDATED")


class Headroom:
    """The headroom of a run's nodes. As a controller, it ends fast-forward intervals with the window of the loads.

    has_drawn_jobs : whether the pods of a Job can differ in usage, so that their charges are not known in advance
    tight_count : changes when a resource becomes tight or calm. It wakes an autoscaler that skips its syncs
    """

    name = "headroom"
    rank: int = Rank.FAULTS
    watches_nodes = False

    def __init__(self, world: World, delivered: DeliveredUsage, resources: Collection[str], *, tracks: bool) -> None:
        """Follow some resources. Pods get all that they want of any other.

        With `tracks`, find out whether a node is ever tight, so that the analysis can skip the model otherwise.
        """
        self._world = world
        self._state = world.state
        self._delivered = delivered
        jobs = (part for part in world.workload_parts if isinstance(part, Job))
        self.has_drawn_jobs = world.usage.series is not None or any(differs_by_pod(job.usage) for job in jobs)
        self.tight_count = 0
        self._tracks = tracks
        self._resources: list[str] = []
        # By resource: whether a node is tight now, and whether one is known never to have been tight for any time.
        self._is_tight = [False, False]
        self._was_never_tight = [False, False]
        # By resource: whether something relies on the headroom, and whether that must see each event on tight nodes.
        self._has_readers = [False, False]
        self._has_enforcers = [False, False]
        self._updated_ns = 0
        # The end of the window of the loads, and by length of a window, its end and the peak of each load in it.
        self._window_end_ns = NEVER
        self._load_peaks: dict[int, tuple[int, Ints]] = {}
        self.follow(resources)

    def follow(self, resources: Collection[str]) -> None:
        """Also follow these resources from now on."""
        added = [resource for resource in resources if resource not in self._resources]
        if not added:
            return
        self._resources += added
        for resource in added:
            self._was_never_tight[_AXES[resource]] = self._tracks
        # The arrays of `kernels.overcommit.headroom.follow_pods` and `charge_loads`.
        self._free = self._capacity = np.zeros((0, 4), dtype=np.int64)
        self._short = np.zeros(2, dtype=np.int64)
        self._charges = Rows2D(4)
        self._charged = Column(np.int64, fill=-1)
        self._allowed = Column(np.int64)
        # The version of the state at the last update. The first update reads all pods.
        self._seen = -1

    def add_enforcer(self, resource: str) -> None:
        """Register a controller that needs single steps while a node is tight in a resource."""
        self._has_readers[_AXES[resource]] = self._has_enforcers[_AXES[resource]] = True

    def is_tight(self, resource: str) -> bool:
        """Return whether some pod may get less of a resource than it wants, from the last scrape on."""
        self._update()
        return self._is_tight[_AXES[resource]]

    def tight_nodes(self, resource: str, node_rows: Ints | slice = slice(None)) -> Mask:
        """Return which of these nodes are tight in a resource."""
        self._update()
        first = 2 * _AXES[resource]
        return np.asarray((self._free[node_rows, first : first + 2] < 0).any(axis=1))

    def cpu_capacity(self) -> Ints:
        """Return int64[N]: `capacity_for_pods` of the CPU."""
        self._update()
        return self._capacity[:, 2 * _AXES[CPU]]

    def calm_until_ns(self) -> int:
        """Return the time before which no node is tight, unless the state changes. It is 0 if one is tight now.

        The caller becomes a reader of both resources.
        """
        self._has_readers = [True, True]
        self._update()
        return 0 if True in self._is_tight else self._window_end_ns

    def is_calm_at(self, resource: str, at_ns: int) -> bool:
        """Return whether the present pods are known to get what they want of a resource at a time."""
        now_ns = self._world.clock.now()
        return not self.is_tight(resource) and now_ns - now_ns % RESOLUTION_NS <= at_ns < self._window_end_ns

    def may_have_withheld(self, resource: str) -> bool:
        """Return False if every pod has got all that it wanted of a resource so far."""
        return resource in self._resources and (self.is_tight(resource) or not self._was_never_tight[_AXES[resource]])

    def for_loop(self, like_created: Ints = NO_SUCCESSORS.end) -> HeadroomColumns:
        """Return the columns with which a compiled loop keeps the resources calm that something relies on.

        like_created : a pod of each template from which the loop may create pods
        """
        if not self._is_needed:
            return NO_HEADROOM
        self._update()
        free = self._free.copy()
        for axis in _AXES.values():
            if self._is_tight[axis] or not (self._has_readers[axis] or self._was_never_tight[axis]):
                free[:, 2 * axis : 2 * axis + 2] = _UNLIMITED
        charges = self._charges.view
        return HeadroomColumns(free, charges, charges[like_created].max(axis=0, initial=0))

    # -- Controller interface --------------------------------------------------------------

    @property
    def watches_pods(self) -> bool:
        if not getattr(self._world.calendar.fast_forwarder, "keeps_headroom", True):
            self._was_never_tight = [False, False]  # The loop's steps are unknown.
            return True in self._has_enforcers
        return any(self._has_enforcers[axis] and self.is_tight(resource) for resource, axis in _AXES.items())

    def next_ns(self, now_ns: int) -> int | None:
        if not self._is_needed:
            return None
        self._update()
        # While a node is tight, its readers ask for themselves.
        return None if self._window_end_ns == NEVER or self._is_tight[0] else self._window_end_ns

    def run_once(self, now_ns: int) -> None:
        """Do nothing, because `next_ns` has begun the next window."""

    @property
    def _is_needed(self) -> bool:
        return True in self._has_readers or True in self._was_never_tight

    # -- Following the state ---------------------------------------------------------------

    def _update(self) -> None:
        state = self._state
        now_ns = self._world.clock.now()
        if now_ns > self._updated_ns:
            # Within a time step, a node can be tight between two controllers. That harms no pod.
            self._updated_ns = now_ns
            if True in self._is_tight:
                self._was_never_tight = [
                    a and not b for a, b in zip(self._was_never_tight, self._is_tight, strict=True)
                ]
        renews_loads = now_ns >= self._window_end_ns
        if self._seen != state.version:
            renews_loads |= self._read_journal()
        elif not renews_loads:
            return
        if renews_loads:
            self._charge_loads(now_ns)
        is_tight = [count > 0 for count in self._short.tolist()]
        self.tight_count += is_tight != self._is_tight
        self._is_tight = is_tight

    def _read_journal(self) -> bool:
        """Follow the pods and nodes that have changed. Return whether the shares of loads may have changed."""
        state = self._state
        is_first = self._seen < 0
        record = state.record(state.version if is_first else self._seen)
        self._seen = state.version
        event_types = record.event_type.tobytes()
        if len(self._free) < state.node_count or _NODE_UPDATED in event_types:
            self._read_nodes()
        if (known := len(self._charged.view)) < state.pod_count:
            rows = np.arange(known, state.pod_count)
            self._charged.extend(len(rows))
            self._allowed.extend(len(rows))
            self._charges.extend(np.zeros((len(rows), 4), dtype=np.int64))
            self._read_pods(rows)
        if _POD_UPDATED in event_types:
            rows = np.unique(record.pod[record.event_type == _POD_UPDATED])
            self._follow(rows, np.full(state.pod_count, -1, dtype=np.int32))
            self._read_pods(rows)
        return self._follow(np.arange(state.pod_count) if is_first else record.pod, state.pod_node)

    def _follow(self, pod_rows: Ints, pod_node: Codes32) -> bool:
        ledger = self._charged.view, self._charges.view, self._free, self._short
        load_of = self._world.usage.load_columns()[-1]
        return bool(kernels.headroom.follow_pods(pod_rows, pod_node, self._state.pod_owner, load_of, *ledger))

    def _read_nodes(self) -> None:
        """Compute the headroom again from the nodes' amounts, and the charges of their pods."""
        state = self._state
        capacity = np.zeros((state.node_count, 4), dtype=np.int64)
        for resource, axis in _AXES.items():
            capacity[:, 2 * axis] = np.minimum(capacity_for_pods(state, state.schema.index(resource)), _UNLIMITED)
        if np.array_equal(capacity, self._capacity):  # Most updates of nodes only change a taint.
            return
        free = capacity.copy()
        free[: len(self._free)] += self._free - self._capacity
        self._capacity, self._free = capacity, free
        self._short[:] = (free < 0).reshape(-1, 2, 2).sum(axis=(0, 2))

    def _read_pods(self, rows: Ints) -> None:
        """Set the charges of pods that are charged to no node. `_charge_loads` replaces those of a load's pods."""
        delivered = self._delivered
        for resource in self._resources:
            limits = delivered.cpu_limits if resource == CPU else delivered.memory_limits
            peak = self._world.usage.peak(rows, self._state.schema.index(resource))
            allowed = np.minimum(limits.of(rows), delivered.containers.safe_demand(rows, resource))
            self._charges.view[rows, 2 * _AXES[resource]] = peak
            self._charges.view[rows, 2 * _AXES[resource] + 1] = peak > allowed
            if resource == CPU:
                self._allowed.view[rows] = np.minimum(allowed, _UNLIMITED)

    def _charge_loads(self, now_ns: int) -> None:
        """Charge the pods of loads with their peaks in the longest window in which no node is tight in CPU."""
        usage = self._world.usage
        scrape_ns = now_ns - now_ns % RESOLUTION_NS
        members = self._world.workloads.members()
        times = self._state.pod_ready_ns, usage.terminating_ns(), scrape_ns
        ledger = self._allowed.view, self._charged.view, self._charges.view, self._free, self._short
        for window_ns in _WINDOWS_NS:
            self._window_end_ns, peaks = self._peaks_in(window_ns, scrape_ns)
            scratch = np.empty((3, len(peaks)), dtype=np.int64)
            kernels.headroom.share_peaks(peaks, *members, *times, scratch)
            kernels.headroom.charge_loads(scratch[2], *members, *ledger)
            if not self._short[0]:
                return

    def _peaks_in(self, window_ns: int, at_ns: int) -> tuple[int, Ints]:
        """Return the end of the window of this length that holds a time, and the peak of each load in it."""
        columns = self._world.usage.load_columns()
        end_ns, peaks = self._load_peaks.get(window_ns, (0, columns[-1]))
        if at_ns >= end_ns or len(peaks) != len(columns[-1]):
            start_ns = at_ns - at_ns % window_ns
            end_ns = start_ns + window_ns
            peaks = np.empty(len(columns[-1]), dtype=np.int64)
            # The scrape at the start of the window may still show the value of just before.
            kernels.headroom.load_peaks(*columns, max(start_ns - 1, 0), end_ns, peaks)
            self._load_peaks[window_ns] = end_ns, peaks
        return end_ns, peaks
