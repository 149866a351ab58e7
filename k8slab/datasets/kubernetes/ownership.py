"""Find the workload controller that each existing pod belongs to."""

from collections import defaultdict
from collections.abc import Callable, Mapping
from functools import partial
from typing import Final

from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject, once_per_object
from k8slab.datasets.kubernetes.pod_index import OwnerName, PodIndex
from k8slab.datasets.kubernetes.pods import owner_of
from k8slab.domain.cluster.api_parsing import parse_match_labels, parse_selector
from k8slab.domain.cluster.pod_spec import Selector
from k8slab.domain.cluster.selectors import selects

# StatefulSets come first because their pod names are fixed. Other controllers pick names that are still free.
CONTROLLER_KINDS: Final = ("StatefulSet", "DaemonSet", "Deployment", "ReplicaSet", "ReplicationController", "Job")
TEMPLATE_HASH: Final = "pod-template-hash"
REVISION_HASH: Final = "controller-revision-hash"
# The labels that Kubernetes gives to single pods or revisions, so that a later pod of the same owner may differ.
_INDIVIDUAL_LABELS: Final = (
    REVISION_HASH, "statefulset.kubernetes.io/pod-name", "apps.kubernetes.io/pod-index", "topology.kubernetes.io/"
)  # fmt: skip


def pods_by_controller(dump: Dump, pods: list[ApiObject]) -> dict[ApiObject, list[ApiObject]]:
    """Return the pods of each top-level controller. A Deployment stands for its ReplicaSets."""
    deployments = deployments_by_replica_set(dump)
    owned: dict[ApiObject, list[ApiObject]] = {
        obj: [] for kind in CONTROLLER_KINDS for obj in dump.of(kind) if obj not in deployments
    }
    if not owned:
        return owned
    # By namespace: the controllers that can adopt a pod without an owner, with their selectors.
    adopters: defaultdict[str, list[tuple[ApiObject, Selector]]] = defaultdict(list)
    for obj in owned:
        if selector := _adoption_selector(obj):
            adopters[obj.namespace].append((obj, selector))
    index = dump.reused(PodIndex, pods)
    # Pairs of a controller, or None, and some of its pods. Pods with the same owner are looked up together.
    groups = [(_controller_of(dump, key, group[0], deployments), group) for key, group in index.by_owner.items()]
    groups += [(_adopter(pod, adopters[pod.namespace]), [pod]) for pod in index.ownerless]
    merged = set()  # the controllers with pods from several groups, which must be put back into input order
    for controller, group in groups:
        if controller is not None and controller in owned:
            if owned[controller]:
                merged.add(controller)
            owned[controller] += group
    for controller in merged:
        owned[controller].sort(key=index.position.__getitem__)
    return owned


@once_per_object
def _adoption_selector(controller: ApiObject) -> Selector | None:
    return _selector(controller) if controller.spec.get("template") else None


@once_per_object
def _selector(controller: ApiObject) -> Selector | None:
    selector = controller.spec.get("selector")
    where = controller.spec.where("selector")
    if selector is None:
        return None
    if controller.kind == "ReplicationController":
        return parse_match_labels(selector, where)
    return parse_selector(selector, where)


def is_applied(controller: ApiObject, pods: list[ApiObject]) -> bool:
    """Return whether a controller with these existing pods comes from a manifest that is yet to take effect."""
    # A controller listed in one file with its pods is part of a dump, even if its metadata was trimmed.
    with_its_pods = any(pod.file_start == controller.file_start for pod in pods)
    return controller.previous is not None or not (controller.is_live or with_its_pods)


def deployments_by_replica_set(dump: Dump) -> Mapping[ApiObject, ApiObject]:
    """Return the Deployment of each ReplicaSet for which the dump has one, in input order."""
    return dump.reused(_match_deployments, dump.of("ReplicaSet"), dump.of("Deployment"))


def _match_deployments(replica_sets: list[ApiObject], deployments: list[ApiObject]) -> dict[ApiObject, ApiObject]:
    find = {obj.full_name: obj for obj in deployments}.get
    matched = {}
    for replica_set in replica_sets:
        if (owner := owner_of(replica_set)) is None:
            deployment = _deployment_by_name(find, replica_set.name, replica_set)
        elif owner.kind == "Deployment":
            deployment = find(f"{replica_set.namespace}/{owner.name}")
        else:
            deployment = None
        if deployment is not None:
            matched[replica_set] = deployment
    return matched


def derived_selector(owner: OwnerName, pods: list[ApiObject], deployments: Mapping[str, ApiObject]) -> Selector:
    """Return the selector of an owner that the dump lacks, from its Deployment or else from the labels of its pods."""
    shared = set(pods[0].labels.items()).intersection(*(pod.labels.items() for pod in pods))
    labels = {key: value for key, value in sorted(shared) if not key.startswith(_INDIVIDUAL_LABELS)}
    selector = parse_match_labels(labels, f"{pods[0]}: metadata.labels")
    deployment = _deployment_by_name(deployments.get, owner.name, pods[0]) if owner.kind == "ReplicaSet" else None
    if deployment and (stated := _selector(deployment)):
        return (*stated, *(rule for rule in selector if rule.key == TEMPLATE_HASH))
    return selector


def _controller_of(
    dump: Dump, owner: OwnerName, pod: ApiObject, deployments: Mapping[ApiObject, ApiObject]
) -> ApiObject | None:
    if controller := dump.get(owner.kind, f"{owner.namespace}/{owner.name}"):
        return deployments.get(controller, controller)
    if owner.kind == "ReplicaSet":  # The dump lacks the ReplicaSet, but may have its Deployment.
        return _deployment_by_name(partial(dump.get, "Deployment"), owner.name, pod)
    return None


def _deployment_by_name(
    find: Callable[[str], ApiObject | None], replica_set: str, member: ApiObject
) -> ApiObject | None:
    """Find a Deployment from the name of its ReplicaSet, which is DEPLOYMENT-HASH.

    `member` is the ReplicaSet or one of its pods. The Deployment must select the labels of `member`.
    """
    for name in (replica_set.rpartition("-")[0], replica_set):
        deployment = find(f"{member.namespace}/{name}")
        if deployment and selects(_selector(deployment) or (), member.labels):
            return deployment
    return None


def _adopter(pod: ApiObject, candidates: list[tuple[ApiObject, Selector]]) -> ApiObject | None:
    """Return the controller that adopts a pod without an owner."""
    labels = pod.labels if candidates else {}
    for controller, selector in candidates:
        if not selects(selector, labels):
            continue
        # A StatefulSet adopts only pods that are named STATEFULSET-ORDINAL.
        if controller.kind == "StatefulSet" and pod.name.rpartition("-")[0] != controller.name:
            continue
        # A Deployment's ReplicaSets also select the template hash, which a bare pod lacks.
        if controller.kind != "Deployment" or TEMPLATE_HASH in labels:
            return controller
    return None
