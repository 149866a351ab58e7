"""Small inputs for allocation functions: real runs that record each call, and plain values for pure formulas."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import NamedTuple

import pandas as pd

import k8slab
from k8slab.application.jobs.allocating.allocation_capacity import NodeCapacity
from k8slab.domain.cluster.devices import MODEL_LABELS


@dataclass(eq=False)
class Job:
    """The attributes of `ActiveJob`. The requests are those of all pods together."""

    name: str
    number: int = 0
    cpu: float = 1
    gpus: float = 0
    memory_bytes: int = 0
    pods: int = 1
    size: int = 0
    min_size: int = 1
    max_size: int = 1
    duration_s: float = 100
    estimate_s: float = 100
    remaining_s: float = 100
    done_s: float = 0
    attained_s: float = 0
    wait_s: float = 0
    speed_on: Callable = len
    is_elastic: bool = False


@dataclass
class Offer:
    """The attributes of `Capacity`."""

    nodes: list

    def __post_init__(self):
        self.cpu = sum(node.cpu for node in self.nodes)
        self.gpus = sum(node.gpus for node in self.nodes)
        self.memory_bytes = sum(node.memory_bytes for node in self.nodes)

    def could_run(self, job, labels=None):
        matching = [node for node in self.nodes if (labels or {}).items() <= node.labels.items()]
        return job.cpu * job.min_size / job.pods <= sum(node.cpu for node in matching)


def node(name="n", cpu=4, gpus=0, model=None):
    return NodeCapacity(name, {MODEL_LABELS[0]: model} if model else {}, cpu, 1000, gpus)


def cores(count):
    return Offer([node(cpu=count)])


def nodes_of(gpus, **columns):
    """Return the nodes n0, n1, ... with these numbers of GPUs."""
    table = {"node": [f"n{row}" for row in range(len(gpus))], "cpu (cores)": 64, "memory": "512Gi", "gpu": gpus}
    return k8slab.Cluster.from_frame(pd.DataFrame(table | columns))


def pods_of(**columns):
    """Return up to 26 jobs "a", "b", ... with one pod each, unless `pods` says otherwise. Requests are per pod."""
    table = pd.DataFrame({"submit": 0, "pods": 1, "cpu": 1, "memory": "1Gi"} | columns)
    table["job"] = [chr(ord("a") + row) for row in range(len(table))]
    return k8slab.datasets.load_trace(table).workload()


class Call(NamedTuple):
    """One call of an allocation function: the size of each job in the answer, and the next call that it asked for."""

    now_s: float
    sizes: dict
    next_s: float


class Recorded:
    """Wraps an allocation function, and keeps its calls."""

    def __init__(self, policy):
        self.policy = policy
        self.calls = []

    def __call__(self, jobs, capacity):
        answer = self.policy(jobs, capacity)
        sizes = {job.name: value[0] if isinstance(value, tuple) else value for job, value in answer.items()}
        self.calls.append(Call(capacity.now_s, sizes, capacity._next_ns / 1e9))
        return answer


def run_with(allocate, cluster, pods, every=None, **settings):
    """Run to completion. An answer that does not fit the nodes is an error. `run.allocator.calls` has the calls."""
    queue = k8slab.QueuePolicy(allocate=Recorded(allocate), every=every)
    return k8slab.Simulation(cluster, pods, queue=queue, **settings).run("completion", progress=False)


def starts(run):
    return run.frames.jobs.sort_values("job")["start_s"].tolist()


def stays(run, job):
    """Return (start, end, node) for each stay of a job's pods on a node."""
    rows = run.frames.pod_intervals.dropna(subset="node")
    rows = rows[rows["pod"].str.fullmatch(rf"(?:.*/)?(?:job-)?{job}(?:-\d+)?")].sort_values(["start_s", "node"])
    return list(zip(rows["start_s"], rows["end_s"], rows["node"], strict=True))
