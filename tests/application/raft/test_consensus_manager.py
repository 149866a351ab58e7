"""The consensus manager behind its ports: transport, log store, clock."""

import threading
import time
from collections import deque

import pytest

from k8slab.application import ConsensusManager
from k8slab.domain.models import ConsensusRole
from k8slab.domain.raft import Envelope, MemoryLogStore, Message
from k8slab.domain.raft.errors import ForeignMessage, MemberStopped
from k8slab.errors import InputError


class QueueTransport:
    """A transport for several managers in one thread."""

    def __init__(self, names, **options):
        self.mail, self.applied = deque(), {name: [] for name in names}
        self.managers = {
            name: ConsensusManager(name, peers=names, transport=self, apply=self.applied[name].append, **options)
            for name in names
        }

    def send(self, envelope):
        self.mail.append(envelope)

    def settle(self):
        while self.mail:
            envelope = self.mail.popleft()
            self.managers[envelope.message.target].receive(envelope)

    def leader(self):
        for _ in range(60):
            for manager in self.managers.values():
                manager.tick()
                self.settle()
        return next(m for m in self.managers.values() if m.get_raft_state().role is ConsensusRole.LEADER)


def test_entries_are_applied_once_and_in_order_on_every_member():
    wire = QueueTransport("abc", seed=3)
    leader = wire.leader()
    for number in range(5):
        assert leader.append_log_entry({"intent": number})
        wire.settle()
    leader.send_heartbeats()
    wire.settle()
    assert list(wire.applied.values()) == [[{"intent": number} for number in range(5)]] * 3


def test_manager_restarts_from_its_store():
    store = MemoryLogStore()
    manager = ConsensusManager("n", store=store)
    manager.start_consensus_protocol()
    assert manager.append_log_entry({"op": "bind"})
    seen = []
    again = ConsensusManager("n", store=store, apply=seen.append)
    state = again.get_raft_state()
    assert (state.role, state.term, state.voted_for) == (ConsensusRole.FOLLOWER, 1, "n")
    again.start_consensus_protocol()
    assert again.append_log_entry({"op": "scale"})
    assert [entry["op"] for entry in again.get_raft_state().log] == ["bind", "scale"]
    assert seen == [{"op": "bind"}, {"op": "scale"}]


class FailingStore(MemoryLogStore):
    """A store that raises ENOSPC after `writes` writes."""

    def __init__(self, writes):
        super().__init__()
        self.left = writes

    def save(self, ready):
        if not self.left:
            raise OSError(28, "No space left on device")
        self.left -= 1
        super().save(ready)


def test_store_failure_stops_manager_with_reason():
    manager = ConsensusManager("n", store=FailingStore(writes=3))
    manager.start_consensus_protocol()
    assert manager.append_log_entry({"number": 0})
    with pytest.raises(MemberStopped, match="'n' stopped: its store failed: OSError"):
        manager.append_log_entry({"number": 1})
    assert manager.get_raft_state().role is ConsensusRole.FOLLOWER
    with pytest.raises(MemberStopped, match="'n' has stopped and serves no requests"):
        manager.append_log_entry({"number": 9})
    with pytest.raises(MemberStopped):
        manager.conduct_election()


def test_messages_from_other_cluster_or_non_member_are_rejected():
    manager = ConsensusManager("n", peers=["m"], cluster="blue")
    with pytest.raises(ForeignMessage, match="belongs to cluster 'green', but 'n' is in 'blue'"):
        manager.receive(Envelope("green", Message("heartbeat", "m", "n", 1)))
    with pytest.raises(ForeignMessage, match=r"the sender is not a member \(members: m, n\)"):
        manager.receive(Message("vote_resp", "z", "n", 1))
    assert manager.get_raft_state().term == 0


def test_send_and_transport_are_mutually_exclusive():
    with pytest.raises(InputError, match="send and transport are mutually exclusive"):
        ConsensusManager("n", send=print, transport=QueueTransport("a"))


@pytest.mark.long
def test_slow_store_failure_stops_member_without_deadlock():
    class Full(MemoryLogStore):
        def save(self, ready):
            time.sleep(0.8)  # meanwhile the member's own thread waits for the lock
            raise OSError("disk full")

    manager = ConsensusManager("a", peers=["b", "c"], store=Full())
    manager.start_consensus_protocol()
    errors = []

    def elect():
        try:
            manager.conduct_election()
        except MemberStopped as stopped:
            errors.append(str(stopped))

    election = threading.Thread(target=elect, daemon=True)
    election.start()
    election.join(10)
    assert errors
    manager.stop()  # Its thread would go on logging the failure during other tests.
    assert "disk full" in errors[0]


def test_apply_failure_stops_manager_with_reason(caplog):
    seen = []
    manager = ConsensusManager("n", apply=lambda entry: seen.append(int(entry["number"])))
    manager.start_consensus_protocol()
    assert manager.append_log_entry({"number": 1})
    with pytest.raises(MemberStopped, match="'n' stopped: applying a committed entry failed: ValueError: invalid"):
        manager.append_log_entry({"number": "two"})
    with pytest.raises(MemberStopped, match="serves no requests: applying a committed entry failed"):
        manager.append_log_entry({"number": 3})
    assert (seen, manager.get_raft_state().role) == ([1], ConsensusRole.FOLLOWER)
    assert caplog.text.count("member 'n' stopped: applying a committed entry failed") == 1


def test_entries_appended_during_apply_are_applied_in_order():
    seen, kept = [], []

    def halve(entry):
        if entry["number"] > 1:
            assert manager.append_log_entry({"number": entry["number"] // 2})
        kept.append(manager.compact(lambda: list(seen)))
        seen.append(entry["number"])

    manager = ConsensusManager("n", apply=halve, snapshot_every=1)
    manager.start_consensus_protocol()
    assert manager.append_log_entry({"number": 8})
    assert manager.append_log_entry({"number": 3})
    assert seen == [8, 4, 2, 1, 3, 1]
    # A snapshot of an entry that is half applied would be wrong.
    assert not any(kept)
    assert manager.compact(lambda: list(seen))


@pytest.mark.long
def test_failed_send_does_not_block_later_messages(caplog):
    """`send` raises, as a socket to an unreachable host does."""
    managers = {}

    def send(message):
        if message.target == "a":
            raise ConnectionRefusedError("a is down")
        managers[message.target].receive(message)

    managers |= {name: ConsensusManager(name, peers="abc", send=send) for name in "bc"}
    for _ in range(60):
        for manager in managers.values():
            manager.tick()
    assert sorted(manager.standing[0].value for manager in managers.values()) == ["follower", "leader"]
    assert {record.getMessage() for record in caplog.records} == {
        "messages for member 'a' are lost: ConnectionRefusedError: a is down"
    }
    assert len(caplog.records) <= 2, "logged for every message"
