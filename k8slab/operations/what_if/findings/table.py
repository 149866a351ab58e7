"""The kinds of findings, which of them make a change unsafe, and the findings of an answer."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Final, NamedTuple

import numpy as np
import pandas as pd

from k8slab.errors import InputError, UnknownName
from k8slab.operations.what_if import outcomes
from k8slab.operations.what_if.change import Names, as_names
from k8slab.operations.what_if.kueue import ADMITTED
from k8slab.operations.what_if.outcomes import Outcome

if TYPE_CHECKING:
    from k8slab.operations.what_if.answers import ChangeAnswer

# The values of the column "finding", besides the outcomes of pods.
STUCK_ROLLOUT: Final = "stuck rollout"
NOT_ADMITTED: Final = "not admitted"
EVICTION_LOOP: Final = "eviction loop"
OUTAGE: Final = "outage"
DEFAULT_FAILURES: Final = (*outcomes.FAILURES, STUCK_ROLLOUT, NOT_ADMITTED, EVICTION_LOOP)
KINDS: Final = (*DEFAULT_FAILURES, OUTAGE, outcomes.DELETED)
_ABSENT_VOLUME: Final = r'persistentvolume(?:claim)? "[^"]*" not found'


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
    by_name: dict[str, tuple[str, ...]] = {kind.replace(" ", "-"): (kind,) for kind in KINDS}
    by_name |= {"default": DEFAULT_FAILURES, "all": KINDS}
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


def findings_of(answer: ChangeAnswer) -> list[Finding]:
    """Return the findings, the failing ones first. Only those of stuck rollouts have a remedy yet."""
    by_workload: defaultdict[str, list[Outcome]] = defaultdict(list)
    later = [] if answer.later_blockers is None else answer.later_blockers.to_numpy().tolist()
    for row in map(Outcome._make, [*answer.pods.to_numpy().tolist(), *later]):
        by_workload[row.workload or row.pod].append(row)
    found = [*_of_pods(by_workload), *_of_controllers(answer), *_outages(answer.workloads, by_workload)]
    undecided = set(lacking_volumes(answer.pods))
    found = [item for item in found if item.workload not in undecided or item.finding not in (outcomes.PENDING, OUTAGE)]
    if answer.stopped_at and not any(item.finding == outcomes.BLOCKED for item in found):
        found.append(Finding("", outcomes.BLOCKED, 0, answer.stopped_at, "its pods do not terminate"))
    return sorted(
        found, key=lambda item: (item.finding not in answer.fail_on, KINDS.index(item.finding), item.workload)
    )


def lacking_volumes(pods: pd.DataFrame) -> list[str]:
    """Return the workloads whose moved pods are Pending only because the dump lacks their volumes.

    A pod cannot run without its claim and its volume, so the cluster has them.
    """
    pending = pods[pods["outcome"] == outcomes.PENDING]
    is_lacking = (pending["from_node"] != "") & pending["reason"].str.contains(_ABSENT_VOLUME)
    by_workload = is_lacking.groupby(pending["workload"].where(pending["workload"] != "", pending["pod"])).all()
    return list(by_workload.index[by_workload])


def as_frame(findings: list[Finding], fail_on: Iterable[str]) -> pd.DataFrame:
    """Return findings as `ChangeAnswer.findings`."""
    frame = pd.DataFrame(findings, columns=Finding._fields, dtype=object).astype({"pods": np.int64})
    return frame.assign(fails=frame["finding"].isin(list(fail_on)))


def _of_pods(by_workload: dict[str, list[Outcome]]) -> Iterator[Finding]:
    for workload, rows in by_workload.items():
        for outcome in dict.fromkeys(row.outcome for row in rows):
            is_lost = outcome == outcomes.DELETED and not rows[0].workload  # A scale-down deletes pods on purpose.
            if outcome in outcomes.FAILURES or is_lost:
                alike = [row for row in rows if row.outcome == outcome]
                ((cause, _),) = Counter(row.reason for row in alike).most_common(1)
                yield Finding(workload, outcome, len(alike), _nodes(alike), cause)


def _of_controllers(answer: ChangeAnswer) -> Iterator[Finding]:
    for row in answer.stuck.to_dict("records"):
        yield Finding(row["workload"], STUCK_ROLLOUT, row["running_old"], "", row["reason"], row["remedy"])
    last_decisions = {row["workload"]: row for row in answer.admissions.to_dict("records")}
    for workload, row in last_decisions.items():
        if row["decision"] != ADMITTED:
            yield Finding(workload, NOT_ADMITTED, 0, "", row["reason"])
    if answer.later_cycles is not None:
        for workload in answer.later_cycles.repeating:
            yield Finding(workload, EVICTION_LOOP, 0, "", "the descheduler evicts its pods in every later cycle")


def _outages(workloads: pd.DataFrame, by_workload: dict[str, list[Outcome]]) -> Iterator[Finding]:
    if "outage" not in workloads:  # The answer is from an earlier release.
        return
    for row in workloads[workloads["outage"]].to_dict("records"):
        rows = [item for item in by_workload[row["workload"]] if item.from_node]
        moved = [item for item in rows if item.outcome == outcomes.MOVED]
        if not row["ready_after"]:
            cause = "no pod is ready afterward"
        else:
            stops = "its only ready pod stops" if row["ready_before"] == 1 else "all its ready pods stop"
            triggers = ", ".join(dict.fromkeys(item.reason.partition(";")[0] for item in moved))
            cause = f"{stops} before a replacement is ready" + (f" ({triggers})" if triggers else "")
        yield Finding(row["workload"], OUTAGE, row["ready_before"], _nodes(rows), cause)


def _nodes(rows: Iterable[Outcome]) -> str:
    return ", ".join(dict.fromkeys(row.from_node for row in rows if row.from_node))
