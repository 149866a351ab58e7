"""Random traces under preemption, resizing, faults and node autoscalers: work is conserved, and gangs stay whole."""

from itertools import pairwise, product

import numpy as np
import pytest

from k8slab import Checkpoints, QueuePolicy
from k8slab import simulation as sim
from tests.support.simulation.jobs import assert_no_partial_gang_or_overcommit, job, run, trace

MACHINE = sim.InstanceType(name="m", resources={"cpu": 8, "memory": "64Gi"}, price_per_hour=1, boot="40s")
GROUP = sim.NodeGroup(name="g", instance_type=MACHINE, initial=3, max_size=5)
START_S, RESTART_S = 1, 3


def round_robin(jobs, capacity):
    """Give the jobs their smallest sizes in turn, and the cores that are left to the first."""
    left, sizes = int(capacity.cpu), {}
    for item in jobs:
        sizes[item] = item.min_size if item.min_size <= left else 0
        left -= sizes[item]
    return {**sizes, jobs[0]: min(sizes[jobs[0]] + left, jobs[0].max_size) if sizes[jobs[0]] else 0}


QUEUES = ["easy", "srtf", "tiresias:100,400", "priority", QueuePolicy(lambda job: job.attained_s, allocate=round_robin)]


def speed(size):
    return size**0.5


def work_done(result, outages):
    """Integrate each job's speed over the journal, except while it restarts or has a node that is down."""
    table, state = result.frames.job_outcomes.table, result.world.state
    journal = state.journal.to_frame().query("pod_row >= 0")
    entries = dict(list(journal.groupby(journal["time_ns"] / 1e9)))
    times = sorted({*entries, *(time for _, *span in outages for time in span)})
    bound, work = [{} for _ in range(table.count)], np.zeros(table.count)
    resume_s, has_run = np.zeros(table.count), set()
    for now_s, next_s in pairwise(times):
        for entry in entries[now_s].itertuples() if now_s in entries else ():
            number = table.job_of[entry.pod_row]
            if entry.verb in ("BOUND", "RESTARTED"):
                bound[number].setdefault(entry.pod_row, entry.node_row)
                begin_s = now_s if entry.verb == "BOUND" else entry.value / 1e9
                resume_s[number] = begin_s + (RESTART_S if number in has_run else START_S)
            elif entry.verb in ("UNBOUND", "FINISHED"):
                bound[number].pop(entry.pod_row, None)
        has_run |= {number for number, nodes in enumerate(bound) if nodes}
        down = {node for node, start_s, end_s in outages if start_s <= now_s < end_s}
        for number, nodes in enumerate(bound):
            if nodes and down.isdisjoint(nodes.values()):
                work[number] += speed(len(nodes)) * max(next_s - max(now_s, resume_s[number]), 0)
    return work


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.filterwarnings("ignore:.* times the speed of the trace:k8slab.errors.InputWarning")
@pytest.mark.parametrize(("seed", "case"), list(enumerate(product(QUEUES, ["failures", "crashes", "autoscaler"]))))
def test_work_done_equals_work_required(seed, case):
    (queue, disturbance), rng = case, np.random.default_rng(seed)
    sizes = rng.choice([1, 1, 2, 6, 12], 25)
    jobs = [
        job(f"j{at}", int(rng.integers(40)) * 20, int(rng.integers(10, 900)), 1, size, priority=int(rng.integers(3)))
        for at, size in enumerate(sizes)
    ]
    ranges = {"min_pods": np.maximum(sizes // 2, 1), "max_pods": sizes * 2}
    elastic = {name: np.where(np.arange(25) % 3, np.nan, values).repeat(sizes) for name, values in ranges.items()}
    cluster, outages = sim.cluster_of([GROUP]), [(0, 125, 725), (2, 305, 325)] * (disturbance != "crashes")
    events = [{"node": cluster.names[node], "at": start, "duration": end - start} for node, start, end in outages]
    interval = [None, 0, 45][seed // 2 % 3]
    result = run(
        cluster,
        trace(*jobs).with_arrays(**elastic),
        queue=queue,
        seed=seed,
        speed=lambda job: speed(job.size),
        checkpoints=Checkpoints(interval, RESTART_S, START_S),
        faults=[sim.ListedFailures(events=events) if events else sim.PodCrashes(mtbf="2h")],
        autoscalers=[sim.ClusterAutoscaler(groups=[GROUP], evict_bare_pods=True)] * (disturbance == "autoscaler"),
    )
    frame = result.frames.jobs
    assert set(frame["status"]) == {"completed"}
    assert frame["requeues"].any()
    assert frame["lost_work_s"].any() == (interval != 0)
    np.testing.assert_allclose(work_done(result, outages), frame["duration_s"] + frame["lost_work_s"], atol=1e-6)
    assert_no_partial_gang_or_overcommit(result)
