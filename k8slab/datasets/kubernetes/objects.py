"""Read the other objects that affect scheduling: namespaces, services, controllers, budgets and claims."""

from collections import defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Final

from k8slab.datasets.kubernetes.claims.objects import claim_objects
from k8slab.datasets.kubernetes.dump import API_VERSIONS, Dump
from k8slab.datasets.kubernetes.fields import ApiObject, once_per_object
from k8slab.datasets.kubernetes.ownership import derived_selector
from k8slab.datasets.kubernetes.pod_index import OwnerName, PodIndex
from k8slab.datasets.kubernetes.pods import owner_of
from k8slab.datasets.kubernetes.server_version import server_version
from k8slab.domain.cluster.api_objects import ApiObjects, Controller, DisruptionBudget, Service
from k8slab.domain.cluster.api_parsing import describe, parse_match_labels, parse_selector
from k8slab.domain.cluster.pod_spec import Owner, Selector
from k8slab.domain.cluster.selectors import selects
from k8slab.domain.disruption.budgets import BudgetSpec
from k8slab.limits import MAX_INT32
from k8slab.validation import error_context

# The kind and name of a pod's controller, and the pod's labels.
_OwnedPod = tuple[str, str, Mapping[str, str]]

# The kinds that have a scale subresource. The kinds in _WITHOUT_SCALE are known to lack it.
_WITH_SCALE: Final = ("ReplicaSet", "StatefulSet", "ReplicationController", "Deployment")
# The kinds whose selectors the default topology spread constraints use.
_SPREADING_KINDS: Final = ("ReplicationController", "ReplicaSet", "StatefulSet")
_WITHOUT_SCALE: Final = ("Job", "DaemonSet", "Node")


def api_objects(dump: Dump) -> ApiObjects:
    """Convert the objects of a dump. Raises InputError, naming object and field, for an invalid object."""
    server = server_version(dump)
    listed = [obj for kind in _SPREADING_KINDS for obj in dump.of(kind)]
    return ApiObjects(
        namespaces={obj.name: obj.labels for obj in dump.of("Namespace")},
        services=dump.summary("Service", _services),
        controllers=dump.reused(_controllers, listed, _absent_controllers(dump)),
        budgets=tuple(_budgets(dump)),
        claims=claim_objects(dump),
        kubernetes_version=server.version,
        version_source=server.source,
    )


def _services(services: list[ApiObject]) -> tuple[Service, ...]:
    return tuple(Service(obj.namespace, obj.name, _equality_selector(obj)) for obj in services)


def _controllers(objects: list[ApiObject], derived: list[Controller]) -> tuple[Controller, ...]:
    return (*map(_controller, objects), *derived)


def _absent_controllers(dump: Dump) -> list[Controller]:
    """Return the controllers that pods name and the dump lacks. They exist, so kube-scheduler spreads their pods."""
    absent = {
        key: pods
        for key, pods in dump.reused(PodIndex, dump.of("Pod")).by_owner.items()
        if key.kind in _SPREADING_KINDS and not dump.get(key.kind, f"{key.namespace}/{key.name}")
    }
    return dump.reused(_derived_controllers, absent, dump.of("Deployment")) if absent else []


def _derived_controllers(owned: Mapping[OwnerName, list[ApiObject]], deployments: list[ApiObject]) -> list[Controller]:
    by_name = {obj.full_name: obj for obj in deployments}
    controllers = []
    for key, pods in owned.items():
        owner = Owner(API_VERSIONS[key.kind], key.kind, key.name)
        # Other API groups also have a StatefulSet, whose pods are not spread.
        if owner_of(pods[0]) == owner and (selector := derived_selector(key, pods, by_name)):
            controllers.append(Controller(key.namespace, owner, selector))
            object.__setattr__(controllers[-1], "is_derived", True)
    return controllers


@once_per_object
def _controller(obj: ApiObject) -> Controller:
    selector = _equality_selector(obj) if obj.kind == "ReplicationController" else _selector(obj)
    return Controller(obj.namespace, Owner(API_VERSIONS[obj.kind], obj.kind, obj.name), selector)


def _budgets(dump: Dump) -> Iterator[DisruptionBudget]:
    budgets = dump.of("PodDisruptionBudget")
    unscalable = _pods_without_scale(dump, {obj.namespace for obj in budgets if _needs_scale(obj)})
    for obj in budgets:
        budget = _budget_with_scalable_pods(obj)
        pods = unscalable.get(obj.namespace)
        if pods and _needs_scale(obj):
            budget = replace(budget, failure=_sync_failure(obj, pods))
        yield budget


