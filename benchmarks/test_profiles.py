"""Two interleaved scheduler profiles against one. The profiles are equal, so the placements must be equal."""

from dataclasses import replace

import numpy as np

import k8slab
from benchmarks.measuring import cpu_seconds, report
from benchmarks.sizes import assert_full_size, check_answer, sized
from k8slab.domain.cluster.columns import Codes
from k8slab.domain.node_autoscaling.disruption_labels import SCHEDULER_NAME

NODES, PODS = sized(1_000, 100), sized(10_000, 500)
SINGLE = k8slab.policy_from_configuration({})
ROUTED = k8slab.policy_from_configuration({"profiles": [{}, {"schedulerName": "batch"}]}, route=True)


def inputs():
    names = Codes.of(np.random.default_rng(0).choice([None, "batch"], PODS).tolist())
    return k8slab.Cluster.synthetic(NODES), replace(k8slab.Workload.synthetic(PODS), labels={SCHEDULER_NAME: names})


def test_schedule_with_two_profiles():
    cluster, workload = inputs()
    routed, routed_s = cpu_seconds(lambda: k8slab.schedule(cluster, workload, ROUTED), 5)
    _, scan_s = cpu_seconds(lambda: k8slab.schedule(cluster, workload, SINGLE, path="scan"), 5)
    single, index_s = cpu_seconds(lambda: k8slab.schedule(cluster, workload, SINGLE), 5)
    assert routed.node_rows.tolist() == single.node_rows.tolist()
    check_answer(routed.node_rows)
    name = "`schedule` with two profiles, 1,000 nodes and 10,000 pods, against one profile"
    report(name, f"{routed_s:.2f} s; {routed_s / index_s:.0f} times the time")
    assert_full_size(routed_s < 6 * scan_s)


def test_simulation_with_two_profiles():
    cluster, workload = inputs()
    trace = workload.with_times(np.arange(PODS) * 10**9)
    routed, routed_s = cpu_seconds(lambda: k8slab.Simulation(cluster, trace, policy=ROUTED).run("3h"), 3)
    single, single_s = cpu_seconds(lambda: k8slab.Simulation(cluster, trace, policy=SINGLE).run("3h"), 3)
    assert routed.frames["pods"].equals(single.frames["pods"])
    check_answer(routed.frames.pods["node"])
    name = "A simulation with two profiles and one arrival per second, against one profile"
    report(name, f"{routed_s:.1f} s; {routed_s / single_s:.0f} times the time")
