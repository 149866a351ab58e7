"""Read the requests and scheduling constraints of Pod objects.

Parsing is slow and a dump has many similar pods, so the results are cached. Each cache key holds exactly the raw fields
that its result depends on: a field that is newly parsed must be added to the key too.
"""

from collections.abc import Callable, Container, Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Any, Final

from k8slab.datasets.kubernetes.claims.pods import CLASS_PREFIX, EXTENDED_CLASSES, pod_claims
from k8slab.datasets.kubernetes.devices import pod_gpus
from k8slab.datasets.kubernetes.fields import ApiObject, Fields, is_object, once_per_object
from k8slab.datasets.kubernetes.fingerprints import ResultsByContent, fingerprint
from k8slab.datasets.kubernetes.requests import (
    Amounts,
    default_adjustments,
    is_sidecar,
    pod_adjustments,
    pod_request,
    resize_is_infeasible,
)
from k8slab.domain.cluster.api_parsing import (
    UNVALIDATED,
    parse_node_term,
    parse_node_terms,
    parse_selector,
    parse_spread_constraint,
)
from k8slab.domain.cluster.columns import NOT_STARTED, TERMINATING_STATES, Toleration, Tolerations
from k8slab.domain.cluster.pod_spec import (
    HOST_NETWORK_USERS_FEATURE,
    RESTART_ALL_FEATURE,
    Adjustment,
    HostPort,
    NodeTerm,
    Owner,
    PodSpec,
    PodTerm,
    Requirement,
    Selector,
    SpreadConstraint,
    default_pull_policy,
)
from k8slab.domain.cluster.taints import EFFECTS
from k8slab.errors import UnknownName
from k8slab.limits import MAX_INT32, MIN_INT32

# The fields of a pod spec that `template_spec` accepts.
TEMPLATE_KEYS: Final = ("affinity", "nodeSelector", "preemptionPolicy", "topologySpreadConstraints")

# The field of a toleration that holds `Toleration.template_seconds`.
OWN_SECONDS: Final = "k8slab.io/template-seconds"
DEFAULT_SCHEDULER: Final = "default-scheduler"

_FINISHED: Final = ("Succeeded", "Failed")
_REQUIRED: Final = "requiredDuringSchedulingIgnoredDuringExecution"
_PREFERRED: Final = "preferredDuringSchedulingIgnoredDuringExecution"
_STATUS_FIELDS: Final = ("containerStatuses", "initContainerStatuses", "resources", "allocatedResources")
_LARGEST_WEIGHT: Final = 100
_NOT_TERMINATING, _DELETED, _PREEMPTED = range(len(TERMINATING_STATES))
# All readers share this cache: a controller's next pod has the spec of its running pods, but another reader parses it.
_SPECS: Final[ResultsByContent[PodSpec]] = ResultsByContent()


def node_of(pod: ApiObject) -> str:
    """Return the node to which a pod is bound, or ""."""
    return pod.spec.text("nodeName")


def is_finished(pod: ApiObject) -> bool:
    """Return whether a pod has succeeded or failed, so that the scheduler ignores it."""
    return pod.status.get("phase") in _FINISHED


def is_pending(pod: ApiObject) -> bool:
    """Return whether a pod is ready to be scheduled: not bound, finished, terminating or gated."""
    held = pod.metadata.get("deletionTimestamp") or pod.spec.get("schedulingGates")
    return not (is_finished(pod) or node_of(pod) or held)


def scheduler_of(pod: ApiObject) -> str:
    """Return the name of the scheduler that is responsible for a pod."""
    return pod.spec.text("schedulerName") or DEFAULT_SCHEDULER


def nominated_node(pod: ApiObject) -> str:
    """Return the nominated node of a pending pod, or ""."""
    return "" if is_finished(pod) or node_of(pod) else pod.status.text("nominatedNodeName")


