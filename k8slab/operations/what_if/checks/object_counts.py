"""Check manifests against the quotas on kinds that a dump does not hold in full, such as ConfigMaps and Secrets.

An applied object that the dump lacks may already exist in the cluster. If it would exceed a quota as a new object, the
change is therefore not evaluated.
"""

from collections import defaultdict
from collections.abc import Iterable
from typing import Final

from k8slab.datasets.kubernetes.dump import API_VERSIONS, Dump, OtherName
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.report import Report
from k8slab.datasets.kubernetes.sources import Item

# The core resources that a quota may also name without the prefix count/.
_SHORT_NAMES: Final = ("configmaps", "replicationcontrollers", "resourcequotas", "secrets", "services")


def count_resources(kind: str, group: str) -> tuple[str, ...]:
    """Return the names under which a quota limits the objects of a kind. The plural follows the usual convention.

    >>> count_resources("Secret", ""), count_resources("Ingress", "networking.k8s.io")
    (('count/secrets', 'secrets'), ('count/ingresses.networking.k8s.io',))
    """
    plural = _plural(kind.lower())
    if group:
        return (f"count/{plural}.{group}",)
    return (f"count/{plural}", plural) if plural in _SHORT_NAMES else (f"count/{plural}",)


def _plural(name: str) -> str:
    if name == "endpoints":
        return name
    if name.endswith(("s", "x", "ch", "sh")):
        return f"{name}es"
    if name.endswith("y") and not name.endswith(("ay", "ey", "oy")):
        return f"{name[:-1]}ies"
    return f"{name}s"


def check_object_counts(manifests: Iterable[Item], namespace: str, before: Dump, after: Dump) -> None:
    """Report each quota that manifests exceed, or may exceed. `namespace` is that of those without one."""
    quotas = [quota for quota in after.of("ResourceQuota") if counts_objects(quota)]
    if not quotas:
        return
    applied = (OtherName.of(item, namespace) for item in manifests if item.kind not in API_VERSIONS)
    existing = _by_resource(before.other_names)
    for (own_namespace, resource), names in _by_resource(applied).items():
        in_dump = existing[own_namespace, resource]
        for quota in quotas:
            if quota.namespace == own_namespace and resource in quota.spec.quantities("hard"):
                _check_count(quota, resource, len(in_dump), len(names - in_dump), after.report)


def counts_objects(quota: ApiObject) -> bool:
    """Return whether a quota has no scope. One with a scope counts only pods."""
    return not (quota.spec.get("scopes") or quota.spec.get("scopeSelector"))


def _by_resource(names: Iterable[OtherName]) -> defaultdict[tuple[str, str], set[OtherName]]:
    """Group objects by their namespace and each quota resource that counts them."""
    grouped = defaultdict(set)
    for name in names:
        for resource in count_resources(name.kind, name.group):
            grouped[name.namespace, resource].add(name)
    return grouped


def _check_count(quota: ApiObject, resource: str, in_dump: int, not_in_dump: int, report: Report) -> None:
    """Report a quota that the manifests certainly exceed, or else one that they may exceed.

    in_dump     : the counted objects that the dump has
    not_in_dump : the counted manifests that it lacks. Each is new, or updates an object that only the status counts
    """
    limit = quota.spec.quantities("hard")[resource]
    used = max(in_dump, (quota.previous or quota).status.quantities("used").get(resource, 0))
    # The bounds on the number of objects after the change. A quota that is already exceeded refuses only further ones.
    fewest = in_dump + not_in_dump
    most = used + not_in_dump
    if fewest > limit and fewest > used:
        report.add("refused-manifest", f"objects beyond {resource} of {quota.title}")
    elif not_in_dump and most > limit:
        detail = (
            f"{resource} of {quota.title} ({used} of {limit} used, and {not_in_dump:,} of the manifests may be new)"
        )
        report.add("unknown-quota", detail)
