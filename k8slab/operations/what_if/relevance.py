"""Tell the notices about the workloads that a change touches from those about the rest of the dump."""

import re
from collections.abc import Iterable
from functools import cached_property
from typing import Final

from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.ownership import CONTROLLER_KINDS
from k8slab.datasets.kubernetes.pods import owner_of
from k8slab.datasets.kubernetes.report import Report
from k8slab.domain.cluster.api_parsing import parse_selector
from k8slab.domain.cluster.selectors import selects
from k8slab.domain.notices import Notice
from k8slab.simulation.adoption.inputs import Adoption

# A report names an object in a namespace as NAMESPACE/NAME.
_FULL_NAME: Final = re.compile(r"[\w.-]+/[\w.-]*\w")


class Touched:
    """The workloads and the pods that a change edits, moves, creates or removes.

    names  : of workloads and of pods, as NAMESPACE/NAME
    drains : whether disruption budgets apply, through which the readiness of other pods matters
    """

    def __init__(self, dump: Dump, adoption: Adoption, names: Iterable[str], *, drains: bool) -> None:
        self._dump = dump
        self._drains = drains
        self._names = set(names)
        for workload in filter(None, map(adoption.workloads_by_name.get, list(self._names))):
            self._names.add(workload.controller.full_name)
            self._names.update(pod.full_name for pod in workload.pods)

    def unrelated(self, report: Report, earlier: Report) -> dict[Notice, Notice | None]:
        """Return each notice of a report that names other workloads, with what remains without them.

        earlier : the report of the dump without the change. Whatever the change adds to it is related
        """
        caused = report.since(earlier)
        related = report.where(lambda code, detail: caused.has(code, detail) or self._is_related(code, detail))
        remaining = {notice.code: notice for notice in related.notices()}
        return {item: remaining.get(item.code) for item in report.notices() if remaining.get(item.code) != item}

    def _is_related(self, code: str, detail: str) -> bool:
        """Return whether an entry names a touched workload or pod, or none at all."""
        # An entry with this code names only the kind of an owner.
        if code == "no-controller":
            return detail in self._owner_kinds
        named = [name for name in _FULL_NAME.findall(detail) if self._is_workload_or_pod(name)]
        if not named or not self._names.isdisjoint(named):
            return True
        return code == "not-ready" and self._drains and self._shares_budget(named[0])

    def _is_workload_or_pod(self, name: str) -> bool:
        return any(self._dump.get(kind, name) for kind in ("Pod", *CONTROLLER_KINDS))

    @cached_property
    def _pods(self) -> list[ApiObject]:
        return [pod for name in self._names if (pod := self._dump.get("Pod", name))]

    @cached_property
    def _owner_kinds(self) -> set[str]:
        return {owner.kind for owner in map(owner_of, self._pods) if owner}

    def _shares_budget(self, name: str) -> bool:
        """Return whether a disruption budget selects both this pod and a touched pod."""
        pod = self._dump.get("Pod", name)
        if pod is None:
            return False
        neighbors = [other for other in self._pods if other.namespace == pod.namespace]
        budgets = self._dump.of("PodDisruptionBudget") if neighbors else []
        for budget in (item for item in budgets if item.namespace == pod.namespace):
            selector = parse_selector(budget.spec.get("selector"), budget.spec.where("selector"))
            if selector is None or not selects(selector, pod.labels):
                continue
            if any(selects(selector, other.labels) for other in neighbors):
                return True
        return False
