"""A small run with known times for the tests of the explorer, and the data of a page."""

import base64
import gzip
import json
import re

import k8slab
from k8slab.simulation import (
    ClusterAutoscaler,
    Deployment,
    Drain,
    Health,
    HorizontalAutoscaler,
    Karpenter,
    ListedFailures,
    Load,
    Metric,
    cluster_of,
)
from tests.support.simulation.incidents import DOWN, incident

MARKUP = "</script><img src=x onerror=alert(1)>$$a$$"


def small_run(late="late"):
    """Two nodes of 4 cores. The pod `late` waits from 100 s to 1,000 s. Node b fails at 2,000 s and a is drained."""
    nodes = {"node": ["a", "b"], "cpu": [4, 4], "memory": "8Gi", "zone": ["east", "west"]}
    pods = {
        "pod": ["first", "second", late],
        "cpu": [4, 3, 2],
        "memory": "1Gi",
        "tenant": ["red", "blue", "blue"],
        "arrival_s": [0, 0, 100],
        "duration_s": [1000, 3000, 500],
    }
    simulation = k8slab.Simulation(
        k8slab.Cluster.from_frame(nodes),
        k8slab.Workload.from_frame(pods),
        policy="first-fit",
        faults=[ListedFailures(events=[{"at": 2000, "duration": 600, "node": "b"}])],
        health=Health(drains=[Drain(node="a", at=1600, uncordon=100)]),
    )
    return simulation.run(4000, progress=False)


def two_cause_run():
    """One node of 4 cores. `huge` never fits, and `late` waits from 100 s to 400 s."""
    pods = {
        "pod": ["first", "late", "huge"],
        "cpu": [4, 2, 64],
        "memory": "1Gi",
        "arrival_s": [0, 100, 200],
        "duration_s": [400, 100, 100],
    }
    cluster = k8slab.Cluster.from_frame({"node": ["a"], "cpu": [4], "memory": "8Gi"})
    return k8slab.Simulation(cluster, k8slab.Workload.from_frame(pods)).run(800, progress=False)


def shrinking_run():
    """Three nodes, of which two are removed after 10 minutes. The load of `web` needs 2 of its 4 replicas."""
    idle = {"name": "idle", "instance_type": "general-8", "initial": 2}
    scaler = ClusterAutoscaler(groups=[idle, {"name": "used", "instance_type": "general-4", "initial": 1}])
    web = Deployment("web", {"cpu": "500m"}, replicas=4, load=Load(cpu=0.5))
    autoscalers = [scaler, HorizontalAutoscaler("web", 1, 4, metrics=[Metric(utilization=50)])]
    simulation = k8slab.Simulation(cluster_of(scaler.groups), web, autoscalers=autoscalers, policy="best-fit")
    return simulation.run("1h", progress=False)


def successive_nodes_run():
    """Three pods of 20 minutes, 50 minutes apart. Karpenter launches a node for each, and removes it afterwards."""
    pods = {"pod": ["first", "second", "third"], "cpu": 1, "memory": "1Gi", "arrival_s": [0, 3000, 6000]}
    workload = k8slab.Workload.from_frame({**pods, "duration_s": 1200})
    karpenter = Karpenter()
    return k8slab.Simulation(cluster_of(karpenter.groups), workload, autoscalers=[karpenter]).run(9000, progress=False)


def outage_run():
    """`web-0` is on node a, which is down from 100 s to 700 s. It is evicted at 450 s, and stays until the return."""
    return incident([{**DOWN, "duration": 600}], Deployment("web", {"cpu": 1}, replicas=1), policy="first-fit")


def workflow_replay():
    """Two workflows with stages of the same names, on 2 cores. Under fcfs, `query` runs from 20 s to 30 s."""
    stages = {
        "pod": ["scan", "join", "lookup"],
        "job": ["scan", "join", "scan"],
        "count": [4, 1, 2],
        "workflow": ["report", "report", "query"],
        "depends_on": [None, "scan", None],
        "submit_s": 0,
        "duration_s": [10, 20, 5],
        "cpu": 1,
        "memory": "1Gi",
    }
    workload = k8slab.Workload.from_frame(stages, columns={"workflow": "workflow"})
    node = k8slab.Cluster.from_frame({"node": ["a"], "cpu": 2, "memory": "8Gi"})
    return k8slab.replay(workload, node, ["fcfs", "sjf"], progress=False)


def page_data(explorer):
    """Return the document in an explorer's page."""
    packed = re.search(r'id="data" type="application/gzip">([^<]*)', explorer.html)[1]
    return json.loads(gzip.decompress(base64.b64decode(packed)))
