"""A workload and its pod template, as the workload controller sees them."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import ClassVar, Final, Literal

import numpy as np

from k8slab.application.runtime.labels import REVISION
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.cluster.columns import NEVER, Codes, Names, Taint, Toleration, Tolerations
from k8slab.domain.cluster.pod_spec import PLAIN, PodSpec
from k8slab.domain.disruption.budgets import IntOrPercent, scaled_value
from k8slab.domain.instants import SECOND_NS
from k8slab.errors import InputError
from k8slab.validation import error_context

Kind = Literal["Deployment", "StatefulSet", "Job", "DaemonSet"]
# Node taints that every DaemonSet pod tolerates (AddOrUpdateDaemonPodTolerations).
_DAEMON_TAINTS: Final = (
    *(("not-ready", "NoExecute"), ("unreachable", "NoExecute"), ("unschedulable", "NoSchedule")),
    *((f"{what}-pressure", "NoSchedule") for what in ("disk", "memory", "pid")),
)
_DAEMON_TOLERATIONS: Final = tuple(
    Toleration(f"node.kubernetes.io/{what}", "Exists", effect=effect) for what, effect in _DAEMON_TAINTS
)


@dataclass(frozen=True)
class Strategy:
    """How a workload replaces its pods when its template changes.

    type            : RollingUpdate; Recreate for a Deployment; OnDelete for a StatefulSet or DaemonSet
    max_surge       : pods above the desired count. None means 25% for a Deployment and 0 for a DaemonSet
    max_unavailable : None means 25% for a Deployment and 1 for a DaemonSet. A StatefulSet with None is updated as up
                      to Kubernetes 1.36: from the highest ordinal down, whether or not the lower pods are available
    partition       : a StatefulSet's pods with lower ordinals keep their template. None stands for a missing
                      rollingUpdate field: all pods are updated, but one that is lost before its turn returns unchanged
    paused          : a Deployment is only scaled
    min_ready_ns    : the time from readiness to availability
    deadline_ns     : the time without progress after which a rollout counts as stuck
    """

    type: str = "RollingUpdate"
    max_surge: IntOrPercent | None = None
    max_unavailable: IntOrPercent | None = None
    partition: int | None = 0
    paused: bool = False
    min_ready_ns: int = 0
    deadline_ns: int = 600 * SECOND_NS

    def limits(self, kind: Kind, desired: int) -> tuple[int, int]:
        """Return the numbers of surge pods and of unavailable pods that a rolling update allows.

        >>> Strategy().limits("Deployment", 3), Strategy().limits("Deployment", 10), Strategy().limits("DaemonSet", 9)
        ((1, 0), (3, 2), (0, 1))
        """
        if self.type != "RollingUpdate":
            return 0, 0
        given_surge, given_unavailable = self._given_limits(kind)
        surge = scaled_value(given_surge, desired, round_up=True)
        unavailable = scaled_value(given_unavailable, desired, round_up=kind == "DaemonSet")
        return surge, min(unavailable if surge or unavailable else 1, desired)

    def _given_limits(self, kind: Kind) -> tuple[IntOrPercent, IntOrPercent]:
        surge, unavailable = ("25%", "25%") if kind == "Deployment" else (0, 1)
        return (
            surge if self.max_surge is None else self.max_surge,
            unavailable if self.max_unavailable is None else self.max_unavailable,
        )

    def check(self, kind: Kind, where: str) -> None:
        """Raise InputError for settings that the API server rejects."""
        other = "Recreate" if kind == "Deployment" else "OnDelete"
        if self.type not in ("RollingUpdate", other):
            raise InputError(f"{where}: the strategy is {self.type!r}; expected RollingUpdate or {other}")
        if self.type != "RollingUpdate":
            return
        given = dict(zip(("maxSurge", "maxUnavailable"), self._given_limits(kind), strict=True))
        for name, value in given.items():
            with error_context(f"{where}: {name}"):
                amount = scaled_value(value, 100, round_up=True)
            if amount < 0 or (name == "maxUnavailable" and isinstance(value, str) and amount > 100):
                raise InputError(f"{where}: {name} is {value!r}; expected 0 or more, and at most 100% unavailable")
        nonzero = sum(scaled_value(value, 100, round_up=True) > 0 for value in given.values())
        if not nonzero and kind == "StatefulSet":
            raise InputError(f"{where}: maxUnavailable is {self.max_unavailable!r}; expected more than 0")
        if not nonzero:
            raise InputError(f"{where}: maxSurge and maxUnavailable are both 0; set one of them above 0")
        if nonzero == 2 and kind == "DaemonSet":
            raise InputError(f"{where}: a DaemonSet with maxSurge above 0 needs maxUnavailable 0")


@dataclass(frozen=True)
class JobRules:
    """What a Job does about pods that fail or are terminated, besides counting them toward its backoff limit.

    on_disruption      : the podFailurePolicy action for an evicted or preempted pod: Count, Ignore, FailIndex, FailJob
    waits_for_failure  : podReplacementPolicy Failed: a terminating pod is replaced only once it is gone
    limit_per_index    : backoffLimitPerIndex
    max_failed_indexes : maxFailedIndexes
    deadline_ns        : the time at which activeDeadlineSeconds ends the Job
    """

    on_disruption: str = "Count"
    waits_for_failure: bool = False
    limit_per_index: int | None = None
    max_failed_indexes: int | None = None
    deadline_ns: int = NEVER


@dataclass(frozen=True, eq=False)
class WorkloadSpec:
    """A workload and its pod template.

    request       : int64[R]
    replicas      : replicas of a Deployment or StatefulSet, or parallelism of a Job. Unused for a DaemonSet
    completions   : number of a Job's pods that must succeed
    backoff_limit : number of a Job's pods that may fail or be terminated
    start_ns      : no pods are created before this time
    parallel      : a StatefulSet's pods do not wait for each other
    revision      : the name of the template, which its pods have as their REVISION label; "" for the first
    resized_by    : int64[R] or 0  what in-place resizes have added to the running request. Demand does not follow it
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
    revision: str = ""
    strategy: Strategy = Strategy()
    job_rules: JobRules = JobRules()
    resized_by: Ints | int = field(default=0, repr=False, kw_only=True, metadata={"replicated": False})

    def covers(self, taints: Iterable[Taint]) -> bool:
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
        labels = {**self.labels, REVISION: self.revision} if self.revision else self.labels
        return {key: Codes.constant(value, len(numbers)) for key, value in labels.items()}

    def number_of(self, pod_name: str) -> int:
        """Return the number of a StatefulSet's pod."""
        return int(pod_name.rpartition("-")[2])