def priority(pod: ApiObject) -> int:
    """Return a pod's priority, or 0 if it is not set."""
    value = pod.spec.get("priority")
    if value is None:
        return 0
    if isinstance(value, bool) or not isinstance(value, int) or not MIN_INT32 <= value <= MAX_INT32:
        pod.spec.fail("priority", value, "a 32-bit integer")
    return int(value)


def termination_code(pod: ApiObject) -> int:
    """Return whether and why a pod is terminating, as an index into `TERMINATING_STATES`."""
    if not pod.metadata.get("deletionTimestamp"):
        return _NOT_TERMINATING
    # Like kube-scheduler, use only the first DisruptionTarget condition.
    target = pod.status.first_of_type("conditions", "DisruptionTarget")
    preempted = target and (target.text("status"), target.text("reason")) == ("True", "PreemptionByScheduler")
    return _PREEMPTED if preempted else _DELETED


@once_per_object
def started_ns(pod: ApiObject) -> int:
    """Return a pod's start time in nanoseconds, or NOT_STARTED."""
    start_ns = pod.status.timestamp_ns("startTime")
    return NOT_STARTED if start_ns is None else start_ns


@dataclass(frozen=True)
class ParsedPod:
    """The parsed requests, constraints and tolerations of one pod."""

    request: Amounts
    spec: PodSpec
    tolerations: Tolerations


class PodReader:
    """Parses pods, with caches for the fields that many pods share, such as the pods of one controller.

    bound : the pods run on nodes, so read the resources that they hold instead of the requests for admission
    keep_node : treat spec.nodeName as a scheduling constraint
    minor : the minor version of Kubernetes, or 0 if it is unknown. It decides what a pod holds during a resize
    """

    _minor = 0  # for older pickles

    def __init__(self, *, bound: bool = False, keep_node: bool = False, minor: int = 0) -> None:
        self._bound = bound
        self._minor = minor
        self._keep_node = keep_node
        # The caches, by fingerprint: of requests with their adjustments, of tolerations, and of whole running pods.
        self._requests: dict[bytes, tuple[Amounts, tuple[Adjustment, ...]]] = {}
        self._tolerations: dict[bytes, Tolerations] = {}
        self._running: dict[bytes, ParsedPod] = {}

    def read(self, pod: ApiObject) -> ParsedPod:
        """Parse a pod. Raises InputError, naming object and field, for values that an API server would reject."""
        # The running replicas of a controller share one result. Its key omits the name and the node of the pod, so it
        # cannot serve a reader that keeps the node, or a pod with claims, which can be named after the pod.
        is_in_dump = pod.controller is None  # `controller` is set only in pods that were expanded from a template.
        if self._bound and is_in_dump and not self._keep_node and not pod_claims(pod):
            return _cached(self._running, _running_pod_key(pod), lambda: self._parse(pod))
        return self._parse(pod)

    def _parse(self, pod: ApiObject) -> ParsedPod:
        containers = pod.spec.items("containers"), pod.spec.items("initContainers")
        request, adjustments = _cached(self._requests, _request_key(pod, *containers), lambda: self._request(pod))
        node = node_of(pod) if self._keep_node else ""
        is_new = not pod.is_live  # No API server has stored the pod, so its label keys are not merged yet. See `_spec`.
        inputs = _spec_key(pod, is_new, *containers), list(map(vars, adjustments)), node, UNVALIDATED.get()
        spec = _SPECS.get(inputs, lambda: _spec(pod, adjustments, node, is_new=is_new))
        if (claims := pod_claims(pod)) is not None:
            spec = replace(spec, claims=claims)
            # No node lists the resource that is named after a DeviceClass, so the claim takes its place.
            if named := [name for name in pod.spec.get(EXTENDED_CLASSES) or () if name.startswith(CLASS_PREFIX)]:
                request = {name: value for name, value in request.items() if name not in named}
        tolerations_key = fingerprint(pod.spec.get("tolerations"))
        tolerations = _cached(self._tolerations, tolerations_key, lambda: tolerations_of(pod))
        gpus = pod_gpus(pod)
        return ParsedPod({**request, **gpus} if gpus else request, spec, tolerations)

    def _request(self, pod: ApiObject) -> tuple[Amounts, tuple[Adjustment, ...]]:
        request = pod_request(pod, bound=self._bound, minor=self._minor)
        return request, pod_adjustments(pod, request, self._minor)


