"""RaftNode with its store, transport and state machine: normal operation and fatal errors."""

from collections import deque

import pytest
from hypothesis import given
from hypothesis import strategies as st

from k8slab.domain.raft import (
    Change,
    Entry,
    Envelope,
    HardState,
    Membership,
    MembershipChange,
    MemoryLogStore,
    Message,
    RaftNode,
    Snapshot,
)
from k8slab.domain.raft.errors import EntryTooLarge, ForeignMessage, MembershipError, MemberStopped, StoreCorrupted
from k8slab.errors import InputError
from tests.support.raft.basic import basic_config


class Machine:
    """A state machine that records applied entries and reads."""

    def __init__(self):
        self.applied, self.reads = [], []

    def apply(self, entry):
        self.applied.append(entry.data)

    def read(self, context):
        self.reads.append(context)

    def restore(self, snapshot):
        self.applied = list(snapshot.data)


class Network:
    """A transport for all members that delivers messages in order."""

    def __init__(self, members, *, cluster="blue", stores=None, **config):
        self.messages, self.rejected = deque(), []
        self.nodes = {
            name: RaftNode(
                name,
                members,
                cluster=cluster,
                store=(stores or {}).get(name, MemoryLogStore()),
                transport=self,
                machine=Machine(),
                config=basic_config(**config),
            )
            for name in members
        }

    def send(self, envelope):
        self.messages.append(envelope)

    def settle(self):
        while self.messages:
            envelope = self.messages.popleft()
            try:
                self.nodes[envelope.message.target].receive(envelope)
            except ForeignMessage as error:
                self.rejected.append(str(error))

    def elected(self, name):
        self.nodes[name].campaign()
        self.settle()
        assert self.nodes[name].raft.role == "leader"
        return self.nodes[name]


def test_three_members_replicate_read_and_change():
    network = Network("abc")
    leader = network.elected("a")
    assert leader.propose("x", "y")
    assert network.nodes["b"].propose("z")  # forwarded to the leader
    network.settle()
    leader.read("now")
    leader.raft.propose_change((Change("remove", "c"),))
    leader.tick()
    network.settle()
    assert [node._machine.applied for node in network.nodes.values()] == [[None, "x", "y", "z"]] * 3
    assert leader._machine.reads == ["now"]
    assert leader.raft.tracker.membership.voters == {"a", "b"}
    # The last responses of c arrived after its removal.
    assert network.rejected
    assert all(text.endswith("_resp from 'c': the sender is not a member (members: a, b)") for text in network.rejected)


@pytest.mark.long
@given(writes=st.lists(st.text(max_size=3), min_size=1, max_size=8))
def test_member_restarts_from_stored_log(writes):
    store = MemoryLogStore()
    one = Network("a", stores={"a": store}).elected("a")
    for write in writes:
        one.propose(write)
    again = Network("a", stores={"a": store}).elected("a")
    assert [data for data in again._machine.applied if data is not None] == writes
    assert again.raft.term == 2


def test_a_member_starts_from_a_stored_snapshot():
    store = MemoryLogStore(Snapshot(5, 2, Membership.of("a"), ["old"]))
    store.hard_state = HardState(2, "a", 5)
    again = Network("a", stores={"a": store}).elected("a")
    assert again._machine.applied == ["old", None]


# -- foreign messages ----------------------------------------------------------------


def make_envelope(**parts):
    return Envelope(parts.pop("cluster", "blue"), Message(**{"source": "b", "target": "a", "term": 1, **parts}))


@pytest.mark.parametrize(
    ("envelope", "words"),
    [
        (
            make_envelope(kind="append", cluster="green"),
            "append from 'b' belongs to cluster 'green', but 'a' is in 'blue'",
        ),
        (make_envelope(kind="append", target="c"), "append from 'b' is addressed to 'c', but was delivered to 'a'"),
        (make_envelope(kind="vote_resp", source="z"), r"vote_resp from 'z': .* not a member \(members: a, b, c\)"),
        (make_envelope(kind="propose", source="z", entries=(Entry(0, 0, "x"),)), "propose from 'z': .* not a member"),
        (make_envelope(kind="read_index", source="z"), "read_index from 'z': the sender is not a member"),
    ],
)
def test_foreign_message_is_rejected_and_changes_nothing(envelope, words):
    network = Network("abc")
    node = network.elected("a")
    before = (node.raft.hard_state, node.raft.role, node.raft.log.last_index)
    with pytest.raises(ForeignMessage, match=words):
        node.receive(envelope)
    assert (node.raft.hard_state, node.raft.role, node.raft.log.last_index) == before
    assert not network.messages
    assert node.propose("goes on")


