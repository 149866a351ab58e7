"""Check a change against the limits on storage and object counts. The simulation enforces those for pods."""

from collections import Counter, defaultdict
from collections.abc import Iterator
from fractions import Fraction
from typing import Final, NamedTuple

from k8slab.datasets.kubernetes.dump import API_VERSIONS, Dump
from k8slab.datasets.kubernetes.fields import ApiObject, Fields
from k8slab.datasets.kubernetes.kinds.kind_table import api_group
from k8slab.datasets.kubernetes.templates import same_template, template_pod
from k8slab.limits import MAX_INT32
from k8slab.operations.what_if.checks.object_counts import count_resources, counts_objects

_REPLICA_SETS: Final = "count/replicasets.apps"
_COUNTED_KINDS: Final = (
    "Deployment", "ReplicaSet", "ReplicationController", "StatefulSet", "DaemonSet", "Job", "Service", "LimitRange",
    "HorizontalPodAutoscaler", "VerticalPodAutoscaler", "PodDisruptionBudget", "ResourceQuota",
)  # fmt: skip


class _Claims(NamedTuple):
    """A number of claims with one spec."""

    spec: Fields
    number: int

    @property
    def size(self) -> Fraction:
        return self.spec.inside("resources").quantities("requests").get("storage", Fraction())


def check_object_quotas(before: Dump, after: Dump) -> None:
    """Report each quota and LimitRange that the objects and claims which a change adds would exceed."""
    for quota in after.of("ResourceQuota"):
        if counts_objects(quota) and _has_changed(quota.namespace, before, after):
            for resource in _exceeded_resources(quota, before, after):
                after.report.add("refused-manifest", f"objects beyond {resource} of {quota.title}")
    for limit_range in after.of("LimitRange"):
        for item in limit_range.spec.items("limits"):
            if item.text("type") == "PersistentVolumeClaim" and _rejects_new_claim(item, before, after):
                after.report.add("refused-manifest", f"claims of a size outside {limit_range.title}")


def device_quotas(dump: Dump, namespace: str) -> list[str]:
    """Return the quota resources of a namespace that limit resource claims or their devices. None is enforced."""
    quotas = [quota for quota in dump.of("ResourceQuota") if quota.namespace == namespace]
    return [resource for quota in quotas for resource in quota.spec.quantities("hard") if "resource.k8s.io" in resource]


def _has_changed(namespace: str, before: Dump, after: Dump) -> bool:
    """Return whether an object that a quota counts is new or edited."""
    kinds = (*_COUNTED_KINDS, "PersistentVolumeClaim")
    return any(_in_namespace(before, kind, namespace) != _in_namespace(after, kind, namespace) for kind in kinds)


def _exceeded_resources(quota: ApiObject, before: Dump, after: Dump) -> Iterator[str]:
    old = _usage(before, quota.namespace)
    new = _usage(after, quota.namespace)
    new[_REPLICA_SETS] += _new_revisions(before, after, quota.namespace)
    for service in _in_namespace(after, "Service", quota.namespace):
        earlier = before.get("Service", service.full_name)
        if earlier is not None and earlier.has_uid and not earlier.spec.get("type"):
            # Snapshots of earlier releases lack the type and the ports, so these are taken to be unchanged.
            for resource, amount in _exposure(service).items():
                old[resource] += amount
    # The status also counts the objects that the dump lacks.
    recorded = (quota.previous or quota).status.quantities("used")
    for resource, limit in quota.spec.quantities("hard").items():
        added = new[resource] - old[resource]
        used = max(old[resource], recorded.get(resource, 0))
        if added > 0 and used + added > limit:
            yield resource


def _new_revisions(before: Dump, after: Dump, namespace: str) -> int:
    """Count the Deployments that need a new ReplicaSet. Old ones are removed only after a rollout."""
    count = 0
    for new in _in_namespace(after, "Deployment", namespace):
        old = before.get("Deployment", new.full_name)
        if old is None or (old is not new and not same_template(template_pod(new), template_pod(old))):
            count += 1
    return count


def _rejects_new_claim(item: Fields, before: Dump, after: Dump) -> bool:
    namespace = item.owner.namespace
    added = _numbers_by_size(after, namespace) - _numbers_by_size(before, namespace)
    smallest = item.quantities("min").get("storage", Fraction())
    largest = item.quantities("max").get("storage")
    return any(size < smallest or (largest is not None and size > largest) for size in added)


def _numbers_by_size(dump: Dump, namespace: str) -> Counter[Fraction]:
    numbers: Counter[Fraction] = Counter()
    for claims in _claims(dump, namespace):
        numbers[claims.size] += claims.number
    return numbers


def _usage(dump: Dump, namespace: str) -> defaultdict[str, Fraction]:
    usage: defaultdict[str, Fraction] = defaultdict(Fraction)
    for kind in _COUNTED_KINDS:
        for resource in count_resources(kind, api_group(API_VERSIONS[kind])):
            usage[resource] += len(_in_namespace(dump, kind, namespace))
    for service in _in_namespace(dump, "Service", namespace):
        for resource, amount in _exposure(service).items():
            usage[resource] += amount
    for claims in _claims(dump, namespace):
        usage["count/persistentvolumeclaims"] += claims.number
        for prefix in ("", f"{claims.spec.text('storageClassName')}.storageclass.storage.k8s.io/"):
            usage[f"{prefix}persistentvolumeclaims"] += claims.number
            usage[f"{prefix}requests.storage"] += claims.number * claims.size
    return usage


def _exposure(service: ApiObject) -> dict[str, int]:
    """Return the load balancers and the node ports of a Service."""
    kind = service.spec.text("type")
    ports = service.spec.items("ports") if kind in ("LoadBalancer", "NodePort") else []
    if service.spec.get("allocateLoadBalancerNodePorts") is False:
        ports = [port for port in ports if port.get("nodePort")]
    return {"services.loadbalancers": int(kind == "LoadBalancer"), "services.nodeports": len(ports)}


def _claims(dump: Dump, namespace: str) -> list[_Claims]:
    """Return the claims that exist or that StatefulSets will create."""
    existing = _in_namespace(dump, "PersistentVolumeClaim", namespace)
    claims = [_Claims(obj.spec, 1) for obj in existing]
    for stateful_set in _in_namespace(dump, "StatefulSet", namespace):
        replicas = stateful_set.spec.integer("replicas", 0, MAX_INT32, 1)
        for template in stateful_set.spec.items("volumeClaimTemplates"):
            prefix = f"{template.inside('metadata').text('name')}-{stateful_set.name}"
            created = sum(claim.name.rpartition("-")[0] == prefix for claim in existing)
            claims.append(_Claims(template.inside("spec"), max(0, replicas - created)))
    return claims


def _in_namespace(dump: Dump, kind: str, namespace: str) -> list[ApiObject]:
    return dump.summary(kind, _by_namespace).get(namespace, [])


def _by_namespace(objects: list[ApiObject]) -> dict[str, list[ApiObject]]:
    groups: defaultdict[str, list[ApiObject]] = defaultdict(list)
    for obj in objects:
        groups[obj.namespace].append(obj)
    return dict(groups)
