"""The built-in policies on the suites, and the coverage of the interval. `pytest -s` prints the published tables."""

import time
import warnings
from typing import Final

import numpy as np
import pytest

import k8slab
from benchmarks.measuring import report
from benchmarks.sizes import assert_full_size, check_answer, sized
from k8slab.errors import InputWarning
from k8slab.experiments.suites.aggregates import interquartile_interval, interquartile_mean

# Two minutes on two cores.
MAX_CPU_S: Final = 240
# The worst loss of `least-stranded`, in points of GPU allocation.
MIN_LEAD: Final = -11.0
INPUTS: Final = 10
NOISE: Final = {
    "normal": lambda rng, size: rng.normal(size=size),
    "log-normal": lambda rng, size: rng.lognormal(sigma=1.5, size=size),
    "mostly zero": lambda rng, size: -rng.exponential(size=size) * (rng.random(size) < 0.3),
}


@pytest.mark.parametrize(
    ("suite", "one_input"),
    [("gpu", "four nodes"), ("packing", "ten nodes"), ("services", "twelve nodes"), ("queues", "any width")],
)
def test_built_in_policies(suite: str, one_input: str) -> None:
    run, start = k8slab.replay if suite == "queues" else k8slab.compare, time.process_time()
    with warnings.catch_warnings():
        warnings.simplefilter(sized("error", "ignore"), InputWarning)
        # The aggregates can have different leaders, which is a result and no fault of the inputs.
        warnings.filterwarnings("ignore", "No clear winner", InputWarning)
        result = run(suite=sized(suite, f"{suite}:{one_input}"), seeds=sized(16, 1), workers=1, progress=False)
    table, seconds = result.table(), time.process_time() - start
    check_answer(result.frame[result.metric])
    report(f"The suite {suite}", f"{seconds:.0f} s\n{table.to_string(index=False)}")
    assert_full_size(seconds < MAX_CPU_S)
    if suite == "gpu":
        assert_full_size(result.by_input("least-stranded")["lead"].min() >= MIN_LEAD)


@pytest.mark.parametrize("seeds", [5, 16])
@pytest.mark.parametrize("noise", NOISE)
def test_coverage_of_the_interquartile_mean(noise: str, seeds: int) -> None:
    """The inputs differ in their level. The truth is the interquartile mean of 100,000 seeds."""
    rng, levels = np.random.default_rng(0), np.linspace(0, 3, INPUTS)[:, None]
    truth = interquartile_mean(levels + NOISE[noise](rng, (INPUTS, 100_000)))
    samples = (levels + NOISE[noise](rng, (INPUTS, seeds)) for _ in range(sized(400, 5)))
    percent = 100 * np.mean([interquartile_interval(sample).holds(truth) for sample in samples])
    check_answer(truth, percent)
    report(f"Coverage with {noise} noise and {seeds} seeds", f"{percent:.1f} %")
    assert_full_size(percent >= 92)