def template_spec(kind: str, metadata: Mapping[str, Any], spec: Mapping[str, Any], requests: Container[str]) -> PodSpec:
    """Parse the scheduling constraints of a pod template in manifest syntax.

    metadata : the name, namespace and labels of the workload's pods
    spec : the fields of a pod spec that are listed in TEMPLATE_KEYS
    requests : the resources that the template requests explicitly

    Raises InputError, naming object and field, for values that an API server would reject.
    """
    for key in spec:
        if key not in TEMPLATE_KEYS:
            raise UnknownName("key of a template's spec", key, TEMPLATE_KEYS)
    return _spec(ApiObject(kind, {"metadata": metadata, "spec": spec}), default_adjustments(requests), "", is_new=True)


def _cached[K, T](cache: dict[K, T], key: K, read: Callable[[], T]) -> T:
    value = cache.get(key)
    if value is None:
        value = cache[key] = read()
    return value


def _running_pod_key(pod: ApiObject) -> bytes:
    """Return a key that the running replicas of a controller share: all but their names, nodes and times."""
    spec = {**pod.spec.content, "nodeName": bool(node_of(pod))}
    metadata = [pod.metadata.get(key) for key in ("labels", "annotations", "ownerReferences")]
    status = [pod.status.get(key) for key in _STATUS_FIELDS]
    facts = pod.namespace, pod.has_uid, pod.is_live, resize_is_infeasible(pod), nominated_node(pod)
    return fingerprint((spec, metadata, status, facts))


def _request_key(pod: ApiObject, *containers: list[Fields]) -> bytes:
    """Return a cache key of all fields that determine a pod's request. It omits per-pod fields such as volume names."""
    statuses = pod.status.items("containerStatuses"), pod.status.items("initContainerStatuses")
    parts = (
        # The spec and the status of each container.
        [[(c.get("name"), c.get("restartPolicy"), c.get("resources")) for c in group] for group in containers],
        [[(s.get("name"), s.get("resources"), s.get("allocatedResources")) for s in group] for group in statuses],
        # The fields of the whole pod. The quantities of a pod without a UID are yet to be rounded by the API server.
        (pod.spec.get("resources"), pod.spec.get("overhead"), resize_is_infeasible(pod), pod.has_uid),
        (pod.status.get("resources"), pod.status.get("allocatedResources")),
    )
    return fingerprint(parts)


def _spec_key(pod: ApiObject, is_new: bool, *containers: list[Fields]) -> tuple[Any, ...]:
    """Return a cache key of all fields that determine the rest of a pod's spec."""
    fields = ("nodeSelector", "affinity", "topologySpreadConstraints", "schedulingGates")
    policy = pod.spec.get("preemptionPolicy")
    return (
        [pod.spec.get(field) for field in fields],
        None if policy == "PreemptLowerPriority" else policy,  # Running pods state this default, unlike templates.
        [[(c.get("restartPolicy"), c.get("image"), c.get("ports")) for c in group] for group in containers],
        pod.metadata.get("ownerReferences"),
        nominated_node(pod),
        # The namespace and the labels are in the key only if a constraint reads them, so that more pods share a key.
        pod.namespace if pod.spec.get("affinity") else None,
        pod.metadata.get("labels") if pod.spec.get("topologySpreadConstraints") else None,
        pod.metadata.get("labels") if is_new and "LabelKeys" in repr(pod.spec.get("affinity")) else None,
        _defaults_host_ports(pod),
        _volume_images(pod),
        _pull_policies(*containers),
        _node_features(pod, *containers),
    )


