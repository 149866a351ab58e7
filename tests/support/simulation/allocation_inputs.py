"""The arguments of an allocation function as plain values, so that a test can state one call at a time."""

from collections.abc import Callable
from dataclasses import dataclass, field

from k8slab.application.jobs.allocation_capacity import NodeCapacity
from k8slab.domain.devices import MODEL_LABELS


@dataclass(eq=False)
class Job:
    """The attributes of `ActiveJob`. The requests are those of all pods together."""

    name: str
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


@dataclass
class Offer:
    """The attributes of `Capacity`. `calls` has the times of the requested calls."""

    nodes: list
    now_s: float = 0
    calls: list = field(default_factory=list)

    def __post_init__(self):
        self.cpu = sum(node.cpu for node in self.nodes)
        self.gpus = sum(node.gpus for node in self.nodes)
        self.memory_bytes = sum(node.memory_bytes for node in self.nodes)

    def could_run(self, job, labels=None):
        matching = [node for node in self.nodes if (labels or {}).items() <= node.labels.items()]
        return job.cpu * job.min_size / job.pods <= sum(node.cpu for node in matching)

    def call_at(self, time_s):
        self.calls.append(time_s)


def node(name="n", cpu=4, gpus=0, model=None):
    return NodeCapacity(name, {MODEL_LABELS[0]: model} if model else {}, cpu, 1000, gpus)


def cores(count, now_s=0):
    return Offer([node(cpu=count)], now_s)


def by_name(answer):
    return {job.name: size for job, size in answer.items()}
