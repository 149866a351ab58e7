"""Find the Kubernetes version of a dump."""

import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final, NamedTuple

from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject

_VERSION: Final = re.compile(r"v?1\.(\d{1,3})\.(\d{1,3})(?!\d)", re.ASCII)
# Most distributions name the image after the component. RKE2 has hardened-kubernetes for all of them.
_IMAGE_TAG: Final = re.compile(r"(?:.*/)?[^/:]*kube[^/:]*:([^@]+)(?:@.*)?")
_COMPONENTS: Final = ("kube-scheduler", "kube-apiserver")


class ServerVersion(NamedTuple):
    """A version such as "1.36.3", and where it was found. Both are "" if it is unknown."""

    version: str = ""
    source: str = ""


def server_version(dump: Dump) -> ServerVersion:
    """Return the version from the most direct evidence in a dump."""
    if version := _newest([dump.server_version]):
        return ServerVersion(version, "the server version in the snapshot")
    of_images = dump.summary("Pod", _version_of_images)
    return of_images if of_images.version else dump.summary("Node", _version_of_kubelets)


def _version_of_images(pods: list[ApiObject]) -> ServerVersion:
    for component in _COMPONENTS:
        if version := _newest(_image_tags(pods, component)):
            return ServerVersion(version, f"the version of the {component} image")
    return ServerVersion()


def _version_of_kubelets(nodes: list[ApiObject]) -> ServerVersion:
    # Managed clusters hide their control plane. A kubelet may be older than the API server, but never newer.
    infos = (node.status.get("nodeInfo") for node in nodes)
    if version := _newest(info.get("kubeletVersion") for info in infos if isinstance(info, Mapping)):
        return ServerVersion(version, "the version of the newest kubelet; the control plane may be newer")
    return ServerVersion()


def minor_version(dump: Dump) -> int:
    """Return 37 for a dump of Kubernetes 1.37, or 0 if its version is unknown."""
    return minor_of(server_version(dump).version)


def minor_of(version: str) -> int:
    """Return 37 for a version such as "v1.37.0-eks", or 0 for any other text."""
    match = _VERSION.match(version)
    return int(match[1]) if match else 0


def _image_tags(pods: list[ApiObject], component: str) -> Iterator[str]:
    """Yield the image tags of a control plane component. A second scheduler, which is a Deployment, does not count."""
    for pod in pods:
        if pod.namespace != "kube-system" or not pod.name.startswith(component):
            continue
        if all(owner.get("kind") == "Node" for owner in pod.metadata.items("ownerReferences")):
            matches = (_IMAGE_TAG.fullmatch(container.text("image")) for container in pod.spec.items("containers"))
            yield from (match[1] for match in matches if match)


def _newest(texts: Iterable[Any]) -> str:
    matches = (_VERSION.match(text) for text in texts if isinstance(text, str))
    versions = [(int(match[1]), int(match[2])) for match in matches if match]
    if not versions:
        return ""
    minor, patch = max(versions)
    return f"1.{minor}.{patch}"
