"""Progress and queue orders beside batch policies, timed schedulers, moves and resizes, against plain loops."""

from dataclasses import dataclass

import numpy as np
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.errors import InputError, InputWarning, PluginError

ONE_NODE = k8slab.Cluster.from_frame({"node": ["a"], "cpu": 8, "memory": "64Gi"})
TWO_NODES = k8slab.Cluster.from_frame({"node": ["a", "b"], "cpu": 8, "memory": "64Gi"})
WEB = sim.Deployment("web", {"cpu": 1}, replicas=1)
DECISION_S = 0.5


def workload(arrival_s, duration_s, cpu, **columns):
    names = [f"j{index}" for index in range(len(arrival_s))]
    table = {"pod": names, "job": names, "cpu": cpu, "memory": "1Gi", "arrival_s": arrival_s, "duration_s": duration_s}
    return k8slab.Workload.from_frame(table | columns)


def drawn(seed, count=25):
    """Return the arrivals, durations and cores of jobs, with fractions that keep events apart."""
    rng = np.random.default_rng(seed)
    arrival_s = np.sort(rng.uniform(0, 120, count)).round(4)
    return arrival_s, rng.uniform(5, 40, count).round(4), rng.integers(1, 7, count)


def column(run, name):
    jobs = run.frames.jobs.set_index("job")
    return jobs.loc[[f"j{index}" for index in range(len(jobs))], name].to_numpy()


@k8slab.batch_policy
def in_order(pods, nodes):
    free, chosen = nodes.free_cpu_milli.copy(), {}
    for pod, request in enumerate(pods.cpu_milli):
        if (fits := np.flatnonzero(free >= request)).size:
            chosen[pod] = fits[0]
            free[fits[0]] -= request
    return chosen


def by_company(job):
    return 1 / (1 + len(job.neighbors))


def shared_ends(start_s, duration_s):
    """Return the ends of jobs on one node, each of which runs at the speed 1 / number of running jobs."""
    left, end_s, now = np.array(duration_s, dtype=float), np.full(len(start_s), np.nan), 0.0
    while np.isnan(end_s).any():
        running = (start_s <= now) & np.isnan(end_s)
        later = min([*start_s[start_s > now], *(now + left[running] * running.sum())])
        left[running] -= (later - now) / max(running.sum(), 1)
        end_s[running & (left < 1e-7)] = now = later
    return end_s


ROUTES = {"batch": {"policy": in_order}, "schedulers": {"schedulers": sim.Schedulers(decision_time=DECISION_S)}}


@pytest.mark.parametrize("route", ROUTES)
@pytest.mark.parametrize("seed", range(2))
def test_speed_follows_the_jobs_on_a_node(route, seed):
    arrival_s, duration_s, cpu = drawn(seed, 12)
    run = k8slab.Simulation(ONE_NODE, workload(arrival_s, duration_s, cpu), speed=by_company, **ROUTES[route]).run(
        "completion"
    )
    assert column(run, "end_s") == pytest.approx(shared_ends(column(run, "start_s"), duration_s), abs=1e-5)
    assert (column(run, "end_s") - column(run, "start_s") > duration_s + 1).any()


@dataclass
class At:
    """A controller that acts once, at 25 s."""

    act: object
    name = "once"
    period = "25s"

    def reconcile(self, cluster, actions):
        if cluster.time_s == 25:
            self.succeeded = self.act(cluster, actions)


@pytest.mark.parametrize(("route", "delay_s"), [("batch", 0), ("schedulers", DECISION_S)])
@pytest.mark.parametrize("checkpoints", [None, k8slab.Checkpoints("10s")])
def test_evicted_job_continues_from_its_checkpoint(route, delay_s, checkpoints):
    job = sim.Job("train", {"cpu": 1}, durations="60s")
    evict = At(lambda cluster, actions: actions.evict(cluster.pods()[0].name))
    run = k8slab.Simulation(ONE_NODE, job, checkpoints=checkpoints, controllers=[evict], **ROUTES[route]).run(
        "completion"
    )
    restart_s = run.frames.pods["bound_s"].max()
    assert run.frames.jobs["end_s"].item() == pytest.approx(restart_s + (40 if checkpoints else 60))


def slow_on_a(job):
    return 0.5 if job.nodes == ["a"] else 2


def test_live_move_keeps_the_work_and_changes_the_speed():
    move = At(lambda cluster, actions: actions.move("j0", "b", live=True))
    run = k8slab.Simulation(
        TWO_NODES, workload([0], [100], 1), policy="first-fit", speed=slow_on_a, controllers=[move]
    ).run("completion")
    assert column(run, "end_s") == pytest.approx([25 + (100 - 12.5) / 2])


def test_resize_makes_room_beside_checkpoints():
    shrink = At(lambda cluster, actions: actions.resize("j0", requests={"cpu": 2}))
    jobs = workload([0, 1], [100, 10], 6)
    run = k8slab.Simulation(ONE_NODE, jobs, checkpoints=k8slab.Checkpoints("10s"), controllers=[shrink]).run(
        "completion"
    )
    assert column(run, "start_s").tolist() == [0, 25]
    # For 10 s, j0 gets only 2 of the 6 cores that it still wants.
    assert column(run, "end_s") == pytest.approx([100 + 10 * 4 / 6, 35])


def move_web(live):
    return At(lambda cluster, actions: actions.move(cluster.pods(workload="web")[0].name, "b", live=live))


