"""An orchestrator with Raft peers, whose log determines the state."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from typing import Any, Final

from k8slab.application.raft.commands import CommandLog, LeaderPart
from k8slab.application.raft.consensus_manager import ELECTION_TICKS, ConsensusManager
from k8slab.application.storage.deployments import Deployments, autoscalers
from k8slab.application.storage.healing import StoredHealing
from k8slab.domain.health.detectors import FailureDetector
from k8slab.domain.health.probe_times import Probes
from k8slab.domain.models import NodeState
from k8slab.domain.raft import Envelope, Message, NetworkPort, RaftConfig
from k8slab.domain.raft.errors import ForeignMessage, NotLeader
from k8slab.domain.replicas import keep_in_snapshots
from k8slab.errors import InputError
from k8slab.infrastructure.replicated import ReplicatedNodes, ReplicatedPods, ReplicatedState
from k8slab.orchestrator.base import Coordinator
from k8slab.orchestrator.nodes import fill, take_over_nodes
from k8slab.orchestrator.services import Services
lazy from k8slab.orchestrator.build import Options

# Releases up to 0.6.0 skip the commands that they do not know, so they must not share a cluster with later ones. They
# use the name "k8slab", and a member rejects the messages of another cluster on every kind of network.
_CLUSTER: Final = "k8slab 0.7 or later"


class _Member(ConsensusManager):
    """A member that explains why it refuses a peer of an earlier release."""

    def receive(self, message: Message | Envelope) -> None:
        if isinstance(message, Envelope) and message.cluster == "k8slab":
            self._refusal = (
                f"member {message.message.source!r} runs k8slab 0.6.0 or earlier, which cannot share a cluster with "
                "this release. Upgrade all members, and keep their logs"
            )
            raise ForeignMessage(self._refusal)
        super().receive(message)


class ReplicatedCoordinator(Coordinator):
    """The leader commits each change as a command, and all members apply it."""

    has_peers = True
    # The role and term in which this member last took over.
    _led_as: object = None

    def __init__(self, options: Options, peers: Sequence[str], network: NetworkPort | None) -> None:
        if network is None:
            raise InputError(
                f"member {options.node_id!r} has peers ({', '.join(peers)}) but no network: pass LocalNetwork()"
            )
        commands = self.commands = CommandLog(options.clock, options.schema.names[3:])
        config = RaftConfig(election_ticks=ELECTION_TICKS, forward_proposals=False, step_down_on_removal=False)
        self._raft = _Member(
            options.node_id,
            peers=peers,
            store=options.store,
            apply=commands.committed,
            restore=commands.restored,
            clock=options.clock,
            cluster=_CLUSTER,
            config=config,
            snapshot_every=options.snapshot_every,
        )
        state = ReplicatedState(commands, options.schema)
        pods, nodes = ReplicatedPods(state, commands), ReplicatedNodes(state, commands)
        services = Services(options, pods, nodes, self._raft, commands)
        super().__init__(services)
        *scaling, histories = autoscalers(services.live)
        keep_in_snapshots(commands, Deployments(services.live.workloads), *scaling, *services.added_nodes.parts)
        self._leader_parts = [LeaderPart(histories, commands)]
        self._healing = StoredHealing(state, services.live, services.replace_healing)
        self._healing.join(commands)
        services.healer.join(commands)
        services.autoscaler.join(commands)
        commands.register("heal_as_kubernetes", self._apply_healing)
        commands.register("cluster.fill", partial(fill, services))
        commands.register("nodes.add", services.added_nodes.add)
        commands.register("nodes.apply", services.added_nodes.add)  # Stored logs have both names.
        commands.register("nodes.remove", services.remove_node)
        commands.has_remote_peers = bool(getattr(network, "delivers_in_background", False))
        # Without threads, delivery is synchronous, so waiting for a missing reply cannot help.
        wait_s = options.interval_s if options.background or commands.has_remote_peers else 0.0
        commands.connect(self._raft, state.lock, self._take_over, wait_s)
        self._raft.join(network)
        if options.background:
            self._raft.start_consensus_protocol()

    @contextmanager
    def acting(self) -> Iterator[None]:
        with self.commands.acting():
            yield
            for part in self._leader_parts:
                part.publish()

    @contextmanager
    def reading(self) -> Iterator[None]:
        with self.commands.reading():
            self.commands.catch_up()
            yield

    def unconfirmed(self) -> AbstractContextManager[None]:
        return self.commands.unconfirmed()

    def tracks_quotas(self) -> bool:
        return self._led_as == self._raft.standing

    def heal(self, detector: FailureDetector, probes: Mapping[str, Probes], move_after: int | None) -> None:
        self.commands.decide("heal_as_kubernetes", detector, probes, move_after)

    def _apply_healing(self, detector: FailureDetector, probes: Mapping[str, Probes], move_after: int | None) -> None:
        self.services.enable_healing(detector, probes, move_after)
        self._healing.record(detector, probes, move_after)
        self.services.hand_over_failures()

    def append_log_entry(self, entry: dict[str, Any]) -> bool:
        if self.commands.has_remote_peers:
            return self.commands.commit_entry(entry)
        try:
            # This call does not wait for the commit, so a replaced leader would accept an entry that is then lost.
            with self.commands.reading():
                return super().append_log_entry(entry)
        except NotLeader:
            return False

    def step(self) -> None:
        if not self.loop.running:
            self._raft.tick_if_due()
        super().step()

    def _follow(self) -> float:
        with self.unconfirmed():
            return super()._follow()

    def _take_over(self) -> None:
        """Resume after becoming the leader. Only the previous leader's committed decisions are known."""
        services = self.services
        for part in self._leader_parts:
            part.revert()
        failed = [node for node in services.nodes.list_nodes() if node.state is NodeState.NOT_READY]
        take_over_nodes(services)
        services.live.take_over()
        self._led_as = self._raft.standing
        services.live.end_revived_pods()
        if services.custom is not None:
            services.custom.take_over()
        services.autoscaler.hold()
        for node in failed:
            # The previous leader may have detected the failure without evacuating the node.
            self.commands.decide("healer.node_failed", node)
