"""Topology-aware admission follows the nodes."""

import pandas as pd

import k8slab
from k8slab import simulation as sim
from tests.support.kueue.manifests import configuration, topology_queue


def test_job_is_admitted_when_the_taint_of_its_only_node_ends():
    labels = {"label:rack": "r", "label:pool": "main"}
    cluster = k8slab.Cluster.from_frame(pd.DataFrame({"node": ["a"], "cpu": 4, "memory": "64Gi", **labels}))
    job = {"job": ["x"], "submit": 0, "duration": 10, "cpu": 4, "memory": "1Gi", "tenant": "a", "topology_key": "rack"}
    workload = k8slab.datasets.load_trace(pd.DataFrame(job)).workload(cluster)
    settings = configuration(resources={"excludeResourcePrefixes": ["memory"]})
    kueue = k8slab.Kueue([*topology_queue("rack", "kubernetes.io/hostname"), settings])
    repair = sim.ListedFailures(
        events=[{"node": "a", "at": 0, "duration": 100, "effect": "taint", "taint": "repair:NoSchedule"}]
    )
    run = k8slab.Simulation(cluster, workload, kueue=kueue, faults=[repair]).run(500, progress=False)
    assert run.frames.jobs["start_s"].tolist() == [100]
