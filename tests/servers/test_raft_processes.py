"""Three orchestrator processes lose nothing that they acknowledged when they are killed during writes."""

import itertools
from collections import Counter

import numpy as np
import pytest

from k8slab.infrastructure import SqliteLogStore
from tests.support.orchestrator.orchestrators import NAMES
from tests.support.raft.raft_processes import SECRET, ProcessCluster
from tests.support.servers.processes import wait_until

pytestmark = pytest.mark.servers
PODS_PER_BATCH = 20


class Client:
    """Schedules batches of pods on the leader, and remembers each binding that was acknowledged."""

    def __init__(self, cluster):
        self.cluster, self.acknowledged, self._batches = cluster, {}, itertools.count()

    def schedule(self, count, kill=(), after=0):
        """Kill members once `after` pods are acknowledged, while the leader continues with the next."""

        def batch():
            done = 0
            for name, node in self.cluster.ask(self.cluster.leader(), "schedule", f"p{next(self._batches)}", count):
                self.acknowledged[name] = node
                done += 1
                if done == after:
                    self.acknowledged.update(self.cluster.kill(*kill))
            return done >= max(after, 1)

        wait_until(batch, "acknowledged writes")

    def agreed_state(self):
        """Return the state that all members reach, after one more write has committed all earlier entries."""
        self.schedule(1)

        def agree():
            first, *others = [list(self.cluster.ask(name, "state")) for name in self.cluster.processes]
            return first[0] if all(other == first for other in others) else None

        return wait_until(agree, "equal states")

    def check(self):
        state = self.agreed_state()
        assert self.acknowledged.items() <= state["pods"].items()
        for node, (cpu_used, listed) in state["nodes"].items():
            assert listed == sorted(name for name, bound_to in state["pods"].items() if bound_to == node)
            assert cpu_used == pytest.approx(0.01 * len(listed))


def test_concurrent_acknowledged_entries_survive_kill_of_all_members(tmp_path):
    with ProcessCluster(tmp_path, extra_tick_s=0.1) as cluster:
        acknowledged = []
        for value in cluster.ask(cluster.leader(), "append", 16):
            acknowledged.append(value)
            if len(acknowledged) == 500:
                acknowledged += cluster.kill(*NAMES)
    copies = Counter()
    for name in NAMES:
        with SqliteLogStore(tmp_path / f"{name}.db") as store:
            copies.update(entry.data.get("value") for entry in store.load()[1].entries if entry.data)
    assert len(set(acknowledged)) >= 500
    assert min(copies[value] for value in acknowledged) >= 2


def test_acknowledged_writes_survive_kill_of_each_member_and_of_all(tmp_path):
    rng = np.random.default_rng(29)
    with ProcessCluster(tmp_path, snapshot_every=16, extra_tick_s=0.1) as cluster:
        client = Client(cluster)
        for victims in [*([name] for name in NAMES), NAMES]:
            client.schedule(PODS_PER_BATCH, kill=victims, after=rng.integers(1, PODS_PER_BATCH // 2))
            if cluster.processes:
                # Enough for a compaction, so that the victim catches up from a snapshot.
                client.schedule(PODS_PER_BATCH + 5)
                client.check()
            cluster.start(*victims)
            client.check()
    assert len(client.acknowledged) > 10
    for path in tmp_path.iterdir():
        assert SECRET.encode() not in path.read_bytes()
    for name in NAMES:
        assert "Traceback" not in (tmp_path / f"{name}.log").read_text()
