"""Notices about resources and labels that a finished run refers to but lacks."""

lazy from collections.abc import Iterable

import numpy as np

from k8slab.datasets import Workload
from k8slab.datasets.kubernetes.missing_labels import label_notices
from k8slab.datasets.kubernetes.separate_pods import unchecked_claim_notices
from k8slab.domain.notices import Notice
from k8slab.policies.absent_resources import Resources, nonzero_resources, policy_notices, request_notices
lazy from k8slab.analysis.runtime.record import RunRecord

# The notices that already name a request which no node can meet.
_NAME_THE_REQUEST = ("too-large", "gpu-name")


def resource_notices(run: RunRecord, others: Iterable[Notice]) -> list[Notice]:
    """Return the notices about absent resources and labels that neither the inputs nor `others` already give."""
    simulation = run.simulation
    state = run.world.state
    names = state.schema.names
    offered = nonzero_resources(simulation.cluster.schema.names, simulation.cluster.allocatable)
    offered += nonzero_resources(names, state.allocatable)
    # The cloud has the groups of the node autoscalers and of custom controllers.
    cloud = run.world.parts.cloud
    if cloud is not None:
        offered += [name for group in cloud.node_groups for name in group.instance_type.resources]
    resources = Resources(names, list(dict.fromkeys(offered)), nonzero_resources(names, state.pod_request.T))
    known = [*others, *(notice for part in simulation.parts for notice in getattr(part, "notices", ()))]
    is_named = any(notice.code in _NAME_THE_REQUEST for notice in known)
    notices = [*policy_notices(simulation.policy, resources), *([] if is_named else request_notices(resources))]
    for part in simulation.parts:
        if isinstance(part, Workload):
            notices += unchecked_claim_notices(vars(part), simulation.cluster.objects)
    unplaced = state.pod_specs(np.flatnonzero((state.pod_node < 0) & (state.pod_last_node < 0)))
    # With node groups, `warn_of_missing_labels` has checked the labels before the run.
    if (unplaced.codes >= 0).any() and not run.world.launch_labels:
        notices += label_notices(unplaced, state.node_columns().labels, [*known, *simulation.cluster.notices])
    return notices
