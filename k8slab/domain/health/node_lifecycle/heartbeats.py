"""Rule for when the conditions of a node that sends no heartbeats become Unknown.

Based on the node lifecycle controller's tryUpdateNodeHealth. A heartbeat is dated by the controller's clock when
it is first observed, not by the timestamp that the node wrote. `NodeMonitor` is a reference implementation for the
conformance tests; simulations use its closed form, `LeaseMonitor`.
"""

from dataclasses import dataclass, replace
from typing import Final

from k8slab.domain.instants import SECOND_NS
from k8slab.errors import InputError

GRACE_NS: Final = 50 * SECOND_NS  # 40 s up to Kubernetes 1.31
STARTUP_GRACE_NS: Final = 60 * SECOND_NS
NEVER_UPDATED: Final = "NodeStatusNeverUpdated"
STATUS_UNKNOWN: Final = "NodeStatusUnknown"


@dataclass(frozen=True)
class NodeObservation:
    """The fields of a node that the controller reads in one pass.

    ready            : "True", "False" or "Unknown"; None if the node never posted a status
    heartbeat_ns     : heartbeat time of the Ready condition; None if `ready` is None
    lease_renewed_ns : renewal time of the node's lease; None if it has no lease
    """

    created_ns: int
    ready: str | None = None
    heartbeat_ns: int | None = None
    lease_renewed_ns: int | None = None

    def __post_init__(self) -> None:
        if (self.ready is None) != (self.heartbeat_ns is None):
            raise InputError(f"{self}: expected both ready and heartbeat_ns, or neither")


@dataclass(frozen=True)
class NodeHealth:
    """The last heartbeat and lease renewal seen for a node, and when they were seen (`probe_ns`)."""

    heartbeat_ns: int | None
    lease_renewed_ns: int | None
    probe_ns: int


@dataclass(frozen=True)
class HealthChange:
    """A change to a node's Ready condition. Its other conditions become Unknown too.

    pods_not_ready : Ready was True, so the node's pods are marked not ready immediately
    """

    reason: str
    pods_not_ready: bool
    ready: str = "Unknown"


@dataclass(frozen=True)
class NodeMonitor:
    """Applies the node monitor grace period and the startup grace period."""

    grace_ns: int = GRACE_NS
    startup_grace_ns: int = STARTUP_GRACE_NS

    def observe(
        self, observation: NodeObservation, previous: NodeHealth | None, now_ns: int
    ) -> tuple[NodeHealth, HealthChange | None]:
        """Check one node. Return its updated health record and the condition change, if any.

        Ready becomes Unknown when now > probe time + grace period, strictly. A node that never posted a status is
        dated by its creation time and gets the startup grace period.
        """
        health = _update_health(observation, previous, now_ns)
        grace_ns = self.startup_grace_ns if observation.ready is None else self.grace_ns
        if now_ns <= health.probe_ns + grace_ns or observation.ready == "Unknown":
            return health, None
        if observation.ready is None:
            return health, HealthChange(NEVER_UPDATED, pods_not_ready=False)
        return health, HealthChange(STATUS_UNKNOWN, pods_not_ready=observation.ready == "True")


def _update_health(observation: NodeObservation, previous: NodeHealth | None, now_ns: int) -> NodeHealth:
    if previous is None:
        probe_ns = observation.created_ns if observation.ready is None else now_ns
        health = NodeHealth(observation.heartbeat_ns, None, probe_ns)
    elif observation.heartbeat_ns not in (None, previous.heartbeat_ns):
        health = replace(previous, heartbeat_ns=observation.heartbeat_ns, probe_ns=now_ns)
    else:
        health = replace(previous, heartbeat_ns=observation.heartbeat_ns)  # a removed status is not a heartbeat
    renewed_ns, known_ns = observation.lease_renewed_ns, health.lease_renewed_ns
    if renewed_ns is not None and (known_ns is None or known_ns < renewed_ns):
        health = replace(health, lease_renewed_ns=renewed_ns, probe_ns=now_ns)
    return health
