"""A run's filters on its past state. The results of static filters are cached while the nodes do not change."""

from __future__ import annotations

from dataclasses import replace
from typing import Any, Final

import numpy as np

from k8slab.application.custom_controllers.node_manager import REMOVAL_TAINT
from k8slab.application.node_autoscaling import node_deletion
from k8slab.application.node_autoscaling.karpenter import termination
from k8slab.domain.api_objects import NOTHING
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.columns import Codes, NodeColumns, PodColumns
from k8slab.domain.devices import SLICING_LABEL, device_requests
from k8slab.domain.health.node_lifecycle.node_taints import NOT_READY, UNREACHABLE, UNSCHEDULABLE
from k8slab.policies import Policy, plugins
from k8slab.policies.claims import filters as claim_filters
from k8slab.policies.engine.compiled import STATIC_FILTERS, allowed_nodes, is_static
from k8slab.policies.feasibility import tracks_devices
from k8slab.policies.plugins.gpu_fit import model_codes
from k8slab.policies.selection.specs import spec_table
from k8slab.policies.snapshot import SchedulingSnapshot
from k8slab.state.past import PastState

# The taints of nodes that are down, cordoned or being removed.
_UNAVAILABLE: Final = frozenset(
    (NOT_READY, UNREACHABLE, UNSCHEDULABLE, REMOVAL_TAINT.key, node_deletion.TAINT.key, termination.TAINT.key)
)
DEVICE_FILTERS: Final = (plugins.GpuDeviceFit, plugins.GpuDevices)
# For a pod without inter-pod constraints, these depend only on amounts.
_BY_AMOUNT: Final = (plugins.NodeResourcesFit, *DEVICE_FILTERS, plugins.NodePorts, plugins.InterPodAffinity)


class PastFilters:
    """The filters of a policy, at the time of a `PastState`.

    policy : the policy without scores, sampling or preemption
    """

    def __init__(self, state: PastState, policy: Policy) -> None:
        self.state = state
        self.policy = policy.map_profiles(lambda profile: replace(profile, scores=(), sampling=None, post_filter=None))
        filters = [item for profile in policy.profiles for item in profile.filters]
        specs = state.node_columns().bound_specs
        self._by_amount = all(map(_depends_on_amounts, filters)) and not any(spec.anti_affinity for spec in specs)
        self._charges_requests = not spec_table(specs).adjustments(state.schema)[0].any()
        self._tracks_devices = any(map(tracks_devices, policy.profiles))
        self._has_custom_static = any(is_static(item) and type(item) not in STATIC_FILTERS for item in filters)
        fit_filters = [item for item in filters if isinstance(item, plugins.NodeResourcesFit)]
        is_checked = [not any(item.ignores(name) for item in fit_filters) for name in state.schema.names]
        self.is_checked = np.array(is_checked) & (not policy.may_overfill)
        self._matching: dict[tuple[Any, ...], Mask] = {}
        self._node_version = -1

    def kinds(self, pods: PodColumns) -> dict[tuple[int, ...], int]:
        """Return the position of one pod of each kind that the static filters can tell apart, by a key."""
        columns: list[Any] = [
            pods.tolerations.codes,
            pods.specs.codes,
            model_codes(pods),
            self.policy.profile_indices(pods),
        ]
        keys = np.column_stack([*columns, pods.rows] if self._has_custom_static else columns)
        return {tuple(key): position for position, key in enumerate(keys.tolist())}

    def matching(self, pods: PodColumns, *, all_available: bool) -> Mask:
        """Return bool[N]: the nodes that pass the static filters for one of some pods."""
        if self._node_version != self.state.node_version:
            self._node_version = self.state.node_version
            self._matching.clear()
        masks = []
        for key, position in self.kinds(pods).items():
            if (key, all_available) not in self._matching:
                # Without pods, a snapshot is cheap.
                nodes = replace(self.nodes(all_available=all_available), bound=None, bound_specs=(), objects=NOTHING)
                snapshot = SchedulingSnapshot(replace(nodes, nominated=None), pods.take(np.array([position])))
                self._matching[key, all_available] = allowed_nodes(self.policy, snapshot, 0)
            masks.append(self._matching[key, all_available])
        return np.asarray(np.logical_or.reduce(masks))

    def nodes(self, *, all_available: bool) -> NodeColumns:
        """Return the nodes as they are, or as if none were down, cordoned or being removed."""
        nodes = self.state.node_columns()
        if not all_available:
            return nodes
        kept = tuple(tuple(taint for taint in item if taint.key not in _UNAVAILABLE) for item in nodes.taints.values)
        return replace(nodes, state=np.zeros_like(nodes.state), taints=Codes(nodes.taints.codes, kept))

    def stuck_pods(self) -> Ints:
        """Return the terminating pods on nodes that are not ready or are cordoned. A node that is down keeps them."""
        state = self.state
        pods = np.flatnonzero((state.pod_leaving != 0) & (state.pod_node >= 0))
        return np.asarray(pods[state.node_state[state.pod_node[pods]] != 0])

    def free(self, pods: PodColumns) -> Ints:
        """Return int64[R, N]: the free amounts as the scheduler counts them."""
        state = self.state
        nodes = state if self._charges_requests else SchedulingSnapshot(state.node_columns(), pods).nodes
        return np.asarray(np.maximum(state.allocatable - nodes.requested, 0))

    def depend_on_amounts(self, pods: PodColumns) -> bool:
        """Return whether pods are equal, and fit wherever they match and the amounts suffice, nominated pods aside."""
        state = self.state
        are_equal = (pods.requests == pods.requests[0]).all() and len(self.kinds(pods)) == 1
        if not (self._by_amount and are_equal and state.plain(pods.rows[:1]).all()):
            return False
        units = device_requests(state.schema.names, pods.requests[:1]).item()
        if not (units and self._tracks_devices):
            return True
        capacity, used, _ = state.node_devices
        has_shares = (units % capacity[capacity > 0]).any() or ((used > 0) & (used < capacity)).any()
        return not has_shares and state.node_label(SLICING_LABEL) is None


def _depends_on_amounts(item: Any) -> bool:
    if type(item) is plugins.PodTopologySpread:
        return not any(constraint.hard for constraint in item.defaults or ())
    return is_static(item) or type(item) in _BY_AMOUNT or type(item).__module__ == claim_filters.__name__
