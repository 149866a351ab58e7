"""Sources of pod and node health: explicit reports, or a random fault model."""

import math
import threading
from collections.abc import Collection, Iterable, Sequence
from typing import Final

import numpy as np

from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.cluster.silent_nodes import RETURNS_AS
from k8slab.domain.instants import SECOND_NS, to_ns
from k8slab.domain.models import Node, NodeState, Pod
from k8slab.domain.ports import TimePort
from k8slab.errors import InputError
from k8slab.infrastructure.column_reads import ids_of

# Long enough for a member to become the leader and act on earlier reports.
REPORT_TTL_NS: Final = 60 * SECOND_NS
_HEARTBEAT_TTL_NS: Final = 30 * SECOND_NS


class ReportedHealth:
    """A health source that is driven by reported pod failures and node heartbeats.

    Parameters
    ----------
    beating : iterable of str, optional
        The IDs of nodes that send heartbeats automatically while this process runs.
    clock : TimePort, optional
        Pass a clock for a Raft member, which receives reports but does not collect them as a follower. A failure report
        then expires after one minute, or when the pod restarts. Without a clock, it is kept until collected.
    """

    def __init__(self, beating: Iterable[str] = (), clock: TimePort | None = None) -> None:
        self._lock = threading.Lock()
        self._beating = set(beating)
        self._heard: dict[str, int] = {}
        self._clock = clock
        self._failed: dict[str, int] = {}
        # Collected reports that no step has committed. If members share this source, the next leader repeats them.
        self.uncommitted_failures: dict[str, object] = {}

    def report_failure(self, pod_id: str) -> None:
        """Report that a running pod has failed.

        Parameters
        ----------
        pod_id : str
            The ID of the pod.
        """
        with self._lock:
            self._failed.pop(pod_id, None)
            self._failed[pod_id] = now_ns = NEVER if self._clock is None else self._clock.now()
            # A Raft follower never collects its reports, so expired ones are dropped here.
            while now_ns - self._failed[oldest := next(iter(self._failed))] > REPORT_TTL_NS:
                del self._failed[oldest]

    def report_heartbeat(self, node_id: str) -> None:
        """Report one heartbeat from a node.

        Parameters
        ----------
        node_id : str
            The ID of the node.
        """
        with self._lock:
            self._heard[node_id] = NEVER if self._clock is None else self._clock.now()

    def start_heartbeats(self, node_id: str) -> None:
        """Send automatic heartbeats for a node until `silence` is called.

        Parameters
        ----------
        node_id : str
            The node.
        """
        with self._lock:
            self._beating.add(node_id)

    def silence(self, node_id: str) -> None:
        """Stop a node's automatic heartbeats, and discard any heartbeat that has not been collected.

        Parameters
        ----------
        node_id : str
            The ID of the node.
        """
        with self._lock:
            self._beating.discard(node_id)
            self._heard.pop(node_id, None)

    def failed_pods(self, running: Sequence[Pod], now_ns: int) -> Collection[str]:
        """Collect the failures reported since the last call.

        Parameters
        ----------
        running : sequence of Pod
            The running pods. Reports about other pods are discarded.
        now_ns : int
            The current time in nanoseconds.

        Returns
        -------
        collection of str
            The IDs of the failed pods.
        """
        with self._lock:
            reported, self._failed = self._failed, {}
        failed = {pod_id: at_ns for pod_id, at_ns in reported.items() if now_ns - at_ns <= REPORT_TTL_NS}
        if not failed:
            return ()
        # `running` may build its pods lazily, so read only those that have a report.
        pods = [running[index] for index, pod_id in enumerate(ids_of(running)) if pod_id in failed]
        return {pod.pod_id for pod in pods if _last_restart_ns(pod) <= failed[pod.pod_id]}

    def heard_from(self, nodes: Sequence[Node], now_ns: int) -> Collection[str]:
        """Collect the heartbeats since the last call, including automatic ones.

        Parameters
        ----------
        nodes : sequence of Node
            The nodes to check.
        now_ns : int
            The current time in nanoseconds.

        Returns
        -------
        collection of str
            The IDs of the nodes that sent a heartbeat.
        """
        with self._lock:
            reported, self._heard = self._heard, {}
            recent = {node_id for node_id, at_ns in reported.items() if now_ns - at_ns <= _HEARTBEAT_TTL_NS}
            heard = recent | self._beating
        if old := reported.keys() - heard:
            # A new leader collects reports from before a node's failure, which must not reopen that node.
            healthy = (node for node in nodes if RETURNS_AS not in node.labels and node.state is not NodeState.UNKNOWN)
            heard |= old.intersection(node.node_id for node in healthy)
        return heard.intersection(ids_of(nodes))


