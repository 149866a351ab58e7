"""GKE admits the pods of a system priority class only in a namespace that has a ResourceQuota for that class."""

from functools import cached_property
from typing import Final

from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.report import Report
from k8slab.domain.admission.pods import AdmittedPod
from k8slab.domain.admission.scopes import OPERATORS, SYSTEM_CLASSES, ScopeSelector

_GKE_NAMESPACE: Final = "kube-system"
_GKE_QUOTA: Final = f"{_GKE_NAMESPACE}/gcp-critical-pods"
_GKE_NODE_LABEL: Final = "cloud.google.com/gke-nodepool"


class CriticalPods:
    """The rule for one dump. The API server's admission settings are not in it, so GKE is known by its objects."""

    def __init__(self, dump: Dump) -> None:
        self._dump = dump

    def check(self, template: ApiObject, report: Report) -> None:
        """Report a pod that GKE rejects, or may reject if the dump lacks its quotas."""
        name = template.spec.text("priorityClassName")
        if name not in SYSTEM_CLASSES or template.namespace == _GKE_NAMESPACE:
            return
        if self._has_quota(template.namespace, name):
            return
        if self._dump.get("ResourceQuota", _GKE_QUOTA) is not None:
            report.add("critical-priority", f"{template.title} ({name})")
        elif self._has_gke_nodes and (template.namespace, name) not in self._admitted:
            report.add("unknown-quota", f"{template.title} (GKE requires a ResourceQuota for {name})")

    def _has_quota(self, namespace: str, name: str) -> bool:
        quotas = [quota for quota in self._dump.of("ResourceQuota") if quota.namespace == namespace]
        return any(_covers(quota, name) for quota in quotas)

    @cached_property
    def _has_gke_nodes(self) -> bool:
        return any(_GKE_NODE_LABEL in node.labels for node in self._dump.of("Node"))

    @cached_property
    def _admitted(self) -> set[tuple[str, str]]:
        """The namespaces and classes of the existing pods, which have passed admission."""
        return {(pod.namespace, pod.spec.text("priorityClassName")) for pod in self._dump.of("Pod") if pod.is_live}


def _covers(quota: ApiObject, name: str) -> bool:
    """Return whether a quota has the scope PriorityClass, and selects a class with it."""
    selectors = [ScopeSelector(scope) for scope in quota.spec.texts("scopes") if scope == "PriorityClass"]
    for entry in quota.spec.inside("scopeSelector").items("matchExpressions"):
        if entry.text("scopeName") == "PriorityClass":
            selectors.append(ScopeSelector("PriorityClass", entry.choice("operator", OPERATORS), entry.texts("values")))
    return bool(selectors) and all(selector.matches(AdmittedPod(priority_class=name)) for selector in selectors)