@pytest.mark.parametrize("queue", ["fcfs", "easy", "srtf", "drf"])
@pytest.mark.parametrize("live", [True, False])
def test_job_starts_in_the_room_that_a_moved_replica_leaves(queue, live):
    # The replica and j0 leave 7 cores on each node, so j1 must wait until the replica has joined j0.
    jobs = workload(
        [1, 2], [200, 300], [1, 8], tenant=["x", "y"], spec=[{"nodeSelector": {"kubernetes.io/hostname": "b"}}, None]
    )
    web = sim.Deployment("web", {"cpu": 1}, replicas=1, spec={"terminationGracePeriodSeconds": 0})
    settings = {"policy": "first-fit", "queue": queue}
    moved = k8slab.Simulation(TWO_NODES, [web, jobs], controllers=[move_web(live)], **settings).run("10m")
    assert column(moved, "start_s").tolist() == [1, 25]
    assert moved.frames.pods.query("workload == 'web'")["node"].iloc[-1] == "b"
    assert column(k8slab.Simulation(TWO_NODES, [web, jobs], **settings).run("10m"), "start_s").tolist() == [1, 201]


def test_job_of_a_queue_policy_cannot_move():
    move = At(lambda cluster, actions: actions.move("j0", "b", live=True))
    simulation = k8slab.Simulation(
        TWO_NODES, workload([0], [100], 1), policy="first-fit", queue="easy", controllers=[move]
    )
    with pytest.raises(PluginError, match="cannot move jobs in a run with the queue policy 'easy'"):
        simulation.run("1m")


def ordered_starts(arrival_s, duration_s, cpu, key, *, waits):
    """Return the starts under one scheduler that takes DECISION_S for an attempt, on one node of 8 cores."""
    start_s, failed, now = np.full(len(cpu), np.inf), {}, 0.0
    while np.isinf(start_s).any():
        end_s = start_s + duration_s
        for job in sorted(np.flatnonzero((arrival_s <= now) & np.isinf(start_s)), key=key):
            # A job that failed is tried again once a job has ended since that attempt began.
            if job not in failed or ((failed[job] < end_s) & (end_s <= now)).any():
                if cpu[(start_s <= now) & (now < end_s)].sum() + cpu[job] <= 8:
                    start_s[job] = now + DECISION_S
                else:
                    failed[job] = now
                now += DECISION_S
                break
            if waits:
                now = min([*arrival_s[arrival_s > now], *end_s[end_s > now]])
                break
        else:
            now = min([*arrival_s[arrival_s > now], *end_s[end_s > now]])
    return start_s


@pytest.mark.parametrize("when_blocked", ["wait", "skip"])
@pytest.mark.parametrize("shortest_first", [False, True])
@pytest.mark.parametrize("seed", range(3))
def test_schedulers_take_jobs_in_the_order_of_the_queue(seed, shortest_first, when_blocked):
    arrival_s, duration_s, cpu = drawn(seed)
    order = {"order": lambda job: job.estimate_s} if shortest_first else {}
    queue = k8slab.QueuePolicy(**order, when_blocked=when_blocked, name="plain")
    run = k8slab.Simulation(ONE_NODE, workload(arrival_s, duration_s, cpu), queue=queue, **ROUTES["schedulers"]).run(
        "completion"
    )
    key = (duration_s if shortest_first else arrival_s).__getitem__
    expected = ordered_starts(arrival_s, duration_s, cpu, key, waits=when_blocked == "wait")
    assert column(run, "start_s") == pytest.approx(expected, abs=1e-5)


@pytest.mark.parametrize("queue", ["fcfs", "sjf", "drf"])
def test_very_fast_schedulers_give_the_starts_of_the_job_queue(queue):
    jobs = workload(*drawn(7), tenant=list("abcde") * 5)
    simulation = k8slab.Simulation(ONE_NODE, jobs, queue=queue)
    timed = simulation.replaced(schedulers=sim.Schedulers(decision_time=1e-7)).run("completion")
    assert column(timed, "start_s") == pytest.approx(column(simulation.run("completion"), "start_s"), abs=1e-4)


def test_outputs_name_the_order_of_the_schedulers():
    jobs = workload([0, 1, 2], [100, 10, 10], [4, 8, 1])
    run = k8slab.Simulation(ONE_NODE, jobs, queue="fcfs", **ROUTES["schedulers"]).run("completion")
    assert column(run, "start_s").tolist() == [0.5, 101, 111.5]
    assert "behind job j1" in run.explain("j2").text
    assert "fcfs" in run.methods()
    assert "backoff" not in run.methods()


def test_job_that_fits_no_node_blocks_nobody():
    jobs = workload([0, 1, 2], [100, 10, 10], [4, 9, 1])
    with pytest.warns(InputWarning, match="too small for 1 job"):
        run = k8slab.Simulation(ONE_NODE, jobs, queue="fcfs", **ROUTES["schedulers"]).run("5m")
    assert column(run, "start_s")[2] == 2.5


@pytest.mark.parametrize("queue", ["easy", "srtf"])
def test_constructor_refuses_schedulers_with_a_queue_that_plans(queue):
    with pytest.raises(InputError, match=f"cannot run with the queue policy '{queue}'"):
        k8slab.Simulation(ONE_NODE, WEB, queue=queue, **ROUTES["schedulers"])
