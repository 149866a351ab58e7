"""A day of services with HPAs under cluster-autoscaler, on 240 and on 2,400 nodes.

The workload grows with the nodes, so a growth of 10 is linear. Each size runs in a process of its own, whose peak
resident memory includes Python, the libraries and the kernels.
"""

import re
import warnings
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context
from pathlib import Path
from typing import NamedTuple

import pytest

import k8slab
from benchmarks.figures import publish_growth
from benchmarks.generated import batch_pods, hpas, node_groups, services
from benchmarks.measuring import report
from benchmarks.sizes import assert_full_size, check_answer, sized
from benchmarks.timing import cpu
from k8slab import simulation as sim

STATUS = Path("/proc/self/status")
MAX_BYTES = 2 * 10**9


class Day(NamedTuple):
    seconds: float
    peak_bytes: int
    digest: str
    metrics: dict[str, float]


def study(nodes):
    web = services(nodes)
    groups = node_groups(nodes, nodes)
    autoscalers = [*hpas(web), sim.ClusterAutoscaler(groups=groups)]
    return k8slab.Simulation(
        sim.cluster_of(groups), [*web, batch_pods(nodes)], autoscalers=autoscalers, start_ready=False
    )


def simulate_day(nodes):
    warnings.simplefilter("ignore")
    study(24).run(sized("2h", "1m"), progress=False)  # imports and first calls
    simulation = study(nodes)
    metrics = {}

    def job():
        run = simulation.run(sized("1d", "4h"), progress=False)
        metrics.update({name: value for name, (value, *_) in run.metrics.items()})
        return lambda: run.frames.pods[["pod", "node", "bound_s"]]

    timing = cpu(job)
    peak_bytes = 1024 * int(re.search(r"VmHWM:\s*(\d+) kB", STATUS.read_text())[1])
    return Day(timing.seconds, peak_bytes, timing.answer, metrics)


def in_new_process(nodes):
    with ProcessPoolExecutor(1, mp_context=get_context("spawn")) as pool:
        return pool.submit(simulate_day, nodes).result()


@pytest.mark.published
@pytest.mark.skipif(not STATUS.exists(), reason="the peak memory is read from /proc")
def test_day_with_hpas_and_cluster_autoscaler():
    small = in_new_process(sized(240, 6))
    assert_full_size(small.digest == "490a88")
    large = in_new_process(sized(2400, 12))
    # The large cluster is ten copies of the small one, apart from random arrivals and the limits of one scan.
    assert_full_size(large.metrics["pods_placed"] == pytest.approx(10 * small.metrics["pods_placed"], rel=0.15))
    assert large.metrics["pods_never_placed"] < 0.001 * large.metrics["pods_placed"]
    assert_full_size(large.metrics["nodes_launched"] > small.metrics["nodes_launched"] > 0)
    assert_full_size(large.metrics["nodes_removed"] > small.metrics["nodes_removed"] > 0)
    check_answer(small.digest, large.digest)
    report("a day of 2,400 nodes", f"{large.peak_bytes / 10**9:.2f} GB, digest {large.digest}")
    case = "Simulate a day of 240 services with HPAs, half with affinity or spread, on 240 nodes of cluster-autoscaler"
    publish_growth(case, small.seconds, large.seconds, limit=13)
    assert_full_size(large.peak_bytes < MAX_BYTES)
