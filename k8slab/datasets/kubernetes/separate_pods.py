"""Prepare pods for a cluster from another input, which lacks the objects that were read with them.

The selector of the default spread is copied into the pods' specs. The other objects are only reported: a volume, for
example, would tie a pod to nodes that the other cluster does not have.
"""

from dataclasses import replace
from typing import Final

import numpy as np

from k8slab.datasets._parts import request_classes
from k8slab.datasets.kubernetes.columns import Columns
from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.pods import is_finished, node_of
from k8slab.domain.claims.index import ClaimIndex
from k8slab.domain.claims.ledger import ClaimLedger
from k8slab.domain.claims.objects import NO_CLAIM_OBJECTS, ClaimObjects
from k8slab.domain.claims.subjects import ClaimingPod
from k8slab.domain.cluster.api_objects import ApiObjects
from k8slab.domain.cluster.columns import Codes
from k8slab.domain.cluster.default_spread import default_selector, index_services
from k8slab.domain.cluster.pod_spec import PLAIN, PodSpec
from k8slab.domain.cluster.selectors import NAMESPACE, SelectorIndex, in_namespaces
from k8slab.domain.notices import Notice
from k8slab.units import counted, shortened

_CODE: Final = "separate-objects"


def with_default_selectors(pods: Columns, objects: ApiObjects) -> Codes[PodSpec]:
    """Return the specs of a workload's columns, with the selectors of their Services and controllers."""
    specs: Codes[PodSpec] = pods["specs"]
    if not (objects.services or objects.controllers):
        return specs
    services = index_services(objects.services)
    keys = {rule.key for service in objects.services for rule in service.selector or ()}
    labels = {key: column for key, column in pods["labels"].items() if key in keys} | {NAMESPACE: pods["namespaces"]}
    classes, samples = request_classes(np.column_stack([column.codes for column in (specs, *labels.values())]))
    by_class = []
    for row in samples.tolist():
        spec = specs[row] or PLAIN
        own = {key: column[row] for key, column in labels.items() if column[row] is not None}
        selector = () if spec.spread else default_selector(objects, services, own, spec)
        by_class.append(replace(spec, default_selector=selector) if selector else specs[row])
    return Codes.of(by_class).take(classes)


def left_out_notices(dump: Dump, pods: list[ApiObject], columns: Columns, objects: ApiObjects) -> list[Notice]:
    """Return a notice of the objects that affect the chosen pods, and that only a cluster can hold."""
    if dump.of("Node"):  # Such an input is usually read as the cluster too. Otherwise, see `unchecked_claim_notices`.
        return []
    names = sorted(_missing(columns, NO_CLAIM_OBJECTS) - _missing(columns, objects.claims))
    names += [daemons.title for daemons in dump.of("DaemonSet") if not daemons.is_live]
    if any(term.among for spec in columns["specs"].values for term in spec.pod_terms):
        names += [f"Namespace {name}" for name in objects.namespaces]
    budgets = SelectorIndex([in_namespaces((budget.namespace,), budget.selector) for budget in objects.budgets])
    used = {number for pod in pods for number in budgets.matching({**pod.labels, NAMESPACE: pod.namespace})}
    names += [f"PodDisruptionBudget {objects.budgets[number].name}" for number in sorted(used)]
    if not any(map(node_of, pods)):
        running = [pod for pod in dump.of("Pod") if node_of(pod) and not is_finished(pod)]
        names += [counted(len(running), "running pod")] if running else []
    return _notices(f"{dump.origin}: the pods were read without their nodes, which leaves out", names)


def unchecked_claim_notices(pods: Columns, cluster: ApiObjects) -> list[Notice]:
    """Return a notice of the objects for claims that the pods' cluster lacks, unless a reader has given one."""
    if any(notice.code in (_CODE, "volumes", "resource-claims") for notice in pods["notices"]):
        return []
    return _notices("The pods have claims, but the cluster lacks", sorted(_missing(pods, cluster.claims)))


def _missing(pods: Columns, objects: ClaimObjects) -> set[str]:
    """Return the objects that the claims of a workload's columns need in addition to these."""
    specs = pods["specs"]
    claiming = [code for code, spec in enumerate(specs.values) if spec.claims]
    if not claiming:
        return set()
    ledger = ClaimLedger(ClaimIndex(objects, lambda expression, driver, device: False))
    missing: set[str] = set()
    for row in np.flatnonzero(np.isin(specs.codes, claiming)).tolist():
        namespace = pods["namespaces"][row]
        pod = ClaimingPod(namespace, pods["names"][row].removeprefix(f"{namespace}/"), specs[row].claims)
        missing.update(map(str, ledger.missing(pod)))
    return missing


def _notices(problem: str, names: list[str]) -> list[Notice]:
    remedy = "To apply such objects, read the nodes and the manifests together with k8slab.read_inputs."
    return [Notice(_CODE, f"{problem} {shortened(names, 5)}. {remedy}", len(names))] if names else []
