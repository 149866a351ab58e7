"""The Raft core: a transcript of messages and role changes, and the safety properties."""

from itertools import pairwise

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from k8slab.domain.raft import (
    Change,
    Entry,
    HardState,
    Log,
    Membership,
    MembershipChange,
    Message,
    Raft,
    Snapshot,
)
from k8slab.errors import StateConflict
from tests.support.raft.basic import basic_config


class Network:
    """Members and the messages between them, with a transcript of all events."""

    def __init__(self, names: str, **switches) -> None:
        config = basic_config(**switches)
        self.members = {name: Raft(name, names, config=config) for name in names}
        self.messages: list[Message] = []
        self.transcript: list[str] = []
        self.applied: dict[str, list[Entry]] = {name: [] for name in names}

    def process_ready(self, name: str) -> None:
        member = self.members[name]
        while member.has_ready:
            ready = member.ready()
            self.messages += [*ready.messages, *ready.replies]
            self.applied[name] += ready.committed
            self.transcript += [f"{name} applies {entry.data} of term {entry.term}" for entry in ready.committed]
            before = member.role, member.term
            member.advance(ready)
            self.record_role(name, before)

    def do(self, name: str, event: str, *arguments) -> None:
        member = self.members[name]
        before = member.role, member.term
        getattr(member, event)(*arguments)
        self.record_role(name, before)
        self.process_ready(name)

    def record_role(self, name: str, before: tuple[str, int]) -> None:
        member = self.members[name]
        if (member.role, member.term) != before:
            self.transcript.append(f"{name} becomes {member.role} in term {member.term}")

    def deliver(self, lost=lambda message: False) -> None:
        while self.messages:
            assert len(self.transcript) < 10_000, "the members never stop sending"
            message = self.messages.pop(0)
            fate = " (lost)" if lost(message) else ""
            self.transcript.append(format_message(message) + fate)
            if not fate:
                self.do(message.target, "step", message)


def format_message(m: Message) -> str:
    head = f"{m.source} -> {m.target}: {m.kind} t{m.term}"
    if m.kind == "vote":
        return f"{head} last={m.index}/t{m.log_term}"
    if m.kind == "append":
        return f"{head} after={m.index}/t{m.log_term} entries={len(m.entries)} commit={m.commit}"
    if m.kind == "heartbeat":
        return f"{head} commit={m.commit}"
    if m.kind == "heartbeat_resp":
        return head
    return f"{head} no, at {m.index}; perhaps {m.hint}/t{m.log_term}" if m.reject else f"{head} yes {m.index}"


def test_election_proposal_and_partition_match_transcript():
    net = Network("abc")
    net.do("a", "campaign")
    net.deliver()
    net.do("a", "propose", "x")
    net.deliver(lost=lambda m: "c" in (m.source, m.target))  # c is cut off
    net.do("c", "campaign")
    net.deliver()  # c's log is behind: it deposes a but is not elected
    net.do("b", "campaign")
    net.deliver()  # b's log is complete: it is elected and catches c up
    net.do("b", "propose", "y")
    net.deliver()
    assert "\n".join(net.transcript) == TRANSCRIPT


