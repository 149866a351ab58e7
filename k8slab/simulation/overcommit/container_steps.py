"""When the containers of a run ran, and their requests, limits and demand as step functions.

A "container" here is one uninterrupted run of a whole pod on a node: a restart or a new binding begins another. It is
identified by an index into the arrays of `Containers`. The real containers inside a pod matter only for their own
limits. Demand is what a pod wants to use, and a pod serves while it is ready and not terminating.
"""

from functools import cached_property
from typing import Any, Final, NamedTuple

import numpy as np
import numpy.typing as npt

from k8slab.domain.arrays import Floats, Ints, Mask
from k8slab.domain.cluster.resources import CPU, MEMORY
from k8slab.policies.selection.classes import RowsByCode
from k8slab.simulation.overcommit.container_shares import Moments
from k8slab.simulation.overcommit.delivered import weighing_requests
from k8slab.simulation.overcommit.limits import PodLimits
from k8slab.simulation.runtime.history import Resizes
from k8slab.simulation.workloads.availability import PodIntervals
from k8slab.simulation.workloads.recorded_load import RecordedLoad
from k8slab.units import duration_ns
lazy from k8slab.simulation.runtime.settings import RunInputs
lazy from k8slab.simulation.runtime.world import World
lazy from k8slab.simulation.workloads.usage import Load

# A load that follows a cosine is evaluated in steps: this many per period, but at most this many per run.
_STEPS_PER_PERIOD: Final = 1440
_STEPS_PER_RUN: Final = 20_000
# The number of pods whose demand is split among their containers at once, which bounds the memory.
_SPLIT_AT_ONCE: Final = 200
# The default number of containers in a batch of `by_whole_nodes`.
BATCH_SIZE: Final = 2000


class Steps(NamedTuple):
    """K steps of one step function per container, sorted by container and time.

    container : int64[K]    the index of the container
    at_ns     : int64[K]    when the step begins. A container's first step begins when the container starts
    amount    : float64[K]  the value until the container's next step, or until its end
    """

    container: Ints
    at_ns: Ints
    amount: Floats

    def ends_ns(self, container_end_ns: Ints) -> Ints:
        """Return int64[K]: when each step ends."""
        # A step ends when the next begins, unless it is the last step of its container.
        is_last = np.diff(self.container, append=-1) != 0
        return np.where(is_last, container_end_ns[self.container], np.roll(self.at_ns, -1))

    def integrals(self, container_end_ns: Ints) -> Floats:
        """Return float64[C]: the integral for each container, in amount * ns."""
        areas = self.amount * (self.ends_ns(container_end_ns) - self.at_ns)
        return np.bincount(self.container, areas, len(container_end_ns)).astype(np.float64)

    def at(self, container: Ints, at_ns: Ints) -> Floats:
        """Return the amounts of containers at times at which they run."""
        return np.asarray(self.amount[latest_before(self.container, self.at_ns, container, at_ns)])

    def capped(self, limits: Steps) -> Steps:
        """Return the smaller of the two functions."""
        if len(limits.container) == len(np.unique(limits.container)):  # No limit changes.
            limit = limits.amount[limits.container.searchsorted(self.container)]
            return self._replace(amount=np.minimum(self.amount, limit))
        container, at_ns, _ = merged([self, limits])
        return Steps(container, at_ns, np.minimum(self.at(container, at_ns), limits.at(container, at_ns)))


def merged(parts: list[Steps]) -> Steps:
    """Return all steps, sorted by container and time. At equal times, the steps of later parts come later."""
    container, at_ns, amount = (np.concatenate(column) for column in zip(*parts, strict=True))
    order = np.lexsort((at_ns, container))
    return Steps(container[order], at_ns[order], amount[order])


def latest_before(keys: Ints, times_ns: Ints, key: Ints, at_ns: Ints) -> Ints:
    """Return the index of the last entry that is not after each (key, time), or -1.

    The entries, `keys` and `times_ns`, are sorted by key and then by time.
    """
    # Sort the entries and the queries together. The entries are listed first, so they come first in a tie.
    order = np.lexsort((np.append(times_ns, at_ns), np.append(keys, key)))
    is_query = order >= len(keys)
    entries_so_far = np.cumsum(~is_query)
    query_index = order[is_query] - len(keys)
    found = np.empty(len(key), dtype=np.int64)
    found[query_index] = entries_so_far[is_query] - 1
    return found


