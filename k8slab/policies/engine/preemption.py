"""Preemption beside a compiled path: the dry run as a kernel on columns, the snapshot brought up to date only if asked.

The kernel decides for pods whose place hangs on amounts alone. For the others, which look at
other pods or ports, and for policies with filters of a user's, the run decides in numpy.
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

# How much is kept at most of what searches found; the oldest go first.
KNOWN_BYTES: Final = int(os.environ.get("K8SLAB_PREEMPTION_BYTES", 2**27))
_KNOWN_BYTES_A_NODE: Final = 40
Codes32 = npt.NDArray[np.int32]


def may_preempt(run: Run) -> Mask:
    """bool[P]: the pods for which others might have to go if they fit nowhere."""
    pods = run.snapshot.pods
    if run.policy.post_filter is None or not len(pods):
        return np.zeros(len(pods), dtype=np.bool_)
    willing = np.array([spec.may_preempt and not spec.gates for spec in (*pods.specs.values, PLAIN)])
    return np.asarray((pods.priority > run.lowest_priority) & willing[pods.specs.codes])


def most_dry_runs(run: Run) -> int:
    """How many nodes may have to be tried without some of their pods, if no pod fits anywhere."""
    rule, nodes = run.policy.post_filter, len(run.snapshot.nodes)
    if rule is None:
        return 0
    return int(may_preempt(run).sum()) * min(nodes, max(nodes * rule.candidate_percent // 100, rule.candidates))


def knows_rules(policy: Policy) -> bool:
    """Whether the kernel has a policy's own rules for preemption and for nodes, but for those that heed other pods."""
    kinds = [type(item) for item in policy.filters]
    known = {plugins.NodeResourcesFit, plugins.GpuDeviceFit, *STATIC_FILTERS, *OF_OTHER_PODS}
    if type(policy.post_filter) is not DefaultPreemption or plugins.NodeResourcesFit not in kinds or {*kinds} - known:
        return False
    # Where one is short of room, preemption might help, whatever a filter that is asked later would say.
    return {*kinds[kinds.index(plugins.NodeResourcesFit) :]}.isdisjoint(STATIC_FILTERS)


@dataclass(frozen=True)
class Change:
    """What a preemption changed on a node. pod : who came; victims : who went, in their order"""

    node_row: int
    pod: int
    victims: list[Eviction]


class Preemptions:
    """Decides about pods that fit nowhere, as `Run.place` does but without asking every plug-in about all nodes.

    alone : gives whether a pod's place hangs on amounts alone, as the counts of other pods now are

    The caller hands pods over in their order, and keeps its own counts by the change that it is given.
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
        self._seen = 0  # the pods before are in the columns here
        if run.gpus is not None:
            bound = run.snapshot.devices.held_by(run.snapshot.bound, self._bound_row).amounts
            self._held = np.concatenate([bound, run.gpus.held])

    @property
    def requested(self) -> Ints:
        """int64[N, R]: what nodes hold, as of the last pod that was handed over."""
        return self._nodes.requested

    def place(self, pod: int) -> Change | None:
        """Let others go for a pod that fits nowhere; None if it stays without a node."""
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
        """Let the kernel decide, and note who had to go."""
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
        """As preemption.use_budgets; what was found on nodes holds no longer where a budget is short now."""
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
        """int64[.]: the nodes of a budget's pods; some may have left."""
        protected = np.searchsorted(self._guests.protected, np.flatnonzero(self._guests.budgets == budget), "right") - 1
        bound, pods = protected[protected < self._before], protected[protected >= self._before] - self._before
        chosen = self._run.chosen[pods]
        return np.concatenate([self._run.snapshot.placed.node_rows[self._bound_row[bound]], chosen[chosen >= 0]])

    def _ask_run(self, pod: int) -> bool:
        """Let numpy decide, and take in what it did."""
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
    """What searches among nodes are made with, and what they found, by what tells preemptors apart.

    Nodes are described as they were at the beginning.

    checked : bool[R]  the resources that must be free
    limit   : when a search may stop, see kernels.scheduling.preemption.find_victims
    """

    def __init__(self, policy: Policy, schema: ResourceSchema, nodes: int) -> None:
        rule = policy.post_filter
        assert rule is not None, "only a policy that preempts searches"
        fit = next(item for item in policy.filters if isinstance(item, plugins.NodeResourcesFit))
        self.checked = np.array([not fit.ignores(name) for name in schema.names], dtype=np.bool_)
        self.limit = (int(rule.candidate_percent), int(rule.candidates))
        self._policy = policy
        self._counted = np.array([name != PODS for name in schema.names], dtype=np.bool_)
        self._nodes = nodes
        self._found: dict[Hashable, Known] = {}
        self._most = max(1, KNOWN_BYTES // (_KNOWN_BYTES_A_NODE * max(nodes, 1)))

    def known(self, key: Hashable, snapshot: Callable[[], Snapshot], pod: int) -> Known:
        """What was found for pods of this key; nothing yet for the first of them, which is this one of a snapshot."""
        if key not in self._found:
            arrays = self._arrays()
            self._found[key] = self._nothing_found(snapshot(), pod, arrays)
        return self._found[key]

    def _arrays(self) -> tuple[Codes32, Codes32, Ints]:
        """Room for what a search finds: that of the oldest one, once memory is full."""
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


# -- the kernel's columns ------------------------------------------------------------


def empty_nodes(allocatable: Ints, requested: Ints) -> Nodes:
    """The nodes of these amounts, int64[R, N], without guests."""
    from k8slab.kernels.scheduling.preemption import NOBODY, Nodes

    count = requested.shape[1]
    return Nodes(
        # Copies in any case: of one node a transposed array is contiguous already.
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
    """int64[B]: bound pods by node, those of each from the most important on: a search then reads memory in line."""
    pods = placed.pods
    keys = (np.arange(len(pods)), pods.started_ns, -pods.priority.astype(np.int64), placed.node_rows)
    return np.lexsort(keys)


def _guests(run: Run, bound: Ints) -> Guests:
    """The pods that ran before, in this order, then those to schedule."""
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
    """Scratch for searches among so many guests. amounts : (R, N)"""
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
    """int32[G + 1] where each guest's budgets begin, and int32[.] the budgets. charged : bool[G] of each budget"""
    guest, budget = np.nonzero(np.array(charged, dtype=np.bool_).reshape(len(charged), guests).T)
    start = np.zeros(guests + 1, dtype=np.int32)
    start[1:] = np.cumsum(np.bincount(guest, minlength=guests))
    return start, budget.astype(np.int32)


def protects(budget: DisruptionBudget, pods: PodColumns) -> Mask:
    """bool[P]: as preemption._protecting tells it of one pod."""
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
