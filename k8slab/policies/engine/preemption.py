"""Preemption for the compiled paths. A kernel runs the dry runs, and the snapshot is updated only on demand.

The kernel handles preemptors that are limited only by resources. Pods with inter-pod constraints or host ports, and
policies with user-defined filters, fall back to the NumPy implementation.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Hashable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

import numpy as np
import numpy.typing as npt

from k8slab.domain.api_objects import DisruptionBudget
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.columns import PlacedPods, PodColumns, to_read
from k8slab.domain.devices import default_allocation, request_limits
from k8slab.domain.node_autoscaling.disruption_labels import TOLD_OF_PODS
from k8slab.domain.pod_spec import PLAIN
from k8slab.domain.resources import PODS, ResourceSchema
from k8slab.domain.selectors import selector_mask
from k8slab.policies import plugins
from k8slab.policies.engine.compiled import OF_OTHER_PODS, STATIC_FILTERS, Problem, allowed_nodes
from k8slab.policies.engine.stepwise import Run
from k8slab.policies.preemption import DefaultPreemption
from k8slab.policies.results import Eviction
from k8slab.policies.snapshot import Snapshot
from k8slab.policies.ties import draw01

if TYPE_CHECKING:
    from k8slab.kernels.scheduling.preemption import DeviceSearch, Guests, Known, Nodes, Work
    from k8slab.policies.policy import Policy

# Memory limit for cached dry runs. The oldest entries are evicted first.
KNOWN_BYTES: Final = int(os.environ.get("K8SLAB_PREEMPTION_BYTES", 2**27))
_KNOWN_BYTES_A_NODE: Final = 40
Codes32 = npt.NDArray[np.int32]


def may_preempt(run: Run) -> Mask:
    """Return bool[P]: the pods that may preempt others if they are unschedulable."""
    pods = run.snapshot.pods
    if run.policy.post_filter is None or not len(pods):
        return np.zeros(len(pods), dtype=np.bool_)
    willing = np.array([spec.may_preempt and not spec.gates for spec in (*pods.specs.values, PLAIN)])
    return np.asarray((pods.priority > run.lowest_priority) & willing[pods.specs.codes])


def most_dry_runs(run: Run) -> int:
    """Estimate the number of preemption dry runs if every pod is unschedulable."""
    rule, nodes = run.policy.post_filter, len(run.snapshot.nodes)
    if rule is None:
        return 0
    return int(may_preempt(run).sum()) * min(nodes, max(nodes * rule.candidate_percent // 100, rule.candidates))


def knows_rules(policy: Policy) -> bool:
    """Return whether the kernel implements a policy's preemption and its filters, apart from inter-pod ones."""
    kinds = [type(item) for item in policy.filters]
    known = {plugins.NodeResourcesFit, plugins.GpuDeviceFit, *STATIC_FILTERS, *OF_OTHER_PODS}
    if type(policy.post_filter) is not DefaultPreemption or plugins.NodeResourcesFit not in kinds or {*kinds} - known:
        return False
    # A node that fails the fit check is a preemption candidate regardless of any static filter that runs later.
    return {*kinds[kinds.index(plugins.NodeResourcesFit) :]}.isdisjoint(STATIC_FILTERS)


@dataclass(frozen=True)
class Change:
    """The result of one preemption: the node, the preemptor and the victims in eviction order."""

    node_row: int
    pod: int
    victims: list[Eviction]


