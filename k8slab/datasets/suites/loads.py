"""Suites for `backtest`, whose inputs are the loads of one Deployment."""

import hashlib
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Final

import numpy as np
lazy import pandas as pd

from k8slab.datasets.suites.suite import Suite, SuiteInput
from k8slab.domain.arrays import Ints
from k8slab.domain.instants import SECOND_NS
from k8slab.errors import InputError, UnknownName

SCORE: Final = "score"
# A run begins with the replicas that the default HPA would keep: one for each 800 mCPU of load.
_INITIAL_MILLI_PER_REPLICA: Final = 800


@dataclass(frozen=True, eq=False)
class ServiceLoad:
    """The load of a Deployment whose replicas request one core each.

    Attributes
    ----------
    edges_ns : ndarray of int64, shape (n + 1,)
        The start of each step, beginning with 0, and then the end of the run.
    cpu_milli : ndarray of int64, shape (n,)
        The load in each step.
    startup_ns : int
        The time that a new replica takes to become ready.
    """

    edges_ns: Ints
    cpu_milli: Ints
    startup_ns: int

    @property
    def initial_replicas(self) -> int:
        """The replicas that are ready at time 0."""
        return max(1, -(-int(self.cpu_milli[0]) // _INITIAL_MILLI_PER_REPLICA))

    def to_series(self) -> pd.Series:
        """Return the load in cores by the time in seconds, for the `load` of a Deployment."""
        # The last value is repeated at the end of the run, so that the samples cover a long last step.
        cores = np.append(self.cpu_milli, self.cpu_milli[-1]) / 1000
        return pd.Series(cores, index=self.edges_ns / SECOND_NS, name="cores")


@dataclass(frozen=True)
class LoadInput(SuiteInput):
    """One input of a `LoadSuite`. Its source is a `ServiceLoad`, which is the same for all seeds."""

    source: Any
    is_recorded: bool = True

    @property
    def is_synthetic(self) -> bool:
        return not self.is_recorded


@dataclass(frozen=True, eq=False, repr=False)
class LoadSuite(Suite):
    """Named loads on which `backtest` ranks pod autoscalers. Get one from `load_suite` or `suite_from_loads`.

    Attributes
    ----------
    tuning : mapping
        The inputs of the part for tuning, whichever part is selected.
    tuned_target : int or None
        The HPA's best target on those inputs, in percent, if it is already known.
    agreement : str
        A sentence on how well the suite's ranking agrees with that of real loads, if that was measured.
    """

    tuning: Mapping[str, SuiteInput] = field(default_factory=dict)
    tuned_target: int | None = None
    agreement: str = ""

    def with_metric(self, metric: str, better: str | None = None) -> Suite:
        """Raise InputError, because a suite of loads always ranks by its score."""
        raise InputError(f"the suite {self.name} ranks by its score. The result's to_frame() has the other metrics")

    def load(self, name: str, seed: int = 0) -> ServiceLoad:  # type: ignore[override]
        """Return the `ServiceLoad` of one input, for example to plot it. The seed has no effect."""
        if name not in self.inputs:
            raise UnknownName("input", name, self.inputs, f"(suite {self.reference})")
        load = self.inputs[name].source
        assert isinstance(load, ServiceLoad), "a suite of loads has only loads"
        return load

    def digest(self, name: str, seed: int = 0) -> str:
        """Return the SHA-256 digest of one input's load and startup time, in hexadecimal."""
        load = self.load(name)
        numbers = np.concatenate([load.edges_ns, load.cpu_milli, [load.startup_ns]])
        return hashlib.sha256(numbers.astype("<i8").tobytes()).hexdigest()
