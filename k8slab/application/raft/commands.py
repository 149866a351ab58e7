"""Replicated commands: the leader proposes each state mutation, Raft commits it, and every member applies it."""

import threading
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager
from typing import Any, Final, NamedTuple

from k8slab.application.raft.entries import COMMAND_KEY, Command
from k8slab.domain.models import ConsensusRole
from k8slab.domain.ports import TimePort
from k8slab.domain.ports.storage import StoredPartPort
from k8slab.domain.raft.errors import IncompatibleLog, MemberStopped, NotCommitted, NotLeader
from k8slab.domain.serial_numbers import serial_numbers
lazy from k8slab.application.raft.consensus_manager import ConsensusManager
lazy from k8slab.application.raft.format_1 import upgrade

# The version of the parts in a snapshot. Those of format 1 have no version.
SNAPSHOT_FORMAT: Final = 4
# Only a member with quotas or limit ranges registers and needs this part.
_OPTIONAL_PARTS: Final = frozenset({"DeletionTimes"})


class _Restore(NamedTuple):
    """A snapshot that waits to be restored. It replaces all earlier commands."""

    snapshot: dict[str, Any]


class _Call(threading.local):
    """Whether the current thread is inside a call, whose nested reads need no confirmation of their own."""

    is_open = False


class CommandLog:
    """Replicates state mutations as commands in the Raft log. Implements `CommandPort`.

    Only the leader proposes commands, and only after it has applied its whole log, including an entry of its own
    term. A command is therefore based on the same state that every member has when it applies that command, and no
    command of an earlier leader can come in between. At most one command is in flight.

    A leader may have been replaced without knowing it. It therefore answers a call only after a majority has accepted
    one of the call's commands, or has confirmed its leadership during the call.

    The leader timestamps each command with `clock`. Commands hold amounts by position, so they also name the state's
    extended `resources`, if it has any.
    """

    has_remote_peers = False
    _is_connected = False
    # Why this member has stopped, or "".
    _incompatibility = ""

    def __init__(self, clock: TimePort, resources: tuple[str, ...] = ()) -> None:
        self._clock = clock
        self._header = {"resources": resources} if resources else {}
        self._handlers: dict[str, Callable[..., Any]] = {}
        self._parts: dict[str, tuple[Callable[[], Any], Callable[[Any], object]]] = {}
        self._committed: deque[Command | _Restore] = deque()
        self._outcomes: dict[tuple[str, int], tuple[Any, Exception | None]] = {}
        self._serials = serial_numbers(1)
        self._at_ns: int | None = None
        self._depth = 0
        self._leader_term = 0
        self._commits = 0
        self._call = _Call()

    def connect(
        self,
        consensus: ConsensusManager,
        lock: AbstractContextManager[Any],
        on_elected: Callable[[], None],
        wait_s: float,
    ) -> None:
        """Attach the command log to a consensus member.

        lock       : the state lock, held from proposing a command to applying it, and while entries are applied
        on_elected : called before this member's first command in each term that it leads
        wait_s     : how long to wait for a commit; 0 if the sender delivers messages synchronously
        """
        self._consensus, self._lock, self._on_elected, self._wait_s = consensus, lock, on_elected, wait_s
        self._is_connected = True

    def now(self) -> int:
        """Return the timestamp of the command being applied, or else the current time."""
        return self._clock.now() if self._at_ns is None else self._at_ns

    def register(self, name: str, handler: Callable[..., Any]) -> None:
        """Register the function that applies commands of this name."""
        self._handlers[name] = handler

    def keep(self, part: str, take: Callable[[], Any], put: Callable[[Any], object]) -> None:
        """Register a part of the state for snapshots, with functions that copy and restore it.

        Parts are restored in registration order.
        """
        self._parts[part] = take, put

    # -- proposing -----------------------------------------------------------------------

    def decide(self, name: str, /, *arguments: Any, **named: Any) -> Any:
        """Commit a command, apply it and return its result. See `CommandPort`."""
        # Check under the lock, so that a command being applied is known to belong to this thread.
        with self._lock:
            if self._at_ns is not None:
                return self._handlers[name](*arguments, **named)
        with self.deciding():
            if self._at_ns is not None:  # Nested in a command that is being applied.
                return self._handlers[name](*arguments, **named)
            request_id = (self._consensus.member_id, next(self._serials))
            command = Command(
                intent=name, arguments=arguments, named=named, at_ns=self._clock.now(), by=request_id, **self._header
            )
            # An earlier member with this ID may have used the same serial numbers. Its commands are all applied.
            self._outcomes.clear()
            self._consensus.propose_and_wait(command, self._leader_term, self._wait_s)
            self.catch_up()
            if request_id not in self._outcomes:
                self._leader_term = 0
                raise NotCommitted(
                    f"member {request_id[0]!r} could not commit {name!r}: it lost leadership or cannot reach a "
                    "majority. "
                    "The command may still take effect, so check the state before retrying"
                )
            self._commits += 1
            outcome, error = self._outcomes.pop(request_id)
            if error is not None:
                raise error
            return outcome

    def commit_entry(self, entry: dict[str, Any]) -> bool:
        """Append a caller's entry and wait for its commit. Return False if this member is not the leader."""
        consensus = self._consensus
        role, term = standing = consensus.standing
        if role is not ConsensusRole.LEADER:
            return False
        # In a later term, another leader's entry may have been committed at the same index.
        if not consensus.propose_and_wait(entry, term, self._wait_s) or consensus.standing != standing:
            raise NotCommitted(
                f"member {consensus.member_id!r} could not commit the entry: it lost leadership or cannot reach a "
                "majority. The entry may still be committed, so check the log before retrying"
            )
        return True

    @contextmanager
    def acting(self) -> Iterator[None]:
        """Like `deciding`, for a call whose result or error must be current even if it commits nothing."""
        with self.deciding():
            if self._depth > 1:  # The outer call confirms.
                yield
                return
            term, commits = self._leader_term, self._commits
            try:
                yield
            except NotLeader, MemberStopped:
                raise
            except Exception:
                if self._commits == commits:
                    self._confirm(term)
                raise
            if self._commits == commits:
                self._confirm(term)

    @contextmanager
    def reading(self) -> Iterator[None]:
        """Make the leader's state current for the block, or raise `NotLeader`. A follower's state may be stale."""
        if self._incompatibility:
            raise IncompatibleLog(self._incompatibility)
        if self._is_connected and not self._call.is_open:
            role, term = self._consensus.standing
            if role is ConsensusRole.LEADER:
                self._confirm(term)
                self.catch_up()
        with self.unconfirmed():
            yield

    @contextmanager
    def unconfirmed(self) -> Iterator[None]:
        """Let this thread read the state as it is."""
        was_open = self._call.is_open
        self._call.is_open = True
        try:
            yield
        finally:
            self._call.is_open = was_open

    def _confirm(self, term: int) -> None:
        if not self._consensus.confirm_leadership(term, self._wait_s):
            raise NotLeader(
                f"member {self._consensus.member_id!r} cannot answer: no majority confirms that it still leads, so its "
                "state may be stale. The call changed nothing; try again, or ask another member"
            ) from None

    @contextmanager
    def deciding(self) -> Iterator[None]:
        """Hold the lock for a read-modify-write. Raise `NotLeader` unless this member is a caught-up leader."""
        with self._lock, self.unconfirmed():
            self.catch_up()
            if self._depth == 0:
                self._require_leadership()
            self._depth += 1
            try:
                yield
            finally:
                self._depth -= 1

    def _require_leadership(self) -> None:
        consensus = self._consensus
        term = consensus.settled_term(self._wait_s)
        self.catch_up()
        if not term:
            self._leader_term = 0
            leader = consensus.leader
            hint = f"the leader is {leader!r}" if leader and leader != consensus.member_id else "no leader is known"
            if not leader and consensus._refusal:
                hint += f". Earlier, it dropped a message: {consensus._refusal}"
            raise NotLeader(f"member {consensus.member_id!r} cannot accept writes: it is not the active leader; {hint}")
        if term != self._leader_term:
            self._leader_term = term
            self._depth += 1
            try:
                self._on_elected()
            except BaseException:
                self._leader_term = 0
                raise
            finally:
                self._depth -= 1

    # -- applying ------------------------------------------------------------------------

    def committed(self, entry: dict[str, Any]) -> None:
        """Queue a committed command for the next `catch_up`. The entries of callers do not affect the state."""
        if isinstance(entry, Command):
            self._committed.append(entry)

    def restored(self, snapshot: dict[str, Any]) -> None:
        """Queue a snapshot, which supersedes all earlier entries, whether applied or not."""
        self._committed.clear()
        self._committed.append(_Restore(snapshot))

    def catch_up(self) -> None:
        """Apply all committed entries in order, then compact the log if a snapshot is due."""
        with self._lock, self.unconfirmed():
            if self._at_ns is not None:
                return
            while self._committed:
                self._check_compatible(self._committed[0])
                entry = self._committed.popleft()
                if isinstance(entry, Command):
                    self._apply_command(entry)
                else:
                    self._restore_snapshot(entry.snapshot)
            self._consensus.compact(self._take_snapshot, background=self.has_remote_peers)

    def _check_compatible(self, entry: Command | _Restore) -> None:
        """Stop with IncompatibleLog at an entry that this member cannot apply. Skipping it would give another state."""
        content = entry if isinstance(entry, Command) else entry.snapshot
        if content.get("format", 1) > SNAPSHOT_FORMAT:
            reason = f"the snapshot has format {content['format']}, from a later release. Upgrade k8slab"
        elif content.get("resources") != self._header.get("resources"):
            reason = (
                f"this Raft cluster has resources={list(content.get('resources', ()))}. Pass the same to each member"
            )
        elif isinstance(entry, Command) and entry[COMMAND_KEY] not in self._handlers:
            reason = f"the command {entry[COMMAND_KEY]!r} is unknown to this release. Upgrade k8slab"
        elif "format" in content and (unknown := content["parts"].keys() - self._parts.keys() - _OPTIONAL_PARTS):
            reason = f"the snapshot has the kind {min(unknown)!r}, which is unknown to this release. Upgrade k8slab"
        else:
            return
        self._incompatibility = f"member {self._consensus.member_id!r} has stopped, and keeps its log: {reason}"
        self._consensus.stop()  # Otherwise it could win an election, and then serve nothing.
        raise IncompatibleLog(self._incompatibility)

    def _take_snapshot(self) -> dict[str, Any] | None:
        """Return a snapshot of all registered parts, or None if committed entries are still queued."""
        if self._committed:
            return None
        parts = {part: take() for part, (take, _) in self._parts.items()}
        return {"format": SNAPSHOT_FORMAT, "at_ns": self._clock.now(), "parts": parts, **self._header}

    def _restore_snapshot(self, snapshot: dict[str, Any]) -> None:
        parts = snapshot["parts"]
        if "format" not in snapshot:
            parts = upgrade(parts)
        self._at_ns = snapshot["at_ns"]
        try:
            for part, (_, put) in self._parts.items():
                if part in parts:
                    put(parts[part])
        finally:
            self._at_ns = None

    def _apply_command(self, command: Command) -> None:
        self._at_ns = command["at_ns"]
        outcome, error = None, None
        try:
            outcome = self._handlers[command[COMMAND_KEY]](*command["arguments"], **command["named"])
        except Exception as failure:
            # A command that raises changes nothing on any member. The proposer receives the exception.
            error = failure
        finally:
            self._at_ns = None
        if command["by"][0] == self._consensus.member_id:
            self._outcomes[tuple(command["by"])] = outcome, error


class LeaderPart:
    """Replicates a stored part that only the leader's controllers change, by committing the changed objects."""

    def __init__(self, part: StoredPartPort, commands: CommandLog) -> None:
        self._part, self._commands = part, commands
        self._command_name = f"store {part.kind}"
        self._committed: Mapping[str, Any] = {}
        commands.register(self._command_name, self._apply)
        commands.keep(part.kind, lambda: self._committed, self._restore)

    def publish(self) -> None:
        """Commit the objects that have changed. Call this as the leader."""
        values = self._part.export()
        changed = {name: value for name, value in values.items() if value != self._committed.get(name)}
        changed |= dict.fromkeys(sorted(self._committed.keys() - values.keys()))
        if changed:
            self._commands.decide(self._command_name, changed)

    def revert(self) -> None:
        """Drop the changes that were not committed."""
        self._part.restore(self._committed)

    def _apply(self, changed: Mapping[str, Any]) -> None:
        self._restore({name: value for name, value in {**self._committed, **changed}.items() if value is not None})

    def _restore(self, values: Mapping[str, Any]) -> None:
        self._committed = values
        self.revert()
