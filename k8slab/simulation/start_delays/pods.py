"""What tells the needs of one pod. The state is read directly, because building columns for each pod is slow."""

import math
from typing import NamedTuple

import numpy as np

from k8slab.domain.cluster.columns import PodColumns
from k8slab.domain.cluster.pod_spec import PLAIN, PodSpec
from k8slab.domain.cluster.resources import MEMORY
from k8slab.state import ClusterState


class ListedPod(NamedTuple):
    """A pod in some columns."""

    pods: PodColumns
    position: int

    def label(self, key: str) -> str | None:
        """Return the value of a label, or None."""
        column = self.pods.labels.get(key)
        return None if column is None else column[self.position]

    def number(self, key: str) -> float:
        """Return the value of an array, or NaN."""
        return float(self.pods.arrays[key][self.position]) if key in self.pods.arrays else math.nan

    @property
    def spec(self) -> PodSpec:
        """The spec, which has the images of a manifest."""
        return self.pods.spec(self.position)

    @property
    def memory_bytes(self) -> int:
        """The memory request."""
        return self.pods.requests.item(self.position, self.pods.schema.index(MEMORY))


class StoredPod(NamedTuple):
    """A pod of the state, with the members of `ListedPod`."""

    state: ClusterState
    row: int

    def label(self, key: str) -> str | None:
        column = self.state.pod_label(key)
        return None if column is None else column[self.row]

    def number(self, key: str) -> float:
        return self.state._pod_number(key, self.row)

    @property
    def spec(self) -> PodSpec:
        return self.state.pod_specs(np.array([self.row]))[0] or PLAIN

    @property
    def memory_bytes(self) -> int:
        return self.state.pod_request.item(self.row, self.state.schema.index(MEMORY))


Pod = ListedPod | StoredPod
