"""Read the topology request of a job from the columns of its pods."""

import math
from typing import Final

from k8slab.domain.cluster.columns import PodColumns
from k8slab.domain.cluster.job_columns import PREFERRED_TOPOLOGY, SLICE_SIZE, SLICE_TOPOLOGY, TOPOLOGY_KEY, topology_key
from k8slab.domain.topology.request import Slice, TopologyRequest
from k8slab.errors import InputError

REQUEST_LABELS: Final = (TOPOLOGY_KEY, PREFERRED_TOPOLOGY, SLICE_TOPOLOGY)


def request_of(pods: PodColumns, index: int) -> TopologyRequest | None:
    """Return the request of a pod, or None if it has none. Raises InputError if its slices are incomplete."""
    cells = [pods.labels[key][index] if key in pods.labels else None for key in REQUEST_LABELS]
    required, preferred, slice_level = (topology_key(cell or "") for cell in cells)
    size = float(pods.arrays[SLICE_SIZE][index]) if SLICE_SIZE in pods.arrays else math.nan
    if not slice_level and math.isnan(size):
        return TopologyRequest(required, preferred) if required or preferred else None
    if not (slice_level and size >= 1 and size.is_integer()):
        raise InputError(f"pod {pods.names[index]}: slices need a {SLICE_TOPOLOGY}, and a {SLICE_SIZE} of 1 or more")
    return TopologyRequest(required, preferred, (Slice(slice_level, int(size)),))
