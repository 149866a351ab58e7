"""Worked cases of joint consensus, in which the voters a, b and c become a, d and e."""

import pytest

from k8slab.domain.raft import Change, MembershipChange, Message, Raft
from tests.support.raft.basic import basic_config


def settle(member):
    while member.has_ready:
        ready = member.ready()
        for entry in ready.committed:
            if isinstance(entry.data, MembershipChange):
                member.apply_change(entry.data)
        member.advance(ready)


def respond(member, kind, sources):
    settle(member)
    index = member.log.last_index
    for source in sources:
        member.step(Message(kind, source, "a", member.term, index))
        settle(member)


def joint_leader(transition):
    """Entry 1 is the leader's empty entry, and entry 2 is the change. Both are applied."""
    leader = Raft("a", "abc", config=basic_config())
    leader.campaign()
    respond(leader, "vote_resp", "b")
    changes = [*(Change("voter", name) for name in "de"), *(Change("remove", name) for name in "bc")]
    leader.propose_change(changes, transition)
    respond(leader, "append_resp", "b")
    assert (leader.log.applied, halves(leader)) == (2, ("ade", "abc"))
    return leader


def halves(member):
    membership = member.tracker.membership
    return "".join(sorted(membership.voters)), "".join(sorted(membership.outgoing))


@pytest.mark.parametrize("transition", ["auto", "implicit"])
def test_idle_leader_leaves_the_joint_configuration_by_itself(transition):
    leader = joint_leader(transition)
    respond(leader, "append_resp", "bd")
    assert (leader.log.last_index, halves(leader)) == (3, ("ade", ""))


def test_explicit_transition_waits_for_an_empty_change_and_accepts_no_other():
    leader = joint_leader("explicit")
    leader.propose_change([Change("voter", "f")])
    respond(leader, "append_resp", "bd")
    assert halves(leader) == ("ade", "abc")
    leader.propose_change([])
    respond(leader, "append_resp", "bd")
    assert halves(leader) == ("ade", "")


@pytest.mark.parametrize(("sources", "suffices"), [("bc", False), ("de", False), ("ce", True)])
def test_commits_and_elections_need_a_majority_of_both_halves(sources, suffices):
    member = joint_leader("explicit")
    member.propose("x")
    respond(member, "append_resp", sources)
    assert member.log.committed == (3 if suffices else 2)
    member.become_follower(member.term, "")
    member.campaign()
    respond(member, "vote_resp", sources)
    assert member.role == ("leader" if suffices else "candidate")
