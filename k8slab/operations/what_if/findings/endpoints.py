"""Find the Services that have endpoints without a change, and none with it, on all ports or on one.

A backend is what a Service reads of a pod: its labels and its named ports.

As in the EndpointSlice controller, a pod serves a port if the selector matches it and, for a named targetPort, one of
its containers has a port of that name and protocol. A pod that only waits for a node or a quota counts as an endpoint,
because it has a finding of its own.

If an operator has added labels to the running pods, it is assumed to add them to the new pods too.
"""

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from k8slab.datasets.kubernetes.fields import ApiObject, Fields
from k8slab.datasets.kubernetes.ownership import REVISION_HASH, TEMPLATE_HASH
from k8slab.datasets.kubernetes.requests import running_containers
from k8slab.datasets.kubernetes.templates import same_template, template_pod
from k8slab.operations.what_if.findings.simulated_change import Harm, Side, SimulatedChange
from k8slab.operations.what_if.outcomes import DELETED, FAILURES, RUNNING, Pod, pods_of
from k8slab.operations.what_if.reasons import Reason
from k8slab.simulation.adoption.workloads import AdoptedWorkload

# Argo Rollouts keeps this key of a selector in step with its pods.
_ARGO_HASH: Final = "rollouts-pod-template-hash"
_POD_NAME: Final = "statefulset.kubernetes.io/pod-name"
_POD_INDEX: Final = "apps.kubernetes.io/pod-index"


class _Target(NamedTuple):
    """A named port of a container."""

    name: str
    protocol: str


class _Backend(NamedTuple):
    """What a Service reads of a pod."""

    labels: frozenset[tuple[str, str]]
    targets: frozenset[_Target]

    def serves(self, port: Fields) -> bool:
        """Return whether the pod is an endpoint for a port of a Service that selects it."""
        name = port.get("targetPort")
        is_named = isinstance(name, str) and name != "" and not name.isdecimal()
        return not is_named or _Target(name, _protocol(port)) in self.targets


def find(change: SimulatedChange) -> Iterator[Harm]:
    """Yield each Service that loses all endpoints of a port. `pods` is the number of pods that it selected."""
    deleted = {item.pod.partition("/")[0] for item in change.outcomes if item.outcome == DELETED}
    touched = change.edited_namespaces | deleted
    services = [item for item in change.after.dump.of("Service") if item.namespace in touched and _selector(item)]
    if not services:
        return
    namespaces = {service.namespace for service in services}
    before = _running_backends(change.before, namespaces)
    after = _later_backends(change, namespaces)
    # A snapshot of an earlier release has no names of ports, so a whole object is preferred.
    stored = {f"{item.namespace}/{item.name}": item.stored for item in change.manifests if item.kind == "Service"}
    # An unchanged Service can lose endpoints only if it selects a backend that is gone.
    gone = {namespace: set(before[namespace]) - after[namespace] for namespace in namespaces}
    for service in services:
        old = stored.get(service.full_name) or change.before.dump.get("Service", service.full_name) or service
        if old is service and not _selected(service, gone[service.namespace]):
            continue
        earlier = _selected(old, before[service.namespace])
        cause = _loss(old, earlier, service, _selected(service, after[service.namespace]), "afterward")
        # A Service changes at once, while the pods are still those from before the change.
        at_once = _selected(service, before[service.namespace])
        cause = cause or _loss(old, earlier, service, at_once, "until a new pod is ready")
        if cause:
            yield Harm(f"Service {service.full_name}", len(earlier), Reason(cause))


def _loss(old: ApiObject, earlier: Sequence[_Backend], new: ApiObject, later: Sequence[_Backend], when: str) -> str:
    """Return why a Service that selected the pods `earlier` loses endpoints with the pods `later`, or ""."""
    old_ports = old.spec.items("ports")
    served = [port for port in old_ports if any(pod.serves(port) for pod in earlier)]
    if not earlier or (old_ports and not served):
        return ""
    if not later:
        selector = ",".join(f"{key}={value}" for key, value in _selector(new).items())
        is_changed = _selector(old) != _selector(new)
        return f"its {'new ' if is_changed else ''}selector {selector} matches no pod {when}"
    ports = new.spec.items("ports")
    # A port without endpoints is a loss if it had some or would have had some before, or if no port has any.
    dead = [port for port in ports if not any(pod.serves(port) for pod in later)]
    for port in dead:
        had_endpoints = any(_is_same_port(port, other) for other in served) or any(pod.serves(port) for pod in earlier)
        if had_endpoints or len(dead) == len(ports):
            target = f"{_protocol(port)} port named {port.get('targetPort')}"
            return f"{when}, no pod that it selects has a {target}, the targetPort of its port {port.get('port')}"
    return ""


def _is_same_port(port: Fields, other: Fields) -> bool:
    has_same_number = (port.get("port"), _protocol(port)) == (other.get("port"), _protocol(other))
    return has_same_number or (bool(port.get("name")) and port.get("name") == other.get("name"))


def _protocol(port: Fields) -> str:
    return port.text("protocol") or "TCP"