def _spec(pod: ApiObject, adjustments: tuple[Adjustment, ...], node_name: str, *, is_new: bool = False) -> PodSpec:
    """Build a PodSpec. `is_new` means that no API server has merged the pod's label keys into its selectors."""
    affinity = pod.spec.inside("affinity")
    node = affinity.inside("nodeAffinity")
    pod_affinity = affinity.inside("podAffinity")
    anti_affinity = affinity.inside("podAntiAffinity")
    return PodSpec(
        node_name=node_name,
        node_selector=tuple(sorted((pod.spec.pairs("nodeSelector") or {}).items())),
        node_required=parse_node_terms(node.get(_REQUIRED), node.where(_REQUIRED)),
        node_preferred=tuple(_preferred_nodes(node)),
        affinity=tuple(_pod_term(term, is_new) for term in pod_affinity.items(_REQUIRED)),
        anti_affinity=tuple(_pod_term(term, is_new) for term in anti_affinity.items(_REQUIRED)),
        near_preferred=tuple(_preferred_pods(pod_affinity, is_new)),
        far_preferred=tuple(_preferred_pods(anti_affinity, is_new)),
        spread=tuple(_spread(constraint) for constraint in pod.spec.items("topologySpreadConstraints")),
        ports=tuple(host_ports(pod)),
        images=_images(pod),
        gates=tuple(gate.required_text("name") for gate in pod.spec.items("schedulingGates")),
        may_preempt=pod.spec.choice("preemptionPolicy", ("PreemptLowerPriority", "Never"), "") != "Never",
        owner=owner_of(pod),
        nominated_to=nominated_node(pod),
        adjustments=adjustments,
        volume_images=_volume_images(pod),
        node_features=_node_features(pod, pod.spec.items("containers"), pod.spec.items("initContainers")),
        pull_policies=_pull_policies(pod.spec.items("containers"), pod.spec.items("initContainers")),
    )


def _pull_policies(*groups: list[Fields]) -> tuple[tuple[str, str], ...]:
    """Return the image and the imagePullPolicy of each container that does not have the default."""
    stated = [(item.text("image"), item.text("imagePullPolicy")) for group in groups for item in group]
    return tuple((image, policy) for image, policy in stated if policy and policy != default_pull_policy(image))


def _preferred_nodes(node: Fields) -> Iterator[tuple[int, NodeTerm]]:
    for preferred in node.items(_PREFERRED):
        term = parse_node_term(preferred.inside("preference").content, preferred.where("preference"))
        yield preferred.integer("weight", 0, _LARGEST_WEIGHT, 0), term


def _preferred_pods(pods: Fields, is_new: bool) -> Iterator[tuple[int, PodTerm]]:
    for preferred in pods.items(_PREFERRED):
        yield preferred.integer("weight", 0, _LARGEST_WEIGHT, 0), _pod_term(preferred.inside("podAffinityTerm"), is_new)


def _pod_term(term: Fields, is_new: bool) -> PodTerm:
    selector = _selector(term, "labelSelector")
    # For a live pod, the API server has already merged these keys into the selector.
    if is_new and selector is not None:
        selector = (
            *selector,
            *_label_key_requirements(term, "matchLabelKeys", "In"),
            *_label_key_requirements(term, "mismatchLabelKeys", "NotIn"),
        )
    namespaces = term.texts("namespaces")
    namespace_selector = _selector(term, "namespaceSelector")
    # A term that names no namespaces applies to the namespace of its pod.
    if not namespaces and namespace_selector is None:
        namespaces = (term.owner.namespace,)
    return PodTerm(
        topology_key=term.required_text("topologyKey"),
        selector=selector,
        namespaces=tuple(sorted(set(namespaces))),
        among=namespace_selector,
    )


def _selector(fields: Fields, key: str) -> Selector | None:
    return parse_selector(fields.get(key), fields.where(key))


def _spread(fields: Fields) -> SpreadConstraint:
    fields.required_text("topologyKey")  # Raises InputError if the key is missing.
    merged = _label_key_requirements(fields, "matchLabelKeys", "In")
    constraint = parse_spread_constraint(fields.content, f"{fields.owner}: {fields.path}")
    if constraint.selector is None:
        return constraint
    # The API server may have merged the label keys already, so drop duplicates.
    return replace(constraint, selector=tuple(dict.fromkeys((*constraint.selector, *merged))))


