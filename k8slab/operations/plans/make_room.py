"""Answer how to make room for a pending pod, gang or manifest: find its pods, search, and verify the moves."""

import math
from collections import defaultdict
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

import numpy as np
import pandas as pd

from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.sources import UNNAMED, Source, name_of, split_sources
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import Taint
from k8slab.domain.cluster.job_columns import GANG
from k8slab.domain.notices import Notice
from k8slab.errors import InputError, UnknownName
from k8slab.operations.plans.allowances import Allow
from k8slab.operations.plans.answers import PLAN_TAINT, RoomPlan
from k8slab.operations.plans.answers.room import RULED_OUT, move_steps
from k8slab.operations.plans.commands.rehearsal import Rehearsal, rehearse
from k8slab.operations.plans.commands.simulated_cluster import Harm
from k8slab.operations.plans.commands.steps import Evict, Matching
from k8slab.operations.plans.effort import Effort
from k8slab.operations.plans.given_up import risks
from k8slab.operations.plans.limits import Cause, limits_frame
from k8slab.operations.plans.model import Problem, read_problem
from k8slab.operations.plans.room import Move, RoomSearch
from k8slab.operations.plans.settled import Settled
from k8slab.operations.plans.verification import Verifier
from k8slab.operations.what_if.baseline import Baseline, adopt_for_steady_state
from k8slab.operations.what_if.change import Change
from k8slab.operations.what_if.evaluation import Evaluation
from k8slab.operations.what_if.outcomes import ALREADY_PENDING, NOT_CREATED, PENDING, pods_of
from k8slab.operations.what_if.steady_state import SteadyState
from k8slab.units import counted, joined

_KINDS: Final = frozenset({"pod", "podgroup", "job", "deploy", "deployment", "sts", "statefulset", "rs", "replicaset"})
_GATED: Final = "gated"
_OTHER_CHOICE: Final = Notice(
    "scheduler-choice", "The pods fit on the nodes of the plan, but the scheduler chooses others and runs out of room."
)


class _Request(NamedTuple):
    """The pods to make room for.

    name        : what the answer calls these pods
    cluster     : the cluster, which includes these pods
    rows        : their rows in the cluster's state
    unevaluated : what is known before the search to make a plan uncertain
    is_manifest : whether the pods exist only after the moves
    """

    name: str
    cluster: Settled
    rows: Ints
    unevaluated: list[Notice]
    is_manifest: bool = False


def make_room(
    baseline: Baseline,
    workload: Source,
    namespace: str | None,
    effort: Effort,
    *,
    move_local_data: bool,
    allow: frozenset[Allow] = frozenset(),
) -> RoomPlan:
    """Return the plan of `ClusterWhatIf.make_room`."""
    # Preemption is what the plan is there to avoid.
    policy = baseline.policy.map_profiles(lambda profile: replace(profile, post_filter=None))
    without_preemption = replace(baseline, policy=policy, steady_states={})
    if isinstance(workload, str) and not (workload == "-" or Path(workload).is_file()):
        request = _named(Settled(without_preemption, move_local_data=move_local_data, allow=allow), workload, namespace)
    else:
        request = _applied(without_preemption, workload, namespace, move_local_data=move_local_data, allow=allow)
    plan = _Planner(request, effort).plan(baseline)
    if not plan.commands:
        return plan
    plan = replace(plan, evictions=_evictions(request.cluster, plan.moves))
    effort.unsimulated = partial(replace, plan)
    rehearsal = effort.verify(lambda: _rehearsed(plan, request, baseline))
    harm = rehearsal.harms[0].text if rehearsal.harms else ""
    plan = replace(plan, orders=rehearsal.orders, harm=harm, disruptions=rehearsal.disruptions)
    plan = replace(plan, timeout_minutes=rehearsal.timeout_minutes)
    return replace(plan, given_up=tuple(risks(rehearsal.disruptions)), interrupted=effort.interrupted)


