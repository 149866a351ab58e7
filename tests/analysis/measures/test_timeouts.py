"""One timeout applies to every request."""

import numpy as np
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.analysis import ResponseTime
from k8slab.analysis.measures.queueing import Queues, TabulatedQueues
from k8slab.analysis.measures.sampled_queues import TIMES

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")


def total(down, **options):
    cluster = k8slab.Cluster.from_frame({"node": list("abcd"), "cpu": 1, "memory": "8Gi"})
    web = sim.Deployment("web", {"cpu": 1}, replicas=4, load=sim.Load(cpu=3))
    outage = sim.ListedFailures(events=[{"at": 0, "node": node, "effect": "not_ready"} for node in down])
    reporter = ResponseTime("web", cpu_time="20ms", goal="500ms", threads=1, **options)
    run = k8slab.Simulation(cluster, web, faults=[outage], reporters=[reporter]).run("10m")
    return run.frames.response_time_total.iloc[0]


@pytest.mark.long
@pytest.mark.parametrize("sigma", [None, 0.5])
def test_backlog_ends_at_the_timeout(sigma):
    # The wait grows by 0.5 s per second for one minute. From then on, a third of the requests leave.
    partial = total("ab", sigma=sigma)
    assert partial[["mean_ms", "p99_ms", "failed_percent"]].tolist() == pytest.approx([28_500, 30_000, 30], rel=1e-3)
    assert total("abcd", sigma=sigma)["mean_ms"] == pytest.approx(30_000)
    assert total("ab", sigma=sigma, timeout="1d")["mean_ms"] == pytest.approx(150_000, rel=1e-3)


def test_time_beyond_the_timeout_is_that_of_an_exponential_tail():
    # An M/M/1 queue with this load has exponential response times with a mean of 2 s.
    one = np.ones(1)
    exact = Queues.steady(one, one / 2, 1.0)._replace(delay_s=one)
    tabulated = TabulatedQueues(one, np.zeros(1, int), one, 2 * one, np.exp(-TIMES / 2)[None], TIMES)
    for queues in exact, tabulated:
        assert queues.excess_s(4.0) == pytest.approx([2 * np.exp(-1.5)], rel=1e-3)
