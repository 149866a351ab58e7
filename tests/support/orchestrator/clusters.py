"""One interface to a cluster in memory, on a database and on Raft, and manifests to apply to it."""

from contextlib import contextmanager

import pytest

from k8slab import KubernetesOrchestrator
from k8slab.infrastructure import LocalNetwork, SqlStorage, VirtualClock
from k8slab.infrastructure.raft import codec
from tests.support.orchestrator.orchestrators import Trio

MODES = ["memory", *(pytest.param(mode, marks=pytest.mark.long) for mode in ("sql", "raft"))]


class InMemory:
    def __init__(self, **options):
        self.clock, self.options = VirtualClock(), options
        self.leader = KubernetesOrchestrator(clock=self.clock, **options)

    def run(self, seconds):
        for _ in range(seconds // 5):
            self.clock.advance(5)
            self.leader.step()
        self.leader.pods.state.check()

    def fail_over(self):
        """Replace the leader with an orchestrator that knows only what was stored."""


class OnSql(InMemory):
    def __init__(self, storage, **options):
        super().__init__(storage=storage, **options)

    def fail_over(self):
        self.leader = KubernetesOrchestrator(clock=self.clock, **self.options)


class SerializingNetwork(LocalNetwork):
    round_trip = staticmethod(codec.round_trip)


class OnRaft:
    """Each member has a health source of its own, as in separate processes."""

    def __init__(self, **options):
        self.trio = Trio(SerializingNetwork(), snapshot_every=25, health=None, **options)

    @property
    def leader(self):
        return self.trio.leader()

    def run(self, seconds):
        self.trio.run(seconds)
        self.leader.pods.state.check()

    def fail_over(self):
        """Restart the followers from their logs, and then the leader."""
        leader = self.leader.consensus.member_id
        for name in sorted(self.trio.members, key=lambda name: name == leader):
            self.trio.kill(name)
            self.trio.start(name)
        next(member for name, member in self.trio.members.items() if name != leader).consensus.conduct_election()


@contextmanager
def opened(mode, folder, **options):
    """Yield a cluster in one of the `MODES`."""
    if mode == "sql":
        with SqlStorage(f"sqlite:///{folder}/lab.db") as storage:
            yield OnSql(storage, **options)
    else:
        yield (InMemory if mode == "memory" else OnRaft)(**options)


def deployment(name, cpu="250m", limits=None, pod=None, **spec):
    container = {"name": "main", "image": "nginx:1.27", "resources": {"requests": {"cpu": cpu}, "limits": limits or {}}}
    template = {"metadata": {"labels": {"app": name}}, "spec": {"containers": [container], **(pod or {})}}
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": name},
        "spec": {"selector": {"matchLabels": {"app": name}}, "template": template, **spec},
    }


def node(name, extended=None, **labels):
    allocatable = {"cpu": 8, "memory": "32Gi", "pods": 110, **(extended or {})}
    metadata = {"name": name, "labels": labels}
    return {"apiVersion": "v1", "kind": "Node", "metadata": metadata, "status": {"allocatable": allocatable}}
