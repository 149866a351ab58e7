"""Compare the pods of two steady states, and say what happened to each pod that differs."""

from collections import Counter, defaultdict, deque
from collections.abc import Callable, Iterable, Iterator
from functools import cached_property
from operator import attrgetter
from typing import Final, NamedTuple

import numpy as np
import pandas as pd

from k8slab.analysis.runtime.descheduling_frames import moves_frame
from k8slab.application.node_autoscaling.running_pods import is_node_bound
from k8slab.application.runtime.labels import WORKLOAD
from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.pod_index import held_by_finalizers
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.cluster.columns import NEVER, Codes
from k8slab.domain.cluster.pod_spec import PodSpec
from k8slab.domain.cluster.state_codes import CORDONED, UNKNOWN
from k8slab.domain.health.node_lifecycle import node_taints
from k8slab.domain.node_autoscaling.disruption_labels import LOCAL_STORAGE
from k8slab.domain.ports.state import is_terminating
from k8slab.operations.what_if.reasons import Cause, Reason, released_reason
from k8slab.operations.what_if.steady_state import SteadyState, evicting_nodes, eviction_refusal
from k8slab.operations.what_if.untouched import untouched_rows

# The values of the column "outcome". They are plain strings, because frames and JSON hold them.
MOVED: Final = "moved"
SCHEDULED: Final = "scheduled"
DELETED: Final = "deleted"
ALREADY_PENDING: Final = "already pending"
PENDING: Final = "pending"
BLOCKED: Final = "blocked"
TERMINATING: Final = "terminating"
UNREACHABLE: Final = "unreachable"
NOT_CREATED: Final = "not created"
FAILURES: Final = (PENDING, BLOCKED, TERMINATING, UNREACHABLE, NOT_CREATED)
# The order of rows, most important first.
OUTCOMES: Final = (*FAILURES, DELETED, MOVED, SCHEDULED, ALREADY_PENDING)
RUNNING: Final = "running"


class Outcome(NamedTuple):
    """What a change does to one pod. `replacement` is the pod that takes its place, if that has another name."""

    pod: str
    workload: str
    outcome: str
    from_node: str = ""
    to_node: str = ""
    replacement: str = ""
    reason: Reason = Reason()


class Pod(NamedTuple):
    """A pod in a steady state. `status` is RUNNING, PENDING, BLOCKED, TERMINATING or UNREACHABLE."""

    row: int
    name: str
    workload: str
    node: str
    status: str
    is_stateful: bool
    is_node_bound: bool
    is_batch: bool


def pods_of(steady: SteadyState, rows: Ints | None = None) -> dict[str, Pod]:
    """Return the pods by name, without terminating pods whose controller does not wait for them.

    rows : the existing pods to look at; by default all
    """
    state = steady.world.state
    workloads = steady.world.workloads
    if rows is None:
        rows = np.flatnonzero(state.pod_alive)
    specs = state.pod_specs(rows)
    node_bound = is_node_bound(specs)
    statuses = _statuses(steady, rows, node_bound)
    nodes = state.pod_node[rows].tolist()
    owners = state.pod_owner[rows].tolist()
    pods = {}
    codes = specs.codes.tolist()
    for index, row in enumerate(rows.tolist()):
        name = state.pod_name(row)
        spec = specs.values[codes[index]] if codes[index] >= 0 else None
        owner = owners[index]
        is_stateful = spec is not None and spec.owner is not None and spec.owner.kind == "StatefulSet"
        is_awaited = is_stateful or (owner >= 0 and workloads.spec(owner).job_rules.waits_for_failure)
        if statuses[index] == TERMINATING and not is_awaited:
            continue
        pods[name] = Pod(
            row=row,
            name=name,
            workload=workloads.spec(owner).name if owner >= 0 else _controller_name(name, spec),
            node=state.node_name(nodes[index]) if nodes[index] >= 0 else "",
            status=statuses[index],
            is_stateful=is_stateful,
            is_node_bound=bool(node_bound[index]),
            is_batch=spec is not None and spec.owner is not None and spec.owner.kind == "Job",
        )
    return pods


