"""Placing openb per GPU device against placing it with pooled GPUs, in CPU time."""

import time
from dataclasses import replace
from functools import partial

import numpy as np
import pytest

import k8slab
from benchmarks.measuring import cpu_seconds, report
from benchmarks.sizes import SMALL, assert_full_size, check_answer
from k8slab.policies.plugins import GpuDevices
from tests.support.gpus.gpu_checker import check_placement

MAX_RATIO = 5
CASES = ["kube-default", "best-fit", "first-fit", "scan", "sampling", "preemption", "explicit filter"]


@pytest.mark.benchmark(timer=time.process_time)
@pytest.mark.parametrize("case", CASES)
def test_devices_against_pooled(benchmark, case):
    cluster, workload = k8slab.datasets.openb()
    if SMALL:
        cluster = k8slab.Cluster.from_frame(cluster.to_frame().iloc[::8])
        workload = workload.take(np.arange(0, len(workload), 8))
    policy = k8slab.policy(case if case in k8slab.policy_names() else "kube-default")
    if case == "sampling":
        policy = policy.sampled()
    if case == "preemption":
        workload = replace(workload, priority=np.arange(len(workload)) % 3)
    run = partial(k8slab.schedule, cluster, workload, path="scan" if case == "scan" else None, progress=False)
    _, pooled_seconds = cpu_seconds(partial(run, policy, gpu_model="pooled"), rounds=7)
    if case == "explicit filter":
        policy = policy.with_filter(GpuDevices())
    placement = benchmark.pedantic(run, (policy,), rounds=7, warmup_rounds=1)
    check_placement(placement)
    assert_full_size(placement.allocated_percent()["gpu"] > 85)
    check_answer(placement.node_rows)
    ratio = benchmark.stats.stats.median / pooled_seconds
    benchmark.extra_info["times_pooled"] = round(ratio, 2)
    report(f"openb per device, against pooled GPUs: {case}", f"{ratio:.1f} times the time")
    assert_full_size(ratio < MAX_RATIO)
