"""Concurrent proposals share a disk flush, and a snapshot in the background does not stop the member."""

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from k8slab.application import ConsensusManager
from k8slab.domain.raft import MemoryLogStore, RaftConfig
from k8slab.domain.raft.errors import EntryTooLarge
from k8slab.infrastructure import SqliteLogStore
from tests.support.servers.processes import wait_until


class CountingStore(MemoryLogStore):
    def __init__(self):
        super().__init__()
        self.batches = []

    def save(self, ready):
        super().save(ready)
        self.batches += [len(ready.entries)] if ready.entries else []


class Pair:
    """A leader and a follower whose messages wait until `deliver` is called."""

    def __init__(self):
        self.mail, self.stores = [], {name: CountingStore() for name in "ab"}
        self.members = {
            name: ConsensusManager(name, peers="ab", send=self.mail.append, store=store)
            for name, store in self.stores.items()
        }
        self.leader = self.members["a"]
        self.leader.conduct_election()
        self.deliver()

    def deliver(self):
        while self.mail:
            message = self.mail.pop(0)
            self.members[message.target].receive(message)

    def propose_concurrently(self, pool, count):
        """Return once one entry is in flight and the others are queued behind it."""
        results = [pool.submit(self.leader.propose_and_wait, {"number": 0}, 1, 60)]
        wait_until(lambda: self.mail, "the first proposal")
        results += [pool.submit(self.leader.propose_and_wait, {"number": number}, 1, 60) for number in range(1, count)]
        wait_until(lambda: len(self.leader._proposals.queued) == count - 1, "the other proposals")
        return results

    def values(self, name):
        return sorted(entry["number"] for entry in self.members[name].get_raft_state().log)


@pytest.mark.long
def test_waiting_proposals_share_one_flush_and_return_only_after_the_commit():
    pair = Pair()
    with ThreadPoolExecutor(8) as pool:
        results = pair.propose_concurrently(pool, 8)
        assert not any(result.done() for result in results)
        wait_until(lambda: pair.deliver() or all(result.done() for result in results), "the commits")
    assert all(result.result() for result in results)
    assert pair.stores["a"].batches == pair.stores["b"].batches == [1, 7]
    assert pair.values("b") == list(range(8))


def test_waiting_proposals_fail_when_the_term_ends():
    pair = Pair()
    with ThreadPoolExecutor(4) as pool:
        results = pair.propose_concurrently(pool, 4)
        pair.mail.clear()
        pair.members["b"].conduct_election()
        pair.deliver()
    assert not any(result.result() for result in results)
    assert pair.values("a") == [0]


def test_proposal_that_times_out_in_the_queue_is_still_appended():
    pair = Pair()
    with ThreadPoolExecutor(1) as pool:
        (first,) = pair.propose_concurrently(pool, 1)
        assert not pair.leader.propose_and_wait({"number": 1}, 1, 0)
        pair.deliver()
    assert first.result()
    assert pair.values("b") == [0, 1]


def test_entry_that_is_too_large_fails_before_it_joins_a_batch():
    manager = ConsensusManager("a", config=RaftConfig(max_entry_bytes=10, payload_bytes=lambda data: len(str(data))))
    manager.start_consensus_protocol()
    with pytest.raises(EntryTooLarge):
        manager.propose_and_wait({"text": "x" * 100}, 1, 1)
    assert manager.propose_and_wait({"a": 1}, 1, 1)


def test_member_commits_while_a_snapshot_is_encoded(tmp_path):
    proceed, applied, restored = threading.Event(), [], []

    class SlowStore(SqliteLogStore):
        def stage_snapshot(self, snapshot):
            assert proceed.wait(60)
            return super().stage_snapshot(snapshot)

    with SlowStore(tmp_path / "a.db") as store:
        manager = ConsensusManager("a", store=store, apply=applied.append, snapshot_every=4)
        manager.start_consensus_protocol()
        for number in range(10):
            assert manager.propose_and_wait({"number": number}, 1, 1)
            assert manager.compact(applied.copy, background=True) == (number == 3)
        assert store.load()[1].snapshot is None
        proceed.set()
        manager.stop()
    with SqliteLogStore(tmp_path / "a.db") as store:
        assert (store.load()[1].snapshot.index, store.load()[1].base_index) == (4, 2)
        ConsensusManager("a", store=store, apply=restored.append, restore=restored.extend).start_consensus_protocol()
    assert restored == applied