class Preemptions:
    """Preempts for unschedulable pods as the stepwise path does, without running every plugin on every node.

    resource_only : returns whether only resources restrict a pod, given the current inter-pod counts

    The caller passes pods in order, and applies each result to its own arrays.
    """

    def __init__(self, run: Run, problem: Problem, alone: Callable[[int], bool] = lambda pod: True) -> None:
        from k8slab.kernels.scheduling import preemption

        self._run = run
        self._pods = run.snapshot.pods
        self._pod_class = problem.pod_class
        self._alone = alone
        self._before = len(run.snapshot.placed.pods)
        self._bound_row = _by_importance(run.snapshot.placed)
        self._bound_guest = np.argsort(self._bound_row)
        columns = run.snapshot.nodes
        self._nodes, self._guests = empty_nodes(columns.allocatable, columns.requested), _guests(run, self._bound_row)
        preemption.settle(run.snapshot.placed.node_rows[self._bound_row], self._nodes, self._guests)
        self._work = work_for(columns.requested.shape, len(self._guests.rows), columns.objects.budgets)
        self._searches = {
            profile: Searches(profile, columns.schema, len(columns))
            for profile in run.policy.profiles
            if knows_rules(profile)
        }
        promised = [bool(spec.nominated_to) for spec in (*self._pods.specs.values, PLAIN)]
        self._promised = np.array(promised)[self._pods.specs.codes]
        self._seen = 0  # pods before this index are already in the kernel's arrays
        if run.gpus is not None:
            bound = run.snapshot.devices.held_by(run.snapshot.bound, self._bound_row).amounts
            self._held = np.concatenate([bound, run.gpus.held])

    @property
    def requested(self) -> Ints:
        """int64[N, R]: the requested amounts of the nodes, as of the last call to `place`."""
        return self._nodes.requested

    def place(self, pod: int) -> Change | None:
        """Preempt for an unschedulable pod. Return None if it stays unschedulable."""
        already = len(self._run.evictions)
        if (gpus := self._run.gpus) is not None:
            self._held[self._before + self._seen : self._before + pod] = gpus.held[self._seen : pod]
            want = int(self._run.snapshot.devices.incoming.want[pod])
            self._work = self._work._replace(gpus=device_search(want, gpus.free, gpus.size, self._held))
        searches = self._searches.get(self._run.policy.for_pod(self._pods, pod))
        if searches is not None and not self._promised[pod] and self._alone(pod):
            found = self._search(pod, searches)
        else:
            found = self._ask_run(pod)
        self._seen = pod + 1
        if not found:
            return None
        victims = self._run.evictions[already:]
        if len(self._work.allowed):
            self._use_budgets(victims)
        node = int(self._run.chosen[pod])
        if gpus is not None:
            gpus.free[node] += self._held[[self._guest(victim) for victim in victims]].sum(axis=0)
            self._held[self._before + pod] = gpus.held[pod] = default_allocation(gpus.free[node], want)
            gpus.free[node] -= gpus.held[pod]
            gpus.limit[[node]] = request_limits(gpus.free[[node]], gpus.size[[node]])
        return Change(node, pod, victims)

    def _search(self, pod: int, searches: Searches) -> bool:
        """Select victims with the kernel, and record the evictions."""
        from k8slab.kernels.scheduling import preemption

        run, priority = self._run, int(self._pods.priority[pod])
        draw = draw01(run.seed, int(self._pods.rows[pod])) if run.ties == "random" else 0.0
        known = searches.known((int(self._pod_class[pod]), priority), lambda: run.snapshot, pod)
        node, victims = preemption.preempt(
            pod, self._seen, self._before, run.chosen, to_read(self._pods.requests[pod]), priority,
            searches.checked, searches.limit, draw, known, self._nodes, self._guests, self._work,
        )  # fmt: skip
        if node < 0:
            return False
        run.note(pod, node, [self._eviction(guest, node, pod) for guest in self._work.victims[:victims].tolist()])
        return True

    def _eviction(self, guest: int, node: int, by: int) -> Eviction:
        bound = guest < self._before
        return Eviction(int(self._bound_row[guest]) if bound else guest - self._before, bound, node, by)

    def _guest(self, eviction: Eviction) -> int:
        return int(self._bound_guest[eviction.row]) if eviction.bound else self._before + eviction.row

    def _use_budgets(self, victims: list[Eviction]) -> None:
        """Charge the victims to their disruption budgets, and invalidate dry runs that a short budget affects."""
        snapshot, guests, work = self._run.snapshot, self._guests, self._work
        for victim in victims:
            crowd, guest = snapshot.bound if victim.bound else snapshot.incoming, self._guest(victim)
            if crowd.pods.leaving[victim.row]:
                continue
            for budget in guests.budgets[guests.protected[guest] : guests.protected[guest + 1]].tolist():
                work.allowed[budget] -= 1
                work.left[budget] = work.allowed[budget]
                if 0 <= work.allowed[budget] < work.most[budget]:
                    self._nodes.version[self._nodes_of(budget)] += 1

    def _nodes_of(self, budget: int) -> Ints:
        """Return the nodes of a budget's pods, possibly including pods that were evicted."""
        protected = np.searchsorted(self._guests.protected, np.flatnonzero(self._guests.budgets == budget), "right") - 1
        bound, pods = protected[protected < self._before], protected[protected >= self._before] - self._before
        chosen = self._run.chosen[pods]
        return np.concatenate([self._run.snapshot.placed.node_rows[self._bound_row[bound]], chosen[chosen >= 0]])

    def _ask_run(self, pod: int) -> bool:
        """Select victims with the NumPy implementation, and apply the result to the kernel's arrays."""
        from k8slab.kernels.scheduling import preemption

        run, before, already = self._run, self._before, len(self._run.evictions)
        preemption.arrive(before, (self._seen, pod), run.chosen, self._nodes, self._guests)
        run.catch_up(pod)
        run.place(pod)
        if run.chosen[pod] < 0:
            return False
        victims = run.evictions[already:]
        for place, victim in enumerate(victims):
            self._work.victims[place] = self._guest(victim)
        node = int(run.chosen[pod])
        preemption.replace_victims(before + pod, node, len(victims), self._nodes, self._guests, self._work)
        return True