def _evictions(cluster: Settled, moves: pd.DataFrame) -> tuple[Evict, ...]:
    """Return the step of each move, with the pods by which it recognizes the replacement."""
    dump = cluster.baseline.dump
    pods = {pod.name: pod for pod in cluster.pods.values()}
    objects = {name: item for name in pods if (item := dump.get("Pod", name)) is not None}
    on_node: defaultdict[str, set[str]] = defaultdict(set)
    for name in objects:
        on_node[pods[name].node].add(name)
    steps = []
    for name, node in zip(moves["pod"], moves["to_node"], strict=True):
        # After the move, the step waits until the new node has as many pods with the replacement's labels as planned.
        on_node[pods[name].node].discard(name)
        on_node[node].add(name)
        labels = _selector(dump, objects[name])
        neighbors = [objects[other] for other in on_node[node] if objects[other].namespace == objects[name].namespace]
        count = sum(labels.items() <= other.labels.items() for other in neighbors)
        selector = ",".join(f"{key}={value}" for key, value in labels.items())
        steps.append(Evict(name, node, Matching(count, selector), keeps_name=pods[name].is_stateful))
    return tuple(steps)


def _selector(dump: Dump, pod: ApiObject) -> dict[str, str]:
    """Return labels that a pod shares with its replacement."""
    for owner in pod.metadata.items("ownerReferences"):
        controller = dump.get(owner.text("kind"), f"{pod.namespace}/{owner.text('name')}")
        if controller is not None and (labels := controller.spec.inside("selector").pairs("matchLabels")):
            return labels
    return pod.labels


def _rehearsed(plan: RoomPlan, request: _Request, baseline: Baseline) -> Rehearsal:
    """Simulate the moves, after which the new pods must get nodes without preemption."""
    cluster = request.cluster
    steps = move_steps(plan.evictions)
    # Gated pods wait in any case, and the plan says so.
    is_gated = any(notice.code == _GATED for notice in plan.unevaluated)
    names = [] if is_gated else [cluster.pods[row].name for row in request.rows.tolist()]

    def still_pending(end: SteadyState) -> list[Harm]:
        pods = pods_of(end)
        return [Harm(f"{name} stays Pending") for name in names if name in pods and pods[name].status == PENDING]

    if not request.is_manifest:
        # A pod that preempts at once would not wait for the moves.
        preempts = not still_pending(baseline.steady_state())
        return rehearse(cluster.baseline if preempts else baseline, steps, cluster.fail_on, still_pending)
    moves = rehearse(baseline, steps, cluster.fail_on)
    if moves.harms:
        return moves
    applied = rehearse(_after_moves(cluster.baseline, plan), [], cluster.fail_on, still_pending)
    return applied._replace(disruptions=moves.disruptions, timeout_minutes=moves.timeout_minutes)


def _after_moves(baseline: Baseline, plan: RoomPlan) -> Baseline:
    """Return a cluster in which the pods that move are on their new nodes."""
    dump = baseline.dump.copy()
    for name, node in zip(plan.moves["pod"], plan.moves["to_node"], strict=True):
        pod = dump.get("Pod", name)
        assert pod is not None
        dump.put(replace(pod, content={**pod.content, "spec": {**pod.spec.content, "nodeName": node}}))
    return replace(baseline, dump=dump, adoption=adopt_for_steady_state(dump.copy()), steady_states={})


def _named(cluster: Settled, name: str, namespace: str | None) -> _Request:
    """Find the pods without a node in the dump that have a name, or whose workload or gang has it."""
    rows = _not_running(cluster)
    gangs = cluster.state.pod_columns(rows).labels.get(GANG)
    # `groups` has the rows for each name of a pod, workload or gang. `gang_of` has each row's gang, or "".
    groups: dict[str, list[int]] = {}
    gang_of = {}
    for index, row in enumerate(rows.tolist()):
        pod = cluster.pods[row]
        gang = gangs[index] if gangs else None
        pod_namespace = pod.name.partition("/")[0]
        gang_of[row] = f"{pod_namespace}/{gang.rpartition('/')[2]}" if gang else ""
        for key in {pod.name, pod.workload, gang_of[row]} - {""}:
            groups.setdefault(key, []).append(row)
    matches = _matching_names(list(groups), name, namespace)
    if len(matches) > 1:
        raise InputError(f"several pending workloads are named {name!r}; use one of {', '.join(sorted(matches))}")
    if not groups:
        raise InputError(f"{name!r} is not a file, and the dump has no Pending pod; expected one of the two")
    if not matches:
        raise UnknownName("Pending pod, gang or workload", name, sorted(groups), "It is not a manifest file either.")
    chosen = groups[matches[0]]
    # A member of a gang cannot start alone.
    members = [row for gang in {gang_of[row] for row in chosen} - {""} for row in groups[gang]]
    return _Request(matches[0], cluster, np.unique([*chosen, *members]), [])


