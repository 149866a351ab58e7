"""The filter with which a policy repeats an assignment that was given, such as the answer of a solver."""

from dataclasses import dataclass, replace
from typing import Any

import numpy as np

from k8slab._user_code.fingerprint import hash_of
from k8slab.domain.arrays import Ints
from k8slab.errors import InputError
from k8slab.policies.plugins.base import Decision, Rejection
lazy from k8slab.policies.policy import Policy


@dataclass(frozen=True, eq=False)
class GivenAssignment:
    """Rejects every node but the assigned one. Pods and nodes are matched by name.

    cluster, workload : the inputs for which the assignment was made
    node_rows         : int64[P]  the node of each pod, or -1
    order             : int64[P]  the pods in an order in which they pass the other filters
    """

    cluster: Any
    workload: Any
    node_rows: Ints
    order: Ints
    name = "GivenAssignment"

    def refuse(self, decision: Decision) -> list[Rejection]:
        pod = decision.pods.names[decision.pod]
        row = self.workload.names.row(pod)
        if row < 0:
            raise InputError(f"the assignment has no pod {pod!r}; it is a policy only for its own nodes and pods")
        node = self.node_rows.item(row)
        allowed = decision.nodes.names.row(self.cluster.names[node]) if node >= 0 else -1
        return [Rejection("node(s) were not assigned to the pod", np.arange(len(decision.nodes)) != allowed, True)]

    def arguments(self) -> dict[str, str]:
        nodes = np.append(self.cluster.names.to_array(), "")[self.node_rows]
        return {"sha256": hash_of(sorted(self.workload.names.to_array() + " " + nodes))}


def filter_title(item: Any) -> str:
    """Return what a text calls a filter. Stored manifests keep the name of the class."""
    return "the given assignment" if item.name == GivenAssignment.name else str(item.name)


def without_assignment(policy: Policy) -> Policy:
    """Return a policy with only its other filters. The name also finds the stand-in of a loaded result."""
    return replace(policy, filters=tuple(item for item in policy.filters if item.name != GivenAssignment.name))
