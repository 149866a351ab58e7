"""Replicated commands: the leader proposes each state mutation, Raft commits it, and every member applies it."""

from __future__ import annotations

import itertools
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from typing import TYPE_CHECKING, Any, Final

from k8slab.domain.ports import TimePort
from k8slab.domain.raft.errors import NotCommitted, NotLeader

if TYPE_CHECKING:
    from k8slab.application.raft.consensus_manager import ConsensusManager

# The key that marks a log entry as a replicated command.
INTENT: Final = "intent"
# The key that marks a snapshot, which replaces all earlier commands.
_IMAGE: Final = "image"


class Intents:
    """Replicates state mutations as commands in the Raft log. Implements `IntentPort`.

    Only the leader proposes commands, and only after it has applied its whole log, including an entry of its own
    term. A command is therefore based on the same state that every member has when it applies that command, and no
    command of an earlier leader can come in between. At most one command is in flight.

    The leader timestamps each command with `clock`.
    """

    def __init__(self, clock: TimePort) -> None:
        self._clock = clock
        self._verbs: dict[str, Callable[..., Any]] = {}
        self._parts: dict[str, tuple[Callable[[], Any], Callable[[Any], object]]] = {}
        self._committed: deque[dict[str, Any]] = deque()
        self._outcomes: dict[tuple[str, int], tuple[Any, Exception | None]] = {}
        self._serials = itertools.count(1)
        self._at_ns: int | None = None
        self._depth = 0
        self._office = 0

    def connect(
        self,
        consensus: ConsensusManager,
        lock: AbstractContextManager[Any],
        take_over: Callable[[], None],
        wait_s: float,
    ) -> None:
        """Attach the command log to a consensus member.

        lock       : the state lock, held from proposing a command to applying it, and while entries are applied
        on_elected : called before this member's first command in each term that it leads
        wait_s     : how long to wait for a commit; 0 if the sender delivers messages synchronously
        """
        self._consensus, self._lock, self._take_over, self._wait_s = consensus, lock, take_over, wait_s

    def now(self) -> int:
        """Return the timestamp of the command being applied, or else the current time."""
        return self._clock.now() if self._at_ns is None else self._at_ns

    def register(self, verb: str, act: Callable[..., Any]) -> None:
        """Register the function that applies commands of this name."""
        self._verbs[verb] = act

    def keep(self, part: str, take: Callable[[], Any], put: Callable[[Any], object]) -> None:
        """Register a part of the state for snapshots, with functions that copy and restore it.

        Parts are restored in registration order.
        """
        self._parts[part] = take, put

    # -- proposing -----------------------------------------------------------------------

    def decide(self, verb: str, *arguments: Any, **named: Any) -> Any:
        """Commit a command, apply it and return its result. See `IntentPort`."""
        # Check under the lock, so that a command being applied is known to belong to this thread.
        with self._lock:
            if self._at_ns is not None:
                return self._verbs[verb](*arguments, **named)
        with self.acting():
            if self._at_ns is not None:  # Nested in a command that is being applied.
                return self._verbs[verb](*arguments, **named)
            asked = (self._consensus.member_id, next(self._serials))
            intent = {
                INTENT: verb, "arguments": arguments, "named": named, "at_ns": self._clock.now(), "by": asked,
            }  # fmt: skip
            # An earlier member with this ID may have used the same serial numbers. Its commands are all applied.
            self._outcomes.clear()
            self._consensus.propose_and_wait(intent, self._office, self._wait_s)
            self.catch_up()
            if asked not in self._outcomes:
                self._office = 0
                raise NotCommitted(
                    f"member {asked[0]!r} could not commit {verb!r}: it lost leadership or cannot reach a majority. "
                    "The command may still take effect, so check the state before retrying"
                )
            outcome, error = self._outcomes.pop(asked)
            if error is not None:
                raise error
            return outcome

    @contextmanager
    def acting(self) -> Iterator[None]:
        """Hold the lock for a read-modify-write. Raise `NotLeader` unless this member is a caught-up leader."""
        with self._lock:
            self.catch_up()
            if self._depth == 0:
                self._take_office()
            self._depth += 1
            try:
                yield
            finally:
                self._depth -= 1

    def _take_office(self) -> None:
        consensus = self._consensus
        term = consensus.settled_term(self._wait_s)
        self.catch_up()
        if not term:
            self._office = 0
            leader = consensus.leader
            who = f"the leader is {leader!r}" if leader and leader != consensus.member_id else "no leader is known"
            raise NotLeader(f"member {consensus.member_id!r} cannot accept writes: it is not the active leader; {who}")
        if term != self._office:
            self._office = term
            self._depth += 1
            try:
                self._take_over()
            except BaseException:
                self._office = 0
                raise
            finally:
                self._depth -= 1

    # -- applying ------------------------------------------------------------------------

    def committed(self, entry: dict[str, Any]) -> None:
        """Queue a committed entry for the next `catch_up`."""
        self._committed.append(entry)

    def restored(self, image: dict[str, Any]) -> None:
        """Queue a snapshot, which supersedes all earlier entries, whether applied or not."""
        self._committed.clear()
        self._committed.append({_IMAGE: image})

    def catch_up(self) -> None:
        """Apply all committed entries in order, then compact the log if a snapshot is due."""
        with self._lock:
            if self._at_ns is not None:
                return
            while self._committed:
                entry = self._committed.popleft()
                if INTENT in entry:
                    self._carry_out(entry)
                elif _IMAGE in entry:
                    self._put(entry[_IMAGE])
            self._consensus.compact(self._image)

    def _image(self) -> dict[str, Any] | None:
        """Return a snapshot of all registered parts, or None if committed entries are still queued."""
        if self._committed:
            return None
        return {"at_ns": self._clock.now(), "parts": {part: take() for part, (take, _) in self._parts.items()}}

    def _put(self, image: dict[str, Any]) -> None:
        self._at_ns = image["at_ns"]
        try:
            for part, copy in image["parts"].items():
                self._parts[part][1](copy)
        finally:
            self._at_ns = None

    def _carry_out(self, intent: dict[str, Any]) -> None:
        self._at_ns = intent["at_ns"]
        outcome, error = None, None
        try:
            outcome = self._verbs[intent[INTENT]](*intent["arguments"], **intent["named"])
        except Exception as refused:
            # A command that raises changes nothing on any member. The proposer receives the exception.
            error = refused
        finally:
            self._at_ns = None
        if intent["by"][0] == self._consensus.member_id:
            self._outcomes[tuple(intent["by"])] = outcome, error