def _matching_names(known: list[str], name: str, namespace: str | None) -> list[str]:
    """Return the known NAMESPACE/NAMEs that a name means. It may also be NAME, KIND/NAME or KIND/NAMESPACE/NAME."""
    if name in known:
        return [name]
    parts = name.split("/")
    if len(parts) > 1 and parts[0].lower() not in _KINDS:
        return []
    wanted_namespace = parts[1] if len(parts) == 3 else namespace
    matches = []
    for key in known:
        key_namespace, _, key_name = key.partition("/")
        if key_name == parts[-1] and wanted_namespace in (None, key_namespace):
            matches.append(key)
    return matches


def _applied(
    baseline: Baseline, manifests: Source, namespace: str | None, *, move_local_data: bool, allow: frozenset[Allow]
) -> _Request:
    """Apply manifests, and find the pods that they add."""
    change = Change(apply=manifests, namespace=namespace)
    evaluation = Evaluation(baseline, change)
    answer = evaluation.change_answer()
    cluster = Settled(evaluation.as_baseline(), move_local_data=move_local_data, allow=allow)
    changed = answer.built_pods[answer.built_pods["outcome"] != ALREADY_PENDING]
    names = {*changed["pod"], *changed["replacement"]}
    rows = np.array([row for row in _not_running(cluster).tolist() if cluster.pods[row].name in names], dtype=np.int64)
    unevaluated = [notice for notice in answer.unevaluated if notice.code != "depends-on-order"]
    for reason in answer.built_pods.loc[answer.built_pods["outcome"] == NOT_CREATED, "reason"].unique():
        unevaluated.append(Notice("not-created", f"The plan leaves out pods that are not created yet: {reason}."))
    if len(answer.stuck):
        unevaluated.append(
            Notice("stuck-rollout", "The plan covers only the next pods of a rollout, and not all of it.")
        )
    sources = [name_of(source) for source in split_sources(manifests)]
    name = joined("the given objects" if source == UNNAMED else source for source in sources)
    if not len(rows):
        reasons = " ".join(notice.message for notice in unevaluated) or answer.text
        raise InputError(f"applying {name} adds no pod to make room for. {reasons}")
    return _Request(name, cluster, rows, unevaluated, is_manifest=True)


def _not_running(cluster: Settled) -> Ints:
    """Return the pods that have no node in the dump, whether or not the scheduler would find one."""
    bound = cluster.baseline.adoption.cluster.bound
    running = set(() if bound is None else bound.names)
    return np.array(
        [row for row, pod in cluster.pods.items() if pod.name not in running or not pod.node], dtype=np.int64
    )


def _move_one_at_a_time(verifier: Verifier, moves: list[Move], index_of: dict[int, int]) -> list[Move] | None:
    """Make the moves, and return them in an order that passes the filters, or None if some never pass.

    index_of : the verifier's number for each pod of the model
    """
    done: list[Move] = []
    waiting = moves
    # Rejected moves are tried again, because one move may free the room for another.
    while waiting:
        rejected = []
        for item in waiting:
            has_moved = verifier.relocate(index_of[item.pod], item.node)
            if has_moved:
                done.append(item)
            else:
                rejected.append(item)
        if len(rejected) == len(waiting):
            return None
        waiting = [item for item in rejected if item not in done]
    return done


