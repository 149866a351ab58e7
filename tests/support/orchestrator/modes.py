"""The four ways of keeping a cluster that `model` compares, each with its restarts and outages."""

import sqlite3
from contextlib import closing, suppress
from copy import deepcopy
from dataclasses import replace

from k8slab import AutoScalingConfig, Cluster, KubernetesOrchestrator, NodeState
from k8slab.domain.cluster.silent_nodes import RETURNS_AS
from k8slab.domain.ports.object_store import StoreError
from k8slab.infrastructure import LocalNetwork, ReportedHealth, SqliteLogStore, SqlStorage, VirtualClock
from k8slab.simulation import Namespace, Quota

NODES = ["n0", "n1", "n2", "n3"]
STEP_S = 5
HEARTBEAT_S = 20
QUOTA = {"requests.cpu": 12, "limits.cpu": 100, "count/pods": 14}
NAMESPACES = ["default", "team"]


class Violation(AssertionError):
    """Its arguments are the broken rule, and what was seen."""


def require(holds, rule, *seen):
    if not holds:
        raise Violation(rule, *seen)


class DictRepository:
    def __init__(self):
        self.items = {}
        self.is_writable = self.is_reachable = True

    def connect(self):
        if not self.is_reachable:
            raise ConnectionError("no route to the database")

    def put(self, name, item):
        self.connect()
        if not self.is_writable:
            raise StoreError("the disk is full")
        self.items[name] = deepcopy(item)


class DictPods(DictRepository):
    def save_pod(self, pod):
        self.put(pod.pod_id, pod)

    def get_pod(self, pod_id):
        self.connect()
        return deepcopy(self.items.get(pod_id))

    def list_pods(self, namespace=None):
        self.connect()
        return [deepcopy(pod) for pod in self.items.values() if namespace in (None, pod.namespace)]

    def delete_pod(self, pod_id):
        return self.items.pop(pod_id, None) is not None

    def update_pod_phase(self, pod_id, phase):
        if pod_id in self.items:
            self.put(pod_id, replace(self.items[pod_id], phase=phase))


class DictNodes(DictRepository):
    def save_node(self, node):
        self.put(node.node_id, node)

    def get_node(self, node_id):
        self.connect()
        return deepcopy(self.items.get(node_id))

    def list_nodes(self):
        self.connect()
        return deepcopy(list(self.items.values()))

    def update_node_resources(self, node_id, cpu_used, memory_used):
        if node_id in self.items:
            self.items[node_id].cpu_used, self.items[node_id].memory_used = cpu_used, memory_used


