"""Published algorithms with start delays, against published times and plain loops."""

from functools import cache

import numpy as np
import pytest

import k8slab
from k8slab.simulation import ColdStarts, FileTransfers, ImagePulls, PodStream, Poisson
from tests.support.simulation.start_delays import ends, nodes, pods, simulate

# The example of Topcuoglu, Hariri and Wu, IEEE TPDS 13(3), 2002: run times by processor, transfers, and HEFT's result.
COST = {1: (14, 16, 9), 2: (13, 19, 18), 3: (11, 13, 19), 4: (13, 8, 17), 5: (12, 13, 10)}
COST |= {6: (13, 16, 9), 7: (7, 15, 11), 8: (5, 11, 14), 9: (18, 12, 20), 10: (21, 7, 16)}
EDGES = {(1, 2): 18, (1, 3): 12, (1, 4): 9, (1, 5): 11, (1, 6): 14, (2, 8): 19, (2, 9): 16, (3, 7): 23}
EDGES |= {(4, 8): 27, (4, 9): 23, (5, 9): 13, (6, 8): 15, (7, 10): 17, (8, 10): 11, (9, 10): 13}
PROCESSORS = "cacbcbcabb"
PUBLISHED_ENDS = [9, 40, 28, 26, 38, 42, 49, 62, 68, 80]


@cache
def rank(task):
    below = [cost + rank(child) for (parent, child), cost in EDGES.items() if parent == task]
    return round(np.mean(COST[task]) + max(below, default=0), 6)


def heft(transfers):
    workload = pods(
        [f"t{task}" for task in COST],
        on=PROCESSORS,
        duration_s=1,
        depends_on=[";".join(f"t{a}" for a, b in EDGES if b == task) or None for task in COST],
        inputs=[";".join(f"{a}-{b}" for a, b in EDGES if b == task) for task in COST],
        outputs=[";".join(f"{a}-{b}={cost}" for (a, b), cost in EDGES.items() if a == task) for task in COST],
    ).with_arrays(rank=[rank(task) for task in COST])
    queue = k8slab.QueuePolicy(lambda job: -job["rank"], "skip")

    def speed(job):
        return 1 / COST[int(job.name[1:])]["abc".index(job.nodes[0])]

    return simulate(workload, transfers, nodes("abc", cpu=1), queue=queue, speed=speed)


def test_heft_has_the_published_ends_if_transfers_overlap():
    overlapped = FileTransfers(delay=lambda size_bytes, age_s: max(size_bytes - age_s, 0))
    assert ends(heft(overlapped)) == pytest.approx(PUBLISHED_ENDS)
    assert max(ends(heft(FileTransfers(bytes_per_second=1)))) == pytest.approx(112)


@pytest.mark.long
@pytest.mark.parametrize("keep_s", [30, 120])
def test_poisson_call_is_cold_if_its_gap_exceeds_the_keep_alive(keep_s):
    stream = PodStream("calls", pods("f", function="f"), Poisson(every="60s"), "1ms")
    metrics = simulate(stream, ColdStarts("1ms", keep=keep_s), until="15h").metrics
    calls, cold = metrics["pods_arrived"][0], np.exp(-keep_s / 60)
    assert abs(metrics["cold_start_percent"][0] / 100 - cold) < 4 * np.sqrt(cold * (1 - cold) / calls)
    assert metrics["idle_memory_gib_hours"][0] == pytest.approx(15 * (1 - cold), rel=0.1)


def plain_pulls(calls, sizes, disk, key):
    """Return the ends of (submit, image, duration) on one node that pulls 1 byte per second, one image at a time."""
    ready, last_end, uses, result, free_at = {}, {}, {}, [], 0

    def evict(now):
        while sum(map(sizes.get, ready)) > disk and (unused := [name for name in ready if last_end[name] <= now]):
            del ready[min(unused, key=lambda name: key(uses[name], last_end[name]))]

    previous = 0
    for submit, image, duration in calls:
        for end in sorted(end for end in result if previous < end <= submit):
            evict(end)
        if image not in ready:
            ready[image] = free_at = max(submit, free_at) + sizes[image]
            uses[image] = last_end[image] = 0
        result.append(max(submit, ready[image]) + duration)
        uses[image] += 1
        last_end[image] = max(last_end[image], result[-1])
        evict(submit)
        previous = submit
    return result


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("evict", "key"), [(None, lambda uses, end: end), (lambda uses: uses, lambda *pair: pair)], ids=["LRU", "LFU"]
)
def test_pulls_on_a_small_disk_equal_a_plain_loop(evict, key):
    rng = np.random.default_rng(1)
    sizes = {f"app{number}": int(rng.integers(4, 20)) for number in range(8)}
    submit, images, duration = rng.exponential(15, 80).cumsum(), rng.choice(list(sizes), 80), rng.uniform(1, 20, 80)
    workload = pods([f"p{pod}" for pod in range(80)], image=images, submit_s=submit, duration_s=duration)
    run = simulate(workload, ImagePulls(sizes, 1, capacity=45, evict=evict), nodes(cpu=16))
    assert ends(run) == pytest.approx(plain_pulls(zip(submit, images, duration, strict=True), sizes, 45, key))
    assert 20 < run.metrics["image_miss_percent"][0] < 80