def test_member_follows_leader_outside_its_known_membership():
    """The member's log is behind, and so is its membership (thesis §4.1)."""
    node = Network("abc").nodes["a"]
    assert node.receive(make_envelope(kind="heartbeat", source="z", term=7))
    assert node.raft.leader == "z"


# -- failing and inconsistent stores ---------------------------------------------------


class FullStore(MemoryLogStore):
    def save(self, ready):
        raise OSError(28, "No space left on device")


class LossyStore(MemoryLogStore):
    """Acknowledges a save, but drops the entries or the vote."""

    def __init__(self, what):
        super().__init__()
        self.what = what

    def save(self, ready):
        super().save(ready._replace(**({"entries": ()} if self.what == "entries" else {"hard_state": None})))


class UnreadableStore(MemoryLogStore):
    """A store that cannot be read back."""

    def tail(self):
        raise ValueError("checksum of block 3 is wrong")


@pytest.mark.parametrize(
    ("store", "words"),
    [
        (FullStore(), r"stopped: its store failed: OSError: \[Errno 28\] No space left on device"),
        (UnreadableStore(), "stopped: its store failed: ValueError: checksum of block 3 is wrong"),
        (LossyStore("vote"), "expected term 1 with a vote for 'a', .*; found term 0 with no vote"),
        (LossyStore("entries"), "entries up to 1 of term 1; found .* entries up to 0 of term 0"),
    ],
    ids=["full", "unreadable", "forgets the vote", "forgets entries"],
)
def test_failing_or_inconsistent_store_stops_the_member(store, words):
    node = Network("a", stores={"a": store}).nodes["a"]
    with pytest.raises(MemberStopped, match=words):
        node.campaign()
    for ask in (node.tick, node.campaign, lambda: node.propose("x"), lambda: node.read(1)):
        with pytest.raises(MemberStopped, match="'a' has stopped and serves no requests: its store"):
            ask()
    assert node._machine.applied == []


def test_member_with_failed_store_sends_no_vote():
    network = Network("abc", stores={"b": FullStore()})
    network.nodes["a"].campaign()
    asked = next(envelope for envelope in network.messages if envelope.message.target == "b")
    network.messages.clear()
    with pytest.raises(MemberStopped):
        network.nodes["b"].receive(asked)
    assert not network.messages
    with pytest.raises(MemberStopped):
        network.nodes["b"].receive(asked)


def test_a_member_that_lost_committed_entries_stops_when_it_learns_of_them():
    node = Network("abc").nodes["a"]
    with pytest.raises(MemberStopped, match="commit index 7 is beyond the last index, 0"):
        node.receive(make_envelope(kind="heartbeat", commit=7))


@pytest.mark.parametrize(
    ("state", "entries", "words"),
    [
        (HardState(3, "", 0), [Entry(1, 1), Entry(3, 1)], "missing or unordered entries after index 0"),
        (HardState(3, "", 0), [Entry(1, 2), Entry(2, 1)], "entries with decreasing terms"),
        (HardState(3, "", 0), [Entry(1, 4)], "an entry of term 4, but the current term is 3"),
        (HardState(3, "", 2), [Entry(1, 3)], "commit index 2, but the last index is 1: entries were lost"),
    ],
)
def test_member_does_not_start_from_corrupted_store(state, entries, words):
    store = MemoryLogStore()
    store.hard_state, store.entries = state, entries
    with pytest.raises(StoreCorrupted, match=f"member 'a' cannot start: its store has .*{words}"):
        Network("a", stores={"a": store})


# -- invalid requests --------------------------------------------------------------------


def test_invalid_membership_or_cluster_name_is_rejected():
    with pytest.raises(MembershipError, match=r"voters lists \['a'\] more than once"):
        Network("aba")
    alone = Network("a").nodes["a"]
    with pytest.raises(MembershipError, match="would remove the last voter"):
        alone.raft.apply_change(MembershipChange((Change("remove", "a"),)))
    with pytest.raises(InputError, match="expected a non-empty cluster name"):
        Network("a", cluster="")