def _statuses(steady: SteadyState, rows: Ints, node_bound: Mask) -> list[str]:
    """Return the status of each pod. A later assignment takes precedence."""
    world = steady.world
    status = np.full(len(rows), RUNNING, dtype=object)
    status[np.isin(rows, steady.blocked_rows)] = BLOCKED
    status[world.kubelets.down(world.state.pod_node[rows]) & ~node_bound] = UNREACHABLE
    status[steady.is_pending(rows)] = PENDING
    status[is_terminating(world.state, rows)] = TERMINATING
    return list(status)


def given_up_pods(steady: SteadyState) -> list[Outcome]:
    """Return the pods that have blocked the drains which a run gave up."""
    state = steady.world.state
    outcomes = []
    for blocker in steady.blockers:
        name = state.pod_name(blocker.row)
        owner = int(state.pod_owner[blocker.row])
        spec = state.pod_specs(np.array([blocker.row]))[0]
        workload = steady.world.workloads.names[owner] if owner >= 0 else _controller_name(name, spec)
        outcomes.append(Outcome(name, workload, BLOCKED, blocker.node, reason=blocker.reason))
    return outcomes


def finalizer_outcomes(dump: Dump, steady: SteadyState) -> Iterator[Outcome]:
    """Yield the pods of the dump whose finalizers block the drains of a run. The simulation has no finalizers."""
    drained = _node_names(steady, steady.drained)
    if not drained:
        return
    for pod in held_by_finalizers(dump):
        if (node := pod.spec.text("nodeName")) in drained:
            text = (
                f"it stays Terminating until its finalizers are removed: {', '.join(pod.metadata.texts('finalizers'))}"
            )
            yield Outcome(pod.full_name, "", BLOCKED, node, reason=Reason(text))


def outcome_table(outcomes: list[Outcome]) -> pd.DataFrame:
    """Return outcomes as a frame, with the text of each reason."""
    rows = [(*cells, reason.text) for *cells, reason in outcomes]
    return pd.DataFrame(rows, columns=Outcome._fields, dtype=object)


def released_outcomes(table: pd.DataFrame) -> list[Outcome]:
    """Return the outcomes in a frame of an answer that does not hold them as values."""
    return [Outcome._make([*cells, released_reason(text)]) for *cells, text in table.to_numpy().tolist()]


def _controller_name(pod: str, spec: PodSpec | None) -> str:
    return "" if spec is None or spec.owner is None else f"{pod.partition('/')[0]}/{spec.owner.name}"


