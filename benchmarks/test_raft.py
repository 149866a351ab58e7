"""Raft commits and elections per second, for the Python core and the compiled models."""

from collections import deque
from time import process_time
from typing import Any

import pytest

from benchmarks.figures import publish_growth
from benchmarks.measuring import report
from benchmarks.sizes import assert_full_size, check_answer, sized
from k8slab import raft
from k8slab.domain.raft import Raft, RaftConfig

# The in-process rates of etcd-raft (Go) on a comparable machine.
COMMITS, COMMITS_IN_BATCHES, ELECTIONS = 13_000, 26_000, 19_500


class Cluster:
    """Three members of the Python core, with instant message delivery."""

    def __init__(self) -> None:
        names = ["a", "b", "c"]
        self.members = {
            name: Raft(name, names, config=RaftConfig(pre_vote=False, check_quorum=False)) for name in names
        }
        self.messages: deque[Any] = deque()
        self.leader = self.members["a"]
        self.leader.campaign()
        self.settle()
        assert self.leader.role == "leader"

    def settle(self) -> None:
        changed = deque([self.leader])
        while changed or self.messages:
            while changed:
                member = changed.popleft()
                while member.has_ready:
                    ready = member.ready()
                    self.messages.extend(ready.messages)
                    self.messages.extend(ready.replies)
                    member.advance(ready)
            if self.messages:
                message = self.messages.popleft()
                member = self.members[message.target]
                member.step(message)
                changed.append(member)

    def commit(self, entries: int, batch: int) -> float:
        """Propose entries in batches, wait until all members apply each batch, and return commits per CPU second."""
        before, start = self.leader.log.applied, process_time()
        for first in range(0, entries, batch):
            self.leader.propose(*range(first, first + batch))
            self.settle()
        seconds = process_time() - start
        assert {member.log.applied for member in self.members.values()} == {before + entries}
        logs = [[entry.data for entry in member.log.entries[-entries:]] for member in self.members.values()]
        assert logs == [list(range(entries))] * 3
        return entries / seconds


def test_python_core_commit_rate() -> None:
    cluster = Cluster()
    one = max(cluster.commit(1000, 1) for _ in range(sized(5, 1)))
    batches = max(cluster.commit(6400, 64) for _ in range(sized(5, 1)))
    check_answer(cluster.leader.log.applied)
    report("The Python core, 3 members", f"{one:,.0f} single commits/s; {batches:,.0f}/s in batches of 64")
    assert_full_size(batches > COMMITS_IN_BATCHES)
    # A commit takes about ten steps in Python. The compiled model covers higher rates.
    assert_full_size(one > COMMITS / 6)


def test_compiled_model_commit_rate(benchmark: Any) -> None:
    setup = raft.ReplicationSetup(members=3, clients=1, delay=(1.0, 5.0))
    raft.run_replication(setup, writes=10)  # compiles
    done = benchmark.pedantic(raft.run_replication, (setup,), {"writes": 100_000}, rounds=5)
    speed = len(done.latency) / benchmark.stats.stats.min
    assert len(done.latency) == 100_000
    # The faster of two round trips, with one-way delays uniform from 1 to 5 ms, has a mean of 5.07 ms.
    assert done.mean == pytest.approx(5.07, abs=0.03)
    check_answer(done.mean)
    report("The compiled replication model, 3 members", f"{speed:,.0f} single commits/s")
    assert_full_size(speed > COMMITS)


def test_compiled_model_election_rate(benchmark: Any) -> None:
    raft.after_crash((150.0, 300.0), trials=1)  # compiles
    elections = benchmark.pedantic(raft.after_crash, ((150.0, 300.0),), {"trials": 10_000}, rounds=5)
    speed = 10_000 / benchmark.stats.stats.min
    start = process_time()
    ax = raft.distribution_plot({"150-300": elections}, {"150-300": raft.published_curve("16", "150-300")})
    ax.figure.savefig("/dev/null", format="png")
    drawn = process_time() - start
    print(f"\n5 servers: {speed:,.0f} elections/s; 10,000 simulated and plotted in {1e4 / speed + drawn:.2f} s")
    assert elections.quantile(0.5) == pytest.approx(171.3, rel=0.1)
    assert elections.term.min() >= 2
    check_answer(elections.quantile(0.5))
    report("The compiled election model, 5 members", f"{speed:,.0f} elections/s")
    assert_full_size(speed > ELECTIONS)
    assert_full_size(1e4 / speed + drawn < 5.0)


def test_fault_schedule_rate() -> None:
    schedules = sized(40, 4)
    start = process_time()
    soak = raft.soak_raft(schedules, workers=1, progress=False)
    speed = schedules / (process_time() - start)
    assert soak.ok
    check_answer(soak.events)
    report(f"Fault schedules of {soak.events / schedules:,.0f} events, all invariants checked", f"{speed:,.0f}/s")
    assert_full_size(speed > 5)


@pytest.mark.published
def test_lab_with_ten_times_the_requests() -> None:
    """All requests use one key, which is the hardest case for the check of linearizability."""

    def timed(count: int) -> tuple[float, int]:
        kinds = ("append", "get", "append", "put")
        times_ms = range(500, 500 + 10 * count, 10)
        requests = [raft.Request(f"{ms}ms", 1 + n % 5, kinds[n % 4], "x", n) for n, ms in enumerate(times_ms)]
        start = process_time()
        run = raft.RaftLab(members=3, seed=1).run(*requests, until=f"{times_ms.stop}ms")
        assert run.violation is None
        ordered = run.linearizable.explained
        return process_time() - start, ordered

    rounds = [(timed(sized(200, 5)), timed(sized(2000, 50))) for _ in range(sized(3, 1))]
    (small_s, _), (large_s, ordered) = map(min, zip(*rounds, strict=True))
    assert ordered >= sized(2000, 50)
    check_answer(ordered)
    publish_growth("Run and check 200 requests in `RaftLab`", small_s, large_s, limit=12)