def _selector(service: ApiObject) -> dict[str, str]:
    """Return the labels that select a Service's endpoints, or none if the control plane does not manage those."""
    if service.spec.get("type") == "ExternalName":
        return {}
    return {key: value for key, value in (service.spec.pairs("selector") or {}).items() if key != _ARGO_HASH}


def _selected(service: ApiObject, pods: Collection[_Backend]) -> list[_Backend]:
    wanted = frozenset(_selector(service).items())
    return [pod for pod in pods if wanted <= pod.labels] if wanted else []


def _running_backends(side: Side, namespaces: Collection[str]) -> Mapping[str, list[_Backend]]:
    """Return the running pods of each namespace."""
    backends: defaultdict[str, list[_Backend]] = defaultdict(list)
    for pod in pods_of(side.steady, side.rows_in(namespaces)).values():
        if pod.status == RUNNING:
            backends[pod.name.partition("/")[0]] += _as_in_dump(pod, side)
    return backends


def _as_in_dump(pod: Pod, side: Side) -> list[_Backend]:
    """Return the backend of a pod of the dump, or else of its workload's template. There is none without either."""
    if (obj := side.dump.get("Pod", pod.name)) is not None:
        return [_Backend(frozenset(obj.labels.items()), _targets(obj))]
    workload = side.adoption.workloads_by_name.get(pod.workload)
    return [] if workload is None else [_of_template(template_pod(workload.controller), pod.name, workload)]


def _later_backends(change: SimulatedChange, namespaces: Collection[str]) -> Mapping[str, set[_Backend]]:
    """Return the pods that each namespace has after the change, or would have if all could start."""
    after = change.after
    workloads = after.adoption.workloads_by_name
    backends: defaultdict[str, set[_Backend]] = defaultdict(set)
    # By workload, the names of its pods, including the pods that fail to start. Other pods are backends as they are.
    names: defaultdict[str, list[str]] = defaultdict(list)
    for pod in pods_of(after.steady, after.rows_in(namespaces)).values():
        if pod.workload in workloads:
            names[pod.workload].append(pod.name)
        else:
            backends[pod.name.partition("/")[0]].update(_as_in_dump(pod, after))
    for item in change.outcomes:
        if item.outcome in FAILURES and item.workload in workloads and item.pod not in names[item.workload]:
            names[item.workload].append(item.pod)
    rollouts = change.rollouts
    old_pods = dict(zip(rollouts["workload"], rollouts["running_old"] + rollouts["pending_old"], strict=True))
    for name, pods in names.items():
        workload = workloads[name]
        old = change.before.dump.get(workload.controller.kind, workload.controller.full_name)
        backends[workload.controller.namespace].update(_of_workload(workload, old, pods, old_pods.get(name, 0)))
    return backends


def _of_workload(
    workload: AdoptedWorkload, old: ApiObject | None, names: Sequence[str], old_pods: int
) -> Iterator[_Backend]:
    """Yield the backends that the pods `names` can be, of which `old_pods` keep the template of `old`."""
    template = template_pod(workload.controller)
    earlier = None if old is None else template_pod(old)
    existing = workload.pods
    if workload.controller.kind == "StatefulSet":
        existing = [pod for pod in existing if pod.full_name in names]
    # Pods of the old kind remain if the rollout leaves some, or if the template has not changed.
    if old_pods or (earlier is not None and same_template(template, earlier)):
        yield from (_Backend(frozenset(pod.labels.items()), _targets(pod)) for pod in existing)
        if earlier is not None:
            yield from (_of_template(earlier, name, workload) for name in names)
    # The other pods have the new template, with or without what admission added to the old pods.
    if len(names) > old_pods:
        yield from (_of_template(template, name, workload) for name in names)
        yield from (_replacement(pod, earlier, template) for pod in existing)


def _of_template(template: ApiObject, name: str, workload: AdoptedWorkload) -> _Backend:
    labels = template.labels
    if workload.controller.kind == "StatefulSet":
        labels |= {_POD_NAME: name.partition("/")[2], _POD_INDEX: name.rpartition("-")[2]}
    return _Backend(frozenset(labels.items()), _targets(template))


def _replacement(pod: ApiObject, earlier: ApiObject | None, template: ApiObject) -> _Backend:
    """Return a pod of a new template. A webhook or an operator is assumed to add what it has added to the old pod."""
    own_labels = {TEMPLATE_HASH, REVISION_HASH, *(earlier or template).labels}
    labels = {key: value for key, value in pod.labels.items() if key not in own_labels} | template.labels
    own_containers = [container.text("name") for container in running_containers((earlier or template).spec)]
    return _Backend(frozenset(labels.items()), _targets(template) | _targets(pod, own_containers))


def _targets(pod: ApiObject, skipped_containers: Collection[str] = ()) -> frozenset[_Target]:
    containers = [item for item in running_containers(pod.spec) if item.text("name") not in skipped_containers]
    ports = [port for container in containers for port in container.items("ports")]
    return frozenset(_Target(str(port.get("name")), _protocol(port)) for port in ports if port.get("name"))
