"""List and watch one kind of object through failures, as client-go's reflector does."""

import logging
import threading
from collections.abc import Callable, Sequence
from time import monotonic
from typing import Final, NamedTuple

from k8slab.domain.ports.object_store import (
    AccessDenied,
    ObjectSourcePort,
    StoredObject,
    StoreError,
    UnknownKind,
    VersionExpired,
    WatchEvent,
)

_LOG: Final = logging.getLogger("k8slab")
# Short watches bound the time for which a stalled one goes unnoticed. Resuming is cheap.
WATCH_TIMEOUT_S: Final = 10.0
_FIRST_DELAY_S: Final = 0.25
_MAX_DELAY_S: Final = 8.0
_UNKNOWN_KIND_DELAY_S: Final = 60.0
# More than one, because an API server denies requests for a moment while it starts.
_MAX_DENIALS: Final = 5
_REQUIRED_KINDS: Final = ("Node", "Pod")


class Listed(NamedTuple):
    """All objects of one kind, which replace those that were known."""

    kind: str
    objects: Sequence[StoredObject]


class Feed:
    """Passes one list, and then every change, to `deliver`. It lists again if changes were lost.

    An exception is delivered instead if the first list or watch is denied repeatedly, and ends the feed. If the kind
    `is_optional`, it counts as empty until the permission is granted.
    """

    def __init__(
        self,
        source: ObjectSourcePort,
        kind: str,
        deliver: Callable[[Listed | WatchEvent | Exception], None],
        stop: threading.Event,
        is_optional: bool = False,
    ) -> None:
        self._is_optional = is_optional
        self._source, self._kind, self._deliver, self._stop = source, kind, deliver, stop
        self._version: str | None = None
        self._has_listed = self._has_watched = False
        self._delay_s, self._denials = 0.0, 0

    def start(self) -> None:
        """Run in a thread until `stop` is set and the current request has ended."""
        threading.Thread(target=self._run, name=f"k8slab-watch-{self._kind}", daemon=True).start()

    def _run(self) -> None:
        try:
            while not self._stop.wait(self._step()):
                pass
        except Exception as error:
            self._deliver(error)

    def _step(self) -> float:
        """Send one request, and return the time to wait before the next."""
        started_s = monotonic()
        try:
            if self._version is None:
                self._list()
                return 0.0
            self._watch(self._version)
        except VersionExpired:
            _LOG.info("The watch of %s has expired. Listing again.", self._kind)
            self._version = None
            return self._back_off()
        except StoreError as error:
            return self._handle(error)
        if monotonic() - started_s < 1:  # Do not hammer a server or proxy that closes watches at once.
            return self._back_off()
        self._delay_s = 0.0
        return 0.0

    def _list(self) -> None:
        listing = self._source.list(self._kind)
        self._deliver(Listed(self._kind, listing.objects))
        self._version, self._has_listed = listing.version, True

    def _watch(self, since: str) -> None:
        for event in self._source.watch(self._kind, since, WATCH_TIMEOUT_S):
            if self._stop.is_set():
                return
            if event.object is not None:
                self._deliver(event)
            self._version, self._has_watched, self._delay_s = event.version, True, 0.0
        self._has_watched = True

    def _handle(self, error: StoreError) -> float:
        if isinstance(error, UnknownKind) and not self._has_listed and self._kind not in _REQUIRED_KINDS:
            self._deliver(Listed(self._kind, ()))  # an older cluster, which may be upgraded
            return _UNKNOWN_KIND_DELAY_S
        self._denials = self._denials + 1 if isinstance(error, AccessDenied | UnknownKind) else 0
        if self._denials >= _MAX_DENIALS and not self._has_watched:
            message = f"{error}. docs/guides/kubernetes.md has the roles that the scheduler needs."
            if not self._is_optional:
                raise AccessDenied(message) from None
            if self._denials == _MAX_DENIALS:
                _LOG.warning("Scheduling without the objects of kind %s: %s", self._kind, message)
            self._deliver(Listed(self._kind, ()))
            self._version = None
            return _UNKNOWN_KIND_DELAY_S
        if not self._stop.is_set() and (self._kind in _REQUIRED_KINDS or self._delay_s == _MAX_DELAY_S):
            _LOG.warning("Cannot watch %s; retrying: %s", self._kind, error)
        return max(self._back_off(), getattr(error, "retry_after_s", 0.0))

    def _back_off(self) -> float:
        self._delay_s = min(max(2 * self._delay_s, _FIRST_DELAY_S), _MAX_DELAY_S)
        return self._delay_s