class Comparison:
    """The differences between a cluster without a change (`before`) and with it (`after`).

    loss : the cause that is given for the pods of lost nodes
    pods_before, pods_after : the pods by name, apart from the `untouched_rows`
    """

    def __init__(self, before: SteadyState, after: SteadyState, loss: Cause = Cause.ZONE_LOST) -> None:
        self._loss = loss
        self._before = before
        self._after = after
        self._untouched = untouched_rows(before, after)
        self.pods_before = pods_of(before, _other_rows(before, self._untouched))
        if not len(self._untouched):  # Otherwise, each pod of the dump has the same workload in both runs.
            self.pods_before = _with_new_workloads(self.pods_before, after)
        self.pods_after = pods_of(after, _other_rows(after, self._untouched))
        pending = [pod.row for pod in self.pods_after.values() if pod.status == PENDING]
        self._pending_reasons = dict(zip(pending, after.pending_reasons(pending), strict=True))
        # The names of the pods that the run with the change has removed. `_descheduled` also has their replacements.
        self._preempted = _removed_pods(after, "preempt")
        self._evicted = _removed_pods(after, "evict")
        self._descheduled = _descheduled_pods(after)
        bound = before.world.cluster.bound
        self._bound_in_dump = {name for name in self.pods_before if bound is not None and bound.names.row(name) >= 0}
        # The names of the nodes that are drained, that are lost, and that have a NoExecute taint.
        self._drained = _node_names(after, after.drained)
        self._lost = _node_names(after, after.lost)
        self._tainted = _node_names(after, evicting_nodes(after.world))

    def touched_namespaces(self) -> set[str]:
        """Return the namespaces in which the pods of the two runs may differ."""
        names: set[str] = set()
        for steady in (self._before, self._after):
            pods = steady.world.state.pod_columns(_other_rows(steady, self._untouched))
            names.update(pods.namespaces.compact().values)
        return names

    def outcomes(self) -> list[Outcome]:
        """Return one entry per pod that the change affects, or that is pending, in the order of OUTCOMES."""
        before = self._without_daemons_of_autoscaled_nodes(self.pods_before)
        after = self._without_daemons_of_autoscaled_nodes(self.pods_after)
        predecessors, departed = _match_replacements(before, after, self._descheduled)
        outcomes = []
        for pod in after.values():
            old = before.get(pod.name) or predecessors.get(pod.name)
            if old is None or self._is_affected(old, pod):
                outcomes.append(self._outcome(old, pod))
        outcomes += [*self._without_replacement(departed), *self._rejected_pods(), *self._never_deleted()]
        return sorted(outcomes, key=lambda item: (OUTCOMES.index(item.outcome), item.workload, item.pod))

    def created_pods(self, outcomes: list[Outcome]) -> list[Pod]:
        """Return the pods that the change creates or schedules, whether or not they get a node."""
        names = {item.replacement or item.pod for item in outcomes if item.to_node or item.outcome == PENDING}
        names |= self.pods_after.keys() - self.pods_before.keys()
        return [pod for pod in self.pods_after.values() if pod.name in names]

    def untouched_pods(self, workloads: Iterable[str]) -> list[Pod]:
        """Return the pods of some workloads that are in neither `pods_before` nor `pods_after`. All of them run."""
        world = self._after.world
        owners = world.workloads.find_all(workloads)
        rows = self._untouched[np.isin(world.state.pod_owner[self._untouched], owners)]
        return list(pods_of(self._after, rows).values())

    def _without_daemons_of_autoscaled_nodes(self, pods: dict[str, Pod]) -> dict[str, Pod]:
        """Leave out the DaemonSet pods that come and go with the nodes of an autoscaler."""
        cloud = self._after.world.parts.cloud
        if cloud is None:
            return pods
        rows = [lease.node_row for lease in cloud.leases if 0 < lease.joined_ns < NEVER or lease.end == "removed"]
        nodes = _node_names(self._after, np.array(rows, dtype=np.int64))
        return {name: pod for name, pod in pods.items() if not (pod.is_node_bound and pod.node in nodes)}

    def _is_affected(self, old: Pod, new: Pod) -> bool:
        """Return whether a pod gets a row. `new` is the same pod as `old` after the change, or its replacement."""
        if new.status == PENDING or old.status != new.status:
            return True
        if new.status != RUNNING:
            return False  # It is stuck in the same way with and without the change.
        if old.name not in self._bound_in_dump and self._cause(old) is Cause.WORKLOAD_CHANGED:
            return False  # Both runs schedule it. A different node alone is no effect of the change.
        if old.name != new.name or old.node != new.node:
            return True
        # A pod with the same name and node has moved too if that node was drained, since it was evicted and came back.
        return old.node in self._drained and not old.is_node_bound

    def _outcome(self, old: Pod | None, new: Pod) -> Outcome:
        """Return the outcome of a pod that is, in this order: Pending, stuck on its node, newly scheduled, or moved."""
        name = new.name if old is None else old.name
        source = "" if old is None else old.node
        row = Outcome(name, new.workload, new.status, source, replacement="" if name == new.name else new.name)
        if new.status == PENDING:
            outcome = ALREADY_PENDING if old is not None and old.status == PENDING else PENDING
            reason = self._pending_reasons[new.row]
            if name in self._preempted:
                reason = reason.after(Cause.PREEMPTED)
            return row._replace(outcome=outcome, reason=reason)
        if new.status != RUNNING:
            return row._replace(from_node=source or new.node, reason=self._obstacle(new))
        if old is None or not source:
            cause = Cause.WAS_PENDING if old else Cause.NEW_POD
            return row._replace(outcome=SCHEDULED, to_node=new.node, reason=Reason.of(cause))
        causes = [self._cause(old)]
        if self._has_local_data(old):
            causes.append(Cause.LOSES_LOCAL_DATA)
        if new.node in self._drained and self._after.world.state.node_state[self._node_row(new)] == CORDONED:
            causes.append(Cause.TOLERATES_CORDON)
        return row._replace(outcome=MOVED, to_node=new.node, reason=Reason.of(*causes))

    def _node_row(self, pod: Pod) -> int:
        return self._after.world.state.node_row(pod.node)

    def _obstacle(self, pod: Pod) -> Reason:
        if pod.status == TERMINATING:
            return Reason.of(Cause.STATEFUL_SET_AWAITS_KUBELET if pod.is_stateful else Cause.JOB_AWAITS_KUBELET)
        world = self._after.world
        if pod.status == BLOCKED:
            return eviction_refusal(world, pod.row)
        if world.kubelets.down(np.flatnonzero(world.state.node_alive)).all():
            return Reason.of(Cause.ALL_NODES_UNREACHABLE)
        taints = world.state.node_taints(self._node_row(pod))
        is_evicting = any((taint.key, taint.effect) == (node_taints.UNREACHABLE, "NoExecute") for taint in taints)
        return Reason.of(Cause.TOLERATES_UNREACHABLE if is_evicting else Cause.ZONE_UNHEALTHY)

    def _cause(self, pod: Pod) -> Cause:
        if pod.node in self._lost:
            return self._loss
        if pod.node in self._drained:
            return Cause.NODE_DRAINED
        if pod.name in self._preempted:
            return Cause.PREEMPTED
        if pod.name in self._descheduled:
            return Cause.DESCHEDULED
        if pod.node and self._after.world.state.node_row(pod.node) < 0:
            return Cause.NODE_REMOVED
        if pod.name in self._evicted and pod.node in self._tainted:
            return Cause.NODE_TAINTED
        return Cause.WORKLOAD_CHANGED

    def _has_local_data(self, pod: Pod) -> bool:
        column = self._local_storage
        return not pod.is_node_bound and column is not None and column[pod.row] == "true"

    @cached_property
    def _local_storage(self) -> Codes[str] | None:
        state = self._before.world.state
        return state.pod_columns(np.arange(state.pod_count)).labels.get(LOCAL_STORAGE)

    def _without_replacement(self, departed: dict[str, list[Pod]]) -> Iterator[Outcome]:
        """Yield the pods that are gone, and the replicas that a controller cannot create."""
        missing = _missing_replicas(self._after, self.pods_after, self._untouched)
        if missing:
            missing -= _missing_replicas(self._before, self.pods_before, self._untouched)
        # A workload lacks `count` replicas. That many of its departed pods count as not created, and the rest as
        # deleted.
        for workload in dict.fromkeys([*departed, *missing]):
            pods = departed.get(workload, [])
            count = missing[workload]
            reason = self._why_not_created(workload) if count else Reason()
            for pod in pods[:count]:
                yield Outcome(pod.name, workload, NOT_CREATED, pod.node, reason=reason)
            for _ in range(count - len(pods)):  # These replicas have no predecessor.
                yield Outcome("", workload, NOT_CREATED, reason=reason)
            for pod in pods[count:]:
                yield Outcome(pod.name, workload, DELETED, pod.node, reason=self._why_deleted(pod))

    def _why_deleted(self, pod: Pod) -> Reason:
        if pod.workload:
            return Reason.of(self._cause(pod))
        bare = Cause.NO_CONTROLLER_IN_DRAIN if pod.node in self._drained else Cause.NO_CONTROLLER
        return Reason.of(self._cause(pod), bare)

    def _why_not_created(self, workload: str) -> Reason:
        workloads = self._after.world.workloads
        owner = workloads.owner(workload)
        if rejection := workloads.rejection(owner):
            return Reason(rejection, (Cause.ADMISSION_REFUSED,), quota=workloads.exceeded_quota(owner))
        if workloads.spec(owner).kind == "Job":
            return Reason(workloads.jobs.failure(owner), (Cause.JOB_FAILED,))
        if workloads.spec(owner).kind == "Deployment":
            return Reason.of(Cause.AWAITS_ROLLOUT)
        return Reason.of(Cause.AWAITS_LOWER_ORDINALS)

    def _never_deleted(self) -> Iterator[Outcome]:
        """Yield the evicted pods that kubectl waits for in vain, because their node was unreachable in the dump."""
        state = self._after.world.state
        names = self._after.world.workloads.names
        drained = np.setdiff1d(self._after.drained, self._after.lost)
        rows = state.pods_on(drained)
        rows = rows[is_terminating(state, rows)]
        node_of = dict(zip(rows.tolist(), state.pod_node[rows].tolist(), strict=True))
        # The simulation ends a pod without a workload at once, so only its eviction shows where it was.
        unreachable = np.flatnonzero(self._before.world.state.node_state == UNKNOWN)
        healing = self._after.world.sink.columns("healing")
        is_stuck = (healing["action"] == "evict") & np.isin(healing["node_row"], np.intersect1d(drained, unreachable))
        evicted = zip(healing["pod_row"][is_stuck].tolist(), healing["node_row"][is_stuck].tolist(), strict=True)
        node_of |= {row: node for row, node in evicted if state.pod_owner[row] < 0}
        rows = np.array(list(node_of), dtype=np.int64)
        reason = Reason.of(Cause.DRAIN_AWAITS_KUBELET)
        for row in rows[~is_node_bound(state.pod_specs(rows))].tolist():
            workload = names[state.pod_owner[row]] if state.pod_owner[row] >= 0 else ""
            yield Outcome(state.pod_name(row), workload, BLOCKED, state.node_name(node_of[row]), reason=reason)

    def _rejected_pods(self) -> Iterator[Outcome]:
        """Yield the Pod manifests that a quota or a LimitRange rejects."""
        world = self._after.world
        events = world.sink.columns("events")
        rejected = (events["event"] == "FailedCreate") & (events["pod_row"] >= 0)
        for row, text in zip(events["pod_row"][rejected].tolist(), events["detail"][rejected], strict=True):
            gate = world.workloads.gate
            quota = None if gate is None else gate.exceeded_quotas.get(row)
            reason = Reason(text, (Cause.ADMISSION_REFUSED,), quota=quota)
            yield Outcome(world.state.pod_name(row), "", NOT_CREATED, reason=reason)


