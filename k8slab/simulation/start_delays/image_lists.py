"""Keep the images of pods and nodes where ImageLocality reads them: in the pods' specs and the nodes' lists."""

from __future__ import annotations

from dataclasses import replace

from k8slab.domain.arrays import Ints
from k8slab.simulation.start_delays.caches import NodeCaches
from k8slab.simulation.start_delays.needs import ImageNeeds
from k8slab.state import ClusterState


class ImageLists:
    """Writes the images to the state.

    journal_rows : the entries of the journal that only changed the images of a node
    """

    def __init__(self, state: ClusterState, needs: ImageNeeds, caches: NodeCaches) -> None:
        self._state = state
        self._needs = needs
        self._caches = caches
        self.journal_rows: set[int] = set()

    def name_images(self, pod_rows: Ints) -> None:
        """Copy the images in the labels of new pods to their specs."""
        pods = self._state.pod_columns(pod_rows)
        for index, row in enumerate(pod_rows.tolist()):
            spec = pods.spec(index)
            if not spec.images and (images := self._needs.names(pods, index)):
                self._state.set_spec(row, replace(spec, images=images))

    def next_ns(self, now_ns: int) -> int | None:
        """Return the next time at which the images of a node may differ from its list."""
        return now_ns if self._caches.changed_nodes else self._caches.next_ns

    def update(self, now_ns: int) -> None:
        """Write the images of the changed nodes."""
        state = self._state
        for row in sorted(self._caches.changed_nodes):
            images = tuple(self._needs.listed[item.name] for item in sorted(self._caches.complete_items(row, now_ns)))
            if state.node_alive[row] and images != state.node_images(row):
                self.journal_rows.add(len(state.journal))
                state.update_node(row, images=images)
        self._caches.changed_nodes.clear()
