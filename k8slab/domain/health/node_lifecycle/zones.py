"""Zone disruption states, which limit how fast nodes are tainted when many become unhealthy.

Based on the node lifecycle controller's ComputeZoneState, handleDisruption and setLimiterInZone.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from enum import Enum
from typing import Final

import numpy as np

from k8slab.errors import InputError

UNHEALTHY_ZONE_THRESHOLD: Final = 0.55
LARGE_CLUSTER_SIZE: Final = 50


class ZoneState(Enum):
    """Disruption state of a zone."""

    NORMAL = "Normal"
    PARTIAL = "PartialDisruption"
    FULL = "FullDisruption"


class DisruptionStep(Enum):
    """Transition into or out of full disruption of all zones, which the caller must act on.

    ENTERED : no zone has a ready node, so the controller assumes that it is partitioned itself. Remove all
              NoExecute taints and empty the queues.
    LEFT    : a zone has recovered. Reset every node's probe time to now, so that the partition does not count
              against any node.
    """

    NONE = "none"
    ENTERED = "entered"
    LEFT = "left"


@dataclass(frozen=True)
class EvictionRates:
    """Rates at which a zone's nodes are tainted, in nodes per second.

    The fields correspond to kube-controller-manager flags:

    normal             : --node-eviction-rate
    secondary          : --secondary-node-eviction-rate, for a large zone in partial disruption
    large_cluster_size : --large-cluster-size-threshold; a zone with more nodes is large
    """

    normal: float = 0.1
    secondary: float = 0.01
    large_cluster_size: int = LARGE_CLUSTER_SIZE

    def for_zone(self, state: ZoneState, nodes: int, *, all_zones_full: bool = False) -> float:
        """Return the rate for a zone with `nodes` nodes; 0 stops tainting."""
        if all_zones_full:
            return 0.0
        if state is ZoneState.PARTIAL:
            return self.secondary if nodes > self.large_cluster_size else 0.0
        return self.normal


@dataclass(frozen=True)
class ZoneDisruption:
    """Result of one pass over all zones.

    rates : zone -> new rate; a zone that is not listed keeps its rate
    """

    states: Mapping[str, ZoneState]
    rates: Mapping[str, float]
    step: DisruptionStep


def zone_state(ready: int, not_ready: int, unhealthy_zone_threshold: float = UNHEALTHY_ZONE_THRESHOLD) -> ZoneState:
    """Return a zone's state from its node counts, which omit nodes excluded from disruption.

    Disruption is full if the zone has nodes and none is ready. It is partial if more than two are not ready and
    their share is at least the threshold. Upstream divides in float32, where 11 / 20 reaches 0.55.

    >>> zone_state(9, 11).value, zone_state(46, 54).value, zone_state(0, 1).value
    ('PartialDisruption', 'Normal', 'FullDisruption')
    """
    if ready < 0 or not_ready < 0:
        raise InputError(f"zone has {ready} ready and {not_ready} not-ready nodes; expected 0 or more of each")
    if ready == 0 and not_ready > 0:
        return ZoneState.FULL
    if not_ready > 2 and np.float32(not_ready) / np.float32(ready + not_ready) >= np.float32(unhealthy_zone_threshold):
        return ZoneState.PARTIAL
    return ZoneState.NORMAL


def evaluate_zones(
    counts: Mapping[str, tuple[int, int]],
    before: Mapping[str, ZoneState],
    rates: EvictionRates,
    unhealthy_zone_threshold: float = UNHEALTHY_ZONE_THRESHOLD,
) -> ZoneDisruption:
    """Compute each zone's state and rate, and whether cluster-wide disruption began or ended.

    counts : zone -> (ready, not ready); empty zones are skipped
    before : the states from the previous pass; empty for the first pass

    A rate is set only when the zone's state changes, or when cluster-wide disruption begins or ends. A zone that
    merely grows past the size threshold keeps its rate.
    """
    states = {zone: zone_state(*count, unhealthy_zone_threshold) for zone, count in counts.items() if any(count)}
    all_full = bool(states) and all(state is ZoneState.FULL for state in states.values())
    was_full = bool(before) and all(before.get(zone) is ZoneState.FULL for zone in states)
    step = DisruptionStep.NONE
    if all_full and not was_full:
        step = DisruptionStep.ENTERED
    elif was_full and not all_full:
        step = DisruptionStep.LEFT
    changed = {
        zone: rates.for_zone(state, sum(counts[zone]), all_zones_full=all_full)
        for zone, state in states.items()
        if step is not DisruptionStep.NONE or before.get(zone) is not state
    }
    return ZoneDisruption(states, changed, step)


def zone_key(labels: Mapping[str, str]) -> str:
    """Return a node's "region:zone" key, or "" if it has neither label."""
    region, zone = labels.get("topology.kubernetes.io/region", ""), labels.get("topology.kubernetes.io/zone", "")
    return f"{region}:{zone}" if region or zone else ""
