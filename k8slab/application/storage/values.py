"""The stored forms of controller state. They name pods and nodes, because rows differ between processes.

Databases and Raft snapshots hold the same forms. Their kinds and field names are part of the stored format, as are
those of the domain values that they contain. A new field needs a default; anything else needs a new format.
"""

from dataclasses import dataclass, field
from typing import Any

from k8slab.application.workloads.spec import Strategy
from k8slab.domain.cluster.columns import Tolerations
from k8slab.domain.cluster.pod_spec import PodSpec
from k8slab.domain.health.probe_times import Probes


@dataclass(frozen=True, kw_only=True)
class Template:
    """A revision of a Deployment's pod template.

    request     : the amounts of cpu, memory and pods
    extended    : those of other resources
    constraints : the rest of its `PodSpec`, if there is more than images and limits
    """

    request: tuple[int, ...]
    labels: dict[str, str]
    tolerations: Tolerations
    priority: int
    images: tuple[str, ...]
    limits: tuple[tuple[str, int], ...]
    startup_ns: int
    revision: str = ""
    extended: dict[str, int] = field(default_factory=dict)
    constraints: PodSpec | None = None


@dataclass(frozen=True)
class RolloutProgress:
    """The fields of a `Rollout`."""

    old: tuple[Template, ...]
    sizes: tuple[int, ...]
    replicas: int
    max_replicas: int
    stable: str
    number: int
    started_ns: int
    progress_ns: int
    finished_ns: int
    deadline_exceeded: bool
    counts: tuple[int, ...]
    min_ready: int | None


@dataclass(frozen=True, kw_only=True)
class Deployment(Template):
    """A Deployment with its current template.

    number  : what its pods refer to it by. A deleted Deployment keeps it
    created : the suffix of its next pod's name
    """

    number: int
    replicas: int
    created: int
    namespace: str
    strategy: Strategy = field(default_factory=Strategy)
    rollout: RolloutProgress | None = None
    deleted: bool = False


@dataclass(frozen=True)
class Drain:
    """A drain in progress: the pods not yet evicted, and the last rejection message of each."""

    reason: str
    since_ns: int
    next_ns: int
    remaining: tuple[str, ...]
    rejections: dict[str, str]


@dataclass(frozen=True)
class Termination:
    """The end of a pod's grace period, and those of later evictions of the same pod."""

    deadline_ns: int
    later_ns: tuple[int, ...] = ()


@dataclass(frozen=True)
class AdmittedEvictions:
    """When a budget admitted the evictions that it still counts, by pod."""

    at_ns: dict[str, int]


@dataclass(frozen=True)
class NodeTransition:
    """When a node last became Unknown or recovered."""

    at_ns: int


@dataclass(frozen=True)
class Healing:
    """The arguments of `heal_as_kubernetes`. The detector is a class name and its fields."""

    detector: str
    detector_settings: dict[str, int | float]
    probes: dict[str, Probes]
    move_after: int | None


@dataclass(frozen=True)
class RestartBackoff:
    """The crash loop backoff of a pod, which applies while it stays bound since `bound_ns`."""

    wait_ns: int
    last_update_ns: int
    bound_ns: int


@dataclass(frozen=True)
class FailingProbes:
    """The interval in which a pod fails its probes, and its coming transitions: time, container start and action."""

    from_ns: int
    until_ns: int
    transitions: tuple[tuple[int, int, str], ...]


@dataclass(frozen=True)
class KubeletReadiness:
    """The container start and ready time that a pod on an unreachable node gets back when the node recovers."""

    runs_ns: int
    ready_ns: int


@dataclass(frozen=True)
class Marker:
    """An object whose name says everything."""


@dataclass(frozen=True)
class TableRow:
    """A row that a controller emitted."""

    columns: dict[str, Any]
