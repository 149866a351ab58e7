"""Clusters and workloads built from generated GPU cases."""

import pandas as pd

from k8slab.datasets import Cluster, Workload
from tests.support.gpus.gpu_cases import MODELS


def cluster_of(rows, resource="gpu_milli", unit=1000):
    """rows : [(cpu, memory, devices, model)]"""
    cpu, memory, devices, model = zip(*rows, strict=True)
    frame = {
        "node": [f"n-{i}" for i in range(len(rows))],
        "cpu_milli": cpu,
        "memory_bytes": memory,
        "pods": 99,
        resource: [unit * n for n in devices],
        "label:gpu-model": [MODELS[m] for m in model],
    }
    return Cluster.from_frame(pd.DataFrame(frame), units={"memory": "bytes"})


def workload_of(shapes, pods, resource="gpu_milli", unit=1):
    asked = [(shapes[s], memory) for s, memory in pods]
    frame = {
        "pod": [f"p-{i}" for i in range(len(pods))],
        "cpu_milli": [shape[0] for shape, _ in asked],
        "memory_bytes": [memory for _, memory in asked],
        resource: [shape[1] * shape[2] // unit for shape, _ in asked],
        "label:gpu-spec": [shape[3] or None for shape, _ in asked],
    }
    return Workload.from_frame(pd.DataFrame(frame))
