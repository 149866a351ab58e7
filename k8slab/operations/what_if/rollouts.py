"""Say how each rollout of a change ends, why one is stuck, and which change would let it finish."""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import cache
from typing import Final, NamedTuple

import numpy as np
import pandas as pd

from k8slab.application.workloads.rollouts import COMPLETE, HELD, STUCK
from k8slab.application.workloads.spec import Strategy, WorkloadSpec
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.state_codes import UNKNOWN
from k8slab.domain.ports.state import is_terminating
from k8slab.operations.what_if.reasons import Cause, Reason
from k8slab.operations.what_if.steady_state import SteadyState
from k8slab.units import counted, shortened

# Runs the change again, with these strategies by workload, and with this many more nodes.
Rerun = Callable[[Mapping[str, Strategy], int], SteadyState]

_MAX_NAMED: Final = 3


class RolloutRow(NamedTuple):
    """How a rollout ends. See `ChangeAnswer` for the fields."""

    workload: str
    rollout: str
    is_new: bool
    running_old: int
    pending_old: int
    min_ready: int
    serving: str = ""
    reason: str = ""
    remedy: str = ""


class _Ending(NamedTuple):
    """Whether a rollout is COMPLETE, HELD or STUCK, and the revision that it leads to."""

    state: str
    revision: str


class _Candidate(NamedTuple):
    """A strategy with which a stuck rollout may finish, and its description."""

    text: str
    strategy: Strategy


def rollout_table(before: SteadyState, after: SteadyState, rerun: Rerun | None) -> pd.DataFrame:
    """Return the rollouts that the change starts or affects, and all unfinished ones, with the stuck ones first."""
    rows = [row for row in _rows(before, after) if row.is_new or row.rollout != COMPLETE]
    stuck = [row.workload for row in rows if row.rollout == STUCK and row.is_new]
    remedies = {} if rerun is None else _remedies(after, stuck, rerun)
    rows = [row._replace(remedy=remedies.get(row.workload, "")) for row in rows]
    rows.sort(key=lambda row: ((STUCK, HELD, COMPLETE).index(row.rollout), not row.is_new, row.min_ready, row.workload))
    return as_table(rows)


def waits_for_pending_pod(steady: SteadyState, table: pd.DataFrame) -> bool:
    """Return whether a Pending pod holds up one of the rollouts of `rollout_table`."""
    if table.empty:
        return False
    workloads = steady.world.workloads
    owners = map(workloads.owner, table.loc[table["rollout"] == STUCK, "workload"])
    return any(Cause.PENDING in _obstacle(steady, owner, workloads.active(owner)).causes for owner in owners)


def as_table(rows: Sequence[RolloutRow] = ()) -> pd.DataFrame:
    """Return rows as a frame."""
    return _typed_table(rows) if rows else _empty_table().copy()


@cache
def _empty_table() -> pd.DataFrame:
    """Most changes have no rollout, and converting the columns takes as long as simulating a small change."""
    return _typed_table(())


def _typed_table(rows: Sequence[RolloutRow]) -> pd.DataFrame:
    types = {"is_new": np.bool_, **dict.fromkeys(("running_old", "pending_old", "min_ready"), np.int64)}
    return pd.DataFrame(rows, columns=RolloutRow._fields, dtype=object).astype(types)


def _rows(before: SteadyState, after: SteadyState) -> Iterator[RolloutRow]:
    workloads = after.world.workloads
    state = after.world.state
    now_ns = after.world.clock.now()
    earlier = _endings(before)
    for name, ending in _endings(after).items():
        owner = workloads.owner(name)
        status = workloads.status(owner, now_ns)
        active = workloads.active(owner)
        old = active[~workloads.is_updated(owner, active)]
        row = RolloutRow(
            workload=name,
            rollout=ending.state,
            is_new=earlier.get(name) != ending,
            running_old=status.running_old,
            pending_old=int(np.count_nonzero(state.pod_node[old] < 0)),
            min_ready=status.min_ready,
        )
        if ending.state != COMPLETE:
            ready = active[state.pod_ready_ns[active] <= now_ns]
            reason = _why_held(workloads.spec(owner)) if ending.state == HELD else _why_stuck(after, owner, active)
            row = row._replace(serving=", ".join(map(state.pod_name, ready.tolist())), reason=reason)
        yield row


