"""`KubernetesApi`: the source and writer ports on a Kubernetes API server."""

import math
import os
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from typing import Any, Final, Self

from k8slab.domain.ports.object_store import (
    AccessDenied,
    Bind,
    Body,
    Create,
    Delete,
    Listing,
    ObjectKey,
    StoredObject,
    StoreError,
    StoreUnavailable,
    Unauthenticated,
    UnknownKind,
    Update,
    VersionConflict,
    VersionExpired,
    WatchEvent,
    Write,
)
from k8slab.infrastructure.kubernetes.connection import Connection
from k8slab.infrastructure.kubernetes.kinds import Resource, resource_of

_READ_ATTEMPTS: Final = 6
# The versions to try if the server does not answer discovery requests.
_USUAL_VERSIONS: Final = ("v1", "v2beta2", "v1beta2", "v1beta1", "v1alpha3", "v1alpha2", "v1alpha1")
_FIRST_DELAY_S: Final = 0.1
# The server ends a watch at its timeout. One that stays open and silent for this much longer has stalled.
_WATCH_GRACE_S: Final = 5.0


class KubernetesApi:
    """An `ObjectSourcePort` and `ObjectWriterPort` for a Kubernetes API server. Use it in a `with` block.

    The server's certificate is always verified. Reads are retried a few times if the server is unavailable or
    throttles them. Writes are sent once.

    Parameters
    ----------
    kubeconfig : str or path, optional
        The kubeconfig file. By default $KUBECONFIG, then ~/.kube/config, then the service account of this pod.
    context : str, optional
        The context. By default the file's current context.
    transform : callable, optional
        Applied to each listed or watched body as it arrives, usually to drop fields and save memory.
    page_size : int, default 500
        The number of objects per list request.
    timeout_s : float, default 30
        How long to wait for an answer.

    Raises
    ------
    InputError
        If the extra `kubernetes` is not installed, the kubeconfig is invalid or turns TLS verification off, or its
        credential plugin fails.

    Notes
    -----
    As with kubectl, a credential plugin runs in the current folder, writes its prompts to stderr, and gets stdin as its
    ``interactiveMode`` says. The plugin does not run if the user also has a token, a password or a client certificate.
    It runs again when its credentials expire or are rejected.

    The proxy is the cluster's ``proxy-url`` (HTTP, HTTPS or SOCKS5), or else ``HTTPS_PROXY``, which does not apply to
    loopback or to the hosts in ``NO_PROXY``.
    """

    atomic = False

    def __init__(
        self,
        kubeconfig: str | os.PathLike[str] | None = None,
        context: str | None = None,
        *,
        transform: Callable[[Body], Body] | None = None,
        page_size: int = 500,
        timeout_s: float = 30.0,
    ) -> None:
        self._connection = Connection(kubeconfig, context)
        self._transform = transform
        self._page_size = page_size
        self._timeout_s = timeout_s
        self._closed = threading.Event()
        # The kinds that `list` has found in an API version other than the usual one. Later requests use that version.
        self._discovered: dict[str, Resource] = {}

    @property
    def server(self) -> str:
        """The URL of the API server."""
        return self._connection.server

    def server_version(self) -> str:
        """Return the server's version, such as "v1.34.3". This also checks the connection and the credentials."""
        try:
            return str(self._read("/version").get("gitVersion", ""))
        except UnknownKind:
            raise StoreError(f"{self.server} is not a Kubernetes API server. Check the kubeconfig.") from None

    def close(self) -> None:
        """End all watches and close the connections."""
        self._closed.set()
        self._connection.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self.close()

    def __repr__(self) -> str:
        return f"<KubernetesApi {self.server}>"

    # -- Source ------------------------------------------------------------------------

    def list(self, kind: str) -> Listing:
        """Return all objects of a kind, in whichever API version the server has it.

        If the version of a paged list expires, the objects are listed again in one request.

        Parameters
        ----------
        kind : str
            The kind, such as "Pod".
        """
        usual = self._resource(kind)
        try:
            return self._list(kind, usual)
        except (UnknownKind, AccessDenied) as error:  # RBAC also forbids kinds that are not installed.
            # Another version cannot help with bad credentials, and the core group has only one version.
            if isinstance(error, Unauthenticated) or not usual.group:
                raise
        for resource in self._discover(usual):
            with suppress(UnknownKind):
                listing = self._list(kind, resource)
                self._discovered[kind] = resource
                return listing
        raise UnknownKind(f"{self.server} does not serve the kind {kind}")

    def watch(self, kind: str, since: str, timeout_s: float) -> Iterator[WatchEvent]:
        """Yield the changes to objects of a kind. A stalled watch raises `StoreUnavailable`.

        Parameters
        ----------
        kind : str
            The kind, such as "Pod".
        since : str
            The version of a listing or event of this kind.
        timeout_s : float
            The time after which the server ends the watch. It is rounded up to whole seconds.
        """
        seconds = math.ceil(timeout_s)
        query = {"watch": "true", "resourceVersion": since, "allowWatchBookmarks": "true", "timeoutSeconds": seconds}
        resource = self._resource(kind)
        for event in self._connection.stream(resource.collection_path(), seconds + _WATCH_GRACE_S, query):
            body = event.get("object") or {}
            if event.get("type") == "BOOKMARK":
                yield WatchEvent("bookmark", None, body["metadata"]["resourceVersion"])
            elif event.get("type") in ("ADDED", "MODIFIED", "DELETED"):
                stored = self._stored(kind, resource, body)
                yield WatchEvent("deleted" if event["type"] == "DELETED" else "saved", stored, stored.version)
            else:
                raise self._connection.error_for(int(body.get("code") or 500), body)

    def get(self, key: ObjectKey, timeout_s: float, *, retry: bool = False) -> StoredObject | None:
        """Return one object without the transform, or None if it does not exist.

        Parameters
        ----------
        key : ObjectKey
            The object.
        timeout_s : float
            How long to wait for the answer.
        retry : bool, default False
            Whether to retry the request as for a list. Each attempt can then take `timeout_s`.
        """
        try:
            path = self._resource(key.kind).object_path(key)
            body = self._read(path, timeout_s=timeout_s) if retry else self._connection.request("GET", path, timeout_s)
        except UnknownKind:
            return None
        return StoredObject(key, body["metadata"]["resourceVersion"], body)

    def _resource(self, kind: str) -> Resource:
        return self._discovered.get(kind) or resource_of(kind)

    def _discover(self, usual: Resource) -> Iterator[Resource]:
        """Yield the versions in which the server has a resource, in its order of preference."""
        try:
            groups = self._read("/apis").get("groups") or ()
        except UnknownKind, AccessDenied:
            yield from (usual._replace(api_version=f"{usual.group}/{version}") for version in _USUAL_VERSIONS)
            return
        for version in (version for group in groups if group["name"] == usual.group for version in group["versions"]):
            resource = usual._replace(api_version=version["groupVersion"])
            with suppress(UnknownKind):
                if any(item["name"] == usual.plural for item in self._read(resource.group_path)["resources"] or ()):
                    yield resource

    def _list(self, kind: str, resource: Resource) -> Listing:
        with suppress(VersionExpired):
            return self._list_pages(kind, resource, {"limit": str(self._page_size)})
        return self._list_pages(kind, resource, {})

    def _list_pages(self, kind: str, resource: Resource, query: dict[str, str]) -> Listing:
        objects = []
        while True:
            page = self._read(resource.collection_path(), query)
            objects += [self._stored(kind, resource, item) for item in page.get("items") or ()]
            paging = page.get("metadata") or {}
            if not paging.get("continue"):
                return Listing(objects, paging.get("resourceVersion", ""))
            query["continue"] = paging["continue"]

    def _read(self, path: str, query: dict[str, str] | None = None, timeout_s: float | None = None) -> dict[str, Any]:
        """Send a GET request, and retry it with growing delays while the server is unavailable, until `close`."""
        timeout_s = timeout_s or self._timeout_s
        for attempt in range(_READ_ATTEMPTS - 1):
            try:
                return self._connection.request("GET", path, timeout_s, query=query)
            except StoreUnavailable as error:
                if self._closed.wait(max(error.retry_after_s, _FIRST_DELAY_S * 2**attempt)):
                    raise
        return self._connection.request("GET", path, timeout_s, query=query)

    def _stored(self, kind: str, resource: Resource, item: Body) -> StoredObject:
        metadata = item["metadata"]
        key = ObjectKey(kind, metadata.get("namespace", ""), metadata["name"])
        # The items of a list have no kind of their own.
        body = {"apiVersion": resource.api_version, "kind": kind.partition(".")[0], **item}
        version = metadata.get("resourceVersion", "")
        return StoredObject(key, version, self._transform(body) if self._transform else body)

    # -- Writer ------------------------------------------------------------------------

    def write(self, writes: Sequence[Write]) -> Sequence[str | None]:
        """Apply writes in order, and stop at the first failure. See `ObjectWriterPort.write`.

        Parameters
        ----------
        writes : sequence of Create, Update, Delete or Bind
            The writes. The body of an `Update` must be complete, so it must not come from a transformed list.
        """
        return [self._write(write) for write in writes]

    def patch(self, key: ObjectKey, patch: Body) -> None:
        """Apply a strategic merge patch. It conflicts if the object is gone.

        Parameters
        ----------
        key : ObjectKey
            The object.
        patch : mapping
            The changed fields. With `status`, it goes to that subresource. The `resourceVersion` or `uid` in its
            `metadata` is a precondition.
        """
        self._change("PATCH", key, "/status" if "status" in patch else "", patch)

    def delete(self, key: ObjectKey, uid: str) -> None:
        """Delete an object at any version, with its own grace period. It conflicts if the object is gone.

        Parameters
        ----------
        key : ObjectKey
            The object.
        uid : str
            Its UID, which protects a later object of the same name.
        """
        self._change("DELETE", key, "", {"preconditions": {"uid": uid}})

    def bind(self, key: ObjectKey, uid: str, node: str) -> None:
        """Bind a pod at any version, as kube-scheduler does. It conflicts if the pod is gone or has a node.

        Parameters
        ----------
        key : ObjectKey
            The pod.
        uid : str
            Its UID, which protects a later pod of the same name.
        node : str
            The node's name.
        """
        self._bind(key, node, {"uid": uid})

    def check_binding(self, key: ObjectKey, node: str) -> None:
        """Send a binding as a dry run, which raises the errors of RBAC and admission and changes nothing.

        Parameters
        ----------
        key : ObjectKey
            The pod.
        node : str
            The node's name.
        """
        self._bind(key, node, {}, "?dryRun=All")

    def _bind(self, key: ObjectKey, node: str, precondition: Body, query: str = "") -> None:
        metadata = {"name": key.name, "namespace": key.namespace, **precondition}
        target = {"apiVersion": "v1", "kind": "Node", "name": node}
        binding = {"apiVersion": "v1", "kind": "Binding", "metadata": metadata, "target": target}
        self._change("POST", key, f"/binding{query}", binding)

    def _write(self, write: Write) -> str | None:
        key = write.key
        match write:
            case Create():
                path = self._resource(key.kind).collection_path(key.namespace)
                answer = self._connection.request("POST", path, self._timeout_s, body=write.body)
                return str(answer["metadata"]["resourceVersion"])
            case Update():
                metadata = {**write.body["metadata"], "resourceVersion": write.version}
                answer = self._change("PUT", key, "", {**write.body, "metadata": metadata})
                return str(answer["metadata"]["resourceVersion"])
            case Delete():
                self._change("DELETE", key, "", {"preconditions": {"resourceVersion": write.version}})
            case Bind():
                self._bind(key, write.node, {"resourceVersion": write.version})
        return None

    def _change(self, method: str, key: ObjectKey, subresource: str, body: Body) -> dict[str, Any]:
        path = self._resource(key.kind).object_path(key) + subresource
        try:
            return self._connection.request(method, path, self._timeout_s, body=body)
        except UnknownKind:
            raise VersionConflict(f"{key} does not exist") from None
