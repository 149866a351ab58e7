"""The suite autoscaling-v1: loads for pod autoscalers. It is released, so a change needs a new version.

No shape was fitted to a trace. The arithmetic is what IEEE 754 defines exactly, so every machine gets the same loads.
"""

from collections.abc import Mapping
from typing import Final, NamedTuple

import numpy as np

from k8slab.datasets.suites.draws import Draws
from k8slab.datasets.suites.loads import SCORE, LoadInput, LoadSuite, ServiceLoad
from k8slab.datasets.suites.suite import REPORT, TUNE
from k8slab.domain.arrays import Floats
from k8slab.domain.instants import SECOND_NS

_NAME: Final = "autoscaling-v1"
_MINUTE_NS: Final = 60 * SECOND_NS
_STARTUPS_S: Final = {"short": 30, "long": 300}


class Shape(NamedTuple):
    """A load with one value per minute.

    cores    : the load at some minutes, with straight lines between them. The last minute is the end of the run
    noise    : the standard deviation of the noise, as a share of the load
    memory   : the correlation of the noise in consecutive minutes
    startups : the startup times with which the shape is an input
    """

    cores: Mapping[int, int]
    noise: float = 0.04
    memory: float = 0.5
    startups: tuple[str, ...] = ("short", "long")

    def draw(self, draws: Draws, startup_s: int) -> ServiceLoad:
        """Return the load with noise."""
        minutes = np.array(list(self.cores))
        levels = np.array(list(self.cores.values()))
        steps = np.arange(minutes[-1])
        # np.interp may fuse its multiplication and addition, which rounds differently on some processors.
        before = np.searchsorted(minutes, steps, side="right") - 1
        cores = levels[before] + np.diff(levels)[before] * (steps - minutes[before]) / np.diff(minutes)[before]
        factors = np.maximum(1 + self.noise * _noise(draws, len(steps), self.memory), 0)
        cpu_milli = np.rint(1000 * cores * factors).astype(np.int64)
        return ServiceLoad(np.arange(len(steps) + 1, dtype=np.int64) * _MINUTE_NS, cpu_milli, startup_s * SECOND_NS)


def _noise(draws: Draws, count: int, memory: float) -> Floats:
    """Return a first-order autoregressive series with the mean 0 and the variance 1."""
    # The sum of three uniform numbers is nearly normal, with the mean 3/2 and the variance 1/4.
    shocks = 2 * (draws.uniform(count) + draws.uniform(count) + draws.uniform(count)) - 3
    weight = float(np.sqrt(1 - memory * memory))
    values = [float(shocks[0])]
    for shock in shocks[1:].tolist():
        values.append(memory * values[-1] + weight * shock)
    return np.array(values)


def _every_two_hours(*cores: int) -> dict[int, int]:
    return {120 * number: level for number, level in enumerate(cores)}


_OFFICE_DAY: Final = (8, 6, 6, 10, 22, 30, 28, 31, 27, 18, 13, 10)
_EVENING_DAY: Final = (20, 12, 8, 9, 14, 18, 21, 21, 24, 32, 38, 31)

_TUNE: Final = {
    "ramp up and down": Shape({0: 12, 10: 12, 55: 36, 70: 36, 110: 16, 120: 16}),
    "three steps": Shape({0: 14, 24: 14, 25: 24, 59: 24, 60: 32, 94: 32, 95: 18, 120: 18}),
    "day with two peaks": Shape(_every_two_hours(12, 8, 7, 14, 27, 24, 20, 22, 29, 30, 22, 16, 12)),
    "two spikes": Shape({0: 18, 30: 18, 33: 40, 45: 18, 80: 18, 85: 32, 100: 18, 120: 18}),
    "moderate noise": Shape({0: 22, 120: 22}, noise=0.15, memory=0.6),
}

_REPORT: Final = {
    "slow ramp": Shape({0: 10, 10: 10, 110: 40, 120: 40}),
    "fast ramps": Shape({0: 15, 15: 15, 35: 45, 55: 45, 75: 15, 90: 15, 110: 30, 120: 30}),
    "small steps": Shape({0: 16, 19: 16, 20: 21, 44: 21, 45: 27, 69: 27, 70: 35, 94: 35, 95: 24, 120: 24}),
    "large step": Shape({0: 12, 29: 12, 30: 30, 89: 30, 90: 12, 120: 12}),
    "office day": Shape(_every_two_hours(*_OFFICE_DAY, 8), noise=0.08, startups=("short",)),
    "evening peak": Shape(_every_two_hours(*_EVENING_DAY, 20), noise=0.08, startups=("long",)),
    "morning": Shape(_every_two_hours(3, 5, 11, 15), startups=("short",)),
    "two office days": Shape(_every_two_hours(*_OFFICE_DAY, *_OFFICE_DAY, 8), startups=("long",)),
    "flash crowd": Shape({0: 15, 40: 15, 45: 60, 60: 35, 90: 18, 120: 15}),
    "short spikes": Shape({0: 20, 25: 20, 26: 36, 30: 20, 62: 20, 63: 32, 68: 20, 95: 20, 96: 40, 99: 20, 120: 20}),
    "fast noise": Shape({0: 25, 120: 25}, noise=0.2, memory=0.2),
    "slow noise": Shape({0: 25, 120: 25}, noise=0.2, memory=0.9),
}


def _inputs(part: str, shapes: Mapping[str, Shape]) -> dict[str, LoadInput]:
    inputs = {}
    for title, shape in shapes.items():
        for startup in shape.startups:
            name = f"{title}, {startup} startup"
            load = shape.draw(Draws(f"{_NAME}/{name}"), _STARTUPS_S[startup])
            inputs[name] = LoadInput(part, load, is_recorded=False)
    return inputs


_TUNING: Final = _inputs(TUNE, _TUNE)

# benchmarks/test_autoscaling_suite.py checks the tuned target and the agreement.
SUITE: Final = LoadSuite(
    _NAME,
    "backtest",
    SCORE,
    higher_is_better=False,
    seeds=1,
    inputs={**_TUNING, **_inputs(REPORT, _REPORT)},
    tuning=_TUNING,
    tuned_target=85,
    agreement=(
        "The suite's ranking of six autoscalers agrees poorly with their ranking on three public traces "
        "(Kendall's tau of 0.20). The traces also differ among themselves (-0.20 to 0.73), so confirm the result on "
        "your own loads."
    ),
)
