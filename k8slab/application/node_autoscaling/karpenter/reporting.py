"""Record Karpenter's scaling actions, disruption decisions and unschedulable pods.

In the recorded rows, -1 stands for no node or no command. An option is the index of a node group of the provider.
"""

from collections.abc import Sequence

import numpy as np

from k8slab.application.node_autoscaling.karpenter.candidates import Candidates
from k8slab.application.node_autoscaling.karpenter.disruption import DisruptionCommand
from k8slab.application.node_autoscaling.karpenter.pools import Offerings
from k8slab.application.node_autoscaling.karpenter.reasons import KeepReasons
from k8slab.application.node_autoscaling.karpenter.simulation import NodeClaim
from k8slab.application.node_autoscaling.node_provider import NodeProviderPort
from k8slab.domain.arrays import Ints
from k8slab.domain.metrics.run_tables import emit_event, emit_node_scaling
from k8slab.domain.node_autoscaling.karpenter.loops import LOOP_EVENT, LoopDetector
from k8slab.domain.ports import ClusterStatePort, EventSinkPort


class DecisionRecorder:
    """Writes to the event sink. A reason for a node or a pod is written again only when it changes."""

    def __init__(
        self,
        name: str,
        state: ClusterStatePort,
        sink: EventSinkPort,
        provider: NodeProviderPort,
        offerings: Offerings,
        reasons: KeepReasons,
    ) -> None:
        self._name = name
        self._state = state
        self._sink = sink
        self._provider = provider
        self._offerings = offerings
        self._reasons = reasons
        # By pod row: the reason in the pod's latest FailedScheduling event.
        self._reported: dict[int, str] = {}
        self._loops = LoopDetector()

    # -- scaling ----------------------------------------------------------------------------------

    def launched(self, option: int, pods: int, reason: str, now_ns: int) -> None:
        """Record that a node was requested."""
        self._emit_scaling("scale-up", option, pods, -1, reason, now_ns)

    def rejected(self, options: Sequence[int], now_ns: int) -> None:
        """Record that the cloud rejected these options."""
        for option in options:
            self._emit_scaling("scale-up-failed", option, 0, -1, "the cloud has no such instance now", now_ns)

    def timed_out(self, option: int, now_ns: int) -> None:
        """Record that a node did not join in time."""
        self._emit_scaling("scale-up-failed", option, 0, -1, "the node did not register in time", now_ns)

    def claim_failed(self, claim: NodeClaim, now_ns: int) -> None:
        """Record that none of a NodeClaim's options could be launched."""
        reason = f"no instance type fits: {int(claim.options.sum())} unavailable"
        self.unschedulable(claim.pods, reason, now_ns)

    def removed(self, node: int, reason: str, now_ns: int) -> None:
        """Record that a node was removed."""
        self._reasons.forget(node)
        self._emit_scaling("removed", int(self._provider.group_of()[node]), 0, node, reason, now_ns)

    def _emit_scaling(self, action: str, option: int, pods: int, node: int, reason: str, now_ns: int) -> None:
        group = self._provider.groups[option].name
        emit_node_scaling(self._sink, now_ns, self._name, action, group, reason, pods=pods, node=node)

    # -- disruptions --------------------------------------------------------------------------------

    def command(self, number: int, command: DisruptionCommand, decision: str, detail: str, now_ns: int) -> None:
        """Record that a command was executed, failed or became invalid."""
        types = "; ".join(map(self._offerings.format_types, command.replacements))
        nodes = command.nodes
        self._emit_disruption(
            number, command.method.value, command.reason, decision, nodes, command.savings, types, detail, now_ns
        )
        if decision in ("delete", "replace"):
            self._emit_scale_down(nodes, f"{command.reason}: {command.method}", now_ns)

    def forced(self, number: int, method: str, reason: str, nodes: Candidates, now_ns: int) -> None:
        """Record that nodes are removed without a command, as when they expire."""
        self._emit_disruption(number, method, reason, "delete", nodes, 0.0, "", "", now_ns)
        self._emit_scale_down(nodes, reason, now_ns)

    def kept(self, candidates: Candidates, now_ns: int) -> None:
        """Record the nodes whose reason for not being disrupted has changed."""
        rows, details = self._reasons.take_changed()
        if not len(rows):
            return
        prices = self._offerings.price[self._provider.group_of()[rows]]
        cost = np.full(self._state.node_count, np.nan)
        cost[candidates.rows] = candidates.cost
        self._sink.emit(
            "disruptions",
            time_ns=now_ns,
            autoscaler=self._name,
            command=-1,
            method="",
            reason="",
            decision="keep",
            node_row=rows,
            price_per_hour=prices,
            disruption_cost=cost[rows],
            savings_per_hour=0.0,
            replacement="",
            detail=details,
        )

    def _emit_scale_down(self, nodes: Candidates, reason: str, now_ns: int) -> None:
        groups = self._provider.group_of()
        for node, pods in zip(nodes.rows.tolist(), nodes.pod_counts.tolist(), strict=True):
            action = "scale-down" if pods else "scale-down-empty"
            self._emit_scaling(action, int(groups[node]), pods, node, reason, now_ns)

    def _emit_disruption(
        self,
        number: int,
        method: str,
        reason: str,
        decision: str,
        nodes: Candidates,
        savings: float,
        types: str,
        detail: str,
        now_ns: int,
    ) -> None:
        for row in nodes.rows.tolist():
            self._reasons.forget(row)
        self._sink.emit(
            "disruptions",
            time_ns=now_ns,
            autoscaler=self._name,
            command=number,
            method=method,
            reason=reason,
            decision=decision,
            node_row=nodes.rows,
            price_per_hour=nodes.price,
            disruption_cost=nodes.cost,
            savings_per_hour=savings,
            replacement=types,
            detail=detail,
        )

    # -- loops --------------------------------------------------------------------------------------

    def consolidating(self, pods: Ints, savings: float, now_ns: int) -> None:
        """Note that a consolidation starts to evict these pods."""
        self._loops.consolidated(self._workloads(pods), savings, now_ns)

    def interrupted(self, pods: Ints) -> None:
        """Note that these pods lose their spot node."""
        self._loops.interrupted(self._workloads(pods))

    def check_for_loop(self, option: int, pods: Ints, now_ns: int) -> None:
        """Record an event if a launch for these pods has once more undone a consolidation."""
        group = self._provider.groups[option]
        if self._loops.launched(self._workloads(pods), group.price_per_hour, now_ns):
            detail = f"a new node of {group.name} undoes a consolidation again"
            emit_event(self._sink, now_ns, self._name, LOOP_EVENT, detail, pod=int(pods[0]))

    def _workloads(self, pods: Ints) -> set[int]:
        """Return the owners of these pods. A pod without an owner is its own workload, with a negative number."""
        owners = self._state.pod_owner[pods].tolist()
        return {owner if owner >= 0 else -1 - pod for pod, owner in zip(pods.tolist(), owners, strict=True)}

    # -- pods ---------------------------------------------------------------------------------------

    def unschedulable(self, pods: Ints, reason: str, now_ns: int) -> None:
        """Record that no node could be launched for these pods."""
        new = [row for row in pods.tolist() if self._reported.get(row) != reason]
        if new:
            self._reported.update(dict.fromkeys(new, reason))
            emit_event(self._sink, now_ns, self._name, "FailedScheduling", reason, pod=np.array(new, dtype=np.int64))
