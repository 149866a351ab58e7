"""Generated usage over time, for studies without measurements."""

import hashlib
import math
from dataclasses import dataclass
from statistics import NormalDist
from typing import Final

import numpy as np

from k8slab.domain.arrays import Floats, Ints
from k8slab.domain.cluster.resources import CPU, MEMORY
from k8slab.errors import InputError
from k8slab.simulation.distributions import Duration
from k8slab.simulation.workloads.usage import KeepsDefaultShares, Usage, check_usage_fraction
from k8slab.simulation.workloads.usage_series import Assignment, Track
from k8slab.units import duration_ns
lazy from k8slab.simulation.runtime.world import World

# All pods read one long, repeating series of each resource, each from a position of its own.
_STEPS: Final = 2**16
_MAX_STEP_NS: Final = 12 * 3600 * 10**9


@dataclass(frozen=True)
class RandomUsage(KeepsDefaultShares):
    """Usage that differs between pods and changes over time, drawn with the seed of the simulation.

    A pod uses its request times the mean fraction, a constant factor and a factor that changes at each step. Both
    factors are log-normal with mean 1. The logarithm of the second is a first-order autoregressive process. The draws
    depend only on the seed and the pod's name, so a pod has the same usage at a given time under every policy.

    Parameters
    ----------
    cpu : float, default 0.6
        The mean fraction of the CPU request.
    memory : float, default 0.8
        The mean fraction of the memory request.
    spread : float, default 0.0
        The sigma of the constant factor, which is drawn for each pod and resource.
    cpu_variation : float, default 0.3
        The sigma of the changing factor of CPU.
    memory_variation : float, default 0.05
        The sigma of the changing factor of memory.
    correlation : str or float, default "30m"
        The time after which the autocorrelation of that factor's logarithm has fallen to 1/e.
    step : str or float, default "5m"
        The time between changes, up to 12 hours.
    gpu : float, default 1.0
        The constant fraction of the GPU request.
    """

    cpu: float = Usage.cpu
    memory: float = Usage.memory
    spread: float = 0.0
    cpu_variation: float = 0.3
    memory_variation: float = 0.05
    correlation: Duration = "30m"
    step: Duration = "5m"
    gpu: float = 1.0

    def __post_init__(self) -> None:
        for name in ("cpu", "memory", "spread", "cpu_variation", "memory_variation", "gpu"):
            check_usage_fraction(getattr(self, name), name)
        duration_ns(self.correlation, "usage, correlation", least_ns=1)
        if duration_ns(self.step, "usage, step", least_ns=10**9) > _MAX_STEP_NS:
            raise InputError(f"usage: step={self.step!r}; expected at most 12h")


class RandomSeries:
    """The draws of a `RandomUsage` for one run. Implements `SeriesSource`."""

    follows_age = False

    def __init__(self, usage: RandomUsage, rng: np.random.Generator) -> None:
        self._spread = usage.spread
        self._step_ns = duration_ns(usage.step)
        self._key = rng.bytes(16)
        self.period_ns = _STEPS * self._step_ns
        retention = math.exp(-self._step_ns / duration_ns(usage.correlation))
        # Each track has a single series, whose values are fractions of the request.
        first = np.array([0, _STEPS])
        at_ns = np.arange(_STEPS) * self._step_ns
        self.tracks = {
            CPU: Track(first, at_ns, usage.cpu * _factors(usage.cpu_variation, retention, rng), True),
            MEMORY: Track(first, at_ns, usage.memory * _factors(usage.memory_variation, retention, rng), True),
        }

    def assign(self, world: World, pod_rows: Ints) -> Assignment:
        """Give each pod a position in the series and its constant factors, from a keyed hash of its name."""
        names = world.state.pod_columns(pod_rows).names
        digests = b"".join(hashlib.blake2b(name.encode(), digest_size=12, key=self._key).digest() for name in names)
        # Each digest gives three 32-bit numbers: the position, and a uniform draw for CPU and for memory.
        numbers_by_pod = np.frombuffer(digests, dtype="<u4").reshape(-1, 3).astype(np.int64)
        position, cpu_draw, memory_draw = numbers_by_pod.T
        weights = {}
        if self._spread:
            for resource, draw in ((CPU, cpu_draw), (MEMORY, memory_draw)):
                uniform = (draw + 0.5) / 2**32  # strictly between 0 and 1
                normal = np.array([*map(NormalDist().inv_cdf, uniform.tolist())])
                # Subtracting sigma**2 / 2 gives the log-normal factor the mean 1.
                weights[world.state.schema.index(resource)] = np.exp(self._spread * normal - self._spread**2 / 2)
        return Assignment(np.zeros(len(pod_rows), dtype=np.int64), position % _STEPS * self._step_ns, weights)


def _factors(sigma: float, retention: float, rng: np.random.Generator) -> Floats:
    """Return float64[_STEPS]: log-normal factors with mean 1, whose logarithm is a circular AR(1) process."""
    # The process x[t] = retention * x[t - 1] + noise[t] is a division in the frequency domain, which also makes it wrap
    # around smoothly. Dropping the frequency 0 gives it the mean 0.
    noise = np.fft.rfft(rng.standard_normal(_STEPS))
    noise[0] = 0
    response = 1 - retention * np.exp(-2j * np.pi * np.fft.rfftfreq(_STEPS))
    response[0] = 1
    process = np.fft.irfft(noise / response)
    factors = np.exp(sigma * process / process.std())
    return np.asarray(factors / factors.mean())
