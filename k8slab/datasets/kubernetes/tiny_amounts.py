"""Report memory and ephemeral storage below 1Mi in manifests, such as 512m. The API server stores such amounts."""

from typing import Final

from k8slab.datasets.kubernetes.fields import ApiObject, Fields
from k8slab.datasets.kubernetes.fingerprints import ResultsByContent
from k8slab.datasets.kubernetes.report import Report
from k8slab.datasets.kubernetes.requests import all_containers, container_fields
from k8slab.domain.cluster.resources import EPHEMERAL_STORAGE, MEMORY

_MIN_BYTES: Final = 2**20
_REQUESTS: Final[ResultsByContent[list[str]]] = ResultsByContent()


def report_tiny_limits(pod: ApiObject, report: Report) -> None:
    """Report the limits within which no container can run."""
    for container in all_containers(pod.spec):
        for resource in (MEMORY, EPHEMERAL_STORAGE):
            if text := _describe(container, container.inside("resources", "limits"), resource):
                report.add("tiny-limit", f"{pod.title} ({text})")


def report_tiny_requests(pod: ApiObject, report: Report) -> None:
    """Report each request that lacks a unit of bytes once. A limit counts if it is the default of a missing request."""
    for text in _REQUESTS.get(container_fields(pod, "name", "resources"), lambda: _tiny_requests(pod)):
        detail = f"{pod.title} ({text})"
        if not report.has("tiny-request", detail):
            report.add("tiny-request", detail)


def _tiny_requests(pod: ApiObject) -> list[str]:
    found = []
    for container in all_containers(pod.spec):
        requests = container.inside("resources", "requests")
        for resource in (MEMORY, EPHEMERAL_STORAGE):
            amounts = container.inside("resources", "limits") if requests.get(resource) is None else requests
            if text := _describe(container, amounts, resource):
                suffix = str(amounts.get(resource))[-1]
                if suffix == "m" or not suffix.isalpha():
                    found.append(text)
    return found


def _describe(container: Fields, amounts: Fields, resource: str) -> str:
    """Return the place and the meaning of an amount if it is tiny, or else ""."""
    if amounts.get(resource) is None or not 0 < amounts.quantity(resource) < _MIN_BYTES:
        return ""
    meaning = f"{resource} {amounts.get(resource)} is {float(amounts.quantity(resource)):,.10g} bytes"
    return f"container {container.text('name')}: {meaning}"
