"""The requests and limits of each container of a pod in a dump. Pairs of amounts are (mCPU, bytes)."""

import json
from collections.abc import Mapping
from typing import Final, Literal, NamedTuple

from k8slab.datasets.kubernetes.fields import ApiObject, ExactAmounts, Fields
from k8slab.datasets.kubernetes.fingerprints import ResultsByContent
from k8slab.datasets.kubernetes.requests import container_fields, effective_requests, is_sidecar, pod_total
from k8slab.domain.cluster.resources import CPU, MEMORY
from k8slab.units import amount

# The `DeclaredPod` of a pod without a workload, as JSON, if it has several containers and any limit.
CONTAINERS: Final = "k8slab.io/containers"
# The same, if the pod has init containers or an overhead, which a resize does not change.
RESERVING: Final = "k8slab.io/reserving"
AXES: Final = {CPU: 0, MEMORY: 1}


class DeclaredContainer(NamedTuple):
    """One container. A sidecar is an init container that keeps running, and a limit of 0 means none."""

    name: str
    kind: Literal["regular", "sidecar", "init"]
    requests: tuple[int, ...]
    limits: tuple[int, ...]


class DeclaredPod(NamedTuple):
    """The containers of a pod, with init containers first.

    requests : the requests of the whole pod
    overhead : the part of the requests that the pod's runtime class adds
    limits   : the pod-level limits, or 0
    """

    containers: tuple[DeclaredContainer, ...]
    requests: tuple[int, ...]
    overhead: tuple[int, ...]
    limits: tuple[int, ...]

    @property
    def running(self) -> list[DeclaredContainer]:
        """The containers that run as long as the pod."""
        return [container for container in self.containers if container.kind != "init"]

    def running_limit(self, axis: int) -> int:
        """Return the limit of one resource once the init containers have ended, or 0 if the pod has none."""
        limits = [container.limits[axis] for container in self.running]
        limit = self.limits[axis] or (sum(limits) if all(limits) else 0)
        return limit + self.overhead[axis] if limit else 0

    def running_share(self, axis: int) -> float:
        """Return the part of the pod's request that does not go back to a larger init container."""
        without_init = self.request_with(axis, {item.name: 0 for item in self.containers if item.kind == "init"})
        return max(without_init, 1) / max(self.request_with(axis, {}), 1)

    def request_with(self, axis: int, changed: Mapping[str, int], running_total: int | None = None) -> int:
        """Return the pod's request of one resource after a change of some containers or of the running ones' total."""
        running = peak = 0
        for container in self.containers:
            request = changed.get(container.name, container.requests[axis])
            if container.kind == "init":
                # An init container runs beside only the sidecars that started before it.
                peak = max(peak, running + request)
            else:
                running += request
        return max(running if running_total is None else running_total, peak) + self.overhead[axis]

    @classmethod
    def from_label(cls, text: str) -> DeclaredPod:
        """Read the value of the label `CONTAINERS`."""
        # JSON holds each named tuple as a list of its fields.
        containers, *amounts = json.loads(text)
        listed = (
            DeclaredContainer(name, kind, tuple(requests), tuple(limits)) for name, kind, requests, limits in containers
        )
        return cls(tuple(listed), *map(tuple, amounts))


_DECLARED: Final[ResultsByContent[DeclaredPod]] = ResultsByContent()


def declared_pod(pod: ApiObject) -> DeclaredPod:
    """Return the containers of a pod."""
    containers = container_fields(pod, "name", "resources", "restartPolicy")
    inputs = containers, pod.spec.get("resources"), pod.spec.get("overhead"), pod.has_uid
    return _DECLARED.get(inputs, lambda: _read_pod(pod))


def missing_requests(pod: ApiObject) -> tuple[tuple[str, str], ...]:
    """Return the (container, resource) pairs without a CPU or memory request, for which an HPA has no utilization.

    Init containers count only if they are sidecars. A request of 0 is a request, and so is a pod-level one.
    """
    pod_level = effective_requests(pod.spec.inside("resources"))
    missing = []
    for container in (*pod.spec.items("containers"), *filter(is_sidecar, pod.spec.items("initContainers"))):
        requests = effective_requests(container.inside("resources"))
        missing += [(container.text("name"), name) for name in AXES if not pod_level and name not in requests]
    return tuple(missing)


def containers_label(pod: ApiObject) -> str | None:
    """Return the label `CONTAINERS`, or None if the pod has a single container or no container has a limit."""
    if sum(map(len, container_fields(pod, "name"))) < 2:
        return None
    declared = declared_pod(pod)
    has_limits = any(any(container.limits) for container in declared.containers)
    return json.dumps(declared, separators=(",", ":")) if has_limits else None


def reserving_label(pod: ApiObject) -> str | None:
    """Return the label `RESERVING`, or None if the pod needs none."""
    is_needed = pod.spec.get("initContainers") or pod.spec.get("overhead")
    return json.dumps(declared_pod(pod), separators=(",", ":")) if is_needed else None


def _read_pod(pod: ApiObject) -> DeclaredPod:
    init = [
        _read_container(item, "sidecar" if is_sidecar(item) else "init") for item in pod.spec.items("initContainers")
    ]
    regular = [_read_container(item, "regular") for item in pod.spec.items("containers")]
    return DeclaredPod(
        containers=(*init, *regular),
        requests=_pair(pod_total(pod)),
        overhead=_pair(pod.spec.quantities("overhead")),
        limits=_pair(pod.spec.inside("resources").quantities("limits")),
    )


def _read_container(container: Fields, kind: Literal["regular", "sidecar", "init"]) -> DeclaredContainer:
    resources = container.inside("resources")
    requests = _pair(effective_requests(resources))
    limits = _pair(resources.quantities("limits"))
    return DeclaredContainer(container.text("name"), kind, requests, limits)


def _pair(amounts: ExactAmounts) -> tuple[int, ...]:
    return tuple(amount(name, amounts[name]) if name in amounts else 0 for name in AXES)