class Memory:
    """The default. It never restarts, so it shows what the others must hold after their restarts."""

    def __init__(self, profile, folder):
        self.profile, self.folder = profile, folder
        self.clock, self.health = VirtualClock(), ReportedHealth()
        self.members = {}
        # The nodes that report their own heartbeats, and those that are down.
        self.reporting, self.silent = set(), set()
        self.start()

    def open(self, name="a", **arguments):
        columns = {"node": NODES, "cpu": [4, 6, 8, 8], "memory": "16Gi"} | ({"gpu": 2} if self.profile.gpus else {})
        shared = {"cluster": Cluster.from_frame(columns), "clock": self.clock, "health": self.health}
        if self.profile.quotas:
            shared["namespaces"] = [Namespace(name=one, quotas=[Quota(name="all", hard=QUOTA)]) for one in NAMESPACES]
        self.members[name] = KubernetesOrchestrator(name, policy=self.profile.policy, **shared, **arguments)

    @property
    def leader(self):
        return next(member for member in self.members.values() if member.is_leader)

    def wait(self, seconds):
        for _ in range(seconds // STEP_S):
            self.advance()
            for member in self.members.values():
                member.step()
            if self.reporting:
                require(self.failed_nodes() <= self.silent, "a healthy node never fails", self.failed_nodes())

    def advance(self):
        self.clock.advance(STEP_S)
        if self.clock.now() // 10**9 % HEARTBEAT_S == 0:
            for name in self.reporting - self.silent:
                self.health.report_heartbeat(name)

    def failed_nodes(self):
        nodes = self.leader.nodes.list_nodes()
        return {node.node_id for node in nodes if RETURNS_AS in node.labels or node.state is NodeState.UNKNOWN}

    def revive(self, name):
        self.silent.discard(name)
        (self.health.report_heartbeat if name in self.reporting else self.health.start_heartbeats)(name)

    def fail_commits(self, seconds):
        """Go on stepping while nothing can be stored."""
        self.set_writable(False)
        for _ in range(seconds // STEP_S):
            self.advance()
            for member in self.members.values():
                with suppress(StoreError):
                    member.step()
        self.set_writable(True)

    def set_writable(self, is_writable):
        pass

    def cut_off(self, seconds):
        """Go on stepping without a connection to the store or to the nodes, whose heartbeats are lost."""
        self.set_reachable(False)
        for _ in range(seconds // STEP_S):
            self.clock.advance(STEP_S)
            for member in self.members.values():
                with suppress(StoreError, ConnectionError):
                    member.step()
        self.set_reachable(True)

    def set_reachable(self, is_reachable):
        self.set_writable(is_reachable)

    def write_elsewhere(self):
        """Let another process write to the store, if that can be shared."""

    def start(self):
        self.open()

    def restart(self, down_s=0):
        pass

    def lose_leader(self):
        pass

    def close(self):
        for member in self.members.values():
            member.close()


class Durable(Memory):
    def restart(self, down_s=0):
        self.close()
        self.clock.advance(down_s)
        self.health = ReportedHealth()
        self.start()


class OwnRepositories(Durable):
    def __init__(self, profile, folder):
        self.repositories = {"pods": DictPods(), "nodes": DictNodes()}
        super().__init__(profile, folder)

    def start(self):
        self.open(**self.repositories)

    def set_writable(self, is_writable):
        for repository in self.repositories.values():
            repository.is_writable = is_writable

    def set_reachable(self, is_reachable):
        for repository in self.repositories.values():
            repository.is_reachable = is_reachable


class Sqlite(Durable):
    def start(self):
        self.open(storage=self.storage())

    def storage(self):
        return SqlStorage(f"sqlite:///{self.folder / 'cluster.db'}")

    def execute(self, statement):
        with closing(sqlite3.connect(self.folder / "cluster.db", isolation_level=None)) as database:
            database.execute(statement)

    def set_writable(self, is_writable):
        trigger = "CREATE TRIGGER no_room BEFORE UPDATE ON k8slab_cluster BEGIN SELECT RAISE(ABORT, 'full'); END"
        self.execute("DROP TRIGGER no_room" if is_writable else trigger)

    def set_reachable(self, is_reachable):
        old, new = ("hidden", "k8slab_cluster") if is_reachable else ("k8slab_cluster", "hidden")
        self.execute(f"ALTER TABLE {old} RENAME TO {new}")

    def write_elsewhere(self):
        """Store and remove a rule, so that the next transaction loads the rules."""
        with KubernetesOrchestrator(storage=self.storage(), clock=self.clock) as other:
            other.configure_autoscaling(AutoScalingConfig("elsewhere", "elsewhere", "default"))
            other.remove_autoscaling("elsewhere")


class Raft(Durable):
    def start(self):
        self.network, self.stores = LocalNetwork(), {}
        for name in "abc":
            self.join(name)
        self.elect()

    def set_writable(self, is_writable):
        if is_writable:
            self.network.heal()
            self.elect()
        else:
            for name in self.members:
                self.network.partition(name)

    def join(self, name):
        self.stores[name] = SqliteLogStore(self.folder / f"{name}.db")
        self.open(name, peers=list("abc"), network=self.network, store=self.stores[name], snapshot_every=40)

    def leave(self, name):
        self.members.pop(name).close()
        self.stores.pop(name).close()

    def elect(self):
        """Tick Raft while the clock stands still, so that all modes keep the same time."""
        for tick in range(300):
            for member in self.members.values():
                member.consensus.tick()
            if tick >= 25 and any(member.is_leader for member in self.members.values()):
                return
        raise Violation("a majority elects a leader")

    def lose_leader(self):
        name = next(name for name, member in self.members.items() if member.is_leader)
        self.leave(name)
        self.elect()
        self.network.leave(name)
        self.join(name)
        self.elect()

    def close(self):
        for name in list(self.members):
            self.leave(name)
