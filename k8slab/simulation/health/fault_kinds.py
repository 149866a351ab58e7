"""The built-in faults by `kind`, their name in a scenario's ``[[fault]]`` table. Their fields are that table's keys."""

from typing import Final

from k8slab.simulation.health.cloud_faults import SpotCapacity, SpotInterruptions, UnavailableOfferings
from k8slab.simulation.health.container_faults import OomKills, PodCrashes, PodHangs
from k8slab.simulation.health.fault_base import Fault
from k8slab.simulation.health.heartbeat_faults import FlappingHeartbeats, LateHeartbeats, LostHeartbeats, SlowNodes
from k8slab.simulation.health.node_failures import (
    CorrelatedFailures,
    GroupFailures,
    ListedFailures,
    NodeFailures,
    RackFailures,
    ZoneFailures,
)

KINDS: Final[dict[str, type[Fault]]] = {
    fault.kind: fault
    for fault in (
        NodeFailures,
        GroupFailures,
        RackFailures,
        ZoneFailures,
        CorrelatedFailures,
        ListedFailures,
        FlappingHeartbeats,
        SlowNodes,
        LostHeartbeats,
        LateHeartbeats,
        PodCrashes,
        PodHangs,
        OomKills,
        SpotInterruptions,
        SpotCapacity,
        UnavailableOfferings,
    )
}