class _Planner:
    """Searches the moves for one request, and builds the plan from them."""

    def __init__(self, request: _Request, effort: Effort) -> None:
        self._request = request
        self._cluster = cluster = request.cluster
        self._effort = effort
        staying = [*_not_running(cluster), *(item.pod for item in cluster.blockers)]
        movable = np.setdiff1d(cluster.relocating, staying)
        # The model has the requested pods, whose home node is -1, and the running pods that may move.
        rows = np.concatenate([request.rows, movable])
        home = np.concatenate([np.full(len(request.rows), -1), cluster.state.pod_node[movable]]).astype(np.int64)
        self._problem: Problem = read_problem(
            cluster.policy, cluster.without(rows), cluster.state.pod_columns(rows), home
        )
        # The state row of each pod of the model.
        self._rows = rows[self._problem.order]

    def plan(self, baseline: Baseline) -> RoomPlan:
        cluster = self._cluster
        targets = self._request.rows
        unevaluated = list(self._request.unevaluated)
        search = RoomSearch(self._problem, cluster.nodes.alive, self._effort)
        bound = search.lower_bound()
        nodes = cluster.state.pod_node[targets].astype(np.int64)
        moves: list[Move] = []
        # If the scheduler has already found a node for every requested pod, nothing needs to move.
        if (nodes < 0).any():
            found = None if math.isinf(bound) else search.run()
            moves, nodes, is_schedulers_choice = self._verified(found or [])
            if len(nodes) and not is_schedulers_choice and not self._gates():
                unevaluated.append(_OTHER_CHOICE)
        placed = targets[: len(nodes)]
        moved = self._rows[[item.pod for item in moves]]
        to_nodes = np.array([item.node for item in moves], dtype=np.int64)
        names = cluster.nodes.names
        pending = targets[cluster.state.pod_node[targets] < 0].tolist()
        return RoomPlan(
            question=f"Which pods must move so that {self._request.name} fits?",
            inputs=baseline.inputs() | {"effort": self._effort.factor},
            notices=(*cluster.notices(), *self._caveats()),
            unevaluated=tuple(
                dict.fromkeys(
                    [
                        *unevaluated,
                        *self._gates(),
                        *self._tolerating_all_taints(moved),
                        *self._failing_jobs(moved),
                        *cluster.unevaluated(np.append(moved, targets)),
                    ]
                )
            ),
            moves=cluster.moves(moved, [names[node] for node in to_nodes.tolist()]),
            usage=cluster.usage_after(np.append(moved, placed), np.append(to_nodes, nodes), cluster.nodes.alive),
            limits=limits_frame(self._causes() if pending else {}, names),
            interrupted=self._effort.interrupted,
            workload=self._request.name,
            pods=len(targets),
            placements=cluster.moves(placed, [names[node] for node in nodes.tolist()])[["pod", "to_node"]],
            bound=None if math.isinf(bound) else int(bound),
            reason=cluster.baseline.steady_state().pending_reasons(pending[:1])[0].text if pending else "",
            is_manifest=self._request.is_manifest,
        )

    def _verified(self, found: list[Move]) -> tuple[list[Move], Ints, bool]:
        """Make the moves one at a time with the filters, and then place the new pods.

        Returns the moves in order, the nodes of the new pods, and whether the scheduler chooses these by itself. There
        are neither moves nor nodes if any step fails.
        """
        cluster = self._cluster
        home = self._problem.model.home
        targets = self._request.rows
        # The verifier numbers the requested pods first, and then the running pods that move. `index_of` translates a
        # pod of the model to that number.
        waiting = [item for item in found if home[item.pod] >= 0]
        index_of = {item.pod: len(targets) + index for index, item in enumerate(waiting)}
        rows = np.concatenate([targets, self._rows[list(index_of)]])
        verifier = Verifier(cluster.scheduler, cluster.without(rows), cluster.state.pod_columns(rows))
        failure: tuple[list[Move], Ints, bool] = [], targets[:0], False
        for pod, index in index_of.items():
            verifier.assume(index, int(home[pod]))
        done = _move_one_at_a_time(verifier, waiting, index_of)
        if done is None:
            return failure

        # Let the scheduler choose the nodes of the requested pods.
        new = list(range(len(targets)))
        for index in new:
            verifier.assume(index, verifier.scheduler_choice(index))
        if (verifier.node_of[new] >= 0).all():
            return done, verifier.node_of[new], True

        # The scheduler has run out of room. Undo its choices, and try the nodes that the search has chosen.
        for index in new:
            verifier.assume(index, -1)
        planned = {int(self._rows[item.pod]): item.node for item in found}
        wanted = np.array([planned.get(row, -1) for row in targets.tolist()])
        if not found:
            return failure
        rejected = verifier.place(new, wanted, cluster.nodes.alive)
        if rejected:
            return failure
        return done, verifier.node_of[new], False

    def _causes(self) -> dict[int, Cause]:
        """Return why the largest new pod cannot use a node even if all pods leave that may move."""
        cluster = self._cluster
        problem = self._problem
        model = problem.model
        # The model sorts its pods from the largest down, and the new pods have no home node.
        largest = np.flatnonzero(model.home < 0)[0]
        pod_class = model.class_of[largest]
        allowed = model.allowed[model.mask_of[pod_class]]
        # bool[N, R]: whether a node has too little of a resource even without the pods that may move.
        lacking = (model.request[pod_class] > 0) & (model.request[pod_class] > problem.room)
        causes = dict.fromkeys(np.flatnonzero(~allowed).tolist(), Cause(RULED_OUT, self._request.name))
        # `problem.exact` has the resources that nodes list as allocatable, which excludes volume attachments.
        resource_rows = [cluster.nodes.schema.index(problem.resources[resource]) for resource in problem.exact.tolist()]
        allocatable = cluster.nodes.allocatable[resource_rows].T
        is_large_enough = (model.request[pod_class, problem.exact] <= allocatable).all(axis=1)
        for node in np.flatnonzero(allowed & lacking.any(axis=1)).tolist():
            causes[node] = Cause(f"the node has too little {problem.resources[lacking[node].argmax()]}, whatever moves")
        # On a node that is large enough, name a pod that may not move instead. In reverse, a node's first blocker wins.
        for item in reversed(cluster.blockers):
            if item.pod in cluster.pods and item.node in causes and allowed[item.node] and is_large_enough[item.node]:
                causes[item.node] = Cause(item.text_with_hint, cluster.subject(item.pod))
        return causes

    def _gates(self) -> list[Notice]:
        pods = self._cluster.state.pod_columns(self._request.rows)
        gates = sorted({gate for index in range(len(pods)) for gate in pods.spec(index).gates})
        return [Notice(_GATED, f"The pods also wait for the scheduling gates {joined(gates)}.")] if gates else []

    def _tolerating_all_taints(self, moved: Ints) -> list[Notice]:
        tolerations = self._cluster.state.pod_columns(moved).tolerations
        rows = [
            row
            for index, row in enumerate(moved.tolist())
            if any(item.tolerates(Taint(PLAN_TAINT)) for item in tolerations[index] or ())
        ]
        if not rows:
            return []
        message = f"No command can choose the node of {self._cluster.listed(rows)}, whose pods tolerate every taint."
        return [Notice("tolerates-all-taints", message, len(rows))]

    def _failing_jobs(self, moved: Ints) -> list[Notice]:
        rows = moved[self._cluster.beyond_retries(moved)].tolist()
        if not rows:
            return []
        message = f"The moves evict more pods of {self._cluster.listed(rows)} than the backoffLimit allows."
        return [Notice("job-retries", message, len(rows))]

    def _caveats(self) -> list[Notice]:
        cluster = self._cluster
        others = np.setdiff1d(cluster.pending, self._request.rows)
        priority = cluster.state.pod_priority
        others = others[priority[others] >= priority[self._request.rows].min()]
        if not len(others):
            return []
        message = (
            f"{counted(len(others), 'other Pending pod')} of {cluster.listed(others.tolist())} may take the room first."
        )
        return [Notice("other-pending", message, len(others))]
