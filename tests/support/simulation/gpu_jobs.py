"""The policies of ../shared/conformance/gpu-jobs, written with the public API, and the comparison with its results.

`python -m tests.support.simulation.gpu_jobs [tiresias] [pollux] [optimus] [gavel]` compares all runs.
"""

import sys
import warnings
from functools import cache, partial
from itertools import groupby

import numpy as np
import pandas as pd

import k8slab
from k8slab import Checkpoints, QueuePolicy
from k8slab.simulation import Optimus
from tests.support.paths import SHARED

FOLDER = SHARED / "conformance" / "gpu-jobs"


@cache
def table(name):
    return pd.read_csv(FOLDER / f"{name}.csv", dtype={"placement": str, "trace": str})


def gpu_nodes(sizes, models=None):
    nodes = {"node": [f"n{row}" for row in range(len(sizes))], "cpu (cores)": 1000, "memory": "1000Gi", "gpu": sizes}
    return k8slab.Cluster.from_frame(pd.DataFrame(nodes | ({"label:gpu-model": models} if models else {})))


def gangs(submit_s, duration_s, gpus, pod_gpus=None, **columns):
    """Return one gang for each job, by default with one GPU per pod."""
    jobs = pd.DataFrame({"submit_s": submit_s, "duration_s": duration_s, "gpu": 1 if pod_gpus is None else pod_gpus})
    jobs = jobs.reset_index(drop=True).assign(cpu=1, memory="1Gi", job=lambda jobs: jobs.index.astype(str), gang="yes")
    rows = np.repeat(jobs.index, gpus // jobs["gpu"].to_numpy())
    pods = k8slab.Workload.from_frame(jobs.loc[rows].assign(pod=[f"p{row}" for row in range(len(rows))]))
    return pods.with_arrays(**{name: np.asarray(values)[rows] for name, values in columns.items()})


def jobs_of(cluster, workload, **settings):
    with warnings.catch_warnings():
        warnings.filterwarnings("ignore", ".*Bounded slowdown")  # the work is in steps, and only times are compared
        return k8slab.Simulation(cluster, workload, **settings).run("completion", progress=False).frames.jobs


# -- Tiresias --------------------------------------------------------------------------------------------------------

LIMITS = (3250, 7200, np.inf)


class ThreeQueues:
    """The simulator's `dlas`, and with `promotes` its `dlas-gpu-2`."""

    def __init__(self, *, per_gpu, promotes):
        self.per_gpu, self.promotes = per_gpu, promotes
        self.queues, self.reset_s, self.starved_s, self.last_s = [[], [], []], {}, {}, 0

    def __call__(self, jobs, capacity):
        now_s, active = capacity.now_s, set(jobs)
        self.queues = [[job for job in queue if job in active] for queue in self.queues]
        self.queues[0] += [job for job in jobs if job not in self.reset_s]
        level = {job: number for number, queue in enumerate(self.queues) for job in queue}
        attained = {job: job.attained_s - self.reset_s.setdefault(job, 0) for job in jobs}
        weight = {job: job.gpus if self.per_gpu else 1 for job in jobs}
        for job in jobs:
            waited_s = now_s - self.last_s if attained[job] and not job.size else 0
            self.starved_s[job] = self.starved_s.get(job, 0) + waited_s
            before = level[job]
            if job.size and attained[job] * weight[job] >= LIMITS[before]:
                level[job] += 1
            elif self.promotes and not job.size and before and self.starved_s[job] >= 2 * attained[job]:
                self.reset_s[job], self.starved_s[job], attained[job], level[job] = job.attained_s, 0, 0, 0
            if level[job] != before:
                self.queues[before].remove(job)
                self.queues[level[job]].append(job)
        sizes = fill([job for queue in self.queues for job in queue], capacity)
        self.queues, self.last_s = [sorted(queue, key=lambda job: job not in sizes) for queue in self.queues], now_s
        for job in jobs:
            if job in sizes and level[job] < 2:
                capacity.call_at(now_s + (LIMITS[level[job]] - attained[job]) // weight[job])
            elif job not in sizes and self.promotes and level[job] and 2 * attained[job] > self.starved_s[job]:
                capacity.call_at(now_s + 2 * attained[job] - self.starved_s[job])
        return sizes


def fill(jobs, capacity):
    """Give each job its size in order, and skip those for which too few GPUs are left."""
    left, sizes = capacity.gpus, {}
    for job in jobs:
        if job.gpus <= left:
            left, sizes[job] = left - job.gpus, job.pods
    return sizes


def consolidate(jobs, capacity, *, keeps, blocks=False):
    """The simulator's `yarn` placement: whole idle nodes first, and the first other node with room for the rest."""
    size, free = int(capacity.nodes[0].gpus), {node.name: node.gpus for node in capacity.nodes}
    answer = {job: job.nodes for job in jobs if job.size and keeps}
    for name in (name for names in answer.values() for name in names):
        free[name] -= 1
    for job in (job for job in jobs if job not in answer):
        whole, rest = divmod(int(job.gpus), size) if job.gpus > size else (0, int(job.gpus))
        idle = [name for name in free if free[name] == size][:whole]
        other = [name for name in free if free[name] >= rest and name not in idle][:1]
        names = [name for name in idle for _ in range(size)] + other * rest
        if len(names) == job.gpus:
            answer[job] = names
            for name in names:
                free[name] -= 1
        elif blocks:
            break
    return answer


TIRESIAS_QUEUES = {
    ("fifo", "count"): "fcfs",
    ("fjf", "count"): QueuePolicy(when_blocked="skip"),
    ("sjf", "count"): QueuePolicy(lambda job: (job.gpus, job.position), "skip", preemption="suspend"),
    ("shortest", "count"): "srtf",
    ("shortest-gpu", "count"): "srsf",
    ("dlas", "count"): QueuePolicy(allocate=ThreeQueues(per_gpu=False, promotes=False)),
    ("dlas-gpu", "count"): "tiresias",
    ("dlas-gpu-2", "count"): QueuePolicy(allocate=ThreeQueues(per_gpu=True, promotes=True)),
    ("fifo", "yarn"): QueuePolicy(allocate=partial(consolidate, keeps=True, blocks=True)),
    ("fjf", "yarn"): QueuePolicy(allocate=partial(consolidate, keeps=True)),
    ("shortest", "yarn"): QueuePolicy(
        lambda job: (job.remaining_s, job.position), allocate=partial(consolidate, keeps=False)
    ),
}


def tiresias(key):
    """Return bool[J]: the jobs with the recorded start, end, total wait and number of preemptions."""
    name, nodes, gpus, policy, placement = key
    if placement == "count":
        cluster, pods = k8slab.datasets.load_trace(FOLDER / "tiresias/traces" / f"{name}.csv").pool(gpus=nodes * gpus)
    else:
        trace = table(f"tiresias/traces/{name}")
        cluster, pods = gpu_nodes([gpus] * nodes), gangs(trace["submit_time"], trace["duration"], trace["num_gpu"])
    jobs = jobs_of(cluster, pods, queue=TIRESIAS_QUEUES[policy, placement])
    recorded = runs("tiresias").get_group(key)
    origin_s = table(f"tiresias/traces/{name}")["submit_time"].min() - jobs["submit_s"].min()
    found = jobs[["start_s", "end_s", "total_wait_s", "preemptions"]].to_numpy() + origin_s * np.array([1, 1, 0, 0])
    return (found == recorded[["start", "end", "pending", "preemptions"]].to_numpy()).all(axis=1)


# -- Pollux ----------------------------------------------------------------------------------------------------------

# A job's work is this many seconds for each epoch, whose number of steps depends on the job's size.
EPOCH_S = 1e5
ROUND_S = 60


@cache
def lookup(name, value, *keys):
    return {key: rows[value].tolist() for key, rows in table(f"pollux/{name}").groupby(list(keys))}


@cache
def rigid_tables(kind, _):
    speeds = lookup("speeds", "step_s", "kind", "placement")
    return lookup("epochs", "steps", "kind")[kind,], lambda nodes: speeds.get((kind, nodes))


@cache
def elastic_tables(model, size):
    (batch,) = lookup("elastic_sizes", "batch", "model", "gpus")[model, size]
    speeds = lookup("elastic_speeds", "step_s", "model", "gpus", "placement")
    epochs = lookup("elastic_epochs", "steps", "application", "batch")[model.split("-")[0], batch]
    return epochs, lambda nodes: speeds.get((model, size, nodes))


def training_speed(job, kinds, tables):
    """Return the mean speed until the next round. It is not constant, because the artifact rounds each epoch's end."""
    epochs, step_s = tables(kinds[int(job.name)], job.size)
    counts = "".join(str(len([*pods])) for _, pods in groupby(job.nodes))
    rotation = min(counts[at:] + counts[:at] for at in range(len(counts)))
    (step_s,) = step_s(rotation) or step_s(f"n{len(counts)}")
    left = span_s = ROUND_S - job.resumes_in_s
    epoch, share = divmod(job.done_s / EPOCH_S, 1)
    while left > 0 and epoch < len(epochs):
        epoch_s = epochs[int(epoch)] * step_s
        if share + left / epoch_s < 1:
            share, left = share + left / epoch_s, 0
        else:
            epoch, share, left = epoch + 1, 0, left - round((1 - share) * epoch_s)
    return ((epoch + share) * EPOCH_S - job.done_s) / (span_s - left) if left < span_s else np.inf


def on_emptiest_nodes(sizes, capacity):
    answer, free = {job: job.nodes for job in sizes if sizes[job] == job.size}, {n.name: 4 for n in capacity.nodes}
    for name in (name for names in answer.values() for name in names):
        free[name] -= 1
    for job in sizes:
        while missing := sizes[job] - len(answer.setdefault(job, [])):
            name = max(free, key=free.get)
            answer[job] += [name] * min(free[name], missing)
            free[name] -= min(free[name], missing)
    return answer if capacity.now_s else {}


class TwoQueues:
    def __init__(self):
        self.low = {}

    def __call__(self, jobs, capacity):
        self.low |= dict.fromkeys(job for job in jobs if job.attained_gpu_s >= 16 * 3600)
        order = [job for job in jobs if job not in self.low] + [job for job in self.low if job in jobs]
        return on_emptiest_nodes(fill(order, capacity), capacity)


class ArtifactOptimus(Optimus):
    """The shipped policy, with the artifact's predictions and placement."""

    def __init__(self, models):
        self.models = models

    def gain(self, job, size, capacity):
        model = self.models[int(job.name)]
        step_s = lookup("elastic_sizes", "predicted_step_s", "model", "gpus")
        steps = lookup("elastic_remaining", "remaining_steps", "model")[model,][int(job.done_s / EPOCH_S + 1e-11)]
        return (step_s[model, size][0] - step_s[model, size + 1][0]) * steps

    def __call__(self, jobs, capacity):
        sizes = super().__call__(jobs, capacity)
        return on_emptiest_nodes(dict(sorted(sizes.items(), key=lambda item: item[1])), capacity)


def pollux(key, policy="tiresias"):
    """Return bool[J]: the jobs with the published completion time."""
    rows, sizes = runs("pollux").get_group(key), {}
    kinds, tables, allocate = rows["kind"].tolist(), rigid_tables, TwoQueues()
    if policy == "optimus":
        kinds, tables = rows["model"].tolist(), elastic_tables
        allocate, largest = ArtifactOptimus(kinds), table("pollux/elastic_sizes").groupby("model")["gpus"].max()
        sizes = {"min_gpus": np.ones(len(rows)), "max_gpus": largest[kinds]}
    work_s = [len(tables(kind, 1)[0]) * EPOCH_S for kind in kinds]
    pods = gangs(rows["submit_s"], work_s, rows["gpus"].to_numpy(), **sizes)
    jobs = jobs_of(
        gpu_nodes([4] * 16),
        pods,
        queue=QueuePolicy(allocate=allocate, every=ROUND_S),
        checkpoints=Checkpoints(restart_cost=30, start_cost=30),
        speed=partial(training_speed, kinds=kinds, tables=tables),
    )
    return jobs["jct_s"].to_numpy() == rows[f"{policy}_jct_s"].to_numpy()


# -- Gavel -----------------------------------------------------------------------------------------------------------

GPU_TYPES = ["k80", "p100", "v100"]
MODEL = "gpu-model"


def fifo_perf(rates):
    """Return the allocation, and the fraction of the round for which a job works.

    Each job runs a whole number of steps on its fastest free type, and the next round starts when the last one has.
    """
    runs, end_s, now_s = {}, 0.0, 0.0

    def allocate(jobs, capacity):
        nonlocal end_s, now_s
        now_s = capacity.now_s
        if now_s > end_s - 1e-6 and not any(job in runs and runs[job][2] == 0 for job in jobs):
            # Rounds are timed in floating point, because rounding each one to nanoseconds would accumulate.
            start_s, free = end_s if now_s < end_s + 1e-6 else now_s, {n.labels[MODEL]: n.gpus for n in capacity.nodes}
            runs.clear()
            for job in jobs:
                if not (fitting := [kind for kind in GPU_TYPES if free[kind] >= job.gpus]):
                    break
                if rate := rates[int(job.name)][kind := max(fitting, key=rates[int(job.name)].get)]:
                    steps = min(int(rate * 360), left := round(job.remaining_s))
                    free[kind], runs[job] = free[kind] - job.gpus, (kind, rate, left - steps)
                    end_s = max(end_s, start_s + steps / rate)
        if end_s > now_s:
            capacity.call_at(end_s)
        return {job: (1, {MODEL: runs[job][0]}) for job in jobs if job in runs}

    def duty(job):
        _, rate, left = runs[job]
        busy_s = max(job.remaining_s - left, 0) / rate
        return busy_s / max(end_s - now_s, 1e-6) if left else 1

    return allocate, duty


def gavel(key):
    """Return bool[J]: the jobs with the recorded completion time, within a microsecond."""
    name, *counts = key
    rows = table("gavel/jobs").groupby("trace").get_group(name).merge(table("gavel/speeds"), "left", ["model", "gpus"])
    speeds = rows.melt("job", GPU_TYPES, "label:gpu-model", "speed")
    cluster = gpu_nodes(counts, GPU_TYPES[::-1])
    pods = gangs(rows["submit_s"], rows["steps"], rows["gpus"].to_numpy(), rows["gpus"])
    allocate, duty = fifo_perf(rows[GPU_TYPES].to_dict("records"))
    jobs = jobs_of(cluster, pods, queue=QueuePolicy(allocate=allocate), speed=[speeds, duty])
    error = np.abs(jobs["jct_s"].to_numpy() - runs("gavel").get_group(key).sort_values("job")["jct_s"].to_numpy())
    return error < 1e-6


# -- All runs --------------------------------------------------------------------------------------------------------

CHECKS = {"tiresias": tiresias, "pollux": pollux, "optimus": partial(pollux, policy="optimus"), "gavel": gavel}


def runs(part):
    """Return the recorded jobs, grouped by run."""
    if part == "tiresias":
        return table("tiresias/results").groupby(["trace", "nodes", "gpus_per_node", "policy", "placement"])
    if part == "gavel":
        return table("gavel/results").groupby(["trace", "v100", "p100", "k80"])
    return table("pollux/jobs").groupby(["load", "workload"])


def compare_all(part):
    equal = {key: CHECKS[part](key) for key in runs(part).groups}
    for key, jobs in equal.items():
        if not jobs.all():
            print("  differs:", *key, jobs.sum(), "of", len(jobs))
    jobs = np.concatenate(list(equal.values()))
    print(f"{part}: {jobs.sum():,} of {len(jobs):,} jobs equal, in {len(equal)} runs", flush=True)
    return jobs.all()


if __name__ == "__main__":
    warnings.filterwarnings("ignore", ".*without a CPU request")
    sys.exit(not all([compare_all(part) for part in sys.argv[1:] or CHECKS]))  # noqa: C419
