"""Recorded values of a metric: a pandas Series, or the single value in a Kubernetes object."""

from __future__ import annotations

import hashlib
from dataclasses import dataclass, field
from typing import Any

import numpy as np

from k8slab.domain.arrays import Floats, Ints
from k8slab.errors import InputError
from k8slab.files.data_frames import as_pandas
from k8slab.simulation.workloads.load_times import median_step
from k8slab.simulation.workloads.recorded_load import samples_of_series, warn_of_early_end


class HeldValue(float):
    """A value from an autoscaler's status or target. It stays constant only because the user gave no other."""


@dataclass(frozen=True)
class RecordedMetric:
    """Samples from time 0 on, each of which holds until the next. `sha256` identifies them in manifests."""

    times_ns: Ints = field(repr=False, compare=False)
    values: Floats = field(repr=False, compare=False)
    sha256: str

    def __call__(self, now_ns: int) -> float | None:
        value = self.values[max(int(np.searchsorted(self.times_ns, now_ns, side="right")) - 1, 0)]
        return None if np.isnan(value) else float(value)

    @property
    def __k8slab_last_sample_ns__(self) -> int:
        return int(self.times_ns[-1])

    def warn_if_too_short(self, name: str, until_ns: int) -> None:
        """Warn if a run outlasts the samples. As for a load, a single sample is a constant."""
        if len(self.times_ns) > 1:
            end_ns = int(self.times_ns[-1]) + median_step(self.times_ns)
            warn_of_early_end(f"The source of the metric {name}", end_ns, until_ns)


def as_metric_source(source: Any, name: str) -> Any:
    """Convert a pandas object to a function of the time, and return any other source unchanged."""
    source = as_pandas(source)
    if callable(source) or not hasattr(source, "iloc"):
        return source
    try:
        times_ns, values = samples_of_series(source)
    except InputError as error:
        raise InputError(f"metric {name!r} is read like a {error}") from None
    return RecordedMetric(times_ns, values, hashlib.sha256(times_ns.tobytes() + values.tobytes()).hexdigest()[:12])
