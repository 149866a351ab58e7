"""A workload and its pod template, as the workload controller sees them."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import ClassVar, Final, Literal

import numpy as np

from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.columns import Codes, Names, Taints, Toleration, Tolerations
from k8slab.domain.pod_spec import PLAIN, PodSpec

Kind = Literal["Deployment", "StatefulSet", "Job", "DaemonSet"]
# Node taints that every DaemonSet pod tolerates (AddOrUpdateDaemonPodTolerations).
_DAEMON_TAINTS: Final = (
    *(("not-ready", "NoExecute"), ("unreachable", "NoExecute"), ("unschedulable", "NoSchedule")),
    *((f"{what}-pressure", "NoSchedule") for what in ("disk", "memory", "pid")),
)
_DAEMON_TOLERATIONS: Final = tuple(
    Toleration(f"node.kubernetes.io/{what}", "Exists", effect=effect) for what, effect in _DAEMON_TAINTS
)


@dataclass(frozen=True, eq=False)
class WorkloadSpec:
    """A workload and its pod template.

    request       : int64[R]
    replicas      : replicas of a Deployment or StatefulSet, or parallelism of a Job. Unused for a DaemonSet
    completions   : number of a Job's pods that must succeed
    backoff_limit : number of a Job's pods that may fail or be terminated
    start_ns      : no pods are created before this time
    parallel      : a StatefulSet's pods do not wait for each other
    """

    # Whether it was read from a Kubernetes object; see `ImportedSpec`.
    imported: ClassVar[bool] = False
    name: str
    kind: Kind
    request: Ints
    replicas: int = 1
    namespace: str = "default"
    labels: Mapping[str, str] = field(default_factory=dict)
    tolerations: Tolerations = ()
    priority: int = 0
    spec: PodSpec = PLAIN
    startup_ns: int = 0
    completions: int = 1
    backoff_limit: int = 6
    start_ns: int = 0
    parallel: bool = False

    def covers(self, taints: Taints) -> bool:
        """Return whether a DaemonSet runs a pod on a node with these taints."""
        tolerations = (*self.tolerations, *_DAEMON_TOLERATIONS)
        return all(any(toleration.tolerates(taint) for toleration in tolerations) for taint in taints if taint.hard)

    def selects_nodes(self, labels: Mapping[str, Codes[str]], names: Names) -> Mask:
        """Return bool[N]: the nodes whose labels allow a DaemonSet's pod."""
        return np.ones(len(names), dtype=np.bool_)

    def pod_names(self, numbers: Sequence[int]) -> Names:
        """Return the names of the pods with these numbers."""
        return Names([f"{self.name}-{number}" for number in numbers])

    def pod_labels(self, numbers: Sequence[int]) -> dict[str, Codes[str]]:
        """Return the label columns of the pods with these numbers."""
        return {key: Codes.constant(value, len(numbers)) for key, value in self.labels.items()}

    def number_of(self, pod_name: str) -> int:
        """Return the number of a StatefulSet's pod."""
        return int(pod_name.rpartition("-")[2])
