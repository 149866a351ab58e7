"""The default length of a run, which must neither cut a trace or a recording short, nor outlast a recording."""

from collections.abc import Iterator
from typing import Final

import numpy as np

from k8slab.datasets import Workload
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.instants import HOUR_NS, SECOND_NS
from k8slab.errors import InputError
from k8slab.simulation.pod_autoscaling.recorded_metric import LEAST_RECORDED, RecordedMetric
from k8slab.simulation.runtime.timed_inputs import timed_inputs
from k8slab.simulation.workloads.arrivals import Replay
from k8slab.simulation.workloads.recorded_load import RecordedLoad
from k8slab.units import duration_ns, format_duration
lazy from k8slab.simulation.runtime.settings import RunInputs


class DefaultLength(str):
    """A duration that the user has not chosen."""


ONE_DAY: Final = DefaultLength("1d")
_UNITS: Final = (("h", HOUR_NS), ("m", 60 * SECOND_NS), ("s", SECOND_NS))


def check_default_length(inputs: RunInputs, until: object) -> None:
    """Raise InputError if `until` is a default, and a trace or a recording goes on after it or falls short."""
    if not isinstance(until, DefaultLength):
        return
    name, end_ns = max(_ends(inputs), key=lambda entry: entry[1], default=("", 0))
    if end_ns > duration_ns(until):
        hours = int(np.ceil(end_ns / HOUR_NS))
        raise InputError(
            f"{name[0].upper()}{name[1:]} goes on for {format_duration(end_ns)}, but a run lasts {until} by default. "
            "Set the length with "
            f'until="{hours}h" (--until {hours}h) to cover it, or with until="{until}" to simulate only its beginning'
        )
    for name, item in timed_inputs(inputs):
        if not isinstance(item, RecordedLoad | RecordedMetric) or len(item.times_ns) < LEAST_RECORDED:
            continue
        if 0 < item.duration_ns < duration_ns(until):
            unit, unit_ns = next((entry for entry in _UNITS if item.duration_ns % entry[1] == 0), _UNITS[-1])
            length = f"{item.duration_ns // unit_ns}{unit}"
            raise InputError(
                f"{name[0].upper()}{name[1:]} ends after {format_duration(item.duration_ns)}, but a run lasts {until} "
                f'by default. Set the length with until="{length}" (--until {length}), or with until="{until}" to '
                "hold its last value for the rest"
            )


def _ends(inputs: RunInputs) -> Iterator[tuple[str, int]]:
    """Yield the name of each trace and recording, and the shortest run that covers it."""
    for name, item in timed_inputs(inputs):
        if isinstance(item, Workload):
            yield name, _end_of_pods(item.arrival_ns, item.duration_ns, inputs.load_factor)
        elif isinstance(item, Replay):
            yield name, _end_of_pods(np.asarray(item.at_ns, dtype=np.int64), None, inputs.load_factor)
        else:
            yield name, getattr(item, "__k8slab_last_sample_ns__", 0)


def _end_of_pods(arrival_ns: Ints | None, run_ns: Ints | None, load_factor: float) -> int:
    """Return when the last pod ends if none waits. A pod without an end needs only to arrive."""
    arrivals_ns = 0 if arrival_ns is None else np.where(arrival_ns == NEVER, 0, np.rint(arrival_ns / load_factor))
    lengths_ns = 1 if run_ns is None else np.where(run_ns == NEVER, 1, np.maximum(run_ns, 1))
    return int(np.max(np.add(arrivals_ns, lengths_ns, dtype=np.float64), initial=0))


def check_warmup(inputs: RunInputs, until_ns: int) -> None:
    """Raise InputError if the warm-up leaves nothing of a run."""
    if 0 < until_ns <= inputs._warmup_ns:
        warmup, length = format_duration(inputs._warmup_ns), format_duration(until_ns)
        raise InputError(f"a warm-up of {warmup} leaves nothing of a run of {length}. Shorten it, or lengthen the run")
