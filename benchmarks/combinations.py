"""Simulations that combine features at random, to find the combinations that are slow.

python -m benchmarks.combinations [--seed 0] [--count 20] [--nodes 12 48]     # draw, measure and rank
python -m benchmarks.combinations --features jobs,easy,fgd,faults             # measure one combination
"""

import argparse
import os
import warnings
from dataclasses import replace
from functools import cache
from random import Random
from typing import NamedTuple

import numpy as np

import k8slab
from benchmarks.generated import (
    GPU_NODE_TYPE,
    NODE_TYPE,
    ZONE,
    ZONES,
    batch_pods,
    gpu_jobs,
    hpas,
    node_groups,
    services,
    team_quotas,
)
from benchmarks.sizes import check_answer, sized
from benchmarks.timing import cpu
from k8slab import simulation as sim
from k8slab.errors import InputError
from k8slab.policies.node_plugins.shipped import tetris

UNTIL = sized("2h", "40m")
POOL = {"pool": "a100"}
POLICIES = {
    "most-allocated": "most-allocated",
    "node-score": k8slab.policy("kube-default").with_score(tetris, weight=500),
    "fgd": "fgd",
    "least-stranded": "least-stranded",
}
QUEUES = ("fcfs", "easy", "drf", "tiresias", "srtf")
# The plain study of each kind of workload.
PLAIN = {
    ("jobs",): ("jobs", "easy"),
    ("services",): ("services", "hpa"),
    ("services", "jobs"): ("services", "jobs", "easy"),
}


class Choice(NamedTuple):
    """With this probability, a combination has one of these features, provided that it has the feature `needs`."""

    features: tuple[str, ...]
    probability: float
    needs: str = ""


CHOICES = (
    Choice(("constraints",), 0.6, needs="services"),
    Choice(("hpa",), 0.7, needs="services"),
    Choice(("descheduler",), 0.25, needs="services"),
    Choice(("cluster-autoscaler", "karpenter"), 0.4),
    Choice(("faults", "crashes"), 0.4),
    Choice(("priorities",), 0.3),
    Choice(("most-allocated", "node-score"), 0.25),
    Choice(("fgd", "least-stranded"), 0.35, needs="jobs"),
    Choice(QUEUES, 0.8, needs="jobs"),
    Choice(("kueue", "kueue-labels"), 0.25, needs="jobs"),
    Choice(("checkpoints",), 0.3, needs="jobs"),
    Choice(("speed",), 0.2, needs="jobs"),
    Choice(("topology",), 0.2, needs="jobs"),
)


def draw(random):
    """Return the features of a combination that k8slab accepts."""
    while True:
        features = list(random.choice([["services"], ["jobs"], ["services", "jobs"]]))
        for choice in CHOICES:
            if random.random() < choice.probability and choice.needs in ("", *features):
                features.append(random.choice(choice.features))
        if len(POLICIES.keys() & features) > 1:
            continue
        try:
            build(features, 12).run("1s", progress=False)
        except InputError:
            continue
        return tuple(features)


