"""A model of the cluster's etcd store: commit latency, member failures and intervals without a leader.

Each run of a controller draws the next commit latency from one random stream, even if it then writes nothing. A fast
path that skips such a run gives the later commits other draws. The draws are independent and have one distribution, so
both runs are valid samples, like runs with two seeds. Work that arrives during an idle commit also joins it, and so can
take effect up to one latency earlier.
"""

from collections.abc import Mapping, Sequence, Sized
from dataclasses import dataclass
from enum import StrEnum
from heapq import heapify, heappop, heappush
from typing import Any, Final, NamedTuple

import numpy as np
import numpy.typing as npt

from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.api_parsing import expect_list
from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.instants import MILLISECOND_NS
from k8slab.errors import InputError, UnknownName
from k8slab.simulation.distributions import Duration
from k8slab.simulation.raft.durations import check_not_by_link
from k8slab.units import duration_ns
from k8slab.validation import check_integer
lazy from k8slab.simulation.raft.elections import ElectionSetup, run_elections

Range = Duration | Sequence[Duration]
_BLOCK: Final = 1024
_LOSS_KEYS: Final = ("at", "duration", "members")


@dataclass(frozen=True, kw_only=True)
class Store:
    """A replicated store, like etcd, through which the controllers of a simulation write.

    A controller run takes effect once a majority of members has persisted it. At that time the controller reads the
    state, decides and acts, so work that arrives in the meantime joins the same batch. While the store has no leader,
    pods still run, finish and fail, and nodes still join and leave, but nothing is bound, evicted, scaled or repaired.
    All controllers from the node lifecycle controller to the scheduler write through the store. The conditions of nodes
    and the endpoints of replicas change without latency, but only while there is a leader.

    Parameters
    ----------
    members : int, default 3
        Number of Raft members: an odd number from 1 to 63.
    fsync : duration or pair of durations, default ("1ms", "5ms")
        Disk write latency: a constant, or the range of a uniform distribution.
    network : duration or pair of durations, default ("200us", "1ms")
        One-way delay between members, in the same form.
    election_timeout : duration, default "1s"
        Minimum election timeout. Each timeout is between this value and twice this value. The default is etcd's.
    heartbeat : duration, default "100ms"
        The leader's heartbeat interval, less than `election_timeout`. The default is etcd's.
    mtbf : duration, optional
        Mean of a member's exponentially distributed uptime. By default, members do not fail at random.
    repair : duration, default "1m"
        Mean of a member's exponentially distributed downtime after a random failure.
    losses : sequence of mapping, default ()
        Scheduled outages. Each has the keys "at", "duration" and optionally "members", the number of members that
        fail (default 1). The leader fails first.

    Raises
    ------
    InputError
        If a value is invalid.

    Notes
    -----
    In Kubernetes, kubelets cannot renew their node leases while etcd has no leader. However, kube-controller-manager
    then loses its own lease after 10 s, and restarts the grace period of every node when it is reelected. Node leases
    therefore bypass this model, and a store outage never marks a node as unhealthy.

    The percentiles of the commit latency count each changed pod or node as a write. A write that never finished counts
    with its wait until the end of the run.

    Examples
    --------
    >>> Store(members=5, losses=[{"at": "1h", "duration": "10m"}]).majority
    3
    """

    members: int = 3
    fsync: Range = ("1ms", "5ms")
    network: Range = ("200us", "1ms")
    election_timeout: Duration = "1s"
    heartbeat: Duration = "100ms"
    mtbf: Duration | None = None
    repair: Duration = "1m"
    losses: Sequence[Mapping[str, Any]] = ()

    def __post_init__(self) -> None:
        members = self.members
        if isinstance(members, bool) or not isinstance(members, int) or not 1 <= members <= 63 or members % 2 == 0:
            raise InputError(f"store, members: {members!r}; expected an odd number from 1 to 63")
        for key in ("fsync", "network"):
            self.ns_range(key)
        for key in ("election_timeout", "heartbeat", "repair"):
            duration_ns(getattr(self, key), f"store, {key}", least_ns=1)
        if self.mtbf is not None:
            duration_ns(self.mtbf, "store, mtbf", least_ns=1)
        if self.ns("heartbeat") >= self.ns("election_timeout"):
            expected = f"expected less than election_timeout, {self.election_timeout!r}"
            raise InputError(f"store, heartbeat: {self.heartbeat!r}; {expected}")
        if not isinstance(self.losses, Sized) or len(self.losses) or hasattr(self.losses, "columns"):
            rows = expect_list(self.losses, "store, losses", 'mappings such as {"at": "1h", "duration": "5m"}', Mapping)
            if not isinstance(self.losses, Sequence):
                object.__setattr__(self, "losses", list(rows))
        for number in range(len(self.losses)):
            self.loss(number)

    @property
    def majority(self) -> int:
        """The quorum size: the number of members that must persist a write."""
        return self.members // 2 + 1

    def ns(self, key: str) -> int:
        """Return a duration field, such as "heartbeat", in nanoseconds."""
        return duration_ns(getattr(self, key), f"store, {key}")

    def ns_range(self, key: str) -> tuple[int, int]:
        """Return the minimum and maximum of "fsync" or "network" in nanoseconds. They can be equal."""
        value = getattr(self, key)
        check_not_by_link(value, f"store, {key}")
        bounds = tuple(value) if isinstance(value, Sequence) and not isinstance(value, str) else (value, value)
        if len(bounds) != 2:
            raise InputError(f"store, {key}: {value!r}; expected a duration or a (minimum, maximum) pair")
        low, high = (duration_ns(end, f"store, {key}") for end in bounds)
        if low > high:
            raise InputError(f"store, {key}: the minimum, {bounds[0]!r}, exceeds the maximum, {bounds[1]!r}")
        return low, high

    def loss(self, number: int) -> tuple[int, int, int]:
        """Return a scheduled outage.

        Parameters
        ----------
        number : int
            An index into `losses`.

        Returns
        -------
        at_ns, duration_ns, members : int
            The start and the duration in ns, and the number of members that fail.
        """
        event, where = self.losses[number], f"store, losses[{number}]"
        for key in event:
            if key not in _LOSS_KEYS:
                raise UnknownName("key", key, _LOSS_KEYS, f"in {where}.")
        for key in ("at", "duration"):
            if key not in event:
                raise InputError(f"{where}: missing {key!r}; expected a duration such as '10m'")
        count = event.get("members", 1)
        check_integer(count, f"{where}: members", 1, self.members)
        at = duration_ns(event["at"], f"{where}, at")
        return at, duration_ns(event["duration"], f"{where}, duration", least_ns=1), count