TRANSCRIPT = """\
a becomes candidate in term 1
a -> b: vote t1 last=0/t0
b becomes follower in term 1
a -> c: vote t1 last=0/t0
c becomes follower in term 1
b -> a: vote_resp t1 yes 0
a becomes leader in term 1
c -> a: vote_resp t1 yes 0
a -> b: append t1 after=0/t0 entries=1 commit=0
a -> c: append t1 after=0/t0 entries=1 commit=0
b -> a: append_resp t1 yes 1
a applies None of term 1
c -> a: append_resp t1 yes 1
a -> b: append t1 after=1/t1 entries=0 commit=1
b applies None of term 1
a -> c: append t1 after=1/t1 entries=0 commit=1
c applies None of term 1
b -> a: append_resp t1 yes 1
c -> a: append_resp t1 yes 1
a -> b: append t1 after=1/t1 entries=1 commit=1
a -> c: append t1 after=1/t1 entries=1 commit=1 (lost)
b -> a: append_resp t1 yes 2
a applies x of term 1
a -> b: append t1 after=2/t1 entries=0 commit=2
b applies x of term 1
a -> c: append t1 after=2/t1 entries=0 commit=2 (lost)
b -> a: append_resp t1 yes 2
c becomes candidate in term 2
c -> a: vote t2 last=1/t1
a becomes follower in term 2
c -> b: vote t2 last=1/t1
b becomes follower in term 2
a -> c: vote_resp t2 no, at 0; perhaps 0/t0
b -> c: vote_resp t2 no, at 0; perhaps 0/t0
c becomes follower in term 2
b becomes candidate in term 3
b -> a: vote t3 last=2/t1
a becomes follower in term 3
b -> c: vote t3 last=2/t1
c becomes follower in term 3
a -> b: vote_resp t3 yes 0
b becomes leader in term 3
c -> b: vote_resp t3 yes 0
b -> a: append t3 after=2/t1 entries=1 commit=2
b -> c: append t3 after=2/t1 entries=1 commit=2
a -> b: append_resp t3 yes 3
b applies None of term 3
c -> b: append_resp t3 no, at 2; perhaps 1/t1
b -> a: append t3 after=3/t3 entries=0 commit=3
a applies None of term 3
b -> c: append t3 after=1/t1 entries=2 commit=3
c applies x of term 1
c applies None of term 3
a -> b: append_resp t3 yes 3
c -> b: append_resp t3 yes 3
b -> a: append t3 after=3/t3 entries=1 commit=3
b -> c: append t3 after=3/t3 entries=1 commit=3
a -> b: append_resp t3 yes 4
b applies y of term 3
c -> b: append_resp t3 yes 4
b -> a: append t3 after=4/t3 entries=0 commit=4
a applies y of term 3
b -> c: append t3 after=4/t3 entries=0 commit=4
c applies y of term 3
a -> b: append_resp t3 yes 4
c -> b: append_resp t3 yes 4"""


def elected(name: str, members: str, **switches) -> Raft:
    """Return a leader of term 1 whose first entry is appended but not yet acknowledged."""
    member = Raft(name, members, config=basic_config(**switches))
    member.campaign()
    member.advance(member.ready())
    for other in members:
        if member.role != "leader" and other != name:
            member.step(Message("vote_resp", other, name, 1))
    member.advance(member.ready())
    assert (member.role, member.term) == ("leader", 1)
    return member


def drain(member: Raft) -> list[Message]:
    """Process every Ready with immediate storage, and return the messages sent."""
    sent: list[Message] = []
    while member.has_ready:
        ready = member.ready()
        sent += [*ready.messages, *ready.replies]
        member.advance(ready)
    return sent


def test_single_member_elects_itself_and_commits():
    alone = Raft("a", ["a"], config=basic_config())
    for _ in range(9):
        alone.tick()
    assert alone.role == "follower"  # it waits for its election timeout
    for _ in range(10):
        alone.tick()
    assert alone.role == "candidate"  # its own vote counts once it is stored
    ready = alone.ready()
    assert (ready.hard_state, ready.must_sync) == (HardState(1, "a", 0), True)
    alone.advance(ready)
    assert (alone.role, alone.term, alone.tracker.votes) == ("leader", 1, {"a": True})
    assert alone.propose("x")
    ready = alone.ready()
    assert [entry.data for entry in ready.entries] == [None, "x"]
    assert ready.committed == ()
    alone.advance(ready)
    ready = alone.ready()
    assert [entry.data for entry in ready.committed] == [None, "x"]
    alone.advance(ready)
    assert not alone.has_ready


def test_candidate_needs_majority_of_distinct_current_votes():
    member = Raft("a", "abcde", config=basic_config())
    for _ in range(1000):
        member.tick()
        drain(member)
        assert member.role != "leader"
    member.campaign()
    drain(member)
    member.step(Message("vote_resp", "b", "a", member.term))
    assert member.role == "candidate"  # 2 of 5
    member.step(Message("vote_resp", "b", "a", member.term))
    assert member.role == "candidate"  # the same vote twice
    member.step(Message("vote_resp", "c", "a", member.term - 1))
    assert member.role == "candidate"  # of an earlier term
    assert not member.step(Message("vote_resp", "x", "a", member.term))
    assert member.role == "candidate"  # from a non-member
    member.step(Message("vote_resp", "c", "a", member.term))
    assert member.role == "leader"