def build(features, nodes):
    """Return a simulation with these features, whose workload is in proportion to `nodes`."""
    instance_type = replace(GPU_NODE_TYPE, labels=POOL) if "jobs" in features else NODE_TYPE
    groups = node_groups(nodes, nodes, instance_type)
    workload = []
    autoscalers = []
    if "services" in features:
        web = services(nodes * 2 // 3) if "constraints" in features else services(nodes * 2 // 3, constraints=[""])
        workload += web
        if "jobs" not in features:
            workload.append(batch_pods(nodes, priority=-5 if "priorities" in features else 0))
        if "hpa" in features:
            autoscalers += hpas(web)
    if "jobs" in features:
        workload.append(gpu_jobs(nodes, 10 * nodes, load=1.0, **_job_columns(features)))
    if "descheduler" in features:
        autoscalers.append(sim.Descheduler())
    if "cluster-autoscaler" in features:
        autoscalers.append(sim.ClusterAutoscaler(groups=groups))
    if "karpenter" in features:
        pool = sim.NodePool(instance_types=[instance_type], zones=list(ZONES), limits={"nodes": 2 * nodes})
        autoscalers.append(sim.Karpenter(node_pools=[pool]))
        groups = node_groups(3, 3, instance_type)
    return k8slab.Simulation(sim.cluster_of(groups), workload, autoscalers=autoscalers, **_settings(features, nodes))


def _job_columns(features):
    columns = {}
    if "priorities" in features:
        columns["priority"] = lambda jobs: np.arange(len(jobs)) % 3
    if "topology" in features:
        columns["topology_key"] = lambda jobs: np.where(jobs["pods"] == 2, ZONE, None)
    return columns


def _settings(features, nodes):
    by_feature = {
        **{name: {"policy": policy} for name, policy in POLICIES.items()},
        **{name: {"queue": name} for name in QUEUES},
        "faults": {"faults": [sim.NodeFailures(mtbf="1d")]},
        "crashes": {"faults": [sim.PodCrashes(mtbf="1d")]},
        "kueue": {"kueue": team_quotas(nodes)},
        "kueue-labels": {"kueue": team_quotas(nodes, POOL)},
        "checkpoints": {"checkpoints": k8slab.Checkpoints("10m", restart_cost=30)},
        "speed": {"speed": sim.LocalitySpeed(across_nodes=0.8)},
    }
    return {name: value for feature in features for name, value in by_feature.get(feature, {}).items()}


class Measurement(NamedTuple):
    """The CPU seconds per placed pod of a combination, on a small and on a large cluster."""

    features: tuple[str, ...]
    small_s: float
    large_s: float

    @property
    def growth(self):
        """The growth of the time per pod. 1 means that the whole time grows linearly."""
        return self.large_s / self.small_s

    def __str__(self):
        return f"{1e6 * self.large_s:8,.0f} µs per pod, growth {self.growth:4.1f}: {','.join(self.features)}"


def seconds_per_pod(features, nodes):
    """Run a combination, check its final state, and return the CPU time per placed pod."""
    simulation = build(features, nodes)
    runs = []

    def job():
        runs.append(simulation.run(UNTIL, progress=False))
        return ""

    seconds = cpu(job).seconds
    runs[-1].world.state.check()
    placed = runs[-1].metrics["pods_placed"][0]
    assert placed > nodes, features
    check_answer(runs[-1].frames.pods[["pod", "node", "bound_s"]])
    return seconds / placed


def measure(features, small, large):
    build(features, small).run(sized("10m", "1s"), progress=False)  # imports and first calls
    return Measurement(features, seconds_per_pod(features, small), seconds_per_pod(features, large))


def times_plain(measurement, nodes):
    """Return the time per pod on the large cluster, of so many nodes, as a multiple of the plain study's."""
    kind = tuple(workload for workload in ("services", "jobs") if workload in measurement.features)
    return measurement.large_s / _plain_seconds(kind, nodes)


@cache
def _plain_seconds(kind, nodes):
    return seconds_per_pod(PLAIN[kind], nodes)


def describe(measurement, nodes):
    return f"{times_plain(measurement, nodes):5.0f} times the plain study, {measurement}"


def ranking(measurements, count=5):
    """Return the slowest combinations by time per pod and by growth, as text."""
    by_time = sorted(measurements, key=lambda each: -each.large_s)[:count]
    by_growth = sorted(measurements, key=lambda each: -each.growth)[:count]
    return "\n".join(["Slowest by time per pod", *map(str, by_time), "Slowest by growth", *map(str, by_growth)])


def main():
    parser = argparse.ArgumentParser(prog="python -m benchmarks.combinations", description=__doc__.splitlines()[0])
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--count", type=int, default=20, help="the number of combinations to draw")
    parser.add_argument("--nodes", type=int, nargs=2, default=[12, 48], help="the two sizes")
    parser.add_argument("--features", help="measure this combination, with commas between its features")
    options = parser.parse_args()
    os.environ.setdefault("K8SLAB_INTERPRET", "0")  # so that small sizes run compiled code too
    warnings.simplefilter("ignore", UserWarning)  # the notices about what a trace lacks
    if options.features:
        features = tuple(options.features.split(","))
        known = {"services", "jobs", *(feature for choice in CHOICES for feature in choice.features)}
        if not known.issuperset(features):
            parser.error(f"unknown feature in {options.features!r}; expected some of {', '.join(sorted(known))}")
        if not {"services", "jobs"} & set(features):
            parser.error(f"{options.features!r} has no workload; add services, jobs or both")
        print(describe(measure(features, *options.nodes), options.nodes[1]))
        return
    random = Random(options.seed)
    measurements = []
    for _ in range(options.count):
        measurements.append(measure(draw(random), *options.nodes))
        print(describe(measurements[-1], options.nodes[1]), flush=True)
    print(ranking(measurements))


if __name__ == "__main__":
    main()