def _other_rows(steady: SteadyState, rows: Ints) -> Ints:
    """Return the rows of the existing pods that are not among `rows`."""
    is_other = steady.world.state.pod_alive.copy()
    is_other[rows] = False
    return np.flatnonzero(is_other)


def _removed_pods(steady: SteadyState, action: str) -> set[str]:
    """Return the names of the pods that an action of the healing log has removed."""
    healing = steady.world.sink.columns("healing")
    rows = healing["pod_row"][healing["action"] == action]
    return {steady.world.state.pod_name(row) for row in rows.tolist()}


def _descheduled_pods(steady: SteadyState) -> dict[str, str]:
    """Return the replacement of each pod that the descheduler has evicted."""
    if not len(steady.world.sink.columns("descheduling")["pod_row"]):
        return {}
    moves = moves_frame(steady.world)
    return dict(zip(moves["pod"], moves["replacement"].fillna(""), strict=True))


def _node_names(steady: SteadyState, rows: Ints) -> set[str]:
    names = steady.world.state.node_names
    return {names[row] for row in rows.tolist()}


def _with_new_workloads(pods: dict[str, Pod], after: SteadyState) -> dict[str, Pod]:
    """Rename the workloads whose pods an applied controller takes over, such as a ReplicaSet without its Deployment."""
    bound = after.world.cluster.bound
    if bound is None or WORKLOAD not in bound.labels:
        return pods
    renamed = {}
    for row, name in enumerate(bound.names):
        owner = bound.labels[WORKLOAD][row]
        if owner and name in pods and pods[name].workload not in ("", owner):
            renamed[pods[name].workload] = owner
    return {name: pod._replace(workload=renamed.get(pod.workload, pod.workload)) for name, pod in pods.items()}


