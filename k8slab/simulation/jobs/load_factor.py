"""Rescale arrival times to change the offered load."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final

import numpy as np

from k8slab.datasets.workload import Workload
from k8slab.domain.arrays import Ints
from k8slab.errors import InputError
from k8slab.simulation.workloads.arrivals import ArrivalProcess
from k8slab.simulation.workloads.specs import Part, PodStream

# About 146 years, which leaves room to add a duration without overflow.
LATEST_NS: Final = 2**62


@dataclass(frozen=True)
class _Rescaled:
    """An arrival process that runs `factor` times as fast."""

    process: ArrivalProcess
    factor: float

    def times(self, until_ns: int, rng: np.random.Generator) -> Ints:
        at_ns = _divided(self.process.times(min(round(until_ns * self.factor), LATEST_NS), rng), self.factor)
        return at_ns[at_ns < until_ns]


def with_load_factor(parts: Sequence[Part], factor: float) -> tuple[Part, ...]:
    """Return the parts with the arrival times of traces and streams divided by `factor`."""
    return tuple(part if factor == 1 else _rescaled(part, factor) for part in parts)


def has_arrival_times(part: Part) -> bool:
    """Return whether a load factor applies to a part."""
    return isinstance(part, PodStream) or (isinstance(part, Workload) and part.arrival_ns is not None)


def _rescaled(part: Part, factor: float) -> Part:
    if isinstance(part, PodStream):
        return replace(part, arrivals=_Rescaled(part.arrivals, factor))
    if isinstance(part, Workload) and part.arrival_ns is not None:
        return replace(part, arrival_ns=_divided(part.arrival_ns, factor))
    return part


def _divided(at_ns: Ints, factor: float) -> Ints:
    if int(at_ns.max(initial=0)) / factor >= LATEST_NS:
        raise InputError(f"load_factor={factor:g} moves arrivals beyond 146 years. Use a larger factor")
    return np.rint(at_ns / factor).astype(np.int64)