def _last_restart_ns(pod: Pod) -> int:
    """Return the time of the pod's last restart, or 0 if it has not restarted."""
    return 0 if pod.last_restart is None else to_ns(pod.last_restart)


class FaultModel:
    """A health source in which pods fail and nodes go silent after exponentially distributed times.

    Every node that is not silent sends heartbeats. Nothing fails before the first call.

    Parameters
    ----------
    pod_mtbf_s : float, default inf
        The mean time between failures of one pod, in seconds.
    node_mtbf_s : float, default inf
        The mean time between failures of one node, in seconds.
    repair_s : float, default 300.0
        How long a failed node stays silent, in seconds.
    seed : int, default 0
        The random seed. Failures depend on it and on the times of the calls.

    Raises
    ------
    InputError
        If a mean time between failures is not positive.
    """

    def __init__(
        self,
        *,
        pod_mtbf_s: float = math.inf,
        node_mtbf_s: float = math.inf,
        repair_s: float = 300.0,
        seed: int = 0,
    ) -> None:
        for name, mean in (("pod_mtbf_s", pod_mtbf_s), ("node_mtbf_s", node_mtbf_s)):
            if not mean > 0:
                raise InputError(f"{name}={mean!r}: expected a mean time in seconds above 0")
        self._lock = threading.Lock()
        self._pod_mtbf_s = pod_mtbf_s
        self._node_mtbf_s = node_mtbf_s
        self._repair_ns = round(repair_s * SECOND_NS)
        # Use separate generators, so that the number of pods does not affect node failures.
        self._pod_dice, self._node_dice = map(np.random.default_rng, np.random.SeedSequence(seed).spawn(2))
        self._pods_asked_ns: int | None = None
        self._nodes_asked_ns: int | None = None
        self._silent_until_ns: dict[str, int] = {}

    def failed_pods(self, running: Sequence[Pod], now_ns: int) -> Collection[str]:
        """Draw the pod failures since the last call.

        Parameters
        ----------
        running : sequence of Pod
            The running pods.
        now_ns : int
            The current time in nanoseconds.

        Returns
        -------
        collection of str
            The IDs of the failed pods.
        """
        with self._lock:
            chance = _failure_probability(self._pods_asked_ns, now_ns, self._pod_mtbf_s)
            self._pods_asked_ns = now_ns
            if math.isinf(self._pod_mtbf_s):
                return ()
            failed = np.flatnonzero(self._pod_dice.random(len(running)) < chance)
            return {running[index].pod_id for index in failed.tolist()}

    def heard_from(self, nodes: Sequence[Node], now_ns: int) -> Collection[str]:
        """Draw the node failures since the last call, and return the nodes that are not silent.

        Parameters
        ----------
        nodes : sequence of Node
            The nodes to check.
        now_ns : int
            The current time in nanoseconds.

        Returns
        -------
        collection of str
            The IDs of the nodes that sent a heartbeat.
        """
        with self._lock:
            chance = _failure_probability(self._nodes_asked_ns, now_ns, self._node_mtbf_s)
            self._nodes_asked_ns = now_ns
            node_ids = ids_of(nodes)
            for index in np.flatnonzero(self._node_dice.random(len(nodes)) < chance).tolist():
                if now_ns >= self._silent_until_ns.get(node_ids[index], 0):
                    self._silent_until_ns[node_ids[index]] = now_ns + self._repair_ns
            return {node_id for node_id in node_ids if now_ns >= self._silent_until_ns.get(node_id, 0)}


def _failure_probability(before_ns: int | None, now_ns: int, mean_s: float) -> float:
    """Return the probability of a failure between two times: 1 - exp(-elapsed / mean)."""
    if before_ns is None:
        return 0.0
    return -math.expm1(-(now_ns - before_ns) / SECOND_NS / mean_s)
