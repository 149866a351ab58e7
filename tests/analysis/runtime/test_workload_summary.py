"""The report names the workloads that were overloaded, recovering or waiting."""

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.analysis.runtime.run_frames import PodAutoscalingReporter
from k8slab.analysis.runtime.workload_summary import workload_sections
from k8slab.simulation.workloads.availability import PodIntervals, outside_outages
from tests.support.simulation.small_inputs import nodes

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")


def service(name, cpu=0.5, load=None, replicas=1):
    return sim.Deployment(name, {"cpu": cpu}, replicas=replicas, startup="20s", load=load or sim.Load(cpu=0.1))


@pytest.mark.long
def test_workloads_are_ranked_by_the_time_for_which_they_were_affected(tmp_path):
    spike = sim.RecordedLoad(pd.Series([0.1, 2, 0.1, 0.1], index=[0, 100, 220, 600]))
    parts = [service("calm"), service("quiet"), service("spiky", load=spike), service("wide", cpu=99, replicas=2)]
    scalers = [sim.HorizontalAutoscaler(part.name, part.replicas, part.replicas) for part in parts]
    outage = sim.ListedFailures(events=[{"node": "n0", "at": 590, "duration": 100}])
    run = k8slab.Simulation(nodes(1), parts, autoscalers=scalers, faults=[outage]).run(600)
    run.save(tmp_path)
    for result in (run, k8slab.load(tmp_path)):
        (section,) = workload_sections(result)
        assert list(section.table) == [
            "workload", "affected", "down", "overloaded", "recovering", "waiting", "pods never scheduled"
        ]  # fmt: skip
        assert section.table.to_numpy().tolist() == [
            ["wide", "10m", "0s", "0s", "0s", "10m", 2],
            ["spiky", "2m 10s", "10s", "2m 10s", "10s", "0s", 0],
            ["calm", "10s", "10s", "10s", "10s", "0s", 0],
            ["quiet", "10s", "10s", "10s", "10s", "0s", 0],
        ]
        (plots,) = PodAutoscalingReporter().sections(result)
        assert [title.split()[1] for title in plots.figures] == ["wide", "spiky", "calm"]


@pytest.mark.long
def test_first_start_affects_no_workload():
    assert workload_sections(k8slab.Simulation(nodes(1), [service("a"), service("b")]).run(60)) == []


@pytest.mark.parametrize("seed", range(10))
def test_intervals_outside_outages_cover_each_other_moment_once(seed):
    rng = np.random.default_rng(seed)
    starts, down = rng.integers(0, 20, 8), rng.integers(0, 20, seed)
    intervals = PodIntervals(np.arange(8), rng.integers(0, 3, 8), starts, starts + rng.integers(1, 9, 8))
    outages = rng.integers(0, 3, seed), down, down + rng.integers(0, 6, seed)
    lost = {(node, at) for node, start, end in zip(*outages, strict=True) for at in range(start, end)}

    def moments(spans):
        return sorted((pod, node, at) for pod, node, start, end in zip(*spans, strict=True) for at in range(start, end))

    assert moments(outside_outages(intervals, *outages)) == [
        each for each in moments(intervals) if each[1:] not in lost
    ]
