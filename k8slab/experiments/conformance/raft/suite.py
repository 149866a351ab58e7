"""The Raft conformance suite, which runs cases recorded from etcd-raft."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any, Final

from k8slab.errors import InputError
from k8slab.experiments.conformance.raft import cluster, components, member, paper, statistical
from k8slab.experiments.conformance.raft.outcome import Outcome as Judged
from k8slab.experiments.conformance.raft.outcome import Tier
from k8slab.experiments.conformance.runner import Case, Difference, Outcome, records

_JUDGES: Final[dict[str, Callable[[dict[str, Any]], Judged]]] = {
    "quorum": components.judge_quorum,
    "confchange": components.judge_confchange,
    "log": components.judge_log,
    "progress": components.judge_progress,
    "paper": paper.judge_paper,
    "transition": member.judge_transition,
    "node": member.judge_node,
    "network": member.judge_network,
    "script": cluster.judge_script,
    "schedule": cluster.judge_schedule,
    "statistical": statistical.judge_statistical,
}
# What must match in each tier.
_TIERS: Final[dict[Tier, str]] = {
    "A": "everything: functions and rules",
    "B": "what members agree on",
    "C": "everything: one member, to the last message",
    "timed": "what members agree on, ticks driving elections",
    "statistical": "within a tolerance",
}


class RaftSuite:
    """Checks the Raft core against cases recorded from etcd-raft."""

    name = "raft"
    noun = "case"
    source = "etcd's raft library, run as an oracle"
    rule = (
        "Pure functions, single rules and single members must match exactly, including every message. Clusters must "
        "match in roles, terms, votes, commit indexes, logs and configurations. Simulated elections must match "
        "within the tolerance of each case."
    )
    counting = "Number of cases checked, grouped by what must match."
    facts: Mapping[str, tuple[str, ...]] = {"cases": ("cases",)}
    verdicts = True

    def cases(self, paths: Iterable[Path]) -> Iterator[Case]:
        """Yield the cases in these files. Raise `InputError`, with the location, for an invalid record."""
        for where, given in records(paths):
            category = str(given.get("id", "")).partition("/")[0]
            if category not in _JUDGES:
                known = ", ".join(_JUDGES)
                raise InputError(f"{where}: id is {given.get('id')!r}; expected CATEGORY/NAME with one of {known}")
            yield Case(category, given["id"], given, where)

    def judge(self, case: Case) -> Outcome:
        """Run one case against the core."""
        found = _JUDGES[case.category](dict(case.given))
        told = tuple(Difference(text, "", "") for text in found.differences if not found.passed)
        kind = (_TIERS[found.tier], "cases")
        return Outcome(found.passed, found.actual, told, {kind: 1}, {kind: int(found.passed)})