@once_per_object
def _budget_with_scalable_pods(obj: ApiObject) -> DisruptionBudget:
    """Convert a budget, assuming that the controllers of all its pods have a scale subresource."""
    return DisruptionBudget(
        obj.namespace,
        obj.name,
        _selector(obj),
        allowed=obj.status.integer("disruptionsAllowed", 0, MAX_INT32, 0),
        disrupted=tuple(sorted(obj.status.inside("disruptedPods").content)),
        spec=_budget_spec(obj),
        failure=_sync_failure(obj, []) if _needs_scale(obj) else "",
    )


def _needs_scale(budget: ApiObject) -> bool:
    """Return whether a budget's status is computed from the replica counts of its pods' controllers."""
    return budget.spec.get("maxUnavailable") is not None or isinstance(budget.spec.get("minAvailable"), str)


def _pods_without_scale(dump: Dump, namespaces: set[str]) -> defaultdict[str, list[_OwnedPod]]:
    """Return by namespace the pods whose controller may lack a scale subresource. Finished and future pods count."""
    found: defaultdict[str, list[_OwnedPod]] = defaultdict(list)
    if not namespaces:
        return found
    for pod, owner in dump.summary("Pod", _with_other_owners):
        if pod.namespace in namespaces:
            found[pod.namespace].append((owner.kind, owner.name, pod.labels))
    # The future pods are the pods that the manifests of Jobs and DaemonSets will create.
    for obj in (*dump.of("Job"), *dump.of("DaemonSet")):
        if obj.namespace in namespaces and not obj.is_live and not obj.spec.flag("suspend"):
            labels = ApiObject("Pod", obj.spec.inside("template").content, controller=obj).labels
            found[obj.namespace].append((obj.kind, obj.name, labels))
    return found


def _with_other_owners(pods: list[ApiObject]) -> list[tuple[ApiObject, Owner]]:
    """Return the pods whose controller is not of a kind in _WITH_SCALE, each with its controller."""
    return [(pod, owner) for pod in pods if (owner := owner_of(pod)) and owner.kind not in _WITH_SCALE]


def _sync_failure(budget: ApiObject, pods: list[_OwnedPod]) -> str:
    """Return why the disruption controller cannot find the scale of a budget's pods, or "".

    Whether a custom kind has a scale subresource shows only in the status of a budget that needs it.
    """
    selector = _selector(budget)
    owners = {(kind, name) for kind, name, labels in pods if selector is not None and selects(selector, labels)}
    reasons = [condition.text("reason") for condition in budget.status.items("conditions")]
    has_failed = "SyncFailed" in reasons
    # The status describes the live budget. It says nothing about a manifest that selects other pods.
    live = budget.previous or budget
    status_applies = _needs_scale(live) and _selector(live) == selector
    if status_applies and not has_failed:
        # Counts in the status show that the controller has found the scale of every owner.
        is_computed = bool(budget.status.get("expectedPods") or budget.status.get("disruptionsAllowed"))
    else:
        is_computed = False

    for kind, name in sorted(owners):
        if kind in _WITHOUT_SCALE or has_failed:
            return f"{kind} {name} has no scale subresource"
        if not is_computed:
            return f"{kind} {name} is not known to have a scale subresource"
    return "its status is SyncFailed" if has_failed and status_applies else ""


def _budget_spec(obj: ApiObject) -> BudgetSpec:
    settings = {key: obj.spec.get(key) for key in ("minAvailable", "maxUnavailable", "unhealthyPodEvictionPolicy")}
    for key, value in settings.items():
        # `describe` quotes only numbers and short words. Any other value is invalid, and may be secret.
        if describe(value) != repr(value):
            obj.spec.fail(key, value, "a number, a percentage or a policy name")
    with error_context(obj):
        return BudgetSpec(*settings.values())


@once_per_object
def _selector(obj: ApiObject) -> Selector | None:
    return parse_selector(obj.spec.get("selector"), obj.spec.where("selector"))


def _equality_selector(obj: ApiObject) -> Selector | None:
    """Parse an equality-based selector, as used by Services and ReplicationControllers."""
    selector = obj.spec.get("selector")
    return None if selector is None else parse_match_labels(selector, obj.spec.where("selector"))
