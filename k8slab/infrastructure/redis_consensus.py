"""Leader election and a log on a Redis primary.

The leader holds a key that expires, the lease. Taking it increments a counter, the term. Each operation is one Lua
script, so checking the lease and acting on it cannot be separated by a pause.

The fence is the highest term that the cluster's database has seen. The database rejects writes of earlier terms, so a
new leader advances the fence before it acts, which shuts out a former leader that was only paused.
"""

import json
import logging
import math
import os
import secrets
import socket
import threading
import time
import weakref
from collections.abc import Iterable
from types import TracebackType
from typing import Any, Final, NamedTuple

from k8slab.domain.instants import UtcTime, from_ns
from k8slab.domain.models import ConsensusRole, RaftState
from k8slab.domain.ports.object_store import StoreError
from k8slab.domain.ports.storage import FencePort
from k8slab.domain.raft.errors import NotCommitted
from k8slab.errors import InputError
from k8slab.extras import require
from k8slab.infrastructure.redis_primary import RedisPrimary
from k8slab.validation import check_integer, check_positive

_LOG: Final = logging.getLogger("k8slab")
_POLLS_PER_LEASE: Final = 4

# In all scripts, KEYS are the lease, the term and the log. The lease holds "TERM TOKEN MEMBER", and ARGV[1] is the
# caller's "TOKEN MEMBER" or its whole lease.
# ARGV[2]: the lease period in ms. ARGV[3]: the highest term that the caller knows. Returns the current lease.
_ACQUIRE: Final = """
local lease = redis.call('GET', KEYS[1])
if lease then return lease end
local term = math.max(tonumber(redis.call('GET', KEYS[2]) or 0), tonumber(ARGV[3])) + 1
lease = string.format('%d %s', term, ARGV[1])
redis.call('SET', KEYS[2], term)
redis.call('SET', KEYS[1], lease, 'PX', ARGV[2])
return lease
"""
_IF_HELD: Final = "if redis.call('GET', KEYS[1]) ~= ARGV[1] then return 0 end\n"
_RENEW: Final = _IF_HELD + "return redis.call('PEXPIRE', KEYS[1], ARGV[2])"
_RELEASE: Final = _IF_HELD + "return redis.call('DEL', KEYS[1])"
# ARGV[2]: the term. ARGV[3]: the entry. ARGV[4]: the number of entries to keep. The stream ID is "INDEX-0".
_APPEND: Final = (
    _IF_HELD
    + """
local last = redis.call('XREVRANGE', KEYS[3], '+', '-', 'COUNT', 1)[1]
local index = (last and tonumber(string.match(last[1], '%d+')) or 0) + 1
redis.call('XADD', KEYS[3], 'MAXLEN', ARGV[4], string.format('%d-0', index), 'term', ARGV[2], 'entry', ARGV[3])
return index
"""
)


class _Lease(NamedTuple):
    """The lease as this member last saw it, whoever holds it.

    text        : the value of the key, "TERM TOKEN MEMBER", or "" if no lease is known
    term        : the latest term that this member has seen. It is kept when the lease is lost
    member      : the name of the holder
    valid_until : the monotonic time until which this member may act as the leader. It is -inf unless this member holds
                  the lease and has advanced the fence
    """

    text: str = ""
    term: int = 0
    member: str = ""
    valid_until: float = -math.inf


