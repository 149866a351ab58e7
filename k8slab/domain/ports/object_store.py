"""The two ports to an external object store, such as the Kubernetes API server or a database.

A source lists objects and reports later changes; the caller keeps a local cache, usually a `ClusterState`, up to date
with them. A writer changes objects only if they still have the version that the caller saw.

Versions are opaque strings. Compare them only for equality.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Literal, NamedTuple, Protocol

from k8slab.errors import K8slabError, StateConflict

Body = Mapping[str, Any]


class StoreError(K8slabError):
    """A request to an object store failed. The message contains no credentials."""


class VersionConflict(StoreError, StateConflict):
    """A write was based on an outdated view: the object has changed, is gone, already exists or is already bound."""


class VersionExpired(StoreError):
    """The store cannot report the changes since the given version. List the objects again."""


class NewerSchema(StoreError):
    """A later release has upgraded the database or stored an unknown kind, so this one must not write to it."""


class AccessDenied(StoreError):
    """The store rejected the credentials, or they do not permit the request."""


class Unauthenticated(AccessDenied):
    """The caller or the store could not prove its identity, so no request can succeed."""


class UnknownKind(StoreError):
    """The store does not serve this kind of object."""


class StoreUnavailable(StoreError):
    """The store is unreachable, overloaded or too slow. A write may or may not have been applied.

    Attributes
    ----------
    retry_after_s : float
        The time that the store asked the caller to wait, or 0.
    """

    retry_after_s: float = 0.0


class ObjectKey(NamedTuple):
    """The identity of an object. `namespace` is empty for objects that belong to no namespace."""

    kind: str
    namespace: str
    name: str

    def __str__(self) -> str:
        return f"{self.kind} {self.namespace}/{self.name}" if self.namespace else f"{self.kind} {self.name}"


class StoredObject(NamedTuple):
    """An object at one version. `body` holds JSON values; a store may add fields of its own."""

    key: ObjectKey
    version: str
    body: Body


class Listing(NamedTuple):
    """All objects of one kind at one moment, and the version from which to watch for later changes."""

    objects: Sequence[StoredObject]
    version: str


class WatchEvent(NamedTuple):
    """One change, and the version from which to resume the watch after it.

    A "saved" object was created or updated. For a "deleted" object, only the key is reliable. A "bookmark" has no
    object and only advances the version.
    """

    type: Literal["saved", "deleted", "bookmark"]
    object: StoredObject | None
    version: str


@dataclass(frozen=True)
class Create:
    """Store a new object. It conflicts if the key exists."""

    key: ObjectKey
    body: Body


@dataclass(frozen=True)
class Update:
    """Replace the body of an object. It conflicts unless the object has `version`."""

    key: ObjectKey
    version: str
    body: Body


@dataclass(frozen=True)
class Delete:
    """Delete an object. It conflicts unless the object has `version`."""

    key: ObjectKey
    version: str


@dataclass(frozen=True)
class Bind:
    """Set `spec.nodeName` of a pod. It conflicts unless the pod has `version` and no node."""

    key: ObjectKey
    version: str
    node: str


Write = Create | Update | Delete | Bind


class ObjectSourcePort(Protocol):
    """Lists objects and reports their changes. It is safe to call from several threads.

    Both methods raise `StoreUnavailable`, `AccessDenied` or `UnknownKind` if the request fails.
    """

    def list(self, kind: str) -> Listing:
        """Return all objects of a kind. The result includes every write that has returned.

        Parameters
        ----------
        kind : str
            The kind, such as "Pod".
        """

    def watch(self, kind: str, since: str, timeout_s: float) -> Iterator[WatchEvent]:
        """Yield the changes to objects of a kind after a version, oldest first.

        A store may skip an object's intermediate versions, but never its latest. The iterator can end at any time,
        and ends soon after `timeout_s` at the latest; resume from the version of the last event.

        Parameters
        ----------
        kind : str
            The kind, such as "Pod".
        since : str
            The version of a listing or event of this kind.
        timeout_s : float
            The time to wait for changes.

        Raises
        ------
        VersionExpired
            If the changes since that version are not available.
        """


class ObjectWriterPort(Protocol):
    """Changes objects, with version checks. It is safe to call from several threads."""

    @property
    def atomic(self) -> bool:
        """Whether a call to `write` applies all of its writes or none. If not, it stops at the first failure."""

    def write(self, writes: Sequence[Write]) -> Sequence[str | None]:
        """Apply writes in order, and return after they are durable.

        Parameters
        ----------
        writes : sequence of Create, Update, Delete or Bind
            At most one write for each key.

        Returns
        -------
        sequence of str or None
            The new version of each object. It is None after `Delete`, and may be None after `Bind`.

        Raises
        ------
        VersionConflict
            If a version check fails. Catch up with the source and decide again.
        StoreUnavailable
            If the outcome is unknown.
        AccessDenied
            If the write is not permitted.
        """
