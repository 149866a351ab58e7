"""The rate at which users' requests arrive, in each form that the argument `rate` can have."""

import os
import re
from typing import Any, Final

import numpy as np
lazy import pandas as pd

from k8slab.domain.arrays import Floats
from k8slab.domain.cluster.api_parsing import describe_type
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.notices import keep_notices
from k8slab.errors import InputError
from k8slab.files.data_frames import as_pandas
from k8slab.simulation.pod_autoscaling.recorded_metric import LEAST_RECORDED, RecordedMetric
from k8slab.simulation.workloads.recorded_load import RecordedLoad, warn_of_early_end
from k8slab.validation import check_number, error_context, is_number

# A number that was typed as text, such as "100/s". A scenario has put its folder before it.
_TYPED_NUMBER: Final = re.compile(
    r"(?:^|[/\\])([\d.,]+) ?(?:rps|qps|(?:req(?:uests)?)? ?(?:[/\\]|per ) ?s(?:ec(?:ond)?)?)?$"
)

type Rate = float | RecordedMetric
type RateLike = Rate | RecordedLoad | pd.Series | pd.DataFrame | str | os.PathLike[str]


class _RateSamples(RecordedLoad):
    """The reader of a rate. `CallGraph` has no argument `gaps`, so the advice about them differs."""

    _SUBJECT = "The rate of requests"
    _GAPS_ADVICE = (
        'To choose, pass as the rate RecordedLoad(series, cpu_per_unit=1, gaps="hold"), or the same with '
        '"interpolate" or "zero". For a file, use RecordedLoad.from_file.'
    )


def checked_rate(rate: Any, where: str) -> Rate:
    """Read one rate of requests per second. Raises InputError if it is invalid."""
    if isinstance(rate, RecordedMetric):
        return rate
    if is_number(rate):
        return check_number(rate, where, 0)
    if isinstance(rate, str | os.PathLike) and (typed := _TYPED_NUMBER.search(str(rate))) and not os.path.exists(rate):
        raise InputError(f"{where} is text; expected requests per second as a plain number, such as {typed[1]}")
    rate = as_pandas(rate)
    with error_context(where):
        if isinstance(rate, pd.Series):
            is_steps = len(rate) < LEAST_RECORDED and not rate.hasnans
            rate = _RateSamples(rate, cpu_per_unit="1", gaps="hold" if is_steps else None)
        elif isinstance(rate, str | os.PathLike | pd.DataFrame) or hasattr(rate, "read"):
            rate = _RateSamples.from_file(rate, cpu_per_unit="1")
        if isinstance(rate, RecordedLoad) and type(rate).at is RecordedLoad.at:
            samples = RecordedMetric.of(*rate._requests_per_s(), rate.__k8slab_dates__)
            keep_notices(samples, rate.__k8slab_notices__)
            return samples
    raise InputError(
        f"{where} is {describe_type(rate)}; expected requests per second, as a number, a pandas Series or a file"
    )


def rate_steps(rate: Rate) -> tuple[Floats, Floats]:
    """Return the times in seconds at which a rate changes, which begin with 0, and its values from then on."""
    if not isinstance(rate, RecordedMetric):
        return np.zeros(1), np.array([float(rate)])
    # The value is NaN before the first sample, if another input of the run begins earlier.
    is_known = ~np.isnan(rate.values)
    return np.append(0.0, rate.times_ns[is_known][1:] / SECOND_NS), rate.values[is_known]


def expected_requests(steps: tuple[Floats, Floats], until_ns: int) -> float:
    """Return the mean number of requests in a run, given the result of `rate_steps`."""
    starts_s, rates = steps
    until_s = until_ns / SECOND_NS
    return float(np.diff(starts_s.clip(max=until_s), append=until_s) @ rates)


def warn_if_too_short(rate: Rate, until_ns: int) -> None:
    """Warn if a run outlasts a recorded rate. A few samples are steps, of which the last is meant to hold."""
    if isinstance(rate, RecordedMetric) and len(rate.times_ns) >= LEAST_RECORDED:
        warn_of_early_end("The rate of requests", rate.duration_ns, until_ns)
