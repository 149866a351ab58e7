"""The creation times of a dump's pods, as far as cluster-autoscaler depends on them."""

from collections.abc import Sequence
from dataclasses import replace
from itertools import groupby

import numpy as np

from k8slab.application.node_autoscaling.pod_ages import INITIAL_AGE_S
from k8slab.application.node_autoscaling.running_pods import SYSTEM_NAMESPACE
from k8slab.datasets import Workload
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.pods import node_of
from k8slab.domain.instants import SECOND_NS
from k8slab.simulation.node_autoscaling.cluster_autoscaler import ClusterAutoscaler
from k8slab.simulation.workloads.imported import ExistingPods
from k8slab.simulation.workloads.specs import Part


def with_ages[Pods: Workload](columns: Pods, pods: Sequence[ApiObject], now_ns: int) -> Pods:
    """Add the age at `now_ns` to the columns of those of these pods that are pending or in kube-system."""
    ages_s = np.full(len(pods), np.nan)
    for row, pod in enumerate(pods):
        if pod.namespace == SYSTEM_NAMESPACE or not node_of(pod):
            created_ns = pod.metadata.timestamp_ns("creationTimestamp")
            ages_s[row] = np.nan if created_ns is None else max(now_ns - created_ns, 0) / SECOND_NS
    return columns if np.isnan(ages_s).all() else replace(columns, arrays={**columns.arrays, INITIAL_AGE_S: ages_s})


def in_queue_order(parts: Sequence[Part], autoscalers: Sequence[object]) -> list[Part]:
    """Order the pending pods of a dump that were created in the same second, if cluster-autoscaler runs.

    The dump does not tell their order, which can decide whether a node is added. The runs that were recorded from the
    real programs agree with that of a binary heap whose entries are equal: the first, and then from the last.
    """
    if not any(isinstance(item, ClusterAutoscaler) for item in autoscalers):
        return [*parts]
    return [_in_heap_order(part) if isinstance(part, ExistingPods) else part for part in parts]


def _in_heap_order(pods: Workload) -> Workload:
    if INITIAL_AGE_S not in pods.arrays:
        return pods
    order = []
    for _, tied in groupby(range(len(pods)), key=pods.arrays[INITIAL_AGE_S].item):
        first, *others = tied
        order += [first, *reversed(others)]
    return pods.take(order)
