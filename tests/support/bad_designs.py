"""Designs that improve a metric by dropping work, and small inputs on which they do."""

import dataclasses

import numpy as np
import pandas as pd

import k8slab
from k8slab.simulation import Deployment, HorizontalAutoscaler, Load

QUIET = {"workers": 1, "progress": False}
BEST_FIT = k8slab.policy("best-fit")
OVERFILLING = BEST_FIT.without("NodeResourcesFit").renamed("bad")
HPA = HorizontalAutoscaler("web", 1, 50, target=70)
NEVER_SCALING = HorizontalAutoscaler("web", 1, 1)
STARVING = k8slab.QueuePolicy(lambda job: job.cpu, "skip", name="bad")


@k8slab.node_filter
def only_small_pods(node, pod):
    return pod.cpu_milli < 4000


@k8slab.node_filter(busy=k8slab.array("busy"))
def only_busy_nodes(node, pod):
    return node.busy > 0


def only_tenant_a(jobs, capacity):
    for job in jobs:
        if job.tenant == "b":
            capacity.reject(job)
    return {job: job.pods for job in [job for job in jobs if job.tenant == "a"][:1]}


REFUSING = BEST_FIT.with_filter(only_small_pods).renamed("bad")
EVICTING = k8slab.policy("kube-default").with_filter(only_busy_nodes).renamed("bad")
REJECTING = k8slab.QueuePolicy(allocate=only_tenant_a, name="bad")


class Evictor:
    period = "10m"

    def reconcile(self, cluster, actions):
        for pod in [pod for pod in cluster.pods() if pod.node][:1]:
            actions.evict(pod.name)


def nodes(count=4, cpu=8):
    return k8slab.Cluster.from_frame({"node": ["n"], "cpu": cpu, "memory": "64Gi", "count": count})


def pods(count=4, name="new", cpu=4, **columns):
    return k8slab.Workload.from_frame({"pod": [name], "cpu": cpu, "memory": "1Gi", "count": count, **columns})


def half_full_cluster():
    """Four nodes, two of which are full of pods of low priority."""
    running = pods(name="old", priority=0).with_schema(nodes().schema)
    return dataclasses.replace(nodes(), bound=running, bound_node=np.array([0, 0, 1, 1])).with_arrays(busy=[1, 1, 0, 0])


def service(**settings):
    web = Deployment("web", {"cpu": 1}, replicas=10, startup="30s", load=Load(cpu=12))
    return k8slab.Simulation(nodes(), web, start_ready=True, **settings)


def _pool(rows, processors):
    frame = pd.DataFrame(rows, columns=["job", "submit", "duration", "cpu", "tenant"])
    return k8slab.datasets.load_trace(frame).pool(processors=processors)


def one_wide_job():
    return _pool([("wide", 10, 600, 4, "a")] + [(f"small-{i}", 30 * i, 100, 1, "a") for i in range(120)], 4)


def two_tenants():
    return _pool([(f"a{i}", 100 * i, 90, 1, "a") for i in range(20)] + [("b0", 1, 500, 1, "b")], 1)