def _endings(steady: SteadyState) -> dict[str, _Ending]:
    """Return the ending of each workload that has a rollout."""
    workloads = steady.world.workloads
    endings = {}
    for owner in workloads.with_rollouts():
        name = workloads.spec(owner).name
        status = workloads.status(owner, steady.world.clock.now())
        # New pods that stay Pending have their own rows in the answer.
        if status.state == COMPLETE or not status.old:
            endings[name] = _Ending(COMPLETE, status.revision)
        else:
            endings[name] = _Ending(HELD if status.state == HELD else STUCK, status.revision)
    return endings


def _why_held(spec: WorkloadSpec) -> str:
    if spec.strategy.paused:
        return "the Deployment is paused"
    if spec.strategy.type == "OnDelete":
        return "with the strategy OnDelete, a pod is updated only after it is deleted"
    return f"pods below partition {spec.strategy.partition} are not updated"


def _why_stuck(steady: SteadyState, owner: int, active: Ints) -> str:
    workloads = steady.world.workloads
    spec = workloads.spec(owner)
    cause = _obstacle(steady, owner, active).text
    if spec.kind == "StatefulSet" or spec.strategy.type != "RollingUpdate":
        return f"{cause}, and the {spec.kind} waits for it"
    _, unavailable = spec.strategy.limits(spec.kind, workloads.desired(owner))
    return f"{cause}, and maxUnavailable lets {counted(unavailable, 'pod') if unavailable else 'no pod'} be unavailable"


def _obstacle(steady: SteadyState, owner: int, active: Ints) -> Reason:
    """Return what a stuck rollout waits for."""
    workloads = steady.world.workloads
    state = steady.world.state
    pending = active[steady.is_pending(active)]
    new_pending = pending[workloads.is_updated(owner, pending)]
    if len(new_pending):
        (reason,) = steady.pending_reasons(new_pending[:1].tolist())
        return reason._replace(text=f"a new pod stays Pending ({reason.text.rstrip('.')})")
    if rejection := workloads.rejection(owner):
        return Reason(f"new pods are refused ({rejection.rstrip('.')})", (Cause.ADMISSION_REFUSED,))
    rows = workloads.pods(owner)
    terminating = rows[is_terminating(state, rows)]
    unready = rows[(state.pod_ready_ns[rows] > steady.world.clock.now()) | np.isin(rows, terminating)]
    if not len(unready):
        return Reason("a pod is missing")
    row = int(unready[0])
    if row in pending:
        return Reason(f"pod {state.pod_name(row)} stays Pending", (Cause.PENDING,))
    text = f"pod {state.pod_name(row)} {'stays Terminating' if row in terminating else 'is not ready'}"
    node = state.pod_node.item(row)
    if node >= 0 and state.node_state[node] == UNKNOWN:
        text += f" on the unreachable node {state.node_name(node)}"
    return Reason(text)


def _remedies(steady: SteadyState, stuck: list[str], rerun: Rerun) -> dict[str, str]:
    """Return the first change under which all pods of each stuck rollout become available.

    Each run tries the next candidate of all rollouts that are still stuck.
    """
    workloads = steady.world.workloads
    owners = {name: workloads.owner(name) for name in stuck}
    untried = {}
    for name, owner in owners.items():
        terminating = int(np.count_nonzero(is_terminating(steady.world.state, workloads.pods(owner))))
        untried[name] = _candidates(workloads.spec(owner), workloads.desired(owner), terminating)
    remedies: dict[str, str] = {}
    # The strategies that have worked so far stay in effect in the later runs.
    working: dict[str, Strategy] = {}
    while True:
        names = [name for name in stuck if untried[name] and name not in remedies]
        if not names:
            break
        tried = {name: untried[name].pop(0) for name in names}
        strategies = working | {name: candidate.strategy for name, candidate in tried.items()}
        for name in _finished(rerun(strategies, 0), names):
            remedies[name] = tried[name].text
            working[name] = tried[name].strategy
    if lacking_room := [name for name in stuck if name not in remedies and _may_use_a_new_node(steady, owners[name])]:
        remedies |= dict.fromkeys(_finished(rerun(working, 1), lacking_room), "1 more node")
    return remedies


