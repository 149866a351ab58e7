"""The Raft conformance suite, which runs cases recorded from etcd-raft."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any, Final

from k8slab.conformance.raft import cluster, components, member, paper, statistical
from k8slab.conformance.raft.outcome import CaseResult as CheckResult
from k8slab.conformance.raft.outcome import Tier
from k8slab.conformance.runner import Case, Difference, Outcome, records
from k8slab.errors import InputError

_CHECKS: Final[dict[str, Callable[[dict[str, Any]], CheckResult]]] = {
    "quorum": components.check_quorum_case,
    "confchange": components.check_confchange,
    "log": components.check_log,
    "progress": components.check_progress,
    "paper": paper.check_paper,
    "transition": member.check_transition,
    "node": member.check_node,
    "network": member.check_network,
    "script": cluster.check_script,
    "schedule": cluster.check_schedule,
    "statistical": statistical.check_statistical,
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
        for where, record in records(paths):
            category = str(record.get("id", "")).partition("/")[0]
            if category not in _CHECKS:
                known = ", ".join(_CHECKS)
                raise InputError(f"{where}: id is {record.get('id')!r}; expected CATEGORY/NAME with one of {known}")
            yield Case(category, record["id"], record, where)

    def run_case(self, case: Case) -> Outcome:
        """Run one case against the core."""
        result = _CHECKS[case.category](dict(case.given))
        mismatches = tuple(Difference(text, "", "") for text in result.differences if not result.passed)
        kind = (_TIERS[result.tier], "cases")
        return Outcome(result.passed, result.actual, mismatches, {kind: 1}, {kind: int(result.passed)})
