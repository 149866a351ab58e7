"""CPU time of what a user does with a finished run: its metrics, the usage of its nodes, its report, and saving it."""

from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory

import numpy as np
import pytest

import k8slab
from benchmarks.figures import publish_duration, publish_growth
from benchmarks.measuring import data_path, report
from benchmarks.sizes import assert_full_size, check_answer, sized
from benchmarks.timing import once
from k8slab import simulation as sim

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")
FEW_NODES = sized(200, 20)
MANY_NODES = sized(2000, 20)
# The time of each step on 2,000 nodes, as a multiple of the run's.
LIMITS = {"metrics": 0.3, "node_usage": 0.4, "report": 2.2, "save": 1.8}


def services(nodes):
    """Return one service with an HPA for every five nodes, with batch pods and node failures."""
    names = [f"web-{number}" for number in range(nodes // 5)]
    load = sim.Load(cpu=24, swing=0.5)
    web = [sim.Deployment(name, {"cpu": 1, "memory": "2Gi"}, replicas=40, startup="30s", load=load) for name in names]
    scalers = [sim.HorizontalAutoscaler(name, 2, 100, target=60) for name in names]
    arrivals = sim.Diurnal(every=f"{1_200_000 // nodes}ms", swing=0.8)
    batch = sim.PodStream("batch", k8slab.Workload.synthetic(pods=50, seed=1), arrivals, sim.LogNormal("30m", 1))
    cluster = k8slab.Cluster.synthetic(nodes=nodes, zones=3, seed=1)
    faults = [sim.NodeFailures(mtbf=sized("10d", "1d"), repair="30m")]
    return k8slab.Simulation(cluster, [*web, batch], autoscalers=scalers, faults=faults, start_ready=False, seed=1)


@cache
def measure(nodes):
    """Return the seconds of the run and of each later step, and the usage of the nodes."""
    simulation = services(nodes)
    seconds = {}
    run, seconds["run"] = once(lambda: simulation.run("6h", progress=False))
    metrics, seconds["metrics"] = once(lambda: run.metrics)
    usage, seconds["node_usage"] = once(lambda: run.node_usage("5m"))
    # The metric leaves out the nodes that are not ready.
    mean_used = np.average(usage["cpu_used_percent"], weights=usage["cpu_milli"])
    assert mean_used == pytest.approx(metrics["cpu_used_mean"][0], rel=sized(0.01, 0.05))
    with TemporaryDirectory() as folder:
        page, seconds["report"] = once(lambda: run.to_html(Path(folder, "report.html")))
        assert f"{run.recoveries['workload'].nunique():,} of {nodes // 5:,} workloads" in page.read_text("utf-8")
        files, seconds["save"] = once(lambda: run.save(Path(folder, "saved")))
        assert files["pods"].read_bytes().count(b"\n") == metrics["pods_arrived"][0] + 1
    return seconds, usage


@pytest.mark.published
def test_study_from_its_start_to_its_report():
    measure(sized(100, FEW_NODES))  # imports and first calls
    small, _ = measure(FEW_NODES)
    large, usage = measure(MANY_NODES)
    check_answer(usage.round(6))
    small_s, large_s = (seconds["run"] + seconds["metrics"] + seconds["report"] for seconds in (small, large))
    case = "From the start to the report: six hours of 40 services with HPAs, batch pods and failures on 200 nodes"
    publish_growth(case, small_s, large_s, limit=4)
    for step, limit in LIMITS.items():
        report(step, f"{large[step]:.2f} s, {large[step] / large['run']:.2f} times the run, limit {limit:g}")
        assert_full_size(large[step] <= limit * large["run"])


def test_study_grows_with_five_times_the_nodes():
    measure(FEW_NODES)  # imports and first calls
    small, _ = measure(MANY_NODES)
    large, usage = measure(sized(10_000, MANY_NODES))
    check_answer(len(usage))
    for step, limit in {"run": 9, "report": 5}.items():
        report(step, f"{large[step]:.1f} s, {large[step] / small[step]:.1f} times as long, limit {limit:g}")
        assert_full_size(large[step] <= limit * small[step])


@pytest.mark.published
def test_saving_a_replay_of_gaia(tmp_path):
    trace = k8slab.datasets.load_trace(data_path("traces", "UniLu-Gaia-2014-2.swf.gz")).cleaned()
    trace = trace.select(np.arange(len(trace)) < sized(len(trace), 500))
    result = k8slab.replay(trace, queues=["fcfs", "easy"], progress=False)
    _, seconds = once(lambda: result.save(tmp_path))
    assert k8slab.load(tmp_path).jobs.equals(result.jobs)
    check_answer(result.wait_causes())
    publish_duration("Save the replay of the cleaned Gaia log under two queues, with its report", seconds, limit=100)
