"""The world of one run: what the builders of faults, autoscalers and other loops may use."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, NamedTuple

from k8slab.application.runtime.calendar import Calendar
from k8slab.application.runtime.event_log import EventLog
from k8slab.application.scheduling.controller import SchedulingController
from k8slab.application.workloads.controller import WorkloadController
from k8slab.datasets.cluster import Cluster
from k8slab.domain.arrays import Ints
from k8slab.domain.streams import Streams
from k8slab.infrastructure.clocks import VirtualClock
from k8slab.simulation.workloads.kubelets import Kubelets
from k8slab.simulation.workloads.usage import PodUsage
from k8slab.state.cluster_state import ClusterState

if TYPE_CHECKING:
    from k8slab.policies import Policy


class JoinWatcher(NamedTuple):
    """Somebody who has to know of nodes that join.

    joined  : called with their rows, and when that was; maybe later, though before what it foresaw
    foresee : row, name, labels and instant of one that may join -> when something first comes of it; that very
              instant if it can't be told
    """

    joined: Callable[[Ints, int], None]
    foresee: Callable[[int, str, Mapping[str, str], int], int]


@dataclass(eq=False)
class World:
    """One run's state, time, chance and loops.

    until_ns : when the run ends; it begins at 0
    parts    : what one builder leaves for another, by name
    on_join  : told by whoever adds nodes
    launch_labels : key -> the values on nodes that an autoscaler can launch
    """

    cluster: Cluster
    policy: Policy
    until_ns: int
    state: ClusterState
    clock: VirtualClock
    streams: Streams
    sink: EventLog
    calendar: Calendar
    kubelets: Kubelets
    workloads: WorkloadController
    scheduler: SchedulingController
    usage: PodUsage
    parts: dict[str, Any] = field(default_factory=dict)
    on_join: list[JoinWatcher] = field(default_factory=list)
    launch_labels: Mapping[str, set[str]] = field(default_factory=dict)