def _match_replacements(
    before: dict[str, Pod], after: dict[str, Pod], known: dict[str, str]
) -> tuple[dict[str, Pod], dict[str, list[Pod]]]:
    """Pair new pods with pods of their workload that are gone, first those on the same node or on none.

    `known` has the replacements that `answer.evictions` shows, which prevail so that both tables agree.
    Returns the predecessor of each new pod that has one, and by workload the pods that are gone without a replacement.
    """
    gone = [pod for pod in before.values() if pod.name not in after]
    new = [pod for pod in after.values() if pod.name not in before and pod.workload and not pod.is_stateful]
    new_names = {pod.name for pod in new}
    predecessors = {known[pod.name]: pod for pod in gone if known.get(pod.name) in new_names}
    gone = [pod for pod in gone if known.get(pod.name) not in predecessors]
    gone = _pair_alike(new, gone, attrgetter("workload", "node"), predecessors)
    gone = _pair_alike(new, gone, attrgetter("workload"), predecessors)
    by_workload: defaultdict[str, list[Pod]] = defaultdict(list)
    for pod in gone:
        by_workload[pod.workload].append(pod)
    return predecessors, by_workload


def _pair_alike(
    new: list[Pod], gone: list[Pod], key: Callable[[Pod], object], predecessors: dict[str, Pod]
) -> list[Pod]:
    """Give each new pod without a predecessor the first gone pod with the same key. Return the gone pods left over."""
    candidates: defaultdict[object, deque[Pod]] = defaultdict(deque)
    for pod in gone:
        candidates[key(pod)].append(pod)
    for pod in new:
        if pod.name not in predecessors and candidates[key(pod)]:
            predecessors[pod.name] = candidates[key(pod)].popleft()
    return [pod for pods in candidates.values() for pod in pods]


