"""The capacity that moves have reserved on the nodes of a state."""

import numpy as np

from k8slab.domain.arrays import NO_ROWS, Ints
from k8slab.domain.ports.state import StateReadPort


def move_reservations(state: StateReadPort) -> tuple[Ints, Ints]:
    """Return the pods for which moves have reserved room on a live node, and these nodes."""
    reserved = state.reserved_nodes
    if not reserved:
        return NO_ROWS, NO_ROWS
    pods, nodes = np.array([[*reserved], [*reserved.values()]], dtype=np.int64)
    return pods[state.node_alive[nodes]], nodes[state.node_alive[nodes]]


def reservation_holders(state: StateReadPort, pod_rows: Ints) -> Ints:
    """Return the rows that are nominated for these pods: their own, or those of their stand-ins during a move."""
    stand_ins = state.stand_ins
    return np.array([stand_ins.get(row, row) for row in pod_rows.tolist()], dtype=np.int64) if stand_ins else pod_rows


def requested_or_reserved(state: StateReadPort) -> Ints:
    """Return int64[R, N]: the requests on the nodes, with the room that moves have reserved. Do not modify it."""
    pods, nodes = move_reservations(state)
    if not len(pods):
        return state.requested
    taken = state.requested.copy()
    np.add.at(taken.T, nodes, state.pod_request[pods])
    return taken
