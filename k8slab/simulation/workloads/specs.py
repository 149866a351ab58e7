"""What runs in a simulated cluster: streams of pods that come and go, and workloads that are kept at a number."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from k8slab.datasets.kubernetes.pods import template_spec
from k8slab.datasets.taints import parse_tolerations
from k8slab.datasets.workload import Workload
from k8slab.domain.api_parsing import describe, describe_type
from k8slab.domain.node_autoscaling.disruption_labels import SCHEDULER_NAME
from k8slab.domain.pod_spec import PodSpec
from k8slab.errors import InputError, UnknownName
from k8slab.limits import REPLICAS
from k8slab.policies.routing import DEFAULT_NAME, count_schedulers
from k8slab.simulation.distributions import Distribution, Span, as_distribution
from k8slab.simulation.workloads.arrivals import ArrivalProcess
from k8slab.simulation.workloads.usage import Load, Usage
from k8slab.units import Quantity, amount, duration_ns
from k8slab.validation import check_integer


@dataclass(frozen=True)
class PodStream:
    """Bare pods that arrive by a process and run for a time.

    pods      : a Workload, each of whose pods is as likely the shape of the next that arrives
    arrivals  : Poisson, Diurnal, Bursts or Replay
    lifetimes : how long each runs, from the instant it is bound: a distribution, or a time span
    startup   : how long until it is ready after that
    usage     : what it uses of its request
    """

    name: str
    pods: Workload
    arrivals: ArrivalProcess
    lifetimes: Distribution | Span
    startup: Span = 0
    usage: Usage = field(default_factory=Usage)

    def __post_init__(self) -> None:
        if not hasattr(self.arrivals, "times"):
            wanted = "Poisson('5s'), Diurnal, Bursts or Replay"
            raise InputError(f"stream {self.name!r}: arrivals={self.arrivals!r}; wanted {wanted}")
        as_distribution(self.lifetimes)
        duration_ns(self.startup, f"stream {self.name!r}: startup")
        if not len(self.pods):
            raise InputError(f"stream {self.name!r}: pods is an empty workload; wanted shapes to draw from")


@dataclass(frozen=True)
class _Template:
    """What the pods of a workload are like.

    requests    : {"cpu": "500m", "memory": "1Gi"}. Where cpu or memory is missing, scores take it for 100m and 200Mi
                  as in Kubernetes; 0 is 0
    tolerations : as ("dedicated=gpu:NoSchedule", "spot")
    priority    : a whole number, the higher the sooner
    startup     : how long until a container is ready after its start
    usage       : what a pod uses of its request
    spec        : what else says where it may run, in a manifest's words: nodeSelector, affinity,
                  topologySpreadConstraints; preemptionPolicy and schedulerName

    Raises InputError that names the workload, the key and the value.
    """

    name: str
    requests: Mapping[str, Quantity]
    namespace: str = "default"
    labels: Mapping[str, str] = field(default_factory=dict)
    tolerations: tuple[str, ...] = ()
    priority: int = 0
    startup: Span = 0
    usage: Usage = field(default_factory=Usage)
    spec: Mapping[str, Any] = field(default_factory=dict)

    def __post_init__(self) -> None:
        for key in ("name", "namespace"):
            if not isinstance(getattr(self, key), str) or not getattr(self, key):
                raise InputError(f"{self}: {key}={describe(getattr(self, key))}; wanted a text")
        for key in ("requests", "labels", "spec"):
            if not isinstance(getattr(self, key), Mapping):
                raise InputError(f"{self}: {key} is {describe_type(getattr(self, key))}; wanted keys and values")
        for name, quantity in self.requests.items():
            if amount(name, quantity, f"{self}: requests, {name}") < 0:
                raise InputError(f"{self}: requests, {name}={quantity!r} is negative")
        for name, value in self.labels.items():
            if not isinstance(value, str):
                raise InputError(f"{self}: label {name}={describe(value)}; wanted a text")
        self._check_tolerations()
        check_integer(self.priority, f"{self}: priority", -(2**31))
        duration_ns(self.startup, f"{self}: startup")
        if not isinstance(self.spec.get("schedulerName", ""), str):
            raise InputError(f"{self}: spec.schedulerName must be text")
        self.pod_spec()

    def pod_labels(self) -> dict[str, str]:
        """Return the labels of the pods, including the one that carries spec.schedulerName."""
        scheduler = self.spec.get("schedulerName")
        return {**self.labels, **({SCHEDULER_NAME: scheduler} if scheduler else {})}

    def pod_spec(self) -> PodSpec:
        """What a scheduler reads of `spec`, and what it assumes of requests that are missing."""
        metadata = {"name": self.name, "namespace": self.namespace, "labels": dict(self.labels)}
        spec = {key: value for key, value in self.spec.items() if key != "schedulerName"}
        try:
            return template_spec(type(self).__name__, metadata, spec, self.requests)
        except UnknownName as error:
            raise InputError(f"{self}: spec: {error}") from error

    def __str__(self) -> str:
        return f"{type(self).__name__} {self.name!r}"

    def _check_tolerations(self) -> None:
        listed = not isinstance(self.tolerations, str) and isinstance(self.tolerations, Sequence)
        for text in self.tolerations if listed else (self.tolerations,):
            try:
                fine = listed and isinstance(text, str) and len(parse_tolerations(text)) == 1
            except ValueError:
                fine = False
            if not fine:
                raise InputError(f'{self}: tolerations, {text!r}; wanted texts as "key=value:Effect", "key" or "*"')


@dataclass(frozen=True)
class Deployment(_Template):
    """A number of equal pods that serve for ever; one that is lost is made anew.

    As a ReplicaSet's they are spread softly over hosts and zones by kube-scheduler's defaults, unless `spec` has
    topologySpreadConstraints of their own.

    replicas : how many, until an autoscaler says otherwise
    load     : work that is shared evenly among those that are ready, in place of `usage`'s cpu
    """

    replicas: int = 1
    load: Load | None = None

    def __post_init__(self) -> None:
        super().__post_init__()
        check_integer(self.replicas, f"{self}: replicas", 0)
        REPLICAS.check(self.replicas, str(self))


# Each takes a round of the loops in one instant, of which there are a thousand.
MOST_AT_ONCE: Final = 300


@dataclass(frozen=True)
class StatefulSet(_Template):
    """Pods with names that stay, NAME-0 to NAME-(replicas - 1): one that is lost comes back under its name.

    They are made in order, each when those before it are ready; one on a node that is lost is replaced only
    when it is known to be gone, as two of one name must never run.

    replicas : how many
    parallel : podManagementPolicy Parallel: they don't wait for one another
    """

    replicas: int = 1
    parallel: bool = False

    def __post_init__(self) -> None:
        super().__post_init__()
        check_integer(self.replicas, f"{self}: replicas", 0)
        REPLICAS.check(self.replicas, str(self))
        if not isinstance(self.parallel, bool):
            raise InputError(f"{self}: parallel={self.parallel!r}; wanted true or false")
        if self.replicas > MOST_AT_ONCE and not self.parallel and not duration_ns(self.startup):
            raise InputError(
                f"{self}: {self.replicas:,} replicas in turn that all are ready at once; wanted a startup above 0, "
                f"parallel=True, or {MOST_AT_ONCE} replicas at most"
            )


@dataclass(frozen=True)
class Job(_Template):
    """Pods that run to an end: so many must succeed, so many at a time.

    at            : when it starts
    durations     : how long each pod runs
    backoff_limit : so many pods may fail, or be told to go, before the job does
    """

    completions: int = 1
    parallelism: int = 1
    at: Span = 0
    durations: Distribution | Span = "10m"
    backoff_limit: int = 6

    def __post_init__(self) -> None:
        super().__post_init__()
        check_integer(self.completions, f"{self}: completions", 1)
        check_integer(self.parallelism, f"{self}: parallelism", 1)
        REPLICAS.check(min(self.parallelism, self.completions), f"{self}: parallelism")
        check_integer(self.backoff_limit, f"{self}: backoff_limit", 0)
        duration_ns(self.at, f"{self}: at")
        as_distribution(self.durations)


@dataclass(frozen=True)
class DaemonSet(_Template):
    """A pod on every node whose taints it tolerates, whatever state the node is in; put there by its own controller,
    where there is room."""

    def __post_init__(self) -> None:
        super().__post_init__()
        if self.spec:
            raise InputError(f"{self}: spec is given; a daemon set has a pod on every node here, wanted none")


Part = Workload | PodStream | Deployment | StatefulSet | Job | DaemonSet


def pods_by_scheduler(parts: Sequence[Part]) -> Counter[str]:
    """Count the initial pods, and the pod shapes of streams, by schedulerName. DaemonSets place their own pods."""
    counts: Counter[str] = Counter()
    for part in parts:
        if isinstance(part, Workload | PodStream):
            counts.update(count_schedulers(part if isinstance(part, Workload) else part.pods))
        elif not isinstance(part, DaemonSet):
            counts[part.pod_labels().get(SCHEDULER_NAME, DEFAULT_NAME)] += initial_pods(part, nodes=0)
    return counts


def initial_pods(part: Part, nodes: int) -> int:
    """Return the number of pods that a workload starts with on a cluster of this size. A stream has none."""
    if isinstance(part, Deployment | StatefulSet):
        return part.replicas
    if isinstance(part, Job):
        return min(part.parallelism, part.completions)
    if isinstance(part, DaemonSet):
        return nodes
    return len(part) if isinstance(part, Workload) else 0
