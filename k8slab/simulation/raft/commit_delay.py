"""Delays each controller run until the simulated store has committed it."""

from dataclasses import dataclass, field
from functools import partial
from typing import Final

from k8slab.application.runtime.calendar import Rank
from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.ports import ControllerPort
from k8slab.simulation.raft.store import Store, StoreRun
from k8slab.state import ClusterState
lazy from k8slab.simulation.runtime.world import World

# The first controller rank that writes through the store. Earlier ranks have no commit latency.
FIRST_WRITER_RANK: Final = Rank.NODE_LIFECYCLE


@dataclass
class CommitRecord:
    """A columnar record of the controller runs that wrote to the store, and the store itself.

    journal_rows : the range of the state's journal that each run wrote
    waiting      : by controller, when it asked for the commit for which it still waits
    """

    run: StoreRun
    asked_ns: list[int] = field(default_factory=list)
    committed_ns: list[int] = field(default_factory=list)
    controller: list[str] = field(default_factory=list)
    writes: list[int] = field(default_factory=list)
    retries: list[int] = field(default_factory=list)
    journal_rows: list[range] = field(default_factory=list)
    waiting: dict[str, int] = field(default_factory=dict)


class LeaderGatedController:
    """A controller wrapper that postpones the runs that are due while the store has no leader."""

    def __init__(self, loop: ControllerPort, store: StoreRun) -> None:
        self.loop = loop
        self.name = loop.name
        self.rank = loop.rank
        self._store = store

    def next_ns(self, now_ns: int) -> int | None:
        due_ns = self.loop.next_ns(now_ns)
        return None if due_ns is None else self._store.next_leader_ns(max(due_ns, now_ns))

    def run_once(self, now_ns: int) -> None:
        self.loop.run_once(now_ns)


class CommitDelayedController:
    """A controller wrapper that starts a commit when the controller is due and runs it on completion.

    Runs that write nothing are not recorded. With `skips_start`, the runs at time 0 take effect without a commit,
    because they create the state in which the simulation begins.
    """

    _skips_start = False

    def __init__(
        self, loop: ControllerPort, state: ClusterState, commits: CommitRecord, *, skips_start: bool = False
    ) -> None:
        self.loop = loop
        self._skips_start = skips_start
        self.name = loop.name
        self.rank = loop.rank
        self._state = state
        self._commits = commits
        self._asked_ns = 0
        self._retries = 0
        self._commit_ns: int | None = None

    def next_ns(self, now_ns: int) -> int | None:
        if self._commit_ns is not None:
            return None if self._commit_ns >= NEVER else self._commit_ns
        return self.loop.next_ns(now_ns)

    def run_once(self, now_ns: int) -> None:
        if now_ns == 0 and self._skips_start:
            self.loop.run_once(now_ns)
            return
        if self._commit_ns is None:
            self._asked_ns = self._commits.waiting[self.name] = now_ns
            self._commit_ns, self._retries = self._commits.run.commit_ns(now_ns)
            return
        self._commit_ns = None
        self._commits.waiting.pop(self.name, None)
        first_row = len(self._state.journal)
        old_version, old_actions = self._state.version, self._action_count()
        self.loop.run_once(now_ns)
        if writes := max(self._state.version - old_version, self._action_count() - old_actions):
            record = self._commits
            record.asked_ns.append(self._asked_ns)
            record.committed_ns.append(now_ns)
            record.controller.append(self.name)
            record.writes.append(writes)
            record.retries.append(self._retries)
            record.journal_rows.append(range(first_row, len(self._state.journal)))

    def _action_count(self) -> int:
        """Return the actions of a custom controller so far. Some, such as scaling, leave no journal entry."""
        return getattr(self.loop, "action_count", 0)


def build_store(world: World, store: Store, *, skips_start: bool = False) -> None:
    """Route the writes of a world's controllers through a store. Call it after adding all controllers."""
    streams = world.streams
    run = StoreRun(store, world.until_ns, streams.generator("store/faults"), streams.generator("store/latencies"))
    commits = CommitRecord(run)
    delayed = partial(CommitDelayedController, state=world.state, commits=commits, skips_start=skips_start)
    world.calendar.wrap(lambda loop: delayed(loop) if loop.rank >= FIRST_WRITER_RANK else loop)
    if run.leaderless:
        world.calendar.wrap(lambda loop: LeaderGatedController(loop, run) if loop.rank == Rank.HEALTH else loop)
    world.parts.store = commits
