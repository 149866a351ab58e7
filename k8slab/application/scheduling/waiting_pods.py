"""Remember the pending pods that fit nowhere, until a change can help them."""

from copy import deepcopy
from dataclasses import replace
from datetime import datetime
from typing import Final

import numpy as np

from k8slab.application.runtime.ledger import Ledger, state_of
from k8slab.domain.cluster.state_codes import BOUND_EVENT
from k8slab.domain.models import Pod, PodPhase
from k8slab.domain.ports import EVENT_TYPES, ClusterStatePort
from k8slab.policies import Policy, plugins
from k8slab.policies.node_plugins.inputs import TIME, reads_lifetimes
from k8slab.policies.node_plugins.plugin import NodeFilter
from k8slab.policies.snapshot import filter_classes

# No built-in filter accepts a node because of these events.
_NO_HELP: Final = frozenset(map(EVENT_TYPES.index, ("POD_ADDED", "PHASE", "READY", "RESTARTED")))


class WaitingPods:
    """Decides which pending pods are worth an attempt.

    If a per-node filter reads only the cluster, any change of the cluster may help. If it reads the clock, its pods are
    always tried. So are those of other custom filters, which can read anything.

    failed : the IDs of the pods that need no attempt. The scheduler adds to it
    """

    def __init__(self, ledger: Ledger, policy: Policy) -> None:
        self.failed: set[str] = set()
        self._ledger = ledger
        self._state = state_of(ledger.pods) if state_of(ledger.pods) is state_of(ledger.nodes) else None
        filters = [item for profile in policy.profiles for item in profile.filters]
        self._custom = [item for item in filters if not type(item).__module__.startswith(plugins.__name__)]
        self._spreads_all = any(isinstance(item, plugins.PodTopologySpread) and item.defaults for item in filters)
        # As of the last `refresh`: the inputs that no journal covers, the state's version, and the harmless events.
        self._seen: object = None
        self._version = 0
        self._no_help: frozenset[int] = frozenset()

    def refresh(self, pending_ids: list[str]) -> None:
        """Forget the pods that are no longer pending, and all pods if a change since the last call can help."""
        self.failed.intersection_update(pending_ids)
        if not pending_ids:
            return
        state = self._state
        seen = self._entities() if state is None else (state.journal, state.objects)
        if seen != self._seen or any(map(_may_read_clock, self._custom)):
            self.failed.clear()
        self._seen = seen
        if state is not None:
            if self.failed and not self._no_help.issuperset(state.record(self._version).event_type.tolist()):
                self.failed.clear()
            self._version = state.version
            if not self._custom:
                self._no_help = _NO_HELP if self._binding_can_help(state) else _NO_HELP | {BOUND_EVENT}

    def _binding_can_help(self, state: ClusterStatePort) -> bool:
        """Return whether a binding can meet a pending pod's affinity, even out its spread, or end a nomination."""
        rows = state.pending_rows()
        needs_others = any(spec.affinity or spec.spread for spec in state.pod_columns(rows).specs.compact().values)
        return needs_others or self._spreads_all or bool((state.pod_nominated[rows] >= 0).any())

    def _entities(self) -> object:
        """Return a copy of the nodes without their heartbeats, and of the pending pods."""
        nodes = [replace(node, last_heartbeat=datetime.min) for node in self._ledger.nodes.list_nodes()]
        return deepcopy((nodes, [pod for pod in self._ledger.pods.list_pods() if pod.phase is PodPhase.PENDING]))

    def classes(self, pods: list[Pod]) -> list[int]:
        """Return a number for each pod, which is equal only for pods that no filter can distinguish."""
        state = self._state
        if state is None or self._custom or not pods:
            return list(range(len(pods)))
        rows = np.array([state.pod_row(pod.pod_id) for pod in pods])
        # A nominated pod may use the room that is reserved for it.
        return list(np.where(state.pod_nominated[rows] >= 0, -1 - rows, filter_classes(state.pod_columns(rows))))


def _may_read_clock(custom: object) -> bool:
    return not isinstance(custom, NodeFilter) or TIME in custom.source.node.names or reads_lifetimes(custom.source)
