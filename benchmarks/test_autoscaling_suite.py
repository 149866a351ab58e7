"""The suite autoscaling-v1: its time, its tuned target, and its agreement with real loads. `pytest -s` prints them.

The agreement needs the environment variable K8SLAB_DATA: a folder with these files in `traces`.

worldcup98.csv : invocation_count.csv of github.com/nimamahmoudi/worldcup98-dataset
nasa-http.tbz2 : dataset/nasa/workload.tbz2 of github.com/reconfigurable-ml-pipeline/web-service-datasets
twitter.tbz2   : dataset/twitter_trace/workload.tbz2 of the same repository
"""

import tarfile
import time
from dataclasses import replace
from functools import cache
from itertools import combinations
from typing import Final

import numpy as np
import pandas as pd
import pytest

import k8slab
from benchmarks.autoscaler_settings import DAYS, MEAN_CORES, SETTINGS, STARTUPS
from benchmarks.measuring import data_path, report
from benchmarks.sizes import assert_full_size, check_answer, sized
from benchmarks.test_suite_agreement import ranking, tau
from k8slab.experiments.suites.aggregates import interquartile_mean
from k8slab.experiments.suites.scaling import tuned_target
from k8slab.experiments.suites.text import number

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")

TRACES: Final = ("worldcup98.csv", "nasa-http.tbz2", "twitter.tbz2")
DAY_MINUTES: Final = 1440
# A minute on two cores.
MAX_CPU_S: Final = 120
SMALL_INPUT: Final = "autoscaling:large step, short startup"


@cache
def suite_result() -> tuple[k8slab.SuiteBacktest, float]:
    """Return the result of the six settings on the suite, and its CPU time with compiled kernels."""
    k8slab.backtest(suite=SMALL_INPUT, autoscalers=SETTINGS, workers=1, progress=False)
    start = time.process_time()
    result = k8slab.backtest(suite=sized("autoscaling", SMALL_INPUT), autoscalers=SETTINGS, workers=1, progress=False)
    return result, time.process_time() - start


def test_six_autoscalers() -> None:
    result, seconds = suite_result()
    check_answer(result.frame["score"])
    report("The suite autoscaling", f"{seconds:.0f} s\n{result.table().to_string(index=False)}")
    assert result.frame["score"].min() >= 1
    assert_full_size(seconds < MAX_CPU_S)


def test_recorded_target_is_the_best_on_the_tuning_part() -> None:
    suite = k8slab.datasets.load_suite("autoscaling")
    first = dict([next(iter(suite.tuning.items()))])
    target = tuned_target(replace(suite, tuning=sized(suite.tuning, first)), workers=1, progress=False)
    check_answer(target)
    report("The tuned HPA", f"{target} %")
    assert_full_size(target == suite.tuned_target)


def requests_per_minute(file: str) -> np.ndarray:
    path = data_path("traces", file)
    if file.endswith(".csv"):
        counts = pd.read_csv(path, index_col="period", parse_dates=True)["count"]
        return counts.resample("1min").sum().to_numpy()
    with tarfile.open(path) as archive:
        per_second = np.array(archive.extractfile("workload.txt").read().split(), dtype=np.int64)
    return per_second[: len(per_second) // 60 * 60].reshape(-1, 60).sum(axis=1)


def trace_scores(file: str) -> pd.Series:
    """Return each setting's interquartile mean on days of a trace, by the method in `autoscaler_settings`."""
    minutes = requests_per_minute(file)
    days = minutes[: len(minutes) // DAY_MINUTES * DAY_MINUTES].reshape(-1, DAY_MINUTES)
    days = days[(days == 0).mean(axis=1) <= 0.05]
    chosen = [
        days[int((number + 0.5) * len(days) / DAYS), : sized(DAY_MINUTES, 30)] for number in range(sized(DAYS, 1))
    ]
    loads = {
        f"day {number}": pd.Series(MEAN_CORES * day / day.mean(), index=60 * np.arange(len(day)))
        for number, day in enumerate(chosen)
    }
    suites = [k8slab.suite_from_loads(loads, startup=startup) for startup in STARTUPS]
    frame = pd.concat(
        k8slab.backtest(suite=suite, autoscalers=SETTINGS, workers=1, progress=False).frame for suite in suites
    )
    assert frame["score"].min() >= 1
    return frame.groupby("policy")["score"].agg(lambda scores: interquartile_mean(scores.to_numpy()))[list(SETTINGS)]


def test_suite_against_traces() -> None:
    traces = pd.DataFrame({file: trace_scores(file) for file in TRACES})
    real = np.exp(np.log(traces).mean(axis=1))
    result, _ = suite_result()
    scores = result.summary().set_index("policy")["iqm"][list(SETTINGS)]
    check_answer(real, scores)
    for name, values in {**traces, "all traces": real, "autoscaling-v1": scores}.items():
        report(name, ranking(values))
    each = ", ".join(f"{tau(scores, traces[file]):.2f}" for file in traces)
    report("autoscaling-v1, 6 autoscalers", f"tau {tau(scores, real):.2f}; by trace {each}")
    own = [tau(traces[one], traces[other]) for one, other in combinations(traces, 2)]
    report("Two traces", ", ".join(map(number, own)))
    assert_full_size(f"({number(min(own))} to {number(max(own))})" in result.answer())
    assert_full_size(f"tau of {tau(scores, real):.2f}" in result.answer())