def _label_key_requirements(fields: Fields, key: str, operator: str) -> Selector:
    """Convert label keys to requirements on the pod's own values. Keys that the pod lacks are ignored."""
    labels = fields.owner.labels
    return tuple(Requirement(name, operator, (labels[name],)) for name in fields.texts(key) if name in labels)


def _defaults_host_ports(pod: ApiObject) -> bool:
    """Return whether the API server has yet to copy each containerPort to hostPort."""
    return pod.spec.flag("hostNetwork") and not pod.has_uid


def host_ports(pod: ApiObject) -> Iterator[HostPort]:
    """Yield the host ports of a pod's containers and sidecars."""
    sidecars = [container for container in pod.spec.items("initContainers") if is_sidecar(container)]
    for container in (*pod.spec.items("containers"), *sidecars):
        for port in container.items("ports"):
            number = port.integer("hostPort", 0, 65535, 0)
            if not number and _defaults_host_ports(pod):
                number = port.integer("containerPort", 0, 65535, 0)
            protocol = port.choice("protocol", ("TCP", "UDP", "SCTP"), "TCP")
            if number:
                yield HostPort(number, protocol, port.text("hostIP") or "0.0.0.0")


def _images(pod: ApiObject) -> tuple[str, ...]:
    containers = [*pod.spec.items("initContainers"), *pod.spec.items("containers")]
    images = tuple(container.text("image") for container in containers)
    return images if any(images) else ()  # normalize, so that a pod without images has the default spec


def _volume_images(pod: ApiObject) -> tuple[str, ...]:
    # Check the raw field first, because nearly every pod has volumes and few have images among them.
    volumes = pod.spec.get("volumes")
    if not isinstance(volumes, list) or not any(is_object(volume) and "image" in volume for volume in volumes):
        return ()
    references = (volume.inside("image").text("reference") for volume in pod.spec.items("volumes"))
    return tuple(filter(None, references))


def _node_features(pod: ApiObject, *containers: list[Fields]) -> tuple[str, ...]:
    """Return the features that kube-scheduler infers from a pod's spec."""
    features = []
    with_rules = [container for group in containers for container in group if container.get("restartPolicyRules")]
    actions = [rule.text("action") for container in with_rules for rule in container.items("restartPolicyRules")]
    if "RestartAllContainers" in actions:
        features.append(RESTART_ALL_FEATURE)
    if pod.spec.get("hostUsers") is False and pod.spec.flag("hostNetwork"):
        features.append(HOST_NETWORK_USERS_FEATURE)
    return tuple(features)


@once_per_object
def owner_of(pod: ApiObject) -> Owner | None:
    """Return the controller that owns a pod or another object."""
    for owner in pod.metadata.items("ownerReferences"):
        if owner.flag("controller"):
            return Owner(owner.required_text("apiVersion"), owner.required_text("kind"), owner.required_text("name"))
    return None


def _toleration_seconds(rule: Fields, key: str = "tolerationSeconds") -> int | None:
    """Return how long a toleration lasts, or None for no limit. A negative value means 0."""
    return None if rule.get(key) is None else max(0, rule.integer(key, -(2**63), 2**63 - 1))


def tolerations_of(pod: ApiObject) -> Tolerations:
    """Return the tolerations of a pod."""
    return tuple(
        Toleration(
            rule.text("key"),
            rule.choice("operator", ("Equal", "Exists"), "Equal"),
            rule.text("value"),
            rule.choice("effect", EFFECTS, ""),
            _toleration_seconds(rule),
            template_seconds=_toleration_seconds(rule, OWN_SECONDS),
        )
        for rule in pod.spec.items("tolerations")
        if rule.get("operator") not in ("Lt", "Gt")  # these alpha operators are not modeled and tolerate nothing
    )
