"""Worked cases of the rules that a healthy cluster with default settings does not reach."""

import pytest

from k8slab.domain.raft import Change, Entry, Membership, MembershipChange, Message, Raft, Snapshot
from k8slab.domain.raft.errors import MembershipError
from tests.support.raft.basic import basic_config


def sent(member, *received):
    """Deliver messages to a member, and return all messages that it has sent since the last call."""
    for message in received:
        member.step(message)
    messages = []
    while member.has_ready:
        ready = member.ready()
        messages += [*ready.messages, *ready.replies]
        member.advance(ready)
    return messages


def leader_of(voters="abc", **switches):
    """Return the leader a of term 1. All voters have its empty entry 1."""
    leader = Raft("a", voters, config=basic_config(**switches))
    leader.campaign()
    sent(leader)
    for kind in ("vote_resp", "append_resp"):
        sent(leader, *(Message(kind, source, "a", 1, 1) for source in voters[1:]))
    assert (leader.role, leader.log.committed) == ("leader", 1)
    return leader


def follower_of(**switches):
    """Return the follower b in term 3. Its entries have the terms 1, 3, 3 and 3, and the first is committed."""
    follower = Raft("b", "abc", config=basic_config(**switches))
    entries = tuple(Entry(index, term, "x") for index, term in enumerate([1, 3, 3, 3], 1))
    sent(follower, Message("append", "a", "b", 3, entries=entries, commit=1))
    return follower


@pytest.mark.parametrize(("fast", "index", "hint"), [(True, 4, 1), (False, 4, 3), (False, 9, 4)])
def test_rejected_append_says_where_to_try_next(fast, index, hint):
    (reply,) = sent(follower_of(fast_backtracking=fast), Message("append", "c", "b", 4, index, log_term=2))
    assert (reply.reject, reply.index, reply.hint) == (True, index, hint)


@pytest.mark.parametrize(
    ("index", "term", "voters", "committed", "last_index"),
    [
        pytest.param(1, 1, "abc", 1, 4, id="committed"),
        pytest.param(3, 3, "abc", 3, 4, id="in the log"),
        pytest.param(3, 2, "abc", 3, 3, id="conflicts"),
        pytest.param(9, 3, "ac", 1, 4, id="omits the member"),
    ],
)
def test_snapshot_replaces_the_log_only_if_needed(index, term, voters, committed, last_index):
    follower = follower_of()
    snapshot = Snapshot(index, term, Membership(frozenset(voters)))
    (reply,) = sent(follower, Message("snapshot", "c", "b", 4, snapshot=snapshot))
    assert (reply.index, follower.log.committed, follower.log.last_index) == (committed, committed, last_index)


@pytest.mark.parametrize(("answers", "expected"), [(True, [("vote_resp", 3, True)]), (False, [])])
def test_vote_of_an_older_term_is_rejected_or_ignored(answers, expected):
    replies = sent(follower_of(answer_older_terms=answers), Message("vote", "c", "b", 2))
    assert [(reply.kind, reply.term, reply.reject) for reply in replies] == expected


@pytest.mark.parametrize(("leases", "leader"), [(False, ""), (True, "a")])
def test_follower_forgets_its_leader_unless_reads_use_leases(leases, leader):
    follower = follower_of(lease_reads=leases, check_quorum=True)
    follower.check_quorum()
    follower.forget_leader()
    assert follower.leader == leader


@pytest.mark.parametrize(("voters", "leases", "answered"), [("a", False, [1]), ("abc", True, [1]), ("abc", False, [])])
def test_read_waits_for_heartbeats_unless_the_leader_is_alone_or_has_a_lease(voters, leases, answered):
    leader = leader_of(voters, lease_reads=leases, check_quorum=True)
    leader.read("read")
    assert [read.index for read in leader.read_states] == answered


def test_unreachable_member_gets_one_append_at_a_time():
    leader = leader_of()
    leader.report_unreachable("b")
    leader.propose("x")
    leader.propose("y")
    assert [(message.target, message.index) for message in sent(leader)] == [("b", 1), ("c", 1), ("c", 2)]


def test_proposals_beyond_the_uncommitted_limit_are_dropped_until_entries_are_applied():
    leader = leader_of(max_uncommitted_bytes=4)
    assert [leader.propose(data) for data in (b"12", b"34", b"5")] == [True, True, False]
    sent(leader)
    sent(leader, Message("append_resp", "b", "a", 1, 3))
    assert [leader.propose(data) for data in (b"12345", b"6")] == [True, False]


def test_transfer_waits_until_the_target_has_the_whole_log():
    leader = leader_of()
    leader.propose("x")
    leader.transfer_leadership("b")
    assert not leader.propose("y")
    assert {message.kind for message in sent(leader)} == {"append"}
    last = sent(leader, Message("append_resp", "b", "a", 1, 2))[-1]
    assert (last.kind, last.target) == ("timeout_now", "b")


def test_smaller_quorum_commits_the_waiting_entries():
    leader = leader_of("abcd")
    leader.propose("x")
    sent(leader, Message("append_resp", "b", "a", 1, 2))
    assert leader.log.committed == 1
    leader.apply_change(MembershipChange((Change("remove", "d"),)))
    assert [(message.target, message.commit) for message in sent(leader)] == [("b", 2), ("c", 2)]


@pytest.mark.parametrize("kind", ["voter", "learner"])
def test_learner_that_is_removed_and_added_in_one_change_starts_without_progress(kind):
    leader = leader_of()
    leader.apply_change(MembershipChange((Change("learner", "c"),)))
    assert leader.tracker.progress["c"].match == 1
    leader.apply_change(MembershipChange((Change("remove", "c"), Change(kind, "c"))))
    assert {name: progress.match for name, progress in leader.tracker.progress.items()} == {"a": 1, "b": 1, "c": 0}


def test_each_acknowledged_append_makes_room_for_one_more():
    leader = leader_of("ab", max_inflight_messages=2, max_message_bytes=1)
    for data in (b"2", b"3", b"4", b"5"):
        leader.propose(data)
    assert [entry.index for message in sent(leader) for entry in message.entries] == [2, 3]
    later = sent(leader, Message("append_resp", "b", "a", 1, 2))
    assert [entry.index for message in later for entry in message.entries] == [4]


def test_invalid_change_has_a_message_and_a_reason():
    with pytest.raises(MembershipError, match=r"^the change would remove the last voter$") as caught:
        Membership.of("a").after(MembershipChange((Change("remove", "a"),)))
    assert caught.value.reason == "no_voters"
