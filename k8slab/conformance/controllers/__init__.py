"""The "controllers" suite: recorded decisions of Kubernetes controllers, recomputed with k8slab's rules.

This package contains no controller logic. It converts each case to the arguments of a domain rule, calls the
rule, and converts the result to the recorded format.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any, Final

from k8slab.conformance.controllers import (
    admission,
    cluster_autoscaler,
    disruption,
    horizontal,
    karpenter,
    kubelet,
    nodes,
    vertical,
)
from k8slab.conformance.controllers.compare import differences
from k8slab.conformance.controllers.defaults import fill_defaults
from k8slab.conformance.runner import Case, Outcome, records
from k8slab.errors import InputError, UnknownName

Json = dict[str, Any]

KINDS: Final[Mapping[str, Callable[[Json], Json]]] = {
    **horizontal.KINDS,
    **disruption.KINDS,
    **nodes.KINDS,
    **kubelet.KINDS,
    **cluster_autoscaler.KINDS,
    **karpenter.KINDS,
    **vertical.KINDS,
    **admission.KINDS,
}


class ControllersSuite:
    """Checks the rules for autoscalers, disruption budgets, node lifecycle, backoff and quotas."""

    name = "controllers"
    noun = "case"
    source = "the tests of Kubernetes, cluster-autoscaler and Karpenter, and cases derived from their rules"
    rule = "A case passes if every recorded value matches. Fractional numbers must match to six digits."
    counting = "Number of cases checked, grouped by the rule under test."
    facts: Mapping[str, tuple[str, ...]] = {"cases": ("cases",)}
    verdicts = False

    def cases(self, paths: Iterable[Path]) -> Iterator[Case]:
        """Yield the cases in these files, with the file name as category. Raises InputError."""
        for path in paths:
            for where, record in records([path]):
                if not isinstance(record.get("id"), str):
                    raise InputError(f'{where}: expected an object with an "id"')
                if not isinstance(record.get("expect"), dict) or "kind" not in (record.get("input") or {}):
                    raise InputError(f'{where}: case {record["id"]!r} has no "input" with a "kind", or no "expect"')
                yield Case(path.name.partition(".")[0], record["id"], record, where)

    def run_case(self, case: Case) -> Outcome:
        """Run a case through its rule and compare. A case of an unsupported kind fails."""
        kind = case.given["input"]["kind"]
        if kind not in KINDS:
            raise UnknownName("case kind", kind, KINDS)
        actual = KINDS[kind](fill_defaults(case.given["input"]))
        mismatches = tuple(differences(case.given["expect"], actual, kind))
        key = (kind, "cases")
        return Outcome(not mismatches, actual, mismatches, {key: 1}, {key: int(not mismatches)})
