"""The stored forms of controller state. They name pods and nodes, because rows differ between processes.

Field names are part of the stored format, as are those of the domain values that they contain. A new field needs a
default; anything else needs a migration.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from k8slab.domain.columns import Tolerations
from k8slab.domain.health.probe_times import Probes


@dataclass(frozen=True)
class Deployment:
    """A Deployment. Pods refer to it by `number`, and `created` is the suffix of its next pod's name."""

    number: int
    replicas: int
    created: int
    namespace: str
    request: tuple[int, ...]
    labels: dict[str, str]
    tolerations: Tolerations
    priority: int
    images: tuple[str, ...]
    limits: tuple[tuple[str, int], ...]
    startup_ns: int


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
    """The end of a pod's grace period."""

    deadline_ns: int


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
class TableRow:
    """A row that a controller emitted."""

    columns: dict[str, Any]
