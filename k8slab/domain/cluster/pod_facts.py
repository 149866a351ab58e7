"""What a run knows about its pods beyond their columns. Plugins ask for it, so other runs do not pay for it."""

from collections.abc import Iterable
from typing import Any, Final, Protocol

import numpy as np

from k8slab.domain.arrays import Floats, Ints
lazy from k8slab.domain.cluster.columns import NodeColumns, PodColumns

NO_WORKFLOWS: Final = "no job belongs to a workflow. Load the table with columns={'workflow': 'HEADING'}"


class WorkflowsPort(Protocol):
    """The workflows and the dependencies of a run's pods. Each method takes one pod row, or an array of them.

    exist       : whether the run has workflows. If not, `rows` and `work_left_s` raise AttributeError
    has_parents : whether a table has dependencies
    """

    exist: bool
    has_parents: bool

    def rows(self, pod_rows: Ints | int) -> Any:
        """Return the position of each pod's workflow in the order of submission, or -1."""

    def work_left_s(self, pod_rows: Ints | int, now_ns: int) -> Any:
        """Return the sum of the estimates of the pods of each pod's workflow that have not succeeded, or NaN."""

    def critical_path_s(self, pod_rows: Ints | int) -> Any:
        """Return the longest chain of estimates that starts with each pod's job, or NaN for a pod of no table."""


class StartDelaysPort(Protocol):
    """The time that pods need on their nodes before their containers start."""

    def start_times(self, pod_rows: Ints, node_rows: Ints, now_ns: int) -> Ints:
        """Begin the fetches of pods that their nodes now hold, and return int64[n]: when each pod starts."""

    def carry(self, pod_rows: Ints) -> None:
        """Let pods keep their containers and items if they are unbound now, and bound again before any other pod."""

    def halt(self, node_rows: Ints, now_ns: int) -> None:
        """Record that nodes go down."""

    def longest_ns(self, pod_rows: Ints, node_rows: Ints) -> int:
        """Return the longest delay of some pods on these nodes, if each were the only pod to be bound now."""

    def delays_s(self, pods: PodColumns, indices: Iterable[int], nodes: NodeColumns) -> Floats:
        """Return float64[n, N]: the delay of some pods on each node, if each were the only pod to be bound now."""


class PodFacts:
    """The facts of a placement without time. A simulation has a subclass.

    sources       : the inputs of the run. Those with `manifest_limits` are searched by the names of the pods
    usage_readers : the names of the array plugins and batch policies that have read the nodes' usage
    """

    workflows: WorkflowsPort | None = None
    start_delays: StartDelaysPort | None = None

    def __init__(self, sources: Iterable[Any]) -> None:
        self._sources = [source for source in sources if getattr(source, "manifest_limits", None)]
        self.usage_readers: set[str] = set()

    def waiting_s(self, pod_rows: Ints, now_ns: int) -> Floats:
        """Return float64[n]: the time since the pods last became pending."""
        return np.zeros(len(pod_rows))

    def limits(self, pods: PodColumns, resource: str) -> Floats:
        """Return float64[P]: the pods' limits; infinity for none, and NaN where only the pod's spec can tell."""
        limits = np.full(len(pods), np.nan)
        for source in self._sources:
            for pod, row in enumerate(map(source.names.row, pods.names)):
                if row >= 0 and (stated := source.manifest_limits[row]) is not None:
                    limits[pod] = dict(stated).get(resource, np.inf)
        return limits
