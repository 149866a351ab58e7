"""Keep what a health source has reported until its effects are committed. A source returns each report only once."""

from collections.abc import Callable, Collection, Sequence

from k8slab.domain.models import Node, Pod
from k8slab.domain.ports import HealthSourcePort, PodRepositoryPort


class RetainedReports:
    """A `HealthSourcePort` that can repeat the last answers of another.

    heartbeat_ttl_ns : the age above which a heartbeat no longer shows that its node is alive
    failures         : holds the status of each failed pod at the time of its report
    before_poll      : called before each poll for heartbeats
    repeats_failures, repeats_heartbeats : set them after a failed write, so that the next answer includes the last one
    """

    def __init__(
        self,
        source: HealthSourcePort,
        pods: PodRepositoryPort,
        heartbeat_ttl_ns: int,
        failures: dict[str, object],
        before_poll: Callable[[], None],
    ) -> None:
        self._before_poll = before_poll
        self._source = source
        self._pods = pods
        self._heartbeat_ttl_ns = heartbeat_ttl_ns
        self.repeats_failures = self.repeats_heartbeats = False
        self._failures = failures
        # The time and the nodes of each poll.
        self._polls: list[tuple[int, set[str]]] = []

    def failed_pods(self, running: Sequence[Pod], now_ns: int) -> Collection[str]:
        failed = list(self._source.failed_pods(running, now_ns))
        if self.repeats_failures:
            # A commit that seemed to fail may have taken effect, or another leader may have healed the pod.
            failed += [pod_id for pod_id, status in self._failures.items() if status == self._status(pod_id)]
        self._failures.clear()
        self._failures.update({pod_id: self._status(pod_id) for pod_id in failed})
        self.repeats_failures = False
        return list(self._failures)

    def heard_from(self, nodes: Sequence[Node], now_ns: int) -> Collection[str]:
        self._before_poll()
        earlier = self._polls if self.repeats_heartbeats else []
        recent = [(at_ns, heard) for at_ns, heard in earlier if now_ns - at_ns <= self._heartbeat_ttl_ns]
        self._polls = [*recent, (now_ns, set(self._source.heard_from(nodes, now_ns)))]
        self.repeats_heartbeats = False
        return set[str]().union(*(heard for _, heard in self._polls))

    def confirm(self) -> None:
        """Forget the answers whose effects have been committed."""
        if not self.repeats_failures:
            self._failures.clear()
        if not self.repeats_heartbeats:
            self._polls = []

    def _status(self, pod_id: str) -> object:
        pod = self._pods.get_pod(pod_id)
        return None if pod is None else (pod.node_id, pod.phase, pod.restart_count)