class _LoadShares(NamedTuple):
    """The CPU demand of each serving pod, in L steps for one workload after the other.

    at_ns, amount : [L]       when each step begins, and the demand. They cover all containers
    first, stop   : int64[K]  the steps from `first` up to `stop` overlap each step of `Containers._serving`
    """

    at_ns: Ints
    amount: Floats
    first: Ints
    stop: Ints


class Activity(NamedTuple):
    """When pods ran, were ready and served, and how they were resized."""

    runs: PodIntervals
    ready: PodIntervals
    serving: PodIntervals
    resizes: Resizes


def pod_limits(world: World, inputs: RunInputs) -> dict[str, PodLimits]:
    """Return the limits of CPU and of memory."""
    parts = None if world.delivered is None else world.delivered.containers
    return {name: PodLimits(world, inputs, name, parts) for name in (CPU, MEMORY)}


class Containers:
    """The C uninterrupted runs of containers, cut to the time from the first of `edges_ns` to the last.

    edges_ns : the times, besides its own steps, at which a load that follows a cosine is evaluated again
    run_ns   : the length of the whole run, which bounds the number of those steps

    The attributes `pod`, `node`, `start_ns` and `end_ns` are int64[C], sorted by pod and time.

    The methods take `chosen`, ascending indices into the runs, and return the steps of these runs.
    """

    def __init__(
        self, world: World, activity: Activity, limits: dict[str, PodLimits], edges_ns: Ints, run_ns: int
    ) -> None:
        self._world = world
        self._activity = activity
        self._limits = limits
        self._edges_ns = edges_ns
        self._run_ns = run_ns
        self._span_ns = edges_ns.item(0), edges_ns.item(-1)
        self.pod, self.node, self.start_ns, self.end_ns = activity.runs.within(*self._span_ns)
        # The starts before the cut, for usage that follows the age of a container.
        self._started_ns = activity.runs.start_ns[activity.runs.overlap(*self._span_ns)]
        # The real containers inside the pods. They are known only if the run enforces limits.
        self._parts = None if world.delivered is None else world.delivered.containers
        # By resource, bool[C]: whether a real container may exceed its own limit. `limits` fills this on first use.
        self._may_exceed: dict[str, Mask] = {}

    def by_whole_nodes(self, chosen_nodes: Mask, batch_size: int = BATCH_SIZE) -> list[Ints]:
        """Split the containers on some nodes, bool[N], into batches of whole nodes, to bound the memory of steps."""
        on_chosen = np.flatnonzero(chosen_nodes[self.node])
        counts = np.bincount(self.node[on_chosen], minlength=len(chosen_nodes))
        # The running count of containers gives each node a batch number, and each container gets that of its node.
        batch_of_node = np.cumsum(counts) // batch_size
        batch = batch_of_node[self.node[on_chosen]]
        order = batch.argsort(kind="stable")
        if not len(order):
            return []
        batch_starts = np.flatnonzero(np.diff(batch[order])) + 1
        return np.split(on_chosen[order], batch_starts)

    def requests(self, chosen: Ints, resource: str) -> Steps:
        """Return the requests, which a vertical autoscaler may have changed in place."""
        state = self._world.state
        column = state.schema.index(resource)
        last_request = state.pod_request[:, column]
        resizes = self._activity.resizes
        pods = self.pod[chosen]
        start_ns = self.start_ns[chosen]
        if column not in resizes.growth or not len(resizes.at_ns):
            return Steps(chosen, start_ns, last_request[pods].astype(np.float64))
        by_pod = _requests_over_time(pods, last_request, resizes, column)

        # A container has a step at its start, and one at each resize while it runs.
        resized = self._running_at(resizes.pod_rows, resizes.at_ns)
        is_chosen = np.isin(resized, chosen)
        container = np.append(chosen, resized[is_chosen])
        at_ns = np.append(start_ns, resizes.at_ns[is_chosen])
        return merged([Steps(container, at_ns, by_pod.at(self.pod[container], at_ns))])

    def weighing_requests(self, chosen: Ints) -> Steps:
        """Return the CPU requests in the form that `share_cpu` takes, which marks the BestEffort pods."""
        requests = self.requests(chosen, CPU)
        pods = self.pod[requests.container]
        return requests._replace(
            amount=weighing_requests(self._world.state, pods, requests.amount, self._limits.values())
        )

    def limits(self, chosen: Ints, resource: str) -> Steps:
        """Return the limits of CPU or memory, which are infinite if there are none.

        A real container inside a pod can reach its own limit before the pod does. The limit is then lowered to what the
        pod's containers can use together.
        """
        requests = self.requests(chosen, resource)
        pods = self.pod[requests.container]
        limits = requests._replace(amount=self._limits[resource].of(pods, requests.amount, requests.at_ns))
        if self._parts is None or not self._parts.may_exceed(self.pod[chosen], resource).any():
            return limits
        if resource not in self._may_exceed:
            self._may_exceed[resource] = self.peak_demand(resource) > self._parts.safe_demand(self.pod, resource)
        # Compute those lower limits only where they can occur, and keep the pod's limit for the others.
        may_exceed = self._may_exceed[resource]
        lowered = chosen[may_exceed[chosen]]
        is_other = ~np.isin(limits.container, lowered)
        parts = [Steps(limits.container[is_other], limits.at_ns[is_other], limits.amount[is_other])]
        for start in range(0, len(lowered), _SPLIT_AT_ONCE):
            parts.append(self._held_limits(lowered[start : start + _SPLIT_AT_ONCE], resource, limits))
        return merged(parts)

    def _held_limits(self, chosen: Ints, resource: str, pod_limits: Steps) -> Steps:
        """Return the limits of pods in which a single container may exceed its own limit."""
        assert self._parts is not None
        demand = self.demand(chosen, resource)
        requests = self.requests(chosen, resource)
        # The limit can change whenever the demand or the request does.
        container, at_ns, _ = merged([demand, requests])
        wanted = demand.at(container, at_ns)
        requested = requests.at(container, at_ns).astype(np.int64)
        started_ns = self._started_ns[container]
        if (series := self._world.usage.series) is not None:
            started_ns = series.container_starts_ns(self.pod[container], started_ns)
        moments = Moments(self.pod[container], at_ns, started_ns, requested)
        # The demand above the real containers' own limits, which the pod cannot use.
        excess = self._parts.excess(moments, resource, wanted).sum(axis=1)
        limits = np.minimum(pod_limits.at(container, at_ns), np.where(excess > 0, wanted - excess, np.inf))
        # Keep the first step of each container, and the steps that change the limit.
        changes = (np.diff(container, prepend=-1) != 0) | (limits != np.roll(limits, 1))
        return Steps(container[changes], at_ns[changes], limits[changes])

    def serving(self, chosen: Ints) -> Steps:
        """Return 1 while a container is ready and not terminating, and otherwise 0."""
        rows = self._serving_rows(chosen)
        return Steps._make(column[rows] for column in self._serving)

    def demand(self, chosen: Ints, resource: str) -> Steps:
        """Return what the containers want, including their shares of their workloads' loads."""
        has_load = self._has_load[chosen] & (resource == CPU)
        own = self._own_demand(chosen[~has_load], resource)
        if not has_load.any():
            return own
        # Each part is sorted, and has its own containers.
        shared = self._share_of_load(chosen[has_load])
        positions = shared.container.searchsorted(own.container)
        return Steps(*(np.insert(column, positions, added) for column, added in zip(shared, own, strict=True)))

    def peak_demand(self, resource: str, *, while_serving: bool = False) -> Floats:
        """Return float64[C]: a bound on the demand of each container, at a fraction of the cost of `demand`.

        By default, it includes the load per ready pod at the times when the container itself did not serve.
        """
        peak = self._world.usage.peak(self.pod, self._world.state.schema.index(resource))
        if resource != CPU or not self._has_load.any():
            return peak
        shares = self._load_shares
        is_counted = (shares.stop > shares.first) & ((self._serving.amount > 0) | (not while_serving))
        rows = np.flatnonzero(is_counted)
        # Every second result of `reduceat` is the gap between two ranges. Sorting the ranges keeps those gaps short.
        rows = rows[shares.first[rows].argsort()]
        bounds = np.column_stack([shares.first[rows], shares.stop[rows]]).ravel()
        highest = np.maximum.reduceat(np.append(shares.amount, 0), bounds)[::2]
        peak[self._has_load] = 0
        np.maximum.at(peak, self._serving.container[rows], highest)
        return peak

    def total_demand(self, resource: str, start_ns: int = 0) -> float:
        """Return the demand of all containers together from a time on, in amount * ns."""
        batches = self.by_whole_nodes(np.ones(self._world.state.node_count, dtype=np.bool_))
        total = 0.0
        for steps in (self.demand(chosen, resource) for chosen in batches):
            lengths_ns = steps.ends_ns(self.end_ns).clip(min=start_ns) - steps.at_ns.clip(min=start_ns)
            total += float((steps.amount * lengths_ns.astype(np.float64)).sum())
        return total

    def _own_demand(self, chosen: Ints, resource: str) -> Steps:
        """Return the demand of containers that do not share a workload's load."""
        world = self._world
        runs = self.pod[chosen].astype(np.int64), self.start_ns[chosen], self.end_ns[chosen]
        steps = world.usage.steps(*runs, world.state.schema.index(resource), self._started_ns[chosen])
        return Steps(chosen[steps.index], steps.at_ns, steps.amount)

    def _serving_rows(self, chosen: Ints) -> Ints:
        """Return the positions of the containers' steps in `_serving`."""
        first = self._serving.container.searchsorted(chosen)
        counts = self._serving.container.searchsorted(chosen, side="right") - first
        return np.repeat(first, counts) + positions_in_groups(counts)

    def _share_of_load(self, chosen: Ints) -> Steps:
        """Return the CPU demand of containers with a load: their share of it while they serve, and else 0."""
        share = self._load_shares
        serving = self.serving(chosen)
        rows = self._serving_rows(chosen)
        first = share.first[rows]
        stop = share.stop[rows]
        # A step in which the container serves is replaced with those steps of the load. Any other step stays one step.
        # For each resulting step, `step` is its step of serving, and `sample` is its step of the load.
        counts = np.where(serving.amount > 0, np.maximum(stop - first, 1), 1)
        step = np.repeat(np.arange(len(counts)), counts)
        sample = first[step] + positions_in_groups(counts)
        at_ns = np.maximum(share.at_ns[sample], serving.at_ns[step])
        return Steps(serving.container[step], at_ns, share.amount[sample] * serving.amount[step])

    def _running_at(self, pod_rows: Ints, at_ns: Ints) -> Ints:
        """Return the container that each pod ran at a time, or -1."""
        found = latest_before(self.pod, self.start_ns, pod_rows, at_ns)
        if not len(self.pod):
            return found
        return np.where((self.pod[found] == pod_rows) & (at_ns < self.end_ns[found]), found, -1)

    @cached_property
    def follows_calls(self) -> Mask:
        """bool[C]: whether each container belongs to a service of a call graph."""
        return self._world.usage.follows_calls(self.pod)

    @cached_property
    def _has_load(self) -> Mask:
        """bool[C]: whether each container shares the load of a workload."""
        return np.isin(self._world.state.pod_owner[self.pod], list(self._world.usage.loads_by_owner))

    @cached_property
    def _serving(self) -> Steps:
        """The result of `serving` for all containers."""
        intervals = self._activity.serving.within(*self._span_ns)
        container = self._running_at(intervals.pod_rows, intervals.start_ns)
        runs = np.flatnonzero(container >= 0)
        ends_early = runs[intervals.end_ns[runs] < self.end_ns[container[runs]]]
        # A step to 0 at each container's start and at each end of serving, and a step to 1 at each start of serving.
        # The steps to 1 come last, so that they win at equal times.
        return merged(
            [
                Steps(np.arange(len(self.pod)), self.start_ns, np.zeros(len(self.pod))),
                Steps(container[ends_early], intervals.end_ns[ends_early], np.zeros(len(ends_early))),
                Steps(container[runs], intervals.start_ns[runs], np.ones(len(runs))),
            ]
        )

    @cached_property
    def _load_shares(self) -> _LoadShares:
        """The load per ready pod of the workloads that have one.

        As during the run, a pod on a failed machine takes a share until it is marked as not ready.
        """
        world = self._world
        ready = self._activity.ready
        serving = self._serving
        serving_ends_ns = serving.ends_ns(self.end_ns)
        ready_of = RowsByCode(world.state.pod_owner[ready.pod_rows], len(world.workloads.names))
        serving_of = RowsByCode(world.state.pod_owner[self.pod[serving.container]], len(world.workloads.names))
        first, stop = np.zeros((2, len(serving.at_ns)), dtype=np.int64)
        times_ns = []
        amounts = []
        offset = 0
        for owner in np.unique(world.state.pod_owner[self.pod[self._has_load]]).tolist():
            load = world.usage.loads_by_owner[owner]
            starts_ns = np.sort(ready.start_ns[ready_of[owner]])
            ends_ns = np.sort(ready.end_ns[ready_of[owner]])
            at_ns = np.unique(np.concatenate([self._edges_ns[:1], starts_ns, ends_ns, self._load_changes(load)]))
            # The ready pods at each time are those that have started, minus those that have ended.
            replicas = starts_ns.searchsorted(at_ns, side="right") - ends_ns.searchsorted(at_ns, side="right")
            middle_ns = at_ns + np.diff(at_ns, append=at_ns[-1]) // 2
            times_ns.append(at_ns)
            amounts.append(load.at(middle_ns) / np.maximum(replicas, 1))
            own = serving_of[owner]
            first[own] = offset + at_ns.searchsorted(serving.at_ns[own], side="right") - 1
            stop[own] = offset + at_ns.searchsorted(serving_ends_ns[own])
            offset += len(at_ns)
        return _LoadShares(np.concatenate(times_ns), np.concatenate(amounts), first, stop)

    def _load_changes(self, load: Load | RecordedLoad) -> Ints:
        """Return the times at which to evaluate a load."""
        from_ns, to_ns = self._span_ns
        if isinstance(load, RecordedLoad):
            return np.append(load.times_ns[slice(*load.times_ns.searchsorted([from_ns, to_ns]))], to_ns)
        if not load.varies:
            return np.zeros(1, dtype=np.int64)
        step_ns = max(duration_ns(load.period) // _STEPS_PER_PERIOD, self._run_ns // _STEPS_PER_RUN, 1)
        return np.append(np.arange(from_ns - from_ns % step_ns, to_ns, step_ns), self._edges_ns)


def _requests_over_time(pods: Ints, last_request: Ints, resizes: Resizes, column: int) -> Steps:
    """Rebuild some pods' requests for one resource from the last values. The steps' `container` holds pod rows."""
    pods = np.union1d(pods, resizes.pod_rows)
    growth = resizes.growth[column]
    first_request = last_request[pods] - np.bincount(pods.searchsorted(resizes.pod_rows), growth, len(pods))
    initial = Steps(pods, np.zeros(len(pods), dtype=np.int64), first_request.astype(np.float64))
    resized = Steps(resizes.pod_rows, resizes.at_ns, growth.astype(np.float64))
    changes = merged([initial, resized])
    return changes._replace(amount=sums_by_group(changes.container, changes.amount))


def positions_in_groups(counts: Ints) -> Ints:
    """Return 0 to count - 1 for each count, concatenated. The counts [2, 3] give [0, 1, 0, 1, 2]."""
    return np.asarray(np.arange(counts.sum()) - np.repeat(np.cumsum(counts) - counts, counts))


def sums_by_group(group: Ints, values: npt.NDArray[Any]) -> npt.NDArray[Any]:
    """Return the running sums of the values, starting again in each group. `group` is sorted."""
    sums = np.cumsum(values)
    # Subtract the sum of all values before the first of each group.
    return np.asarray(sums - (sums - values)[group.searchsorted(group)])
