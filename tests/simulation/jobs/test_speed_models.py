"""The shipped speed functions, and the warning about CPU contention without one."""

import pandas as pd
import pytest

from k8slab import Cluster, Simulation
from k8slab import simulation as sim
from k8slab.datasets import load_trace
from k8slab.errors import InputError
from k8slab.simulation.jobs.speed_file import load_speed

SMALL = Cluster.from_frame({"node": ["small"], "cpu": [4], "memory": ["16Gi"]})


def gang_end_s(pods, speed, models=("V100", "V100", "K80")):
    """Return the end of a gang of whole nodes, of which the first two share a rack."""
    nodes = {"node": list("abc"), "cpu": 8, "memory": "8Gi", "gpu": 1, "label:rack": ["r1", "r1", "r2"]}
    cluster = Cluster.from_frame(pd.DataFrame({**nodes, "label:nvidia.com/gpu.product": models}))
    job = pd.DataFrame({"job": ["j"], "submit": 0, "duration": 60, "pods": pods, "cpu": 1, "memory": "1Gi", "gpu": 1})
    simulation = Simulation(cluster, load_trace(job).workload(), policy="first-fit", speed=speed)
    return simulation.run("completion", progress=False).frames.jobs["end_s"].item()


@pytest.mark.long
@pytest.mark.parametrize(("pods", "by_type", "by_spread"), [(1, 30, 60), (2, 30, 75), (3, 240, 120)])
def test_gang_runs_at_the_speed_of_its_slowest_gpu_and_its_spread(pods, by_type, by_spread):
    types, locality = sim.GpuTypeSpeed({"V100": 2, "K80": 0.25}), sim.LocalitySpeed(0.8, 0.5)
    assert (gang_end_s(pods, types), gang_end_s(pods, locality)) == (by_type, by_spread)
    assert gang_end_s(pods, [types, locality]) == by_type * by_spread / 60


@pytest.mark.long
@pytest.mark.parametrize(
    ("speed", "message"),
    [(sim.GpuTypeSpeed({"V100": 1}), "GPU model 'K80'"), (sim.LocalitySpeed(1, 1, "pod"), "node a has no label 'pod'")],
)
def test_node_that_a_model_does_not_cover_is_an_error(speed, message):
    with pytest.raises(InputError, match=message):
        gang_end_s(3, speed)


def busy_end_s(share, **settings):
    """Return the end of four pods that each request one of the four cores."""
    requests = {"cpu": 1, "memory": "1Gi"}
    job = sim.Job("busy", requests, completions=4, parallelism=4, durations="100s", usage=sim.Usage(cpu=share))
    return Simulation(SMALL, job, **settings).run("completion", progress=False).frames.jobs["end_s"].max()


@pytest.mark.long
def test_sixteen_busy_cores_on_four_take_four_times_as_long():
    assert busy_end_s(4) == busy_end_s(4, speed=sim.CpuContention()) == 400
    assert busy_end_s(1) == busy_end_s(1, speed=sim.CpuContention()) == 100


def test_usage_above_the_request_needs_no_warning_while_the_node_has_room():
    job = sim.Job("busy", {"cpu": 1}, completions=3, parallelism=1, durations="10s", usage=sim.Usage(cpu=4))
    assert Simulation(SMALL, job).run("completion", progress=False).notices == ()


@pytest.mark.parametrize(
    "content",
    [
        b"job,speed\n007,1.5\n7,2\n",
        b"Measured\r\nJob;Speed\r\n007;1,5\r\n\r\n7;2\r\n",
        "job\tspeed\n007\t1.5\n7\t2".encode("utf-16"),
    ],
)
def test_speed_file_is_read_like_other_tables(content, tmp_path):
    (tmp_path / "speeds.csv").write_bytes(content)
    assert load_speed("speeds.csv", tmp_path).speeds == {("007",): 1.5, ("7",): 2}


def test_invalid_speed_in_a_file_names_the_line(tmp_path):
    (tmp_path / "speeds.csv").write_text("model,speed\n\na,1\nb,-1\n")
    with pytest.raises(InputError, match=r"speeds\.csv, line 4: speed is -1"):
        load_speed("speeds.csv", tmp_path)