def test_a_member_of_an_empty_membership_never_leads():
    node = RaftNode("a", cluster="blue", store=MemoryLogStore(), transport=Network("b"), machine=Machine())
    for _ in range(100):
        node.tick()
    assert node.raft.role == "follower"
    assert not node.propose("x")


def test_oversized_entry_is_rejected_and_member_continues():
    leader = Network("a", max_entry_bytes=3).elected("a")
    with pytest.raises(EntryTooLarge, match="4 bytes: max_entry_bytes is 3"):
        leader.propose("four")
    assert leader.propose("two")


@pytest.mark.parametrize("forward", [True, False])
def test_follower_forwards_proposal_only_if_enabled(forward):
    network = Network("abc", forward_proposals=forward)
    network.elected("a")
    assert network.nodes["b"].propose("x") is forward
    network.settle()
    assert ("x" in network.nodes["c"]._machine.applied) is forward


# -- snapshots and leadership -------------------------------------------------------------


def test_lagging_member_catches_up_by_snapshot():
    network = Network("abc")
    leader = network.elected("a")
    absent = network.nodes.pop("c")
    for letter in "xyz":
        leader.propose(letter)
        network.messages = deque(envelope for envelope in network.messages if envelope.message.target != "c")
        while network.messages:
            envelope = network.messages.popleft()
            if envelope.message.target != "c":
                network.nodes[envelope.message.target].receive(envelope)
    snapshot = leader.compact(list(leader._machine.applied))
    assert (snapshot.index, snapshot.data) == (4, [None, "x", "y", "z"])
    assert leader.compact(["nothing new"]).index == 4
    assert leader.raft.log.entries == []
    network.nodes["c"] = absent
    leader.heartbeat()
    network.settle()
    assert absent._machine.applied == [None, "x", "y", "z"]
    assert network.nodes["c"].raft.log.applied == 4


def test_leadership_transfer_succeeds_only_to_a_member():
    network = Network("abc")
    leader = network.elected("a")
    assert leader.transfer_leadership("b")
    assert not leader.transfer_leadership("z")
    network.settle()
    assert [node.raft.role for node in network.nodes.values()] == ["follower", "leader", "follower"]


def test_a_store_that_fails_to_compact_stops_the_member():
    class Stuck(MemoryLogStore):
        def compact(self, index):
            raise OSError(5, "Input/output error")

    leader = Network("a", stores={"a": Stuck()}).elected("a")
    with pytest.raises(MemberStopped, match="Input/output error"):
        leader.compact([])
    assert leader.raft.role == "follower"


def test_read_waits_until_its_index_is_applied_locally():
    network = Network("abc")
    leader, late = network.elected("a"), network.nodes["c"]

    def settle(appends_arrive):
        while network.messages:
            envelope = network.messages.popleft()
            if appends_arrive or (envelope.message.kind, envelope.message.target) != ("append", "c"):
                network.nodes[envelope.message.target].receive(envelope)

    leader.propose("x")
    settle(appends_arrive=False)
    late.read("r")
    settle(appends_arrive=False)
    assert ("x" in leader._machine.applied, "x" in late._machine.applied, late._machine.reads) == (True, False, [])
    for _ in range(50):
        leader.tick()
        settle(appends_arrive=True)
    assert ("x" in late._machine.applied, late._machine.reads) == (True, ["r"])


def test_invalid_membership_change_is_committed_as_empty_entry():
    alone = Network("a").elected("a")
    alone.propose_change([Change("remove", "a")])
    alone.propose("x")
    alone.tick()
    assert alone._machine.applied[-2:] == [None, "x"]
    assert list(alone.raft.tracker.progress) == ["a"]


def test_member_restarts_with_stale_commit_index():
    store = MemoryLogStore()
    first = Network("a", stores={"a": store}).elected("a")
    first.propose("x", "y")
    first.compact(["x", "y"])
    store.hard_state = store.hard_state._replace(commit=1)
    again = Network("ab", stores={"a": store}).nodes["a"]
    assert again.receive(Envelope("blue", Message("append", "b", "a", 1, 3, 1, (Entry(4, 1, "z"),), 3)))
    assert not again.stopped
