"""The recorded spot capacity of a run, with which its text begins. It reads only what a saved run keeps."""

from typing import Final

import numpy as np
lazy import pandas as pd

from k8slab.analysis.runtime.result_names import DISPLACED
from k8slab.analysis.trials.amounts import gap_number
lazy from k8slab.analysis.runtime.record import RunRecord

CAPACITY_FRAME: Final = "spot_capacity"


def capacity_frame(run: RunRecord) -> pd.DataFrame | None:
    """Return the built-in frame of a run with a `SpotCapacity`, or None. A user's reporter may have its name."""
    frames = run.built_frames
    capacity = frames.get(DISPLACED + CAPACITY_FRAME, frames.get(CAPACITY_FRAME))
    is_built_in = capacity is not None and {"available", "held", "zone", "instance_type"} <= set(capacity)
    return capacity if is_built_in else None


def capacity_sentence(run: RunRecord) -> str:
    """Give the mean capacity and the mean number of spot nodes after the warm-up; empty without a `SpotCapacity`."""
    if (capacity := capacity_frame(run)) is None:
        return ""
    window = run._window
    shares = (window.clip(capacity["end_ns"]) - window.clip(capacity["start_ns"])) / window.length_ns
    available, held = (gap_number(float(np.dot(shares, capacity[name]))) for name in ("available", "held"))
    return f"On average, the spot capacity was {_nodes(available)}, and the cluster held {_nodes(held, 'spot node')}."


def _nodes(count: str, noun: str = "node") -> str:
    return f"{count} {noun}{'' if count == '1' else 's'}"
