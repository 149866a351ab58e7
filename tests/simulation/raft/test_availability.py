"""The lab counts a leader only while it has a majority."""

import pickle
from dataclasses import replace
from itertools import product

import pytest

from k8slab import raft
from k8slab.raft import LEADER, MS


@pytest.mark.parametrize(("pre_vote", "check_quorum"), list(product([False, True], repeat=2)))
def test_members_that_cannot_reach_each_other_are_unavailable(pre_vote, check_quorum):
    lab = raft.RaftLab(3, config=raft.RaftConfig(pre_vote=pre_vote, check_quorum=check_quorum))
    run = lab.run(raft.Partition("500ms", [["n1"], ["n2"], ["n3"]]), until="2s")
    elected_ms = run.elections()["elected_ns"][0] / MS
    assert run.metrics["availability_percent"] == pytest.approx(100 * (500 - elected_ms) / 2000)
    assert run.metrics["without_leader_max_ms"] == 1500
    assert "1,500 ms" in run.text


def test_isolating_the_leader_costs_the_time_until_the_next_election():
    run = raft.RaftLab(3).run(raft.Isolate("500ms", LEADER), until="2s")
    second = run.elections().iloc[1]
    assert run.outages().iloc[1].tolist() == [500 * MS, second["elected_ns"]]
    assert run.metrics["without_leader_max_ms"] == second["without_leader_ns"] / MS > 150


def test_isolating_a_follower_costs_nothing():
    leader = raft.RaftLab(3).run(until="500ms").elections()["leader"][0]
    run = raft.RaftLab(3).run(raft.Isolate("500ms", "n2" if leader == "n1" else "n1"), until="1s")
    assert (len(run.outages()), run.metrics["without_leader_max_ms"]) == (1, 0)


def test_leader_whose_followers_crashed_is_unusable():
    lab = raft.RaftLab(3, config=raft.RaftConfig(pre_vote=False, check_quorum=False))
    followers = sorted({"n1", "n2", "n3"} - {lab.run(until="500ms").elections()["leader"][0]})
    run = lab.run(raft.Crash("500ms", followers[0]), raft.Crash("700ms", followers[1]), until="1s")
    assert run.leadership()["leaders"].tolist() == [0, 1]
    assert run.metrics["without_leader_max_ms"] == 300


def test_removed_voters_are_not_needed_for_a_majority():
    lab = raft.RaftLab(3)
    followers = sorted({"n1", "n2", "n3"} - {lab.run(until="500ms").elections()["leader"][0]})
    removals = [
        raft.ChangeMembers(at, (raft.Change("remove", name),))
        for at, name in zip(("500ms", "600ms"), followers, strict=True)
    ]
    run = lab.run(*removals, *(raft.Crash("700ms", name) for name in followers), until="1s")
    assert run.metrics["without_leader_max_ms"] == 0


def test_availability_under_message_loss_is_that_of_the_compiled_model():
    lab = raft.RaftLab(
        3,
        seed=2,
        config=raft.RaftConfig(heartbeat="100ms", pre_vote=False, check_quorum=False),
        network=raft.NetworkModel(loss=0.4),
    )
    run = lab.run(until="3s")
    roles = run.roles().query("at_ns < 3e9")
    state, usable_ns = {}, 0
    for row, next_ns in zip(roles.itertuples(), [*roles["at_ns"][1:], 3e9], strict=True):
        state[row.member] = row
        terms = [member.term for member in state.values()]
        if any(member.role == "leader" and terms.count(member.term) >= 2 for member in state.values()):
            usable_ns += next_ns - row.at_ns
    assert run.metrics["leaders_elected"] > 1
    assert run.metrics["availability_percent"] == pytest.approx(100 * usable_ns / 3e9)


def test_run_that_was_pickled_without_links_and_voters_has_an_availability():
    run = raft.RaftLab(3).run(raft.Crash("500ms", LEADER), until="1s")
    earlier = replace(run, record=replace(run.record))
    del earlier.record.links, earlier.record.voters
    assert pickle.loads(pickle.dumps(earlier)).metrics["availability_percent"] == run.metrics["availability_percent"]


def test_writes_that_wait_behind_an_unanswered_one_are_unfinished():
    writes = [raft.Request(f"{1000 + 100 * i}ms", client=0, kind="put", key="x", value=i) for i in range(10)]
    crashed = raft.RaftLab(1, 0).run(*writes, raft.Crash("1350ms", raft.LEADER), until="3s").metrics
    assert (crashed["writes_unfinished"], crashed["outages_unfinished"]) == (6, 1)
    assert crashed["without_leader_max_ms"] == 1650
    healthy = raft.RaftLab(1, 0).run(*writes, until="3s").metrics
    assert (healthy["writes_unfinished"], healthy["outages_unfinished"]) == (0, 0)


def test_p99_write_latency_shows_the_writes_that_waited_for_an_election():
    writes = [raft.Request(f"{1000 + 20 * i}ms", client=i, kind="put", key="x", value=i) for i in range(20)]
    run = raft.RaftLab(3, 0).run(*writes, raft.Crash("1350ms", raft.LEADER), until="3s")
    *_, second, longest = sorted(run.commit_latency_ns() / 1e6)
    # The position of the p99 among 20 values is 0.99 * 19 = 18.81.
    assert run.metrics["write_latency_p99_ms"] == pytest.approx(second + 0.81 * (longest - second))
    assert run.metrics["write_latency_p99_ms"] > 100 > run.metrics["write_latency_median_ms"]


@pytest.mark.long
def test_slow_disk_that_commits_every_write_does_not_violate_liveness():
    lab = raft.RaftLab(3, 0, election_timeout="2s", heartbeat="100ms", disk=raft.DiskModel(sync=("300ms", "400ms")))
    assert lab.run(until="5s").violation is None