class Searches:
    """The parameters of victim searches, and their cached dry runs by preemptor key.

    The cache assumes that static node attributes do not change.

    checked : bool[R]  the resources that the fit check covers
    limit   : the candidate limit; see `kernels.scheduling.preemption.find_victims`
    """

    def __init__(self, policy: Policy, schema: ResourceSchema, nodes: int) -> None:
        rule = policy.post_filter
        assert rule is not None, "expected a policy with a post_filter"
        fit = next(item for item in policy.filters if isinstance(item, plugins.NodeResourcesFit))
        self.checked = np.array([not fit.ignores(name) for name in schema.names], dtype=np.bool_)
        self.limit = (int(rule.candidate_percent), int(rule.candidates))
        self._policy = policy
        self._counted = np.array([name != PODS for name in schema.names], dtype=np.bool_)
        self._nodes = nodes
        self._found: dict[Hashable, Known] = {}
        self._most = max(1, KNOWN_BYTES // (_KNOWN_BYTES_A_NODE * max(nodes, 1)))

    def known(self, key: Hashable, snapshot: Callable[[], Snapshot], pod: int) -> Known:
        """Return the cached dry runs for a key. A new entry is initialized from `pod` of the snapshot."""
        if key not in self._found:
            arrays = self._arrays()
            self._found[key] = self._nothing_found(snapshot(), pod, arrays)
        return self._found[key]

    def _arrays(self) -> tuple[Codes32, Codes32, Ints]:
        """Return the arrays for a new cache entry, reusing those of the oldest one if the cache is full."""
        from k8slab.kernels.scheduling.preemption import COSTS

        if len(self._found) >= self._most:
            oldest = self._found.pop(next(iter(self._found)))
            return oldest.potential, oldest.version, oldest.costs
        nodes = self._nodes
        return np.empty(nodes, np.int32), np.empty(nodes, np.int32), np.empty((nodes, COSTS), np.int64)

    def _nothing_found(self, snapshot: Snapshot, pod: int, arrays: tuple[Codes32, Codes32, Ints]) -> Known:
        from k8slab.kernels.scheduling.preemption import Known, potential_nodes

        potential, version, costs = arrays
        allowed = allowed_nodes(self._policy, snapshot, pod)
        request, has = to_read(snapshot.pods.requests[pod]), to_read(snapshot.nodes.allocatable)
        count = potential_nodes(request, self.checked, self._counted, allowed, has, potential)
        version[:] = -1
        return Known(count, potential, version, costs)


# -- Kernel arrays -------------------------------------------------------------------


def empty_nodes(allocatable: Ints, requested: Ints) -> Nodes:
    """Return node records with these amounts, int64[R, N], and empty pod lists."""
    from k8slab.kernels.scheduling.preemption import NOBODY, Nodes

    count = requested.shape[1]
    return Nodes(
        # Always copy: for a single node the transpose is already contiguous, and would be shared.
        allocatable=allocatable.T.copy(order="C"),
        requested=requested.T.copy(order="C"),
        least=np.full(count, -1, dtype=np.int32),
        lowest=np.full(count, NOBODY, dtype=np.int32),
        version=np.zeros(count, dtype=np.int32),
    )


def device_search(want: int, free: Ints, size: Ints, held: Ints, nominated: npt.ArrayLike = ()) -> DeviceSearch:
    """Return the GPU arguments of a victim search; see `kernels.scheduling.preemption.DeviceSearch`."""
    from k8slab.kernels.scheduling.preemption import DeviceSearch

    pairs = np.array(nominated, dtype=np.int64).reshape(-1, 2)
    return DeviceSearch(want, free, size, held, pairs, np.empty((3, free.shape[1]), dtype=np.int64))


def _by_importance(placed: PlacedPods) -> Ints:
    """Order bound pods by node and then by descending importance, so that a search reads memory sequentially."""
    pods = placed.pods
    keys = (np.arange(len(pods)), pods.started_ns, -pods.priority.astype(np.int64), placed.node_rows)
    return np.lexsort(keys)


def _guests(run: Run, bound: Ints) -> Guests:
    """Return the records of the bound pods in the order `bound`, followed by the pods to schedule."""
    from k8slab.kernels.scheduling.preemption import HELD, NEXT, PRIORITY, STARTED, Guests

    crowds = ((run.snapshot.bound, bound), (run.snapshot.incoming, np.arange(len(run.snapshot.pods))))
    rows = np.empty((sum(len(which) for _, which in crowds), HELD + len(run.snapshot.nodes.schema)), dtype=np.int64)
    rows[:, NEXT] = -1
    rows[:, PRIORITY] = np.concatenate([crowd.pods.priority[which] for crowd, which in crowds])
    rows[:, STARTED] = np.concatenate([crowd.pods.started_ns[which] for crowd, which in crowds])
    rows[:, HELD:] = np.concatenate([crowd.amounts(which)[0] for crowd, which in crowds])
    charged = [np.concatenate([protects(budget, crowd.pods)[which] for crowd, which in crowds])
               for budget in run.snapshot.nodes.objects.budgets]  # fmt: skip
    return Guests(rows, *protected(charged, len(rows)))


def work_for(amounts: tuple[int, ...], guests: int, budgets: Sequence[DisruptionBudget]) -> Work:
    """Allocate the scratch buffers for searches among `pod_count` pods. shape : (R, N)"""
    from k8slab.kernels.scheduling.preemption import Work

    resources, nodes = amounts
    allowed = np.array([budget.allowed for budget in budgets], dtype=np.int64)
    return Work(
        tied=np.empty(nodes, dtype=np.int64),
        lower=np.empty(guests, dtype=np.int32),
        breaking=np.zeros(guests, dtype=np.bool_),
        victim=np.zeros(guests, dtype=np.bool_),
        left=allowed.copy(),
        allowed=allowed,
        most=np.zeros_like(allowed),
        free=np.empty(resources, dtype=np.int64),
        asks=np.empty(resources, dtype=np.int64),
        victims=np.empty(guests, dtype=np.int32),
    )


def protected(charged: list[Mask], guests: int) -> tuple[Codes32, Codes32]:
    """Return each pod's budgets in CSR form: offsets int32[G + 1] and budgets int32[.]. masks : bool[G] per budget"""
    guest, budget = np.nonzero(np.array(charged, dtype=np.bool_).reshape(len(charged), guests).T)
    start = np.zeros(guests + 1, dtype=np.int32)
    start[1:] = np.cumsum(np.bincount(guest, minlength=guests))
    return start, budget.astype(np.int32)


def protects(budget: DisruptionBudget, pods: PodColumns) -> Mask:
    """Return bool[P]: the pods that a budget covers, by the same rules as in `policies.preemption`."""
    if not budget.selector:
        return np.zeros(len(pods), dtype=np.bool_)
    there = [(value or "") == budget.namespace for value in (*pods.namespaces.values, None)]
    mask = np.array(there, dtype=np.bool_)[pods.namespaces.codes]
    labelled = np.zeros(len(pods), dtype=np.bool_)
    for key in pods.labels.keys() - TOLD_OF_PODS:
        labelled |= pods.labels[key].codes >= 0
    mask &= labelled & selector_mask(budget.selector, pods.labels, len(pods))
    if budget.disrupted:
        known = {*budget.disrupted}
        for row in np.flatnonzero(mask).tolist():
            mask[row] = pods.names[row].removeprefix(f"{budget.namespace}/") not in known
    return mask