def test_member_votes_once_per_term():
    member = Raft("a", "abc", config=basic_config())
    member.step(Message("vote", "b", "a", 1))
    member.step(Message("vote", "c", "a", 1))
    member.step(Message("vote", "b", "a", 1))
    ready = member.ready()
    assert [message.reject for message in ready.replies] == [False, True, False]
    # A vote is sent only after it is stored, or a restarted member could vote twice.
    assert (ready.messages, ready.hard_state, ready.must_sync) == ((), HardState(1, "b", 0), True)


def test_entries_of_earlier_terms_are_not_committed_by_counting():
    """Figure 8 of the Raft paper: replication to a majority does not make an entry of an earlier term safe."""
    log = Log()
    log.append([Entry(1, 1, "old")])
    leader = Raft("a", "abc", config=basic_config(), log=log, hard_state=HardState(1, "a", 0))
    leader.campaign()
    drain(leader)
    leader.step(Message("vote_resp", "b", "a", 2))
    drain(leader)
    leader.step(Message("append_resp", "b", "a", 2, 1))
    assert leader.log.committed == 0
    leader.step(Message("append_resp", "b", "a", 2, 2))  # the entry of its own term
    assert leader.log.committed == 2


def test_leader_counts_own_entry_only_after_storing_it():
    leader = elected("a", "abc")
    leader.propose("x")
    ready = leader.ready()
    leader.step(Message("append_resp", "b", "a", 1, 2))
    assert leader.log.committed == 1  # b has it, but the leader's disk may not
    leader.advance(ready)
    assert leader.log.committed == 2


def test_conflict_truncates_log_but_stale_append_does_not():
    follower = Raft("a", "ab")
    follower.step(Message("append", "b", "a", 1, entries=(Entry(1, 1, "x"), Entry(2, 1, "y"))))
    follower.step(Message("append", "b", "a", 2, 1, 1, entries=(Entry(2, 2, "z"),)))
    assert [entry.data for entry in follower.log.entries] == ["x", "z"]
    follower.step(Message("append", "b", "a", 2, entries=(Entry(1, 1, "x"),)))  # late
    assert [entry.data for entry in follower.log.entries] == ["x", "z"]


def test_second_ready_before_advance_is_rejected():
    member = elected("a", "abc")
    ready = member.ready()
    with pytest.raises(StateConflict, match=r"call advance\(\) before the next ready\(\)"):
        member.ready()
    member.advance(ready)
    assert not member.ready().entries


@pytest.mark.long
@pytest.mark.ci_cases(2)
@pytest.mark.parametrize("members", ["a", "abc", "abcde"])
@given(seed=st.integers(0, 2**32), loss=st.sampled_from([0.0, 0.1, 0.4]), switches=st.booleans())
def test_safety_holds_under_loss_reordering_and_duplication(members, seed, loss, switches):
    """Election safety, log matching, leader completeness, state machine safety (§5, figure 3)."""
    rng = np.random.default_rng(seed)
    net = Network(members, seed=seed, pre_vote=switches, check_quorum=switches)
    leaders: dict[int, str] = {}
    for turn in range(150):
        name = members[rng.integers(len(members))]
        net.do(name, "tick")
        if rng.random() < 0.2:
            net.do(name, "propose", turn)
        rng.shuffle(net.messages)
        for _ in range(min(len(net.messages), 4)):
            message = net.messages.pop()
            if rng.random() < 0.1:
                net.messages.append(message)
            if rng.random() >= loss:
                net.do(message.target, "step", message)
        for member in net.members.values():
            if member.role == "leader":
                assert leaders.setdefault(member.term, member.member_id) == member.member_id
                longest = max(net.applied.values(), key=len)
                newest = max(m.term for m in net.members.values())
                assert member.term < newest or member.log.entries[: len(longest)] == longest
        check_logs(net)


def check_logs(net: Network) -> None:
    histories = sorted(net.applied.values(), key=len)
    for shorter, longer in pairwise(histories):
        assert longer[: len(shorter)] == shorter
    logs = [member.log.entries for member in net.members.values()]
    for one in logs:
        for other in logs:
            agreed = [i for i, (x, y) in enumerate(zip(one, other, strict=False)) if x.term == y.term]
            assert not agreed or one[: agreed[-1] + 1] == other[: agreed[-1] + 1]


