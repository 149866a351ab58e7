"""The queueing hints of a policy: the events after which a pod that a plugin rejected is retried."""

from __future__ import annotations

from collections.abc import Callable

from k8slab.domain.api_objects import ApiObjects
from k8slab.domain.pod_spec import SpreadConstraint
from k8slab.domain.scheduling.queueing import Hints, PodInfo, in_tree_hints
from k8slab.policies.plugins import NodeAffinity, PodTopologySpread
from k8slab.policies.policy import Policy


def queueing_hints(policy: Policy, objects: Callable[[], ApiObjects]) -> Hints:
    """Return kube-scheduler's hints, adjusted for the policy's added affinity and default spread constraints.

    `objects` returns the cluster's current API objects, from which the default constraints get their selectors.
    """
    # With several profiles no added affinity holds for all pods. Ignoring it only causes extra retries.
    shared = policy.filters if len(policy.profiles) == 1 else ()
    affinity = next((item for item in shared if isinstance(item, NodeAffinity)), NodeAffinity())
    spread = next((item for item in policy.filters if isinstance(item, PodTopologySpread)), PodTopologySpread())

    def constraints(pod: PodInfo) -> tuple[SpreadConstraint, ...]:
        return spread.hard_defaults(pod, objects())

    return in_tree_hints(affinity.added_required, constraints)
