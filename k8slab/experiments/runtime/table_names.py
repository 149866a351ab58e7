"""The names of the tables of a saved run."""

from typing import Final

from k8slab.domain.metrics.run_tables import TABLES

DERIVED_FRAMES: Final = ("pods", "nodes", "utilization", "autoscaling", "availability", "detectors", "detections",
                  "node_groups", "node_intervals", "descheduled", "rollouts", "pod_intervals",
                  "recoveries")  # fmt: skip
FRAME_NAMES: Final = (*DERIVED_FRAMES, *TABLES)
# The additional frames of a run that has a store.
STORE_FRAMES: Final = ("commits", "leaderless")
# The tables that a saved run has besides its frames.
WAIT_TABLES: Final = ("wait_causes", "longest_waits")