class RedisConsensus:
    """A `ConsensusPort` on Redis: a leader lease, a fencing term and a log in a stream. Needs the extra ``redis``.

    Pass it as ``KubernetesOrchestrator(storage=..., consensus=...)``, so that one of the orchestrators of a database
    leads. Each orchestrator needs its own instance. A leader that has lost its lease, for example because it was
    paused, can write neither to the log nor to the database. Thread-safe.

    Parameters
    ----------
    url : str
        The server, such as ``redis://:password@host:6379/0``. Use ``rediss://`` for TLS. With `sentinels`, the name
        of their service takes the place of the host and port, as in ``redis://:password@mymaster/0``.
    node_id : str, optional
        The name of this member in messages. The default is the ID of its orchestrator, or else the host and process.
        Members with equal names are still distinct.
    cluster : str, default "k8slab"
        The name that the members of one group share. It is the prefix of the three keys.
    lease_s : float, default 5
        The lease period in seconds. If the leader stops, another member takes over within two periods.
    timeout_s : float, default 5
        The time in seconds to wait for the server.
    log_entries : int, default 10000
        The number of recent log entries to keep.
    sentinels : iterable of str, optional
        The URLs of the Redis Sentinels that know the primary, such as ``redis://host:26379``, each with the Sentinel's
        own password if it has one. The member then follows failovers.
    min_replicas : int, optional
        The number of replicas that must have received a log entry before `append_log_entry` returns True. An entry
        survives a failover only if the promoted replica is among them, which is certain only if this counts all
        replicas that can be promoted. The default is 1 with `sentinels`, and otherwise 0. With 0, appends need no
        replica, and a failover can lose acknowledged entries.

    Raises
    ------
    InputError
        If a URL is not valid or leads to the wrong kind of server, the Sentinels do not know the service, or the extra
        is not installed.
    StoreError
        `StoreUnavailable` if the server cannot be reached, and `AccessDenied` if it rejects the password or is
        read-only. The methods raise these too.

    Notes
    -----
    Only orchestrators that have a `consensus` are fenced. Other orchestrators, and the storage's repositories, can
    always write. A call of the leader that overlaps such a write raises `VersionConflict` and has no effect. Terms keep
    rising even if Redis loses data, because the database has the highest term.

    A restart of Redis loses nothing with ``appendfsync always``. `min_replicas` uses ``WAIT``, which does not wait for
    a disk. Without `sentinels`, the URL must follow the primary after a failover.

    On SQLite, a leader that is paused during its commit holds the file's lock and delays the takeover, so use
    PostgreSQL.

    If several SQL databases share one Redis server, give the orchestrators of each database their own `cluster`.
    """

    def __init__(
        self,
        url: str,
        node_id: str | None = None,
        *,
        cluster: str = "k8slab",
        lease_s: float = 5.0,
        timeout_s: float = 5.0,
        log_entries: int = 10_000,
        sentinels: Iterable[str] | None = None,
        min_replicas: int | None = None,
    ) -> None:
        check_positive(lease_s, "lease_s")
        check_positive(timeout_s, "timeout_s")
        self._log_entries = check_integer(log_entries, "log_entries", 1)
        if min_replicas is None:
            min_replicas = 0 if sentinels is None else 1
        self._min_replicas = check_integer(min_replicas, "min_replicas", 0)
        require("redis", "redis", "RedisConsensus")
        self._primary = RedisPrimary(url, _sentinel_urls(sentinels), timeout_s)
        self._client = self._primary.client
        self._node_id = node_id
        # Identifies this instance in the lease, because the names of members need not be unique.
        self._token = secrets.token_hex(8)
        # The braces keep the keys on one node of a Redis Cluster.
        self._keys = [f"{{{cluster}}}:{name}" for name in ("lease", "term", "log")]
        self._lease_s = lease_s
        self._lease_ms = math.ceil(lease_s * 1000)
        # Replaced as a whole under `_lock`, so readers need no lock.
        self._lease = _Lease()
        self._heartbeat_ns = UtcTime().now()
        # Set by `guard`. The reference is weak, so that `conduct_election` notices an orchestrator that was dropped.
        self._fence: weakref.ref[FencePort] | None = None
        self._lock = threading.RLock()
        # Appends have a lock of their own, so that waiting for replicas does not delay the renewal of the lease.
        self._append_lock = threading.Lock()
        self._stopping = threading.Event()
        # The election thread, from `start_consensus_protocol` until `stop`.
        self._thread: threading.Thread | None = None
        self._primary.check(self._keys[0])

    def __repr__(self) -> str:
        return f"RedisConsensus({str(self._primary.url)!r}, {self.member_id!r})"

    @property
    def member_id(self) -> str:
        """The name of this member."""
        return self._node_id or f"{socket.gethostname()}-{os.getpid()}"

    @property
    def leader(self) -> str:
        """The name of the leader that this member last saw, or "" if it knows none."""
        lease = self._lease
        return "" if self._is_mine(lease) and time.monotonic() >= lease.valid_until else lease.member

    @property
    def standing(self) -> tuple[ConsensusRole, int]:
        """The role of this member, and the latest term that it has seen. Reading it sends no request."""
        lease = self._lease
        return ConsensusRole.LEADER if time.monotonic() < lease.valid_until else ConsensusRole.FOLLOWER, lease.term

    def guard(self, fence: FencePort, member_id: str) -> None:
        """Advance the fence of a database in each election. An orchestrator calls this.

        Parameters
        ----------
        fence : FencePort
            The fence of the database.
        member_id : str
            The name of this member, unless it has one.

        Raises
        ------
        InputError
            If another orchestrator is running with this member.
        """
        if self._fence is not None and self._thread is not None:
            raise InputError(f"{self!r} belongs to another orchestrator; create one RedisConsensus for each")
        with self._lock:
            self.resign()  # a lease from before has not advanced this fence
            self._fence = weakref.ref(fence)
            self._node_id = self._node_id or member_id

    # -- ConsensusPort ---------------------------------------------------------------

    def get_raft_state(self) -> RaftState:
        """Return this member's role and term, and the log as the server has it.

        Returns
        -------
        RaftState
            Each log entry has "term" and "index" added. All entries count as committed, and there are no votes.
        """
        entries = self._primary.request(lambda: self._client.xrange(self._keys[2]))
        indices = [int(entry_id.partition("-")[0]) for entry_id, _ in entries]
        log = [
            {"term": int(fields["term"]), "index": index, **json.loads(fields["entry"])}
            for index, (_, fields) in zip(indices, entries, strict=True)
        ]
        role, term = self.standing
        last = max(indices, default=0)
        return RaftState(
            self.member_id,
            role,
            term,
            commit_index=last,
            last_applied=last,
            log=log,
            election_timeout=self._lease_s,
            last_heartbeat_time=from_ns(self._heartbeat_ns),
        )

    def append_log_entry(self, entry: dict[str, Any]) -> bool:
        """Append an entry to the log, if this member holds the lease.

        Parameters
        ----------
        entry : dict
            JSON values.

        Returns
        -------
        bool
            False if this member is not the leader. If True, the primary and `min_replicas` replicas have the entry.

        Raises
        ------
        InputError
            If the entry cannot be written as JSON.
        NotCommitted
            If too few replicas have received it within half of `timeout_s`, or if `min_replicas` is not 0 and a
            Sentinel reports a failover. The entry may remain in the log.
        StoreUnavailable
            If the primary does not answer. The entry may have been stored.
        """
        try:
            text = json.dumps({**entry})
        except (TypeError, ValueError) as error:
            raise InputError(f"cannot append the entry: {error}; expected a dict of JSON values") from None
        with self._append_lock:
            lease = self._lease
            if time.monotonic() >= lease.valid_until:
                return False
            if self._append(lease, text):
                return True
        # The server no longer has this lease. Forget it, unless another thread has already seen a newer one.
        with self._lock:
            if self._lease.text == lease.text:
                self._lease = _Lease(term=lease.term)
        return False

    def _append(self, lease: _Lease, text: str) -> bool:
        """Store an entry on the primary and on enough replicas. Return False if the lease has ended."""
        arguments = [lease.text, lease.term, text, self._log_entries]
        if not self._min_replicas:
            return bool(self._run(_APPEND, *arguments))
        primary = self._primary
        address = primary.address
        index, replicas = primary.run_replicated(_APPEND, self._keys, arguments, self._min_replicas)
        if not index:
            return False
        if replicas < self._min_replicas:
            problem = (
                f"reached {replicas} replicas in time, but min_replicas is {self._min_replicas}. "
                "Restore the replicas, or lower min_replicas to accept losses in a failover"
            )
        elif primary.is_being_replaced(address):
            problem = "was written during a failover"
        else:
            return True
        primary.reconnect()  # There may be a new primary.
        raise NotCommitted(
            f"{primary.url}: log entry {index} {problem}. The entry may remain in the log, so check before retrying"
        )

    def send_heartbeats(self) -> None:
        """Renew the lease, if this member holds it. While the protocol is running, its thread does this instead."""
        if self._thread is None:
            with self._lock:
                self._renew()

    def conduct_election(self) -> None:
        """Take the lease if it is free, or renew it if this member holds it. A live leader is never displaced."""
        with self._lock:
            fence = None if self._fence is None else self._fence()
            if self._fence is not None and fence is None:
                # The orchestrator was dropped without being closed, so this member must not lead.
                self._stopping.set()
                self.resign()
                return
            self._primary.follow_failover()
            if self._renew():
                return

            # This member does not lead. The script takes the lease if it is free, with a term above `known`, and
            # returns the current lease in any case.
            known = self._lease.term
            if not self._lease.text or self._primary.request(lambda: not self._client.exists(self._keys[0])):
                # The database remembers the term even if Redis has lost its data.
                known = max(known, 0 if fence is None else fence.term())
            sent = time.monotonic()
            text = self._run(_ACQUIRE, f"{self._token} {self.member_id}", self._lease_ms, known)
            term, _, member = text.split(" ", 2)
            lease = self._lease = _Lease(text, int(term), member)
            self._heartbeat_ns = UtcTime().now()
            if self._is_mine(lease):
                self._begin_term(lease, sent, fence)

    def start_consensus_protocol(self) -> None:
        """Stand for election now, and from then on four times per lease period in a daemon thread."""
        with self._lock:
            if self._thread is None:
                self.conduct_election()
                self._stopping = threading.Event()
                self._thread = threading.Thread(
                    target=self._participate, args=(self._stopping,), name="k8slab-redis", daemon=True
                )
                self._thread.start()

    # -- leaving ---------------------------------------------------------------------

    def resign(self) -> None:
        """Give up the lease, if this member holds it. It remains a candidate."""
        with self._lock:
            lease = self._lease
            if self._is_mine(lease):
                self._lease = _Lease(term=lease.term)
                try:
                    self._run(_RELEASE, lease.text)
                except StoreError as error:
                    _LOG.warning("the lease could not be released, and will expire: %s", error)

    def stop(self) -> None:
        """Stop the thread, give up the lease so that another member takes over at once, and disconnect."""
        self._stopping.set()
        thread, self._thread = self._thread, None
        if thread is not None:
            thread.join()
        self.resign()
        self._primary.close()

    def __enter__(self) -> RedisConsensus:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.stop()

    # -- the lease -------------------------------------------------------------------

    def _is_mine(self, lease: _Lease) -> bool:
        return f" {self._token} " in lease.text

    def _renew(self) -> bool:
        """Extend a lease that has passed the fence, and return whether this member still holds it."""
        lease = self._lease
        sent = time.monotonic()
        if lease.valid_until == -math.inf:
            return False
        if not self._run(_RENEW, lease.text, self._lease_ms):
            self._lease = _Lease(term=lease.term)
            return False
        # Counting from the request makes the lease end here before it ends on the server.
        self._lease = lease._replace(valid_until=sent + self._lease_s)
        self._heartbeat_ns = UtcTime().now()
        return True

    def _begin_term(self, lease: _Lease, sent: float, fence: FencePort | None) -> None:
        """Shut the previous leader out of the database, and only then report leadership."""
        fenced = False
        try:
            fenced = fence is None or fence.advance(lease.term)
        finally:
            if not fenced:
                self.resign()
        if fenced:
            # The lease may be from an earlier request whose reply was lost, so its end is known only after a renewal.
            self._lease = lease._replace(valid_until=sent)
            self._renew()

    def _participate(self, stopping: threading.Event) -> None:
        """Conduct elections until `stopping` is set. Log only the start and the end of each series of failures."""
        failing = False
        while not stopping.wait(self._lease_s / _POLLS_PER_LEASE):
            try:
                self.conduct_election()
            except StoreError as error:
                if not failing:
                    _LOG.warning("member %r cannot take part in elections, and keeps trying: %s", self.member_id, error)
                failing = True
            else:
                if failing:
                    _LOG.warning("member %r takes part in elections again", self.member_id)
                failing = False

    def _run(self, script: str, *arguments: object) -> Any:
        return self._primary.request(lambda: self._client.eval(script, len(self._keys), *self._keys, *arguments))


def _sentinel_urls(sentinels: Iterable[str] | None) -> list[str]:
    if sentinels is None:
        return []
    urls = [sentinels] if isinstance(sentinels, str) else list(sentinels)
    if not urls:
        raise InputError('sentinels is empty; expected URLs such as ["redis://host:26379"], or None for a plain server')
    return urls
