"""How each built-in suite's ranking agrees with that of real data. `pytest -s` prints the figures of docs/fidelity.md.

Needs the environment variable K8SLAB_DATA: a folder with `openb`, and with the files of LOGS in `traces`.
"""

from dataclasses import replace
from itertools import combinations
from typing import Final

import numpy as np
import pandas as pd
import pytest
from scipy.stats import kendalltau

import k8slab
from benchmarks.measuring import data_path, report
from benchmarks.sizes import assert_full_size, check_answer, sized
from k8slab.datasets.suites.families import OpenbShapes
from k8slab.experiments.suites.queues import SUITE_QUEUES
from k8slab.experiments.suites.text import AGREEMENT

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")

# Logs of the Parallel Workloads Archive to which the models of queues-v2 were not fitted. The repository
# github.com/jad-darrous/predictsim has the second in simulation/pyss/src/jad/logs/new, and the last as
# experiments/data/CEA-curie_sample/swf_unfiltered/log.swf.
LOGS: Final = ("nasa.swf.zip", "LLNL-Atlas-2006-2.1-cln.swf", "UniLu-Gaia-2014-2.swf.gz", "CEA-Curie-sample.swf")
# At most this many weeks of each log, evenly spaced.
WEEKS: Final = sized(4, 1)
QUEUES: Final = (*SUITE_QUEUES, "wfp3", "f1")
SEEDS: Final = sized(5, 1)
QUEUE_SEEDS: Final = sized(3, 1)


def tau(first: pd.Series, second: pd.Series) -> float:
    """Return Kendall's tau-b of two scores by policy."""
    return float(kendalltau(first, second[first.index]).statistic)


def ranking(scores: pd.Series, *, higher_is_better: bool = False) -> str:
    ordered = scores.sort_values(ascending=not higher_is_better)
    return ", ".join(f"{name} {value:.4g}" for name, value in ordered.items())


def generated_suite(name: str) -> k8slab.datasets.Suite:
    """Return the reporting part without the inputs that are drawn from openb. The small size has its first input."""
    suite = k8slab.datasets.load_suite(name)
    kept = [key for key, item in suite.inputs.items() if not isinstance(item.source, OpenbShapes)]
    return replace(suite, inputs={key: suite.inputs[key] for key in sized(kept, kept[:1])})


def slowdowns(file: str) -> pd.Series:
    """Return each queue's geometric mean of the mean bounded slowdown, over weeks of a log at 80 % load."""
    log = k8slab.datasets.load_trace(data_path("traces", file))
    weeks = k8slab.datasets.window_suite({"log": log}, "7d", load=0.8, part="all", warmup=0)
    names = list(weeks.inputs)
    chosen = [names[int((week + 0.5) * len(names) / WEEKS)] for week in range(WEEKS)]
    weeks = replace(weeks, inputs={name: weeks.inputs[name] for name in chosen})
    frame = k8slab.replay(suite=weeks, queues=QUEUES, workers=1, progress=False).frame
    return np.exp(np.log(frame["bounded_slowdown_mean"]).groupby(frame["policy"]).mean())


def queue_scores(name: str) -> pd.Series:
    """Return each queue's interquartile mean on a suite."""
    result = k8slab.replay(suite=generated_suite(name), queues=QUEUES, seeds=QUEUE_SEEDS, workers=1, progress=False)
    return result.summary().set_index("policy")["iqm"]


def test_queue_suites_against_logs() -> None:
    logs = pd.DataFrame({file: slowdowns(file) for file in sized(LOGS, LOGS[:1])})
    scores = {name: queue_scores(name) for name in ("queues-v1", "queues-v2")}
    # Each log has the same weight, whatever its length and the scale of its slowdowns.
    real = np.exp(np.log(logs).mean(axis=1))
    check_answer(real, *scores.values())
    for name, values in {**logs, "all logs": real, **scores}.items():
        report(name, ranking(values))
    for queues in (list(SUITE_QUEUES), list(QUEUES)):
        for name, values in scores.items():
            each = ", ".join(f"{tau(values[queues], logs[file]):.2f}" for file in logs)
            report(f"{name}, {len(queues)} queues", f"tau {tau(values[queues], real):.2f}; by log {each}")
        pairs = sorted(tau(logs[first][queues], logs[second]) for first, second in combinations(logs, 2))
        report(f"Two logs, {len(queues)} queues", ", ".join(f"{value:.2f}" for value in pairs))
    for name, values in scores.items():
        assert_full_size(round(tau(values[list(SUITE_QUEUES)], real), 2) == AGREEMENT[name][1])


def without_gpus(cluster: k8slab.Cluster, workload: k8slab.Workload) -> tuple[k8slab.Cluster, k8slab.Workload]:
    """Return the CPU and memory of the pods, and of as many random nodes as have the CPU that the pods request."""
    pods = workload.to_frame()[["pod", "cpu_milli", "memory_bytes"]]
    nodes = cluster.to_frame()[["node", "cpu_milli", "memory_bytes"]].sample(frac=1, random_state=0)
    nodes = nodes[nodes["cpu_milli"].cumsum() <= pods["cpu_milli"].sum()]
    return k8slab.Cluster.from_frame(nodes), k8slab.Workload.from_frame(pods)


@pytest.mark.parametrize("name", ["gpu-v1", "packing-v1"])
def test_placement_suite_against_openb(name: str) -> None:
    cluster, workload = k8slab.datasets.openb(data_path("openb"))
    step = sized(1, 16)
    cluster = k8slab.Cluster.from_frame(cluster.to_frame().iloc[::step])
    workload = workload.take(np.arange(0, len(workload), step))
    if name == "packing-v1":
        cluster, workload = without_gpus(cluster, workload)
    policies = sized(None, ["first-fit", "best-fit", "worst-fit"])
    result = k8slab.compare(suite=generated_suite(name), policies=policies, seeds=SEEDS, workers=1, progress=False)
    scores = result.summary().set_index("policy")["iqm"]
    frame = k8slab.compare(cluster, workload, result.policies, SEEDS, workers=1, progress=False).frame
    metric = "gpu_allocated_percent" if name == "gpu-v1" else "cpu_allocated_percent"
    real = frame.groupby("policy")[metric].mean()
    check_answer(scores, real)
    report(name, ranking(scores, higher_is_better=True))
    report("openb", ranking(real, higher_is_better=True))
    report(f"{name}, {len(scores)} policies", f"tau {tau(scores, real):.2f}")
    assert_full_size(round(tau(scores, real), 2) == AGREEMENT[name][1])
