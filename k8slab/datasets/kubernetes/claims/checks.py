"""Report the objects that pods' claims need and the input lacks, and keep those that a workload brings along."""

from collections import defaultdict
from collections.abc import Iterable
from dataclasses import replace
from functools import cache, partial

from k8slab.datasets.kubernetes.claims.devices import allocated_device
from k8slab.datasets.kubernetes.claims.pods import device_tolerations, pod_claims
from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.report import Report
from k8slab.domain.claims.index import ClaimIndex
from k8slab.domain.claims.ledger import ClaimLedger
from k8slab.domain.claims.objects import ClaimObjects
from k8slab.domain.claims.subjects import ClaimingPod
from k8slab.domain.cluster.columns import Codes, Toleration
from k8slab.domain.cluster.pod_spec import DeviceUse, MatchAttribute, PodSpec, VolumeUse
from k8slab.domain.cluster.taints import any_untolerated


def report_missing_objects(pods: Iterable[ApiObject], objects: ClaimObjects, report: Report) -> None:
    """Report the pods whose claims cannot be checked completely with these objects."""
    claiming = [(pod, claims) for pod in pods if (claims := pod_claims(pod))]
    if not claiming:
        return
    counts = (
        (ClaimingPod(source.namespace, (source.replica_names or (source.name,))[0], claims), source.count)
        for source, claims in claiming
    )
    report_claims(counts, ClaimLedger(ClaimIndex(objects, lambda expression, driver, device: False)), report)


def report_claims(pods: Iterable[tuple[ClaimingPod, int]], ledger: ClaimLedger, report: Report) -> None:
    """Report the pods, each with its number of replicas, whose claims the ledger cannot check completely."""
    objects = ledger.index.objects
    can_fail = cache(partial(_partition_can_fail, objects))
    for pod, count in pods:
        rules = (rule for _, claim in ledger.pod_devices(pod) if claim for rule in claim.spec.constraints)
        if rule := next(filter(can_fail, rules), None):
            report.add("partition-constraint", rule.attribute, count)
        if missing := ledger.missing(pod):
            report.add("resource-claims" if missing[0].is_for_devices else "volumes", str(missing[0]), count)
        elif not objects.node_drivers and any(claim and claim.bound for _, claim, _ in ledger.pod_volumes(pod)):
            for driver in {driver for driver, _ in ledger.volume_ids(pod)}:
                report.add("attach-limits", driver, count)


def _partition_can_fail(objects: ClaimObjects, rule: MatchAttribute) -> bool:
    """Return whether a pool has partitions with the attribute of a constraint, some of which violate it."""
    values: defaultdict[str, list[object]] = defaultdict(list)
    for source in objects.slices.values():
        for device in source.devices:
            if device.counters:
                value = next((item.value for item in device.attributes if item.name == rule.attribute), None)
                values[source.pool_key].append(value)
    pools = [(len(set(pool)), len(pool)) for pool in values.values() if set(pool) != {None}]
    return any(distinct < total if rule.distinct else distinct > 1 for distinct, total in pools)


def report_device_evictions(dump: Dump, objects: ClaimObjects) -> None:
    """Report the running pods that Kubernetes evicts, now or later, for a NoExecute taint on one of their devices."""
    if not (objects.taint_rules or any(device.taints for item in objects.slices.values() for device in item.devices)):
        return
    index = ClaimIndex(objects, lambda expression, driver, device: False)
    taints = {
        f"{source.pool_key}/{device.name}": [t for t in index.taints(source, device) if t.effect == "NoExecute"]
        for source in objects.slices.values()
        for device in source.devices
    }
    pods = set()
    for claim in dump.of("ResourceClaim"):
        for result in claim.status.inside("allocation", "devices").items("results"):
            rules = zip(device_tolerations(result), result.items("tolerations"), strict=True)
            lasting = [Toleration(*rule) for rule, fields in rules if fields.get("tolerationSeconds") is None]
            if any_untolerated(taints.get(allocated_device(result), ()), tuple(lasting)):
                pods |= {f"{claim.namespace}/{item.text('name')}" for item in claim.status.items("reservedFor")}
    for pod in sorted(pods):
        dump.report.add("device-eviction", pod)


def with_definitions(specs: Codes[PodSpec], namespaces: Codes[str], objects: ClaimObjects) -> Codes[PodSpec]:
    """Copy the claims and claim templates of manifests into the specs of their pods, which then work on any cluster."""
    if not objects or not any(spec.claims for spec in specs.values):
        return specs
    pairs = [(specs[row], namespaces[row] or "") for row in range(len(specs))]
    defined = {(spec, namespace): spec and _defined(spec, namespace, objects) for spec, namespace in set(pairs)}
    return Codes.of(defined[pair] for pair in pairs)


def _defined(spec: PodSpec, namespace: str, objects: ClaimObjects) -> PodSpec:
    def volume(use: VolumeUse) -> VolumeUse:
        claim = objects.volume_claims.get(f"{namespace}/{use.claim}")
        return replace(use, template=claim.request) if claim and claim.is_new and not claim.volume else use

    def devices(use: DeviceUse) -> DeviceUse:
        if use.extended:
            return use
        claim = objects.device_claims.get(f"{namespace}/{use.claim}")
        return replace(use, spec=claim.spec if claim else objects.claim_templates.get(f"{namespace}/{use.template}"))

    claims = spec.claims
    if claims is None or claims.strict:
        return spec
    claims = replace(claims, volumes=tuple(map(volume, claims.volumes)), devices=tuple(map(devices, claims.devices)))
    return replace(spec, claims=claims)
