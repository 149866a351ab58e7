"""Container restart policies and crash-loop backoff.

Based on the kubelet's kuberuntime package and client-go's flowcontrol.Backoff, without jitter.
"""

from dataclasses import dataclass
from enum import Enum
from typing import Final

from k8slab.domain.instants import SECOND_NS
from k8slab.errors import InputError, UnknownName

CRASH_LOOP_INITIAL_NS: Final = 10 * SECOND_NS
CRASH_LOOP_MAX_NS: Final = 300 * SECOND_NS
RESTART_POLICIES: Final = ("Always", "OnFailure", "Never")


class ContainerState(Enum):
    """The state of a container, as the kubelet sees it."""

    NO_HISTORY = "no_history"
    RUNNING = "running"
    EXITED = "exited"
    UNKNOWN = "unknown"


def should_restart(restart_policy: str, state: ContainerState, exit_code: int = 0) -> bool:
    """Return whether the kubelet starts the container.

    A running container is left alone. One that never ran, or whose state is unknown, is started. One that exited
    follows the restart policy. Raises UnknownName if the policy is not valid.

    >>> should_restart("OnFailure", ContainerState.EXITED, exit_code=1)
    True
    >>> should_restart("Never", ContainerState.NO_HISTORY)
    True
    """
    if restart_policy not in RESTART_POLICIES:
        raise UnknownName("restart policy", restart_policy, RESTART_POLICIES)
    if state is not ContainerState.EXITED:
        return state is not ContainerState.RUNNING
    return restart_policy == "Always" or (restart_policy == "OnFailure" and exit_code != 0)


def should_reschedule(restart_count: int, max_restarts: int | None) -> bool:
    """Return whether a failed pod has used up its restarts on one node and must be rescheduled.

    A limit of None means never, as in Kubernetes.

    >>> should_reschedule(2, 3), should_reschedule(3, 3), should_reschedule(99, None)
    (False, True, False)
    """
    return max_restarts is not None and restart_count >= max_restarts


@dataclass(frozen=True)
class BackoffEntry:
    """The current backoff delay of one container, and when it was last updated."""

    wait_ns: int
    last_update_ns: int


@dataclass(frozen=True)
class Backoff:
    """Exponential backoff that doubles from `initial_ns` to `max_ns`.

    The caller stores one immutable entry per container, or None if the container never failed. An entry expires
    after strictly more than 2 * `max_ns` without an update, and the next delay is then `initial_ns` again.
    """

    initial_ns: int = CRASH_LOOP_INITIAL_NS
    max_ns: int = CRASH_LOOP_MAX_NS

    def __post_init__(self) -> None:
        if not 0 < self.initial_ns <= self.max_ns:
            raise InputError(
                f"backoff from {self.initial_ns:,} ns to {self.max_ns:,} ns; expected 0 < initial_ns <= max_ns"
            )

    def next(self, entry: BackoffEntry | None, now_ns: int, event_ns: int | None = None) -> BackoffEntry:
        """Return the entry after another failure at `event_ns`, which defaults to `now_ns`."""
        if entry is None or self._has_expired(entry, now_ns if event_ns is None else event_ns):
            return BackoffEntry(self.initial_ns, now_ns)
        return BackoffEntry(min(2 * entry.wait_ns, self.max_ns), now_ns)

    def in_backoff(self, entry: BackoffEntry | None, event_ns: int, now_ns: int) -> bool:
        """Return whether a container that exited at `event_ns` is still in backoff."""
        return entry is not None and not self._has_expired(entry, event_ns) and now_ns - event_ns < entry.wait_ns

    def in_backoff_since_update(self, entry: BackoffEntry | None, now_ns: int) -> bool:
        """Return whether the delay that began at the entry's last update is still running."""
        if entry is None or self._has_expired(entry, now_ns):
            return False
        return now_ns - entry.last_update_ns < entry.wait_ns

    def can_discard(self, entry: BackoffEntry, now_ns: int) -> bool:
        """Return whether the entry has expired and can be discarded."""
        return self._has_expired(entry, now_ns)

    def _has_expired(self, entry: BackoffEntry, at_ns: int) -> bool:
        return at_ns - entry.last_update_ns > 2 * self.max_ns


@dataclass(frozen=True)
class RestartDecision:
    """The outcome for a container that exited.

    at_ns : when it restarts, or None for never
    entry : its updated backoff entry
    """

    at_ns: int | None
    entry: BackoffEntry | None


def restart_after_exit(
    backoff: Backoff, entry: BackoffEntry | None, restart_policy: str, exit_code: int, finished_ns: int
) -> RestartDecision:
    """Decide when a container that exited at `finished_ns` restarts.

    The restart is delayed from the exit by the current backoff, which then doubles. A successful exit counts like a
    failure. A container that ran for more than 2 * `max_ns` restarts immediately, and its next delay is the initial
    one.
    """
    if not should_restart(restart_policy, ContainerState.EXITED, exit_code):
        return RestartDecision(None, entry)
    delayed = backoff.in_backoff(entry, finished_ns, finished_ns)
    at_ns = finished_ns + (entry.wait_ns if entry is not None and delayed else 0)
    return RestartDecision(at_ns, backoff.next(entry, at_ns, finished_ns))
