"""Keep the images of pods and nodes where ImageLocality reads them: in the pods' specs and the nodes' lists."""

from dataclasses import replace
from functools import lru_cache

from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.pod_spec import PodSpec
from k8slab.simulation.start_delays.caches import NodeCaches
from k8slab.simulation.start_delays.needs import ImageNeeds
from k8slab.simulation.start_delays.pods import StoredPod
from k8slab.state import ClusterState


class ImageLists:
    """Writes the images to the state."""

    def __init__(self, state: ClusterState, needs: ImageNeeds, caches: NodeCaches) -> None:
        self._state = state
        self._needs = needs
        self._caches = caches

    def name_images(self, pod_rows: Ints) -> None:
        """Copy the images in the labels of new pods to their specs."""
        for row in pod_rows.tolist():
            pod = StoredPod(self._state, row)
            if not pod.spec.images and (images := self._needs.names(pod)):
                self._state._set_spec(row, _with_images(pod.spec, images))

    def next_ns(self, now_ns: int) -> int | None:
        """Return the next time at which the images of a node may differ from its list."""
        return now_ns if self._caches.changed_nodes else self._caches.next_ns

    def update(self, now_ns: int) -> None:
        """Write the images of the changed nodes."""
        for row in sorted(self._caches.changed_nodes):
            images = tuple(self._needs.listed[item.name] for item in sorted(self._caches.complete_items(row, now_ns)))
            self._state._set_node_images(row, images)
        self._caches.changed_nodes.clear()


@lru_cache(maxsize=1024)
def _with_images(spec: PodSpec, images: tuple[str, ...]) -> PodSpec:
    return replace(spec, images=images)
