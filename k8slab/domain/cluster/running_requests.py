"""The *running request* of a pod: what its containers and sidecars request, to which its usage is related.

The state has the *reserved* request, which a larger init container or overhead raises. Such a pod has a label such as
"500-of-1000", in the resource's unit. The label applies only while the pod reserves the second amount, because any
other request was set for the pod as a whole.
"""

import re
from collections.abc import Mapping
from functools import lru_cache
from typing import Final

import numpy as np

from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import Codes
from k8slab.domain.cluster.resources import CPU, MEMORY, ResourceSchema
from k8slab.domain.ports.state import StateReadPort
from k8slab.errors import InputError

RUNNING_LABELS: Final = {CPU: "k8slab.io/running-cpu", MEMORY: "k8slab.io/running-memory"}


def running_label(resource: str, running: int, reserved: int) -> dict[str, str]:
    """Return the label of a pod with these requests of CPU or memory."""
    return {RUNNING_LABELS[resource]: f"{running}-of-{reserved}"}


def running_amount(resource: str, request: int, labels: Mapping[str, str]) -> int:
    """Return the running request of a pod with these labels that reserves `request` of a resource."""
    if RUNNING_LABELS.get(resource) not in labels:
        return request
    running, reserved = _amounts((labels[RUNNING_LABELS[resource]],))[0]
    return int(running) if request == reserved else request


def template_request(schema: ResourceSchema, request: Ints, labels: Mapping[str, str]) -> Ints:
    """Return int64[R]: the `running_amount` of each resource."""
    if labels.keys().isdisjoint(RUNNING_LABELS.values()):
        return request
    return np.array([running_amount(name, request.item(at), labels) for at, name in enumerate(schema.names)])


def running_requests(state: StateReadPort, pod_rows: Ints) -> Ints:
    """Return int64[n, R]: the running requests of these pods."""
    requests = state.pod_request[pod_rows]
    for resource, labels in _labels(state).items():
        running, reserved = _amounts(labels.values)[labels.codes[pod_rows]].T
        column = requests[:, state.schema.index(resource)]
        np.copyto(column, running, where=column == reserved)
    return requests


def running_request_table(state: StateReadPort, pod_rows: Ints) -> Ints:
    """Return int64[P, R] for a kernel that indexes by pod row, and reads only `pod_rows`. Do not modify it."""
    if not _labels(state):
        return state.pod_request
    # A copy of the state's table would take time for every pod that the run has ever had.
    table = np.zeros(state.pod_request.shape, dtype=np.int64)
    table[pod_rows] = running_requests(state, pod_rows)
    return table


def _labels(state: StateReadPort) -> dict[str, Codes[str]]:
    """Return the label column of each resource for which some pod has a running request."""
    return {name: labels for name, key in RUNNING_LABELS.items() if (labels := state.pod_label(key)) is not None}


@lru_cache
def _amounts(labels: tuple[str, ...]) -> Ints:
    """Return int64[n + 1, 2]: the amounts in these labels, and a last row that changes nothing, for the code -1."""
    for label in labels:
        if not re.fullmatch("[0-9]{1,18}-of-[0-9]{1,18}", label):
            raise InputError(f"a pod's label k8slab.io/running-* is {label!r}; expected a value such as '500-of-1000'")
    return np.array([label.split("-of-") for label in (*labels, "0-of-0")], dtype=np.int64)
