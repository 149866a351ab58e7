"""The operations through which a custom controller changes a cluster."""

from __future__ import annotations

import math
from typing import Final

import numpy as np

from k8slab.application.custom_controllers.context import Call
from k8slab.application.disruption.evictor import OPERATOR, is_cordoned
from k8slab.application.health.node_changes import checked_taint, remove_taint
from k8slab.domain.ports.state import is_terminating
from k8slab.domain.taints import taint_text
from k8slab.errors import InputError, UnknownName
from k8slab.limits import REPLICAS
from k8slab.units import counted, duration_ns, format_duration, is_permanent
from k8slab.validation import check_integer

_FAULT_EFFECTS: Final = ("down", "partition", "not_ready", "silent")


class ClusterActions:
    """The operations of a controller, valid during one call of `Controller.reconcile`.

    An action is recorded in the `events` table under the controller's name. One that changes nothing, such as cordoning
    a cordoned node, is not recorded. An invalid one raises and has no effect.

    Parameters
    ----------
    call : Call
        The current call. Instances are created by k8slab.
    """

    def __init__(self, call: Call) -> None:
        self._call = call

    def scale(self, workload: str, replicas: int) -> None:
        """Set the desired replicas of a Deployment or StatefulSet, or the parallelism of a Job.

        Pods are created or deleted after `reconcile` returns. As in Kubernetes, disruption budgets do not limit this.

        Parameters
        ----------
        workload : str
            The name of the workload.
        replicas : int
            The number of pods, 0 or more.

        Raises
        ------
        InputError
            If the workload does not exist or is a DaemonSet, or if `replicas` is invalid.
        """
        call, parts = self._call, self._call.parts()
        owner = parts.owner(workload)
        replicas = check_integer(replicas, f"scale({workload!r}): replicas", 0)
        REPLICAS.check(replicas, f"scale({workload!r})")
        if parts.workloads.spec(owner).kind == "DaemonSet":
            raise InputError(f"cannot scale {workload!r}: a DaemonSet runs one pod per node")
        previous = parts.workloads.replicas(owner)
        if replicas == previous:
            return
        parts.workloads.scale(owner, replicas)
        if parts.on_scale is not None:
            parts.on_scale(owner, replicas)
        if call.on_scale is not None:
            call.on_scale(owner)
        parts.sink.emit(
            "scaling",
            time_ns=call.now_ns,
            autoscaler=call.controller,
            workload=workload,
            replicas=previous,
            desired=replicas,
            proposed=replicas,
            metric="",
            utilization_percent=math.nan,
            able="SucceededRescale",
            active="",
            limited="",
        )
        self._emit("Scale", f"{workload} from {previous} to {counted(replicas, 'replica')}")

    def evict(self, pod: str, reason: str = "") -> bool:
        """Request the eviction of a pod, subject to disruption budgets.

        The pod terminates after its grace period. A workload replaces its pod, and any other pod becomes pending.

        Parameters
        ----------
        pod : str
            The name of the pod.
        reason : str, optional
            The reason to record. The default is the controller's name.

        Returns
        -------
        bool
            True if the pod is evicted or was already terminating. False if a budget forbids it; it is not retried.

        Raises
        ------
        InputError
            If the pod does not exist or is not bound to a node.
        """
        parts = self._call.parts()
        row = parts.pod_row(pod)
        node_row = int(parts.state.pod_node[row])
        if node_row < 0:
            raise InputError(f"cannot evict pod {pod!r}: it is not bound to a node. Check its .node first.")
        if is_terminating(parts.state, row):
            return True
        rows = np.array([row], dtype=np.int64)
        admitted = bool(parts.evictor.evict(rows, self._reason(reason), self._call.now_ns)[0])
        self._emit("Evict" if admitted else "EvictionRejected", reason, row, node_row)
        return admitted

    def cordon(self, node: str) -> None:
        """Mark a node unschedulable. Its pods keep running.

        Parameters
        ----------
        node : str
            The name of the node.

        Raises
        ------
        UnknownName
            If the node does not exist.
        """
        parts = self._call.parts()
        row = parts.node_row(node)
        was_cordoned = is_cordoned(parts.state, row)
        if self._call.controller not in parts.evictor.cordon_of(row).owners:
            parts.evictor.cordon(row, self._call.now_ns, self._call.controller)
        if not was_cordoned:
            self._emit("Cordon", "", node_row=row)

    def uncordon(self, node: str, force: bool = False) -> None:
        """Undo this controller's `cordon` and `remove_node`.

        The node stays unschedulable while another controller, a `Drain` or the input keeps it cordoned. That is
        recorded as an UncordonRejected event. An uncordon by hand, between the steps of a run, is always forced.

        Parameters
        ----------
        node : str
            The name of the node.
        force : bool, default False
            Whether to undo the cordons and drains of all others too, as ``kubectl uncordon`` does.

        Raises
        ------
        UnknownName
            If the node does not exist.
        """
        parts = self._call.parts()
        row = parts.node_row(node)
        if not (is_cordoned(parts.state, row) or parts.nodes.is_removing(row)):
            return
        parts.nodes.uncordon(row, OPERATOR if force else self._call.controller, self._call.now_ns)
        if owners := parts.evictor.cordon_of(row).owners:
            self._emit("UncordonRejected", f"still cordoned by {', '.join(owners)}", node_row=row)
        else:
            self._emit("Uncordon", "", node_row=row)

    def add_node(self, group: str, count: int = 1, reason: str = "") -> int:
        """Launch nodes in a node group.

        In a simulation, they are billed from now and join after their boot time. In an orchestrator, they join at once.

        Parameters
        ----------
        group : str
            The name of a group in the `node_groups` of a controller, or of the simulation's `ClusterAutoscaler`.
        count : int, default 1
            The number of nodes, 0 or more.
        reason : str, optional
            The reason to record. The default is the controller's name.

        Returns
        -------
        int
            The number of accepted launches. It can be below `count` if the instance type has a `launch_failure`.

        Raises
        ------
        InputError
            If the group does not exist, or its `max_size` or the `limit` of its instance type would be exceeded.
        """
        call = self._call
        count = check_integer(count, f"add_node({group!r}): count", 0)
        accepted = call.parts().nodes.add(group, count, call.controller, self._reason(reason), call.now_ns)
        if count:
            self._emit("AddNode", f"{accepted} of {counted(count, 'node')} launched in {group}")
        return accepted

    def remove_node(self, node: str, reason: str = "") -> None:
        """Cordon a node, evict its pods as the disruption budgets allow, and then remove it.

        Rejected evictions are retried until they succeed or `uncordon` cancels the removal.

        Parameters
        ----------
        node : str
            The name of the node, which need not belong to a group.
        reason : str, optional
            The reason to record. The default is the controller's name.

        Raises
        ------
        InputError
            If the node does not exist, or its group would fall below `min_size`.
        """
        call, parts = self._call, self._call.parts()
        row = parts.node_row(node)
        if not parts.nodes.is_removing(row):
            parts.nodes.remove(row, call.controller, self._reason(reason), call.now_ns)
            self._emit("RemoveNode", reason, node_row=row)

    def delete_node(self, node: str, reason: str = "") -> None:
        """Delete a Node object without a drain, as `kubectl delete node` does.

        Its pods stay as they are for 40 to 60 s, until the pod garbage collector deletes them. Disruption budgets and
        the `min_size` of its group do not limit this.

        Parameters
        ----------
        node : str
            The name of the node.
        reason : str, optional
            The reason to record. The default is the controller's name.

        Raises
        ------
        UnknownName
            If the node does not exist.
        """
        call = self._call
        parts = call.parts()
        row = parts.node_row(node)
        parts.nodes.delete(row, call.now_ns, call.controller, self._reason(reason))
        self._emit("DeleteNode", reason, node_row=row)

    def fail_node(self, node: str, duration: str | float | None = None, effect: str = "down") -> None:
        """Give a node a fault that starts now. This needs a simulation with `health` or `faults`.

        Parameters
        ----------
        node : str
            The name of the node.
        duration : str or float, optional
            How long the fault lasts, as text such as "10m" or in seconds. By default, the node fails for good.
        effect : {"down", "partition", "not_ready", "silent"}, default "down"
            What happens to the node; see `ListedFailures`.

        Raises
        ------
        InputError
            If an argument is invalid, or this is not such a simulation.
        """
        parts = self._call.parts()
        row = parts.node_row(node)
        if effect not in _FAULT_EFFECTS:
            raise UnknownName("effect", effect, _FAULT_EFFECTS)
        span_ns = None
        if duration is not None and not is_permanent(duration):
            span_ns = duration_ns(duration, f"fail_node({node!r}): duration", least_ns=1)
        if parts.fail_node is None:
            raise InputError(f"cannot fail node {node!r}: only the nodes of a simulation can be given faults")
        parts.fail_node(node, effect, span_ns, self._call.controller)
        length = "good" if span_ns is None else format_duration(span_ns)
        self._emit("FailNode", f"{effect} for {length}", node_row=row)

    def taint(self, node: str, taint: str) -> None:
        """Give a node a taint, in place of any with the same key and effect.

        NoExecute evicts the pods that do not tolerate it, regardless of disruption budgets. In an orchestrator, that
        needs ``heal_as_kubernetes()``.

        Parameters
        ----------
        node : str
            The name of the node.
        taint : str
            KEY[=VALUE]:EFFECT, such as "maintenance=true:NoExecute".

        Raises
        ------
        InputError
            If the node does not exist, or the taint is invalid.
        """
        parts = self._call.parts()
        row = parts.node_row(node)
        checked = checked_taint(taint, f"taint({node!r})")
        if parts.nodes.taint(row, checked, self._call.now_ns):
            self._emit("Taint", taint_text(checked), node_row=row)

    def untaint(self, node: str, taint: str) -> None:
        """Remove a taint from a node, and cancel the evictions that it would cause.

        Parameters
        ----------
        node : str
            The name of the node.
        taint : str
            KEY:EFFECT. A value is ignored, as by `kubectl taint`.

        Raises
        ------
        InputError
            If the node does not exist, or the taint is invalid.
        """
        parts = self._call.parts()
        row = parts.node_row(node)
        checked = checked_taint(taint, f"untaint({node!r})")
        if remove_taint(parts.state, row, checked):
            self._emit("Untaint", taint_text(checked), node_row=row)

    def record(self, event: str, detail: str = "") -> None:
        """Add a row to the `events` table, without changing the cluster.

        Parameters
        ----------
        event : str
            A short reason, such as "ForecastUnavailable".
        detail : str, optional
            A message.
        """
        self._emit(str(event), detail)

    def _reason(self, reason: str) -> str:
        return str(reason) or self._call.controller

    def _emit(self, event: str, detail: str, pod_row: int = -1, node_row: int = -1) -> None:
        call = self._call
        call.parts().sink.emit(
            "events",
            time_ns=call.now_ns,
            controller=call.controller,
            event=event,
            pod_row=pod_row,
            node_row=node_row,
            detail=str(detail),
        )
        call.action_count += 1
