"""The findings of an answer, and which of them make a change unsafe."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from importlib import import_module
from typing import Any, NamedTuple

import numpy as np
import pandas as pd

from k8slab.errors import InputError, UnknownName
from k8slab.operations.what_if import outcomes
from k8slab.operations.what_if.applying.kueue import ADMITTED
from k8slab.operations.what_if.change import Names, as_names
from k8slab.operations.what_if.findings.kinds import (
    DEFAULT_FAILURES,
    EVICTION_LOOP,
    KINDS,
    NOT_ADMITTED,
    OUTAGE,
    ROWS,
    STUCK_ROLLOUT,
)
from k8slab.operations.what_if.findings.simulated_change import Harm, SimulatedChange
from k8slab.operations.what_if.outcomes import Outcome
from k8slab.operations.what_if.reasons import WORDING, Reason
from k8slab.policies.plugins.base import RejectionKind
lazy from k8slab.operations.what_if.answers import ChangeAnswer


class Finding(NamedTuple):
    """One kind of harm to one workload. See `ChangeAnswer.findings` for the fields."""

    workload: str
    finding: str
    pods: int
    nodes: str
    cause: str
    remedy: str = ""

    @property
    def key(self) -> tuple[str, str]:
        """The workload and the kind, which identify a finding in other simulations."""
        return self.workload, self.finding


def failing_kinds(fail_on: Names) -> tuple[str, ...]:
    """Return the kinds of findings that `fail_on` selects. Raises InputError for an unknown one.

    >>> failing_kinds(["outage", "not-created"])
    ('not created', 'outage')
    >>> set(DEFAULT_FAILURES) - set(failing_kinds("-terminating"))
    {'terminating'}
    """
    entries = [entry.strip() for text in as_names(fail_on, "fail_on") for entry in text.split(",")]
    if not entries:
        raise InputError("fail_on is empty; expected 'default' or kinds of findings, such as 'pending'")
    by_name: dict[str, tuple[str, ...]] = {kind.option: (kind.name,) for kind in ROWS}
    by_name |= {"default": DEFAULT_FAILURES, "all": KINDS}
    # A list that starts with a removal starts from the defaults.
    selected = set(DEFAULT_FAILURES if entries[0].startswith("-") else ())
    for entry in entries:
        name = entry.removeprefix("-").replace(" ", "-")
        if name not in by_name:
            raise UnknownName("finding", name, by_name, "A change that is not evaluated always fails.")
        if entry.startswith("-"):
            selected.difference_update(by_name[name])
        else:
            selected.update(by_name[name])
    return tuple(kind for kind in KINDS if kind in selected)


def find_harms(change: SimulatedChange) -> dict[Finding, Harm]:
    """Return the findings of the kinds that have a module of their own."""
    found = {}
    for kind in ROWS:
        if kind.module:
            for harm in import_module(f"k8slab.operations.what_if.{kind.module}").find(change):
                found[Finding(harm.name, kind.name, harm.pods, harm.nodes, harm.reason.text)] = harm
    return found


def outcomes_of(answer: ChangeAnswer) -> Sequence[Outcome]:
    """Return the rows of `pods` and of `later_blockers`, with their reasons as values."""
    if answer.pod_outcomes is not None:
        return answer.pod_outcomes
    later = [] if answer.built_later_blockers is None else outcomes.released_outcomes(answer.built_later_blockers)
    return [*outcomes.released_outcomes(answer.built_pods), *later]


def findings_of(answer: ChangeAnswer) -> dict[Finding, Reason]:
    """Return the findings with their reasons, the failing ones first. Only stuck rollouts have a remedy yet."""
    rows = outcomes_of(answer)
    by_workload: defaultdict[str, list[Outcome]] = defaultdict(list)
    for row in rows:
        by_workload[row.workload or row.pod].append(row)
    reasons = dict(_of_pods(by_workload))
    reasons.update((item, Reason(item.cause)) for item in _of_controllers(answer))
    reasons.update(_outages(answer.built_workloads, by_workload))
    reasons.update(answer.other_findings)
    # If the dump lacks a workload's volumes, it is unknown whether its pods are really Pending or down.
    undecided = set(lacking_volumes(rows))
    found = [
        item for item in reasons if item.workload not in undecided or item.finding not in (outcomes.PENDING, OUTAGE)
    ]
    # A drain can stop although no pod blocks its eviction.
    if answer.stopped_at and not any(item.finding == outcomes.BLOCKED for item in found):
        stop = Finding("", outcomes.BLOCKED, 0, answer.stopped_at, "its pods do not terminate")
        found.append(stop)
        reasons[stop] = Reason(stop.cause)
    found.sort(key=lambda item: (item.finding not in answer.fail_on, KINDS.index(item.finding), item.workload))
    return {item: reasons[item] for item in found}


def lacking_volumes(rows: Iterable[Outcome]) -> list[str]:
    """Return the workloads whose moved pods are Pending only because the dump lacks their volumes.

    A pod cannot run without its claim and its volume, so the cluster has them.
    """
    lacking: set[str] = set()
    failing: set[str] = set()
    for row in rows:
        if row.outcome == outcomes.PENDING:
            name = row.workload or row.pod
            if row.from_node and RejectionKind.MISSING_VOLUME in row.reason.rejections:
                lacking.add(name)
            else:
                failing.add(name)
    return sorted(lacking - failing)


def as_frame(findings: list[Finding], fail_on: Iterable[str]) -> pd.DataFrame:
    """Return findings as `ChangeAnswer.findings`."""
    frame = pd.DataFrame(findings, columns=Finding._fields, dtype=object).astype({"pods": np.int64})
    return frame.assign(fails=frame["finding"].isin(list(fail_on)))


def _of_pods(by_workload: dict[str, list[Outcome]]) -> Iterator[tuple[Finding, Reason]]:
    for workload, rows in by_workload.items():
        for outcome in dict.fromkeys(row.outcome for row in rows):
            is_lost = outcome == outcomes.DELETED and not rows[0].workload  # A scale-down deletes pods on purpose.
            if outcome in outcomes.FAILURES or is_lost:
                alike = [row for row in rows if row.outcome == outcome]
                # The finding gives the most common reason among these pods.
                ((reason, _),) = Counter(row.reason for row in alike).most_common(1)
                yield Finding(workload, outcome, len(alike), _nodes(alike), reason.text), reason


def _of_controllers(answer: ChangeAnswer) -> Iterator[Finding]:
    for row in _records(answer.stuck):
        yield Finding(row["workload"], STUCK_ROLLOUT, row["running_old"], "", row["reason"], row["remedy"])
    last_decisions = {row["workload"]: row for row in _records(answer.built_admissions)}
    for workload, row in last_decisions.items():
        if row["decision"] != ADMITTED:
            yield Finding(workload, NOT_ADMITTED, 0, "", row["reason"])
    if answer.later_cycles is not None:
        for workload in answer.later_cycles.repeating:
            yield Finding(workload, EVICTION_LOOP, 0, "", "the descheduler evicts its pods in every later cycle")


def _outages(workloads: pd.DataFrame, by_workload: dict[str, list[Outcome]]) -> Iterator[tuple[Finding, Reason]]:
    if "outage" not in workloads:  # The answer is from an earlier release.
        return
    for row in _records(workloads):
        if not row["outage"]:
            continue
        rows = [item for item in by_workload[row["workload"]] if item.from_node]
        moved = [item for item in rows if item.outcome == outcomes.MOVED]
        if not row["ready_after"]:
            reason = Reason("no pod is ready afterward")
        else:
            stops = "its only ready pod stops" if row["ready_before"] == 1 else "all its ready pods stop"
            triggers = tuple(dict.fromkeys(cause for item in moved for cause in item.reason.causes[:1]))
            words = ", ".join(WORDING[cause] for cause in triggers)
            reason = Reason(f"{stops} before a replacement is ready" + (f" ({words})" if words else ""), triggers)
        yield Finding(row["workload"], OUTAGE, row["ready_before"], _nodes(rows), reason.text), reason


def _records(frame: pd.DataFrame) -> list[dict[str, Any]]:
    """Like `to_dict("records")`, which takes ten times as long for a few rows."""
    columns = frame.columns.tolist()
    return [dict(zip(columns, row, strict=True)) for row in frame.to_numpy(dtype=object).tolist()]


def _nodes(rows: Iterable[Outcome]) -> str:
    return ", ".join(dict.fromkeys(row.from_node for row in rows if row.from_node))