def _may_use_a_new_node(steady: SteadyState, owner: int) -> bool:
    """Return whether a workload has a pod without a node. A daemon pod fits only on its own node."""
    workloads = steady.world.workloads
    has_pending_pod = bool((steady.world.state.pod_node[workloads.pods(owner)] < 0).any())
    return has_pending_pod and workloads.spec(owner).kind != "DaemonSet"


def _finished(steady: SteadyState, names: Iterable[str]) -> list[str]:
    workloads = steady.world.workloads
    return [name for name in names if workloads.unfinished_rollout(workloads.owner(name)) is None]


def _candidates(spec: WorkloadSpec, desired: int, terminating: int = 0) -> list[_Candidate]:
    """Return other strategies for a workload, the least disruptive first. `terminating` pods never go."""
    strategy = spec.strategy
    if spec.kind == "StatefulSet" or strategy.type != "RollingUpdate":
        return []
    surge, unavailable = strategy.limits(spec.kind, desired)
    candidates = []
    if spec.kind == "DaemonSet" and not surge and terminating >= unavailable:
        beyond_terminating = replace(strategy, max_unavailable=terminating + 1)
        candidates.append(_Candidate(f"maxUnavailable: {terminating + 1}", beyond_terminating))
    if spec.kind == "Deployment" and unavailable < desired:
        one_more = replace(strategy, max_unavailable=unavailable + 1)
        candidates.append(_Candidate(f"maxUnavailable: {unavailable + 1}", one_more))
    if surge:
        count = max(1, unavailable)  # The API server refuses 0 for both limits.
        without_surge = replace(strategy, max_surge=0, max_unavailable=count)
        candidates.append(_Candidate(f"maxSurge: 0 and maxUnavailable: {count}", without_surge))
    if spec.kind == "Deployment":
        recreate = replace(strategy, type="Recreate")
        candidates.append(_Candidate("the strategy Recreate, which stops all pods first", recreate))
    return candidates


def describe_rollouts(table: pd.DataFrame) -> list[str]:
    """Return sentences about the rows of `rollout_table`."""
    rows = [RolloutRow(*values) for values in table.to_numpy().tolist()]
    unfinished = [row for row in rows if row.rollout != COMPLETE]
    sentences = []
    for row in unfinished[:_MAX_NAMED]:
        when = "" if row.is_new else " with or without the change"
        sentences.append(f"The rollout of {row.workload} is {row.rollout}{when}: {row.reason}.")
        if row.rollout == STUCK and row.is_new:
            sentences += [_serving(row), _remedy(row)]
    if rest := unfinished[_MAX_NAMED:]:
        stuck = sum(row.rollout == STUCK for row in rest)
        sentences.append(f"Of the other rollouts, {stuck:,} are stuck and {len(rest) - stuck:,} held.")
    if done := [row for row in rows if row.rollout == COMPLETE]:
        name = done[0].workload
        lowest = counted(done[0].min_ready, "ready replica")
        if len(done) == 1:
            sentences.append(f"The rollout of {name} replaces all old pods, with as few as {lowest} on the way.")
        else:
            sentences.append(f"{len(done):,} rollouts replace all old pods; {name} has as few as {lowest} on the way.")
    return sentences


def _serving(row: RolloutRow) -> str:
    names = row.serving.split(", ") if row.serving else []
    if not names:
        return "None of its pods serves."
    shown = shortened(names, _MAX_NAMED)
    return f"{counted(len(names), 'pod')} still {'serves' if len(names) == 1 else 'serve'}: {shown}."


def _remedy(row: RolloutRow) -> str:
    return f"The rollout finishes with {row.remedy}." if row.remedy else "No tested change lets it finish."
