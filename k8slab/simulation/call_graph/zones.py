"""The zones of the nodes of a run, and the round trips between them."""

from collections.abc import Iterable, Sequence
from itertools import combinations
from typing import Final

import numpy as np

from k8slab.datasets.tables.measures import CheckedTable
from k8slab.domain.arrays import Floats, Ints
from k8slab.domain.cluster.pod_spec import ZONE
from k8slab.errors import InputError, UnknownName
lazy from k8slab.state import ClusterState

_NO_ZONE: Final = ""


class Zones:
    """Numbers the zones in the order in which they become known. Nodes without a zone share the first.

    round_trips_s : float64[Z, Z]. A new zone replaces this array
    """

    def __init__(self, round_trips: CheckedTable | None, names: Iterable[str]) -> None:
        """`names` has the zones that the run is known to have."""
        self._given_s: dict[tuple[str, str], float] = {}
        if round_trips is not None:
            rows = list(round_trips.frame.itertuples(index=False))
            self._given_s = {(destination, source): time_s for source, destination, time_s in rows}
            self._given_s |= {(source, destination): time_s for source, destination, time_s in rows}
        self._names = [_NO_ZONE]
        self.round_trips_s: Floats = np.zeros((1, 1))
        self._add(sorted(names))
        if self._given_s and len(self._names) == 1:
            raise InputError("CallGraph has round_trips, but no node has a zone. Give the nodes a column zone")

    def of_nodes(self, state: ClusterState, nodes: Ints) -> Ints:
        """Return the zone of each node. Raises InputError if the round trips of one are unknown."""
        labels = state.node_columns().labels.get(ZONE)
        codes = np.full(len(nodes), -1) if labels is None else labels.codes[nodes]
        if self._given_s and (codes < 0).any():
            name = state.node_name(nodes.item(codes.argmin()))
            raise InputError(f"CallGraph has round_trips, but a service runs on the node {name!r}, which has no zone")
        distinct, positions = np.unique(codes, return_inverse=True)
        names = [_NO_ZONE if labels is None or code < 0 else labels.values[code] for code in distinct.tolist()]
        self._add(names)
        return np.array([self._names.index(name) for name in names], dtype=np.int64)[positions]

    def _add(self, names: Sequence[str]) -> None:
        if not (added := [name for name in names if name not in self._names]):
            return
        self._names += added
        if self._given_s:
            self._check_table()
        self.round_trips_s = np.array([[self._given_s.get((a, b), 0.0) for b in self._names] for a in self._names])

    def _check_table(self) -> None:
        """Raise InputError unless the table has each pair of zones, and something about this run."""
        zones = self._names[1:]
        for source, destination in combinations(zones, 2):
            if (source, destination) not in self._given_s:
                raise InputError(
                    f"CallGraph: round_trips has no row between the zones {source!r} and {destination!r}; expected "
                    "one for each pair of the zones of the nodes"
                )
        listed = [source for source, _ in self._given_s]
        if set(zones).isdisjoint(listed):
            raise UnknownName("zone", listed[0], zones, "In CallGraph, round_trips.")
