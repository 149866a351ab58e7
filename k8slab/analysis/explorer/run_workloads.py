"""The replicas of a run's workloads over time, and the load that their autoscalers observed."""

from typing import Final

import numpy as np
import pandas as pd

from k8slab.analysis.explorer.timeline import Metric, Steps, WorkloadTracks
from k8slab.analysis.style import resource_name, sentence
from k8slab.domain.instants import SECOND_NS
lazy from k8slab.analysis.runtime.frame_mapping import RunFrames

MAX_WORKLOADS: Final = 20


def workload_names(frames: RunFrames) -> list[str]:
    """Return the workloads with an autoscaler and then the others, each by their number of changes in ready pods."""
    changes = frames.availability["workload"].value_counts().to_dict()
    autoscaled = set(frames.autoscaling["workload"].unique())
    return sorted(changes.keys() | autoscaled, key=lambda name: (name not in autoscaled, -changes.get(name, 0), name))


def workload_tracks(frames: RunFrames, name: str) -> WorkloadTracks:
    """Return the tracks of one workload."""
    changes, samples, decisions = (
        frame[frame["workload"] == name] for frame in (frames.availability, frames.autoscaling, frames.scaling)
    )
    ready = Steps(changes["time_s"].to_numpy(), changes["ready"].to_numpy(np.float64))
    if samples.empty:
        return WorkloadTracks(name, ready, None, [])
    decisions = decisions[decisions["desired"] != decisions["replicas"]]
    initial = (decisions if len(decisions) else samples)["replicas"].iloc[0]
    desired = Steps(np.append(0.0, decisions["time_ns"] / SECOND_NS), np.append(float(initial), decisions["desired"]))
    metrics = [_metric(rows) for _, rows in samples.groupby(["autoscaler", "metric"], sort=False, observed=True)]
    return WorkloadTracks(name, ready, desired, metrics)


def _metric(samples: pd.DataFrame) -> Metric:
    first = samples.iloc[0]
    observed = Steps(samples["time_ns"].to_numpy() / SECOND_NS, samples["value"].to_numpy(np.float64))
    unit = first["unit"] if isinstance(first["unit"], str) else ""
    return Metric(sentence(resource_name(first["metric"])), unit, float(first["target"]), observed)
