"""The internal extension of the state port. The released port cannot gain members, because adapters would lack them."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Protocol, TypeGuard

import numpy as np
import numpy.typing as npt

from k8slab.domain.arrays import NO_ROWS, Ints
from k8slab.domain.attempts import Attempts, Moment
from k8slab.domain.columns import Codes, Tolerations
from k8slab.domain.devices import DeviceAllocations, Devices
from k8slab.domain.pod_spec import PodSpec
from k8slab.domain.ports.state import ClusterStatePort, StateReadPort


class ExtendedStatePort(ClusterStatePort, Protocol):
    """What `k8slab.state.ClusterState` offers beyond the released port.

    Code that runs only in simulations declares this port. Code that also accepts a user's adapter asks `is_extended`.
    """

    scheduling_attempts: Attempts | None

    @property
    def history(self) -> object:
        """The record from which earlier states are rebuilt, or None if the state keeps none."""

    @property
    def journal_moment(self) -> Moment:
        """The current time and the length of the journal."""

    @property
    def journal(self) -> object:
        """An object that is replaced when the state is compacted or restored, which renumbers its pods."""

    @property
    def node_devices(self) -> Devices:
        """The capacity and the usage of each node's GPU devices."""

    @property
    def pod_devices(self) -> DeviceAllocations:
        """The units that each pod holds on its node's GPU devices."""

    def pod_label(self, key: str) -> Codes[str] | None:
        """Return every pod's value of one label, or None if no pod has ever had it."""

    def first_to_renew_estimate(self, pod_rows: Ints) -> int:
        """Return the first of these future arrivals that renews the estimate of the workload, or -1."""

    def estimate_workload(self) -> None:
        """Make policies that depend on the workload estimate it from the pods that exist now or arrive later."""

    def update_pod(
        self,
        pod_row: int,
        *,
        request: npt.ArrayLike | None = None,
        labels: Mapping[str, str] | None = None,
        tolerations: Tolerations | None = None,
        spec: PodSpec | None = None,
        force: bool = False,
    ) -> None:
        """Replace a pod's request, labels, tolerations or spec. None keeps the current value."""


def is_extended(state: StateReadPort | None) -> TypeGuard[ExtendedStatePort]:
    """Return whether a state has the extended port, and is not an adapter of only the released port."""
    # One member stands for all. A runtime check of the protocol would read every column, and this runs for each pod.
    return hasattr(state, "estimate_workload")


def journal_of(state: ClusterStatePort) -> object:
    """Return `ExtendedStatePort.journal`, or None for an adapter, whose pods are never renumbered."""
    return state.journal if is_extended(state) else None


def move_reservations(state: StateReadPort) -> tuple[Ints, Ints]:
    """Return the pods for which moves have reserved room on a live node, and these nodes."""
    reserved = getattr(state, "reserved_nodes", None)
    if not reserved:
        return NO_ROWS, NO_ROWS
    pods, nodes = np.array([[*reserved], [*reserved.values()]], dtype=np.int64)
    return pods[state.node_alive[nodes]], nodes[state.node_alive[nodes]]


def reservation_holders(state: StateReadPort, pod_rows: Ints) -> Ints:
    """Return the rows that are nominated for these pods: their own, or those of their stand-ins during a move."""
    stand_ins = getattr(state, "stand_ins", None)
    return np.array([stand_ins.get(row, row) for row in pod_rows.tolist()], dtype=np.int64) if stand_ins else pod_rows


def requested_or_reserved(state: StateReadPort) -> Ints:
    """Return int64[R, N]: the requests on the nodes, with the room that moves have reserved. Do not modify it."""
    pods, nodes = move_reservations(state)
    if not len(pods):
        return state.requested
    taken = state.requested.copy()
    np.add.at(taken.T, nodes, state.pod_request[pods])
    return taken
