"""Recorded values of a metric: a pandas Series, or the single value in a Kubernetes object."""

import hashlib
from dataclasses import dataclass, field
from typing import Any, ClassVar, Final

import numpy as np

from k8slab.domain.arrays import Floats, Ints
from k8slab.domain.dates import Dates, Role
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.notices import KeepsNotices, keep_notices
from k8slab.errors import InputError
from k8slab.files.data_frames import as_pandas
from k8slab.simulation.workloads.load_readers import first_date_s, samples_of_series
from k8slab.simulation.workloads.load_times import median_step, shifted_samples
from k8slab.simulation.workloads.recorded_load import warn_of_early_end

# Fewer samples are taken to be steps that the user has chosen, of which the last is meant to hold.
LEAST_RECORDED: Final = 10


class HeldValue(float):
    """A value from an autoscaler's status or target. It stays constant only because the user gave no other."""


@dataclass(frozen=True)
class RecordedMetric(KeepsNotices):
    """Samples from time 0 on, each of which holds until the next. `sha256` identifies them in manifests."""

    times_ns: Ints = field(repr=False, compare=False)
    values: Floats = field(repr=False, compare=False)
    sha256: str
    __k8slab_dates__: Dates | None = field(default=None, repr=False, compare=False)
    __k8slab_start_remedy__: ClassVar = 'Subtract "{}" from the index of its series, so that it counts from time 0'

    @classmethod
    def of(cls, times_ns: Ints, values: Floats, dates: Dates | None = None) -> RecordedMetric:
        """Return the samples with their hash."""
        return cls(times_ns, values, hashlib.sha256(times_ns.tobytes() + values.tobytes()).hexdigest()[:12], dates)

    def __k8slab_from_date__(self, start_s: float) -> RecordedMetric:
        assert self.__k8slab_dates__ is not None
        offset_ns = self.__k8slab_dates__.offset_ns(start_s)
        if offset_ns > 0:  # The metric has no value until its first sample.
            shifted = self.of(np.append(0, self.times_ns + offset_ns), np.append(np.nan, self.values))
        else:
            shifted = self.of(*shifted_samples(self.times_ns, self.values, offset_ns))
        keep_notices(shifted, self.__k8slab_notices__)
        return shifted

    def __call__(self, now_ns: int) -> float | None:
        value = self.values[max(int(np.searchsorted(self.times_ns, now_ns, side="right")) - 1, 0)]
        return None if np.isnan(value) else float(value)

    @property
    def __k8slab_last_sample_ns__(self) -> int:
        return int(self.times_ns[-1])

    @property
    def duration_ns(self) -> int:
        """The time that the samples cover, including one step after the last."""
        return int(self.times_ns[-1]) + median_step(self.times_ns)

    def warn_if_too_short(self, name: str, until_ns: int) -> None:
        """Warn if a run outlasts the samples. As for a load, a single sample is a constant."""
        if len(self.times_ns) > 1:
            warn_of_early_end(f"The source of the metric {name}", self.duration_ns, until_ns)


def as_metric_source(source: Any, name: str) -> Any:
    """Convert a pandas object to a function of the time, and return any other source unchanged."""
    source = as_pandas(source)
    if callable(source) or not hasattr(source, "iloc"):
        return source
    try:
        times_ns, values = samples_of_series(source)
    except InputError as error:
        raise InputError(f"metric {name!r} is read like a {error}") from None
    first_s = first_date_s(source.index)
    if first_s is None or len(times_ns) == 1:
        return RecordedMetric.of(times_ns, values)
    end_s = first_s + (int(times_ns[-1]) + median_step(times_ns)) / SECOND_NS
    return RecordedMetric.of(times_ns, values, Dates(Role.DEMAND, first_s, end_s))
