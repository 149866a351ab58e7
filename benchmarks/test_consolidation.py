"""A day of consolidation by a custom controller, which moves pods one by one."""

import time
from collections import defaultdict

import numpy as np
import pytest

import k8slab
from benchmarks.figures import publish_growth
from benchmarks.sizes import assert_full_size, check_answer, sized


class Consolidate:
    """Empties the least loaded twentieth of the nodes onto the fullest nodes that have room. All pods have one core."""

    period = "5m"

    def __init__(self, downtime):
        self.downtime = downtime
        self.moves = 0

    def reconcile(self, cluster, actions):
        pods_on = defaultdict(list)
        for pod in cluster.pods():
            pods_on[pod.node].append(pod.name)
        used = sorted((node for node in cluster.nodes() if pods_on[node.name]), key=lambda node: node.cpu_usage_milli)
        count = len(used) // 20 + 1
        slots = [node.name for node in used[count:] for _ in range(16 - len(pods_on[node.name]))]
        for pod, target in zip((pod for node in used[:count] for pod in pods_on[node.name]), slots[::-1], strict=False):
            assert actions.move(pod, target, downtime=self.downtime)
            self.moves += 1


def consolidated_day(pods: int, downtime: str | None) -> tuple[float, int]:
    """Return the CPU time of a run with its metrics, and its moves. About `pods` pods run at a time."""
    rng = np.random.default_rng(0)
    cluster = k8slab.Cluster.from_frame({"node": [f"n{n}" for n in range(pods // 10)], "cpu": 16, "memory": "64Gi"})
    # Pods live for four hours on average, so six times as many arrive during the day.
    submit_s = np.append(np.zeros(pods), np.sort(rng.uniform(0, 86_400, 6 * pods)))
    columns = {"submit_s": submit_s, "duration_s": rng.exponential(14_400, 7 * pods), "cpu": 1, "memory": "1Gi"}
    trace = k8slab.Workload.from_frame({"pod": [f"p{n}" for n in range(7 * pods)], **columns})
    start = time.process_time()
    run = k8slab.Simulation(cluster, trace, controllers=[Consolidate(downtime)]).run(
        sized(86_399, 3599), progress=False
    )
    moved, failed = (run.metrics[name][0] for name in ("pods_moved", "moves_failed"))
    seconds = time.process_time() - start
    assert moved + failed == run.controllers["Consolidate"].moves > 20 * failed
    return seconds, int(moved)


@pytest.mark.published
@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
@pytest.mark.parametrize("downtime", ["1s", None])
def test_ten_times_the_pods_take_at_most_15_times_as_long(downtime):
    pods = sized(1000, 40)
    consolidated_day(pods, downtime)  # compiles
    small_s, few = consolidated_day(pods, downtime)
    large_s, many = consolidated_day(10 * pods, downtime)
    check_answer([few, many])
    assert_full_size(many > 7 * few)
    manner = "live moves" if downtime else "evictions"
    publish_growth(f"A day of consolidation by {manner} every 5 minutes, from 1,000 pods", small_s, large_s, limit=15)