class LeaderlessInterval(NamedTuple):
    """An interval without a leader. `end_ns` is `NEVER` if it does not end."""

    start_ns: int
    end_ns: int
    cause: str


class _Kind(StrEnum):
    """The kinds of events in the store's calendar."""

    UP = "up"
    DOWN = "down"
    LOSS = "loss"
    ELECTED = "elected"


class _Event(NamedTuple):
    """An event of the store's calendar. The fields are in the order by which events are sorted.

    rank    : orders the events of one time: 0 for a recovery, 1 for a failure or a loss, 2 for an election
    subject : the member; for a loss, the number of members; for an election, its number
    """

    at_ns: int
    rank: int
    kind: _Kind
    subject: int
    downtime_ns: int = 0


class StoreRun:
    """The store of one run: precomputed intervals without a leader, and sampled commit latencies.

    A small event calendar simulates failures, repairs and elections in advance. Election times are sampled from the
    compiled election model with the store's timeouts and delays, and with PreVote and CheckQuorum as in etcd.

    leaderless : disjoint intervals, in time order
    up         : (at_ns, number of members up from that time), in time order
    """

    def __init__(
        self, store: Store, until_ns: int, faults: np.random.Generator, latencies: np.random.Generator
    ) -> None:
        self.store = store
        self.leaderless: list[LeaderlessInterval] = []
        self.up: list[tuple[int, int]] = [(0, store.members)]
        self._faults, self._latencies = faults, latencies
        self._blocks: dict[int, list[int]] = {}
        self._elections: dict[int, list[float]] = {}
        self._simulate_failures(until_ns)
        self._starts = np.array([interval.start_ns for interval in self.leaderless], dtype=np.int64)
        self._ups = np.array([at_ns for at_ns, _ in self.up], dtype=np.int64)

    # -- commits -------------------------------------------------------------------------

    def commit_ns(self, now_ns: int) -> tuple[int, int]:
        """Return the commit time of a write requested at `now_ns` (or `NEVER`) and its retry count."""
        start_ns, retries = now_ns, 0
        while True:
            start_ns = self.next_leader_ns(start_ns)
            if start_ns >= NEVER:
                return NEVER, retries
            done_ns = start_ns + self._latency_ns(start_ns)
            position = int(np.searchsorted(self._starts, start_ns, side="right"))
            if position == len(self._starts) or self._starts[position] > done_ns:
                return done_ns, retries
            # The leader failed before the commit, so the client retries with the next leader.
            start_ns, retries = int(self._starts[position]), retries + 1

    def writable_ns(self, at_ns: Ints) -> Ints:
        """Like `next_leader_ns`, for many times. Time 0 stays, because the initial state needs no write."""
        ends_ns = np.array([0, *(interval.end_ns for interval in self.leaderless)], dtype=np.int64)
        return np.where(at_ns > 0, np.maximum(at_ns, ends_ns[self._starts.searchsorted(at_ns, side="right")]), at_ns)

    def next_leader_ns(self, at_ns: int) -> int:
        """Return the first time from `at_ns` on at which there is a leader, or NEVER."""
        position = int(np.searchsorted(self._starts, at_ns, side="right")) - 1
        return at_ns if position < 0 else max(at_ns, self.leaderless[position].end_ns)

    def _latency_ns(self, at_ns: int) -> int:
        up = self.up[int(np.searchsorted(self._ups, at_ns, side="right")) - 1][1]
        block = self._blocks.setdefault(up, [])
        if not block:
            block += reversed(commit_latencies(self.store, up, _BLOCK, self._latencies).tolist())
        return block.pop()

    # -- precomputed failures and elections --------------------------------------------------

    def _simulate_failures(self, until_ns: int) -> None:
        members = set(range(self.store.members))
        leader = 0
        since_ns = -1
        cause = ""
        elections = 0
        calendar = self._initial_events(until_ns)
        while calendar:
            at_ns, _, kind, subject, downtime_ns = heappop(calendar)
            if kind is _Kind.LOSS:
                chosen = [leader, *sorted(members - {leader})] if leader >= 0 else sorted(members)
                lost = members.intersection(chosen[:subject])
                # Cancel pending failures of these members. Each draws a new failure time when it recovers.
                calendar = [event for event in calendar if event.kind is not _Kind.DOWN or event.subject not in lost]
                calendar += [_Event(at_ns, 1, _Kind.DOWN, member, downtime_ns) for member in lost]
                heapify(calendar)
                continue
            if kind is _Kind.DOWN and subject in members:
                members.discard(subject)
                heappush(calendar, _Event(at_ns + downtime_ns, 0, _Kind.UP, subject))
            elif kind is _Kind.UP:
                members.add(subject)
                self._schedule_failure(calendar, at_ns, until_ns, subject)
            elif kind is _Kind.ELECTED and subject == elections and len(members) >= self.store.majority:
                leader = sorted(members)[int(self._faults.integers(len(members)))]
                self.leaderless.append(LeaderlessInterval(since_ns, at_ns, cause))
                since_ns = -1
            if kind is not _Kind.ELECTED:
                self.up.append((at_ns, len(members)))
            has_quorum = len(members) >= self.store.majority
            if leader >= 0 and (leader not in members or not has_quorum):
                cause = "leader lost"
                leader = -1
                since_ns = at_ns
            if leader < 0 and not has_quorum:
                cause = "quorum lost"
            if leader < 0 and kind is not _Kind.ELECTED:
                # The number of live members has changed, so any election in progress starts over.
                elections += 1
                if has_quorum:
                    wait_ns = self._election_ns(self.store.members - len(members))
                    heappush(calendar, _Event(at_ns + wait_ns, 2, _Kind.ELECTED, elections))
        if leader < 0:
            self.leaderless.append(LeaderlessInterval(since_ns, NEVER, cause))

    def _initial_events(self, until_ns: int) -> list[_Event]:
        calendar: list[_Event] = []
        for number in range(len(self.store.losses)):
            at_ns, downtime_ns, count = self.store.loss(number)
            if at_ns < until_ns:
                calendar.append(_Event(at_ns, 1, _Kind.LOSS, count, downtime_ns))
        heapify(calendar)
        for member in range(self.store.members):
            self._schedule_failure(calendar, 0, until_ns, member)
        return calendar

    def _schedule_failure(self, calendar: list[_Event], now_ns: int, until_ns: int, member: int) -> None:
        if self.store.mtbf is None:
            return
        at_ns = now_ns + round(self._faults.exponential(self.store.ns("mtbf")))
        downtime_ns = max(round(self._faults.exponential(self.store.ns("repair"))), 1)
        if at_ns < until_ns:
            heappush(calendar, _Event(at_ns, 1, _Kind.DOWN, member, downtime_ns))

    def _election_ns(self, dead: int) -> int:
        """Sample the time from the loss of the leader until all live members know the new one."""
        samples = self._elections.setdefault(dead, [])
        if not samples:
            samples += self._sample_elections(dead)
        return max(round(samples.pop() * MILLISECOND_NS), 1)

    def _sample_elections(self, dead: int) -> list[float]:
        store = self.store
        if store.members == 1:
            # A single member elects itself at once, after one disk write.
            low, high = store.ns_range("fsync")
            return [float(time) / MILLISECOND_NS for time in self._faults.uniform(low, high, 64)]
        timeout_ms = store.ns("election_timeout") / MILLISECOND_NS
        disk = sum(store.ns_range("fsync")) / 2 / MILLISECOND_NS
        low, high = store.ns_range("network")
        # With no member down, the old leader or the quorum has just recovered, so all timers start fresh.
        setup = ElectionSetup(
            members=store.members,
            dead=dead,
            timeout=(timeout_ms, 2 * timeout_ms),
            heartbeat=store.ns("heartbeat") / MILLISECOND_NS,
            delay=(low / MILLISECOND_NS, high / MILLISECOND_NS),
            candidate_disk=disk,
            voter_disk=disk,
            pre_vote=True,
            check_quorum=True,
        )
        seed = int(self._faults.integers(2**63))
        times = run_elections(setup, trials=256, seed=seed, until="heard", crash=dead > 0).time
        samples = [float(time) for time in times[np.isfinite(times)]]
        if not samples:
            raise InputError(
                f"store: with election_timeout={store.election_timeout!r}, network={store.network!r} and "
                f"fsync={store.fsync!r} no leader is ever elected; increase election_timeout"
            )
        return samples


def commit_latencies(store: Store, up: int, count: int, rng: np.random.Generator) -> npt.NDArray[np.int64]:
    """Sample `count` independent commit latencies with `up` members running, as int64 nanoseconds.

    The leader writes to disk while it replicates (thesis §10.2.1), and each follower writes and then responds. A write
    commits when a majority of all members, including those that are down, has persisted it (Raft §5.3).
    """
    assert store.majority <= up <= store.members, f"{up} of {store.members} members are up: no majority"
    fsync, delay = store.ns_range("fsync"), store.ns_range("network")
    acked_ns = rng.uniform(*fsync, (count, up))
    acked_ns[:, 1:] += rng.uniform(*delay, (count, up - 1)) + rng.uniform(*delay, (count, up - 1))
    return np.maximum(np.sort(acked_ns, axis=1)[:, store.majority - 1].astype(np.int64), 1)
