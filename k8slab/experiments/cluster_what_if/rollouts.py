"""Say how each rollout of a change ends, why one is stuck, and which change would let it finish."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Final, NamedTuple

import numpy as np
import pandas as pd

from k8slab.application.workloads.rollouts import COMPLETE, HELD, STUCK
from k8slab.application.workloads.spec import Strategy, WorkloadSpec
from k8slab.domain.arrays import Ints
from k8slab.domain.ports.state import is_terminating
from k8slab.experiments.cluster_what_if.steady_state import SteadyState
from k8slab.units import counted, joined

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


def rollout_table(before: SteadyState, after: SteadyState, rerun: Rerun) -> pd.DataFrame:
    """Return the rollouts that the change starts or affects, and all unfinished ones, with the stuck ones first."""
    rows = [row for row in _rows(before, after) if row.is_new or row.rollout != COMPLETE]
    remedies = _remedies(after, [row.workload for row in rows if row.rollout == STUCK and row.is_new], rerun)
    rows = [row._replace(remedy=remedies.get(row.workload, "")) for row in rows]
    rows.sort(key=lambda row: ((STUCK, HELD, COMPLETE).index(row.rollout), not row.is_new, row.min_ready, row.workload))
    return as_table(rows)


def as_table(rows: Sequence[RolloutRow] = ()) -> pd.DataFrame:
    """Return rows as a frame."""
    types = {"is_new": np.bool_, **dict.fromkeys(("running_old", "pending_old", "min_ready"), np.int64)}
    return pd.DataFrame(rows, columns=RolloutRow._fields, dtype=object).astype(types)


def _rows(before: SteadyState, after: SteadyState) -> Iterator[RolloutRow]:
    workloads, state, now_ns = after.world.workloads, after.world.state, after.world.clock.now()
    earlier = _endings(before)
    for name, (ending, revision) in _endings(after).items():
        owner = workloads.owner(name)
        status, active = workloads.status(owner, now_ns), workloads.active(owner)
        pending_old = int(np.count_nonzero(state.pod_node[active[~workloads.is_updated(owner, active)]] < 0))
        is_new = earlier.get(name) != (ending, revision)
        row = RolloutRow(name, ending, is_new, status.running_old, pending_old, status.min_ready)
        if ending != COMPLETE:
            serving = ", ".join(map(state.pod_name, active[state.pod_ready_ns[active] <= now_ns].tolist()))
            reason = _why_held(workloads.spec(owner)) if ending == HELD else _why_stuck(after, owner, active)
            row = row._replace(serving=serving, reason=reason)
        yield row


def _endings(steady: SteadyState) -> dict[str, tuple[str, str]]:
    """Return the ending and the revision of each workload that has a rollout. With no old pod left, it is complete."""
    workloads, endings = steady.world.workloads, {}
    for owner, name in enumerate(workloads.names):
        if workloads.rollout(owner) is not None:
            status = workloads.status(owner, steady.world.clock.now())
            endings[name] = (HELD if status.state == HELD else STUCK) if status.old else COMPLETE, status.revision
    return endings


def _why_held(spec: WorkloadSpec) -> str:
    if spec.strategy.paused:
        return "the Deployment is paused"
    if spec.strategy.type == "OnDelete":
        return "with the strategy OnDelete, a pod is updated only after it is deleted"
    return f"pods below partition {spec.strategy.partition} are not updated"


def _why_stuck(steady: SteadyState, owner: int, active: Ints) -> str:
    workloads, state, now_ns = steady.world.workloads, steady.world.state, steady.world.clock.now()
    spec, rows = workloads.spec(owner), workloads.pods(owner)
    pending = active[steady.is_pending(active)]
    new_pending = pending[workloads.is_updated(owner, pending)]
    unready = rows[(state.pod_ready_ns[rows] > now_ns) | is_terminating(state, rows)]
    if len(new_pending):
        cause = f"a new pod stays Pending ({steady.pending_reasons(new_pending[:1].tolist())[0].rstrip('.')})"
    elif workloads.rejection(owner):
        cause = f"new pods are refused ({workloads.rejection(owner).rstrip('.')})"
    elif len(unready):
        row = int(unready[0])
        problem = "stays Terminating" if is_terminating(state, row) else "is not ready"
        cause = f"pod {state.pod_name(row)} {'stays Pending' if row in pending else problem}"
    else:
        cause = "a pod is missing"
    if spec.kind == "StatefulSet" or spec.strategy.type != "RollingUpdate":
        return f"{cause}, and the {spec.kind} waits for it"
    _, unavailable = spec.strategy.limits(spec.kind, workloads.desired(owner))
    return f"{cause}, and maxUnavailable lets {counted(unavailable, 'pod') if unavailable else 'no pod'} be unavailable"


def _remedies(steady: SteadyState, stuck: list[str], rerun: Rerun) -> dict[str, str]:
    """Return the first change under which all pods of each stuck rollout become available.

    Each run tries the next candidate of all rollouts that are still stuck.
    """
    workloads = steady.world.workloads
    owners = {name: workloads.owner(name) for name in stuck}
    candidates = {name: _strategies(workloads.spec(owner), workloads.desired(owner)) for name, owner in owners.items()}
    remedies: dict[str, str] = {}
    working: dict[str, Strategy] = {}
    while tried := {name: options.pop(0) for name, options in candidates.items() if options and name not in remedies}:
        result = rerun({**working, **{name: strategy for name, (_, strategy) in tried.items()}}, 0)
        for name in _finished(result, tried):
            remedies[name], working[name] = tried[name]
    others = [name for name in stuck if name not in remedies and workloads.spec(owners[name]).kind != "DaemonSet"]
    if pending := [name for name in others if (steady.world.state.pod_node[workloads.pods(owners[name])] < 0).any()]:
        remedies |= dict.fromkeys(_finished(rerun(working, 1), pending), "1 more node")
    return remedies


def _finished(steady: SteadyState, names: Iterable[str]) -> list[str]:
    workloads = steady.world.workloads
    return [name for name in names if workloads.unfinished_rollout(workloads.owner(name)) is None]


def _strategies(spec: WorkloadSpec, desired: int) -> list[tuple[str, Strategy]]:
    """Return other strategies for a workload, the least disruptive first."""
    strategy = spec.strategy
    if spec.kind == "StatefulSet" or strategy.type != "RollingUpdate":
        return []
    surge, unavailable = strategy.limits(spec.kind, desired)
    options, count = [], max(1, unavailable)
    if spec.kind == "Deployment" and unavailable < desired:
        options.append((f"maxUnavailable: {unavailable + 1}", replace(strategy, max_unavailable=unavailable + 1)))
    if surge:
        without_surge = replace(strategy, max_surge=0, max_unavailable=count)
        options.append((f"maxSurge: 0 and maxUnavailable: {count}", without_surge))
    if spec.kind == "Deployment":
        options.append(("the strategy Recreate, which stops all pods first", replace(strategy, type="Recreate")))
    return options


def describe_rollouts(table: pd.DataFrame) -> list[str]:
    """Return sentences about the rows of `rollout_table`."""
    rows = [RolloutRow(*values) for values in table.to_numpy().tolist()]
    unfinished, sentences = [row for row in rows if row.rollout != COMPLETE], []
    for row in unfinished[:_MAX_NAMED]:
        when = "" if row.is_new else " with or without the change"
        sentences.append(f"The rollout of {row.workload} is {row.rollout}{when}: {row.reason}.")
        if row.rollout == STUCK and row.is_new:
            sentences += [_serving(row), _remedy(row)]
    if rest := unfinished[_MAX_NAMED:]:
        stuck = sum(row.rollout == STUCK for row in rest)
        sentences.append(f"Of the other rollouts, {stuck:,} are stuck and {len(rest) - stuck:,} held.")
    if done := [row for row in rows if row.rollout == COMPLETE]:
        name, lowest = done[0].workload, counted(done[0].min_ready, "ready replica")
        if len(done) == 1:
            sentences.append(f"The rollout of {name} replaces all old pods, with as few as {lowest} on the way.")
        else:
            sentences.append(f"{len(done):,} rollouts replace all old pods; {name} has as few as {lowest} on the way.")
    return sentences


def _serving(row: RolloutRow) -> str:
    names = row.serving.split(", ") if row.serving else []
    if not names:
        return "None of its pods serves."
    shown = [*names[:_MAX_NAMED], f"{len(names) - _MAX_NAMED:,} more"] if len(names) > _MAX_NAMED else names
    return f"{counted(len(names), 'pod')} still {'serves' if len(names) == 1 else 'serve'}: {joined(shown)}."


def _remedy(row: RolloutRow) -> str:
    return f"It finishes with {row.remedy}." if row.remedy else "No tested change lets it finish."
