"""Frame columns that describe pods and nodes, whatever happened to them."""

from collections.abc import Mapping, Sequence
from typing import Any, Final

import numpy as np
import numpy.typing as npt

from k8slab.analysis.frames import resource_column
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import Codes
from k8slab.domain.cluster.job_columns import GANG, JOB, TENANT
from k8slab.domain.cluster.resources import ResourceSchema
from k8slab.simulation.adoption.node_autoscalers.group_members import POOL_KEYS
from k8slab.simulation.node_autoscaling.instance_types import TYPE_LABEL
from k8slab.simulation.node_autoscaling.karpenter import POOL_LABEL

ALLOCATABLE: Final = "allocatable_"
NODE_GROUP_LABELS: Final = (POOL_LABEL, *POOL_KEYS, TYPE_LABEL)


def first_label(labels: Mapping[str, Codes[str]], keys: Sequence[str], count: int) -> npt.NDArray[np.object_]:
    """Return object[count]: each row's value of the first of these labels that it has, or None."""
    values = np.full(count, None, dtype=object)
    for key in reversed(keys):
        if key in labels:
            values = np.where(labels[key].codes >= 0, labels[key].to_array(), values)
    return values


def job_columns(labels: Mapping[str, Codes[str]], namespaces: Codes[str]) -> dict[str, Any]:
    """Return the columns `job` and `tenant` of pods."""
    count = len(namespaces)
    tenant = first_label({**labels, "namespace": namespaces}, (TENANT, "namespace"), count)
    return {"job": first_label(labels, (JOB, GANG), count), "tenant": tenant}


def capacity_columns(schema: ResourceSchema, allocatable: Ints, unattributed: Ints) -> dict[str, Any]:
    """Return the allocatable amounts of nodes, and their unattributed usage of each resource that has any."""
    columns = dict(zip(schema.columns, allocatable, strict=True))
    for resource, amounts in zip(schema.names, unattributed, strict=True):
        if amounts.any():
            columns[resource_column(resource, "unattributed")] = amounts
    return columns
