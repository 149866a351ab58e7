"""Features through each interface: Python, a scenario file, and the options of `k8slab replay`.

A time covers reading the files and the run, and for the commands also saving the tables. All interfaces must give the
same ends of the pods. Some features are also compared with a loop by hand, without the reading.
"""

import heapq
import json
from collections.abc import Callable
from contextlib import chdir
from functools import partial
from pathlib import Path
from runpy import run_path
from typing import NamedTuple

import numpy as np
import pandas as pd
import pytest

import k8slab
from benchmarks.figures import publish_growth
from benchmarks.measuring import report
from benchmarks.sizes import SMALL, assert_full_size, check_answer, sized
from benchmarks.timing import once
from k8slab import simulation as sim
from k8slab.cli import app

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")

PODS, CORES, LOAD, CHAIN = sized(5000, 30), 32, 0.9, 5
OWN_CODE = """
import k8slab

shortest = k8slab.QueuePolicy(lambda job: job.workflow_work_left_s, name="shortest")

@k8slab.node_score
def coolest(node, pod):
    return -node.usage_cpu_milli
"""


def tasks(count, rng, load=LOAD):
    """Return tasks of one core, and nodes that they load to this fraction. No two times are equal."""
    names = [f"n{number}" for number in range(max(count // 5000, 1))]
    gap_s = 1000 / (load * CORES * len(names))
    # A replay counts from the first submission, and the backoff of pending pods depends on the clock.
    submit_s = np.append(0, rng.exponential(gap_s, count - 1).cumsum())
    times = {"submit_s": submit_s, "duration_s": rng.uniform(100, 1900, count)}
    pods = pd.DataFrame({"pod": [f"p{number}" for number in range(count)], "cpu": 1, "memory": "1Gi", **times})
    return {"nodes": pd.DataFrame({"node": names, "cpu": CORES, "memory": "128Gi"}), "pods": pods.round(6)}


def chains(count, rng):
    tables = tasks(count, rng)
    pods = tables["pods"]
    pods["job"] = pods["pod"]
    pods["label:k8slab.io/workflow"] = workflow = pods.index // CHAIN
    pods["submit_s"] = pods["submit_s"].groupby(workflow).transform("first")
    pods["depends_on"] = pods["pod"].groupby(workflow).shift()
    return tables


def measured_tasks(count, rng):
    tables = tasks(count, rng, load=0.4)
    cpu = [f"{milli}m" for milli in rng.integers(100, 1000, count)]
    return tables | {"usage": pd.DataFrame({"pod": tables["pods"]["pod"], "time": 0, "cpu": cpu})}


def distinct_nodes_and_specs(count, rng):
    pools = np.arange(count) % 10
    memory = [f"{kib}Ki" for kib in rng.integers(8 << 20, 256 << 20, count)]
    pods = tasks(count, rng)["pods"].assign(spec=[json.dumps({"nodeSelector": {"pool": f"p{pool}"}}) for pool in pools])
    nodes = {"node": [f"n{number}" for number in range(count)], "cpu": "7910m", "memory": memory}
    return {"nodes": pd.DataFrame(nodes | {"label:pool": [f"p{pool}" for pool in pools]}), "pods": pods}


def queue_by_hand(tables, by_work_left=False, write_s=0):
    """Return the ends of tasks that start in the order of submission, or of the work left of their chains."""
    pods = tables["pods"]
    key = pods["duration_s"][::-1].groupby(pods.index[::-1] // CHAIN).cumsum()[::-1] if by_work_left else pods.index
    key, submit_s, run_s = list(key), pods["submit_s"].tolist(), pods["duration_s"].tolist()
    follows = [*pods["depends_on"].notna(), False] if "depends_on" in pods else [False] * (len(pods) + 1)
    events = [(submit_s[task], True, task) for task in range(len(pods)) if not follows[task]]
    waiting, free, ends = [], CORES * len(tables["nodes"]), [0.0] * len(pods)
    while events:
        now_s, arrives, task = heapq.heappop(events)
        free += not arrives
        if arrives or follows[task + 1]:
            ready = task if arrives else task + 1
            heapq.heappush(waiting, (key[ready], ready))
        while free and waiting:
            _, task = heapq.heappop(waiting)
            free -= 1
            ends[task] = now_s + run_s[task] + run_s[task] // 600 * write_s
            heapq.heappush(events, (ends[task], False, task))
    return ends


class Feature(NamedTuple):
    """One study in three forms. `settings` takes the names that OWN_CODE defines.

    limit  : the most that the run may take, as a multiple of `by_hand` or else of a plain run under `fcfs`
    growth : the most that ten times the pods on ten times the nodes may take, as a multiple
    """

    tables: Callable
    settings: Callable
    scenario: str
    options: str
    limit: float
    by_hand: Callable | None = None
    growth: float = 12


FEATURES = {
    "dependencies under `fcfs`": Feature(
        chains, lambda own: {"queue": "fcfs"}, 'queue = "fcfs"', "-q fcfs", 10, queue_by_hand
    ),
    "dependencies": Feature(chains, lambda own: {}, "", "-q kubernetes", 2),
    "an order by `workflow_work_left_s`": Feature(
        chains,
        lambda own: {"queue": own["shortest"]},
        'queue = "own.py:shortest"',
        "-q own.py:shortest",
        10,
        partial(queue_by_hand, by_work_left=True),
    ),
    "a checkpoint cost": Feature(
        tasks,
        lambda own: {"queue": "fcfs", "checkpoints": k8slab.Checkpoints("10m", cost=5)},
        'queue = "fcfs"\ncheckpoints = { interval = "10m", cost = 5 }',
        "-q fcfs --checkpoint-interval 10m --checkpoint-cost 5s",
        50,
        partial(queue_by_hand, write_s=5),
    ),
    "a checkpoint cost under `srtf`": Feature(
        tasks,
        lambda own: {"queue": "srtf", "checkpoints": k8slab.Checkpoints("10m", cost=5)},
        'queue = "srtf"\ncheckpoints = { interval = "10m", cost = 5 }',
        "-q srtf --checkpoint-interval 10m --checkpoint-cost 5s",
        4,
        growth=30,  # Each event orders all running jobs.
    ),
    "memory usage above the requests": Feature(
        tasks,
        lambda own: {"usage": sim.Usage(memory=1.05)},
        "usage = { memory = 1.05 }",
        "-q kubernetes --usage memory=1.05",
        2.5,
    ),
    "a score on measured usage": Feature(
        measured_tasks,
        lambda own: {"policy": own["coolest"], "usage": "usage.csv"},
        'policy = "own.py:coolest"\nusage = "usage.csv"',
        "-q kubernetes --policy own.py:coolest --usage usage.csv",
        4,
    ),
    "specs, on as many nodes of distinct sizes": Feature(
        distinct_nodes_and_specs, lambda own: {}, "", "-q kubernetes", 2
    ),
}


def write_files(feature, count):
    """Write the inputs to the working directory, and return the tables."""
    tables = feature.tables(count, np.random.default_rng(0))
    for name, table in tables.items():
        table.to_csv(f"{name}.csv", index=False)
    Path("own.py").write_text(OWN_CODE)
    inputs = '[cluster]\nfile = "nodes.csv"\n[[trace]]\nfile = "pods.csv"'
    Path("scenario.toml").write_text(f'until = "completion"\n{feature.scenario}\n{inputs}\n')
    return tables


def read_simulation(settings):
    return k8slab.Simulation(k8slab.Cluster.load("nodes.csv"), k8slab.Workload.load("pods.csv"), **settings)


def ends_of(simulation):
    return simulation.run("completion", progress=False).frames.pods["ended_s"].to_numpy()


def command(line, table, column):
    """Run a command in this process. Return a function that reads a column of its output."""
    app([*line.split(), "--out", f"out-{table}", "--no-report", "--workers", "1"], standalone_mode=False)
    return lambda: pd.read_csv(f"out-{table}/{table}.csv")[column].to_numpy()


def best(job):
    """Return the result of a job, and the shortest time of up to three rounds, which stop after a second in total."""
    times = []
    while len(times) < sized(3, 1) and sum(times) < 1:
        result, seconds = once(job)
        times.append(seconds)
    return result, min(times)


def seconds_by_interface(feature, count):
    write_files(feature, count)
    settings = feature.settings(run_path("own.py"))
    ends, python_s = best(lambda: ends_of(read_simulation(settings)))
    saved_pods, scenario_s = best(partial(command, "simulate scenario.toml", "pods", "ended_s"))
    replay = f"replay pods.csv --cluster nodes.csv {feature.options}"
    saved_jobs, options_s = best(partial(command, replay, "jobs", "end_s"))
    assert np.isfinite(ends).all()
    np.testing.assert_allclose(saved_pods(), ends)
    np.testing.assert_allclose(saved_jobs(), ends)
    check_answer(ends)
    return {"Python": python_s, "a scenario": scenario_s, "options": options_s}


PUBLISHED = "dependencies under `fcfs`"


@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=[pytest.mark.published] if name == PUBLISHED else []) for name in FEATURES]
)
def test_growth_through_each_interface(name, tmp_path):
    feature = FEATURES[name]
    with chdir(tmp_path):
        if not SMALL:
            seconds_by_interface(feature, PODS // 5)  # import the modules, and load the kernels
        small, large = (seconds_by_interface(feature, count) for count in (PODS, sized(10, 2) * PODS))
    for interface, small_s in small.items():
        growth = large[interface] / small_s
        report(f"{PODS:,} pods with {name}, through {interface}", f"{small_s:.2f} s, and a growth of {growth:.1f}")
        assert_full_size(growth <= feature.growth)
    if name == PUBLISHED:
        publish_growth(f"Replay {PODS:,} tasks with {name}", small["Python"], large["Python"], limit=feature.growth)


@pytest.mark.parametrize("name", FEATURES)
def test_cost_of_the_feature(name, tmp_path):
    feature = FEATURES[name]
    with chdir(tmp_path):
        tables = write_files(feature, PODS)
        ends, seconds = best(partial(ends_of, read_simulation(feature.settings(run_path("own.py")))))
        if feature.by_hand is None:
            _, base_s = best(partial(ends_of, read_simulation({"queue": "fcfs"})))
        else:
            expected, base_s = best(partial(feature.by_hand, tables))
            np.testing.assert_allclose(ends, expected)
    check_answer(ends)
    base = "a loop by hand" if feature.by_hand else "`fcfs`"
    report(f"{PODS:,} pods with {name}", f"{seconds:.2f} s, or {seconds / base_s:.1f} times the time of {base}")
    assert_full_size(seconds <= feature.limit * base_s)
