"""Check applied objects against the quotas for storage and object counts. The simulation enforces those for pods."""

from __future__ import annotations

from collections import defaultdict
from fractions import Fraction
from typing import Final

from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import Fields

_INT32: Final = 2**31 - 1
# The quota resources that count each kind.
_COUNTS: Final = {
    "Deployment": ("count/deployments.apps",),
    "StatefulSet": ("count/statefulsets.apps",),
    "DaemonSet": ("count/daemonsets.apps",),
    "Job": ("count/jobs.batch",),
    "Service": ("count/services", "services"),
}


def check_object_quotas(before: Dump, after: Dump) -> None:
    """Report each quota that the objects and claims which a change adds would exceed."""
    for quota in after.of("ResourceQuota"):
        hard, live = quota.spec.quantities("hard"), quota.previous or quota
        if quota.spec.get("scopes") or quota.spec.get("scopeSelector"):
            continue
        old, new = _usage(before, quota.namespace), _usage(after, quota.namespace)
        for resource, limit in hard.items():
            used = max(old[resource], live.status.quantities("used").get(resource, 0))
            if new[resource] > old[resource] and used + new[resource] - old[resource] > limit:
                after.report.add("refused-manifest", f"objects beyond {resource} of {quota.title}")


def _usage(dump: Dump, namespace: str) -> defaultdict[str, Fraction]:
    usage: defaultdict[str, Fraction] = defaultdict(Fraction)
    for kind, resources in _COUNTS.items():
        usage.update(dict.fromkeys(resources, Fraction(sum(obj.namespace == namespace for obj in dump.of(kind)))))
    for spec, count in _claims(dump, namespace):
        size = spec.inside("resources").quantities("requests").get("storage", Fraction())
        usage["count/persistentvolumeclaims"] += count
        for prefix in ("", f"{spec.text('storageClassName')}.storageclass.storage.k8s.io/"):
            usage[f"{prefix}persistentvolumeclaims"] += count
            usage[f"{prefix}requests.storage"] += count * size
    return usage


def _claims(dump: Dump, namespace: str) -> list[tuple[Fields, int]]:
    """Return the specs of the claims that exist or that StatefulSets will create, each with its number."""
    existing = [obj for obj in dump.of("PersistentVolumeClaim") if obj.namespace == namespace]
    claims = [(obj.spec, 1) for obj in existing]
    for obj in dump.of("StatefulSet"):
        for template in obj.spec.items("volumeClaimTemplates") if obj.namespace == namespace else ():
            prefix = f"{template.inside('metadata').text('name')}-{obj.name}"
            created = sum(claim.name.rpartition("-")[0] == prefix for claim in existing)
            claims.append((template.inside("spec"), max(0, obj.spec.integer("replicas", 0, _INT32, 1) - created)))
    return claims
