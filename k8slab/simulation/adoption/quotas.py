"""Convert the ResourceQuotas and PriorityClasses of a dump."""

from collections import defaultdict
from dataclasses import dataclass, replace
from typing import Final

from k8slab.application.admission.namespaces import Namespace, Quota
from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.domain.admission.quota import ResourceQuota
from k8slab.domain.admission.scopes import OPERATORS, SCOPES, ScopeSelector
from k8slab.limits import MAX_INT32, MIN_INT32
from k8slab.validation import error_context

# Quotas with this scope count only PersistentVolumeClaims.
_CLAIM_SCOPE: Final = "VolumeAttributesClass"


@dataclass(frozen=True, kw_only=True)
class SelectingQuota(Quota):
    """A quota with the match expressions of spec.scopeSelector."""

    selectors: tuple[ScopeSelector, ...] = ()

    def rule(self) -> ResourceQuota:
        """Validate the quota and convert it to the form that admission uses."""
        quota = super().rule()
        return replace(quota, scopes=(*quota.scopes, *self.selectors))


def adopt_quotas(dump: Dump) -> list[Namespace]:
    """Return the namespaces that have quotas. LimitRanges are left out, because the reader applies them to pods."""
    return dump.summary("ResourceQuota", _namespaces)


def _namespaces(objects: list[ApiObject]) -> list[Namespace]:
    quotas: defaultdict[str, list[Quota]] = defaultdict(list)
    for item in objects:
        if quota := _quota(item):
            quotas[item.namespace].append(quota)
    return [Namespace(name=name, quotas=tuple(entries)) for name, entries in quotas.items()]


def priority_classes(dump: Dump) -> dict[str, int]:
    """Return the value of each PriorityClass."""
    return {item.name: item.root.integer("value", MIN_INT32, MAX_INT32, 0) for item in dump.of("PriorityClass")}


def _quota(item: ApiObject) -> Quota | None:
    scopes = item.spec.texts("scopes")
    expressions = item.spec.inside("scopeSelector").items("matchExpressions")
    if _CLAIM_SCOPE in (*scopes, *(entry.text("scopeName") for entry in expressions)):
        return None
    written = item.spec.inside("hard")
    hard = {name: written.get(name) for name in item.spec.quantities("hard") if _may_count_pods(name)}
    selectors = tuple(
        ScopeSelector(entry.choice("scopeName", SCOPES), entry.choice("operator", OPERATORS), entry.texts("values"))
        for entry in expressions
    )
    with error_context(item):
        quota = SelectingQuota(name=item.name, hard=hard, scopes=scopes, selectors=selectors)
        quota.rule()
    return quota


def _may_count_pods(resource: str) -> bool:
    """Return False for qualified names that pod admission ignores, such as limits.nvidia.com/gpu."""
    return "/" not in resource or resource.startswith(("requests.", "count/"))
