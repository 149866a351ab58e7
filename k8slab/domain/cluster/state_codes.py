"""The integer codes with which a cluster state stores node states, pod phases and the event types of its journal."""

from typing import Final

from k8slab.domain.models import NODE_STATES, POD_PHASES, NodeState, PodPhase
from k8slab.domain.ports.journal import EVENT_TYPES

# The states of a node.
READY: Final = NODE_STATES.index(NodeState.READY)
NOT_READY: Final = NODE_STATES.index(NodeState.NOT_READY)
UNKNOWN: Final = NODE_STATES.index(NodeState.UNKNOWN)
CORDONED: Final = NODE_STATES.index(NodeState.CORDONED)

# The phases of a pod.
PENDING: Final = POD_PHASES.index(PodPhase.PENDING)
RUNNING: Final = POD_PHASES.index(PodPhase.RUNNING)
SUCCEEDED: Final = POD_PHASES.index(PodPhase.SUCCEEDED)
FAILED: Final = POD_PHASES.index(PodPhase.FAILED)

BOUND_EVENT: Final = EVENT_TYPES.index("BOUND")
FINISHED_EVENT: Final = EVENT_TYPES.index("FINISHED")
TERMINATING_EVENT: Final = EVENT_TYPES.index("LEAVING")
NODE_ADDED_EVENT: Final = EVENT_TYPES.index("NODE_ADDED")
NODE_REMOVED_EVENT: Final = EVENT_TYPES.index("NODE_REMOVED")
POD_ADDED_EVENT: Final = EVENT_TYPES.index("POD_ADDED")
POD_UPDATED_EVENT: Final = EVENT_TYPES.index("POD_UPDATED")
RESTARTED_EVENT: Final = EVENT_TYPES.index("RESTARTED")