def _missing_replicas(steady: SteadyState, pods: dict[str, Pod], untouched: Ints) -> Counter[str]:
    """Count the pods that each workload should have but has not created. A rejected DaemonSet counts once."""
    workloads = steady.world.workloads
    existing = Counter(pod.workload for pod in pods.values())
    owners = steady.world.state.pod_owner[untouched]
    replicas = workloads.all_replicas()
    # By workload, the wanted replicas beyond its untouched pods, which `pods` does not list.
    other_replicas = replicas - np.bincount(owners[owners >= 0], minlength=len(replicas))
    candidates = {
        *np.flatnonzero(other_replicas > 0).tolist(),
        *workloads.daemon_sets.owners,
        *workloads.jobs.failing(),
    }
    missing: Counter[str] = Counter()
    for owner in sorted(candidates):
        name = workloads.spec(owner).name
        kind = workloads.spec(owner).kind
        if kind == "DaemonSet":
            count = 1 if workloads.rejection(owner) else 0
        else:
            count = other_replicas.item(owner) - existing.get(name, 0)
        # A Job that has lost an index goes on with the next one, but it cannot succeed any more.
        if kind == "Job" and workloads.jobs.failure(owner):
            count = max(count, 1)
        if count > 0:
            missing[name] = count
    return missing