@pytest.mark.long
@given(seed=st.integers(0, 1000), size=st.sampled_from([3, 5]))
def test_reliable_network_elects_leader_and_applies_same_entries(seed, size):
    net = Network("abcde"[:size], seed=seed)
    for _ in range(200):
        for name in net.members:
            net.do(name, "tick")
            net.deliver()
    (leader,) = [name for name, member in net.members.items() if member.role == "leader"]
    net.do(leader, "propose", "x")
    net.deliver()
    decided = [[entry.data for entry in applied if entry.data is not None] for applied in net.applied.values()]
    assert decided == [["x"]] * size


def test_forwarded_leadership_transfer_carries_its_term():
    follower = Raft("b", ["a", "b", "c"])
    follower.step(Message("heartbeat", "a", "b", 3))
    assert follower.transfer_leadership("b")
    passed_on = follower.ready().messages[-1]
    assert (passed_on.kind, passed_on.source, passed_on.target, passed_on.term) == ("transfer_leader", "b", "a", 3)
    # When the request arrives, the target may lead a later term, to which the request does not apply.
    other = Raft("a", ["a", "b", "c"], hard_state=HardState(4))
    other.become_candidate()
    other.become_leader()
    other.step(passed_on)
    assert other.transferee == ""


def test_sole_voter_in_joint_config_answers_read_after_learner_heartbeat():
    leader = elected("a", "a")
    leader.apply_change(MembershipChange((Change("learner", "b"),), "explicit"))
    leader.read("x")
    assert not leader.read_states
    leader.step(Message("heartbeat_resp", "b", "a", 1, context=1))
    assert [read.context for read in leader.read_states] == ["x"]


def test_removed_leader_accepts_own_ack_but_does_not_count_it():
    leader = elected("a", "abc")
    leader.apply_change(MembershipChange((Change("remove", "a"),)))
    assert leader.role == "leader"
    assert leader.step(Message("append_resp", "a", "a", 1, 1))
    assert not leader.step(Message("append_resp", "x", "a", 1, 1))
    assert leader.log.committed == 0


def test_read_acknowledgment_also_confirms_earlier_reads():
    leader = elected("a", "abcde")
    leader.step(Message("append_resp", "b", "a", 1, 1))
    leader.step(Message("append_resp", "c", "a", 1, 1))
    leader.read("x")
    leader.read("y")
    leader.step(Message("heartbeat_resp", "b", "a", 1, context=1))
    assert not leader.read_states
    leader.step(Message("heartbeat_resp", "c", "a", 1, context=2))
    assert [read.context for read in leader.read_states] == ["x"]


def test_leader_sends_snapshot_that_it_is_still_storing():
    member = Raft("a", "a", config=basic_config())
    member.step(Message("snapshot", "b", "a", 1, snapshot=Snapshot(5, 1, Membership.of("ab"))))
    member.become_candidate()
    member.become_leader()
    member.step(Message("append_resp", "b", "a", 2, 5, reject=True))
    assert [(message.kind, message.snapshot.index) for message in member.messages] == [("snapshot", 5)]


def test_manual_heartbeat_does_not_delay_the_next():
    leader = elected("a", "abc", heartbeat_ticks=2)
    leader.tick()
    leader.heartbeat()
    sent = len(leader.messages)
    leader.tick()
    assert len(leader.messages) == 2 * sent


@pytest.mark.parametrize("pre_vote", [False, True])
def test_candidate_rejects_reads_and_leadership_transfers(pre_vote):
    candidate = Raft("a", "abc", config=basic_config(pre_vote=pre_vote))
    candidate.campaign()
    assert candidate.role == ("pre_candidate" if pre_vote else "candidate")
    assert not candidate.read("context")
    assert not candidate.transfer_leadership("b")


@pytest.mark.parametrize(("validate_changes", "admitted"), [(True, [True, False]), (False, [True, True])])
def test_second_pending_change_is_admitted_only_without_validation(validate_changes, admitted):
    net = Network("abc", validate_changes=validate_changes)
    net.do("a", "campaign")
    net.deliver()
    leader = net.members["a"]
    for name in "de":
        leader.propose_change([Change("learner", name)])
    assert [isinstance(entry.data, MembershipChange) for entry in leader.ready().entries] == admitted
