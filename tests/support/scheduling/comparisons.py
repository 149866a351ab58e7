"""A real comparison whose metrics a test replaces with known values."""

from dataclasses import replace

import k8slab


def comparison_with(names, seeds, curves=None, **columns):
    """Return a comparison on GPU nodes. Each column has one value per run, by seed and then by policy."""
    cluster = k8slab.Cluster.from_frame({"node": ["n"], "count": [2], "cpu": 8, "memory": "8Gi", "gpu": 2})
    pods = k8slab.Workload.from_frame({"pod": ["a", "b"], "cpu": 1, "memory": "1Gi", "gpu": 1})
    result = k8slab.compare(cluster, pods, dict.fromkeys(names, "first-fit"), seeds, workers=1, progress=False)
    frame = result.frame.sort_values("seed", kind="stable", ignore_index=True).assign(**columns)
    return replace(result, frame=frame, curves=result.curves if curves is None else curves)
