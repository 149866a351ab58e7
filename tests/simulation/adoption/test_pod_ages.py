"""The order of pending pods that a dump gives the same age."""

from dataclasses import fields

import pandas as pd

import k8slab
from k8slab import simulation as sim
from k8slab.simulation.adoption.node_autoscalers.pod_ages import INITIAL_AGE_S, in_queue_order
from k8slab.simulation.workloads.imported import ExistingPods

MACHINE = sim.InstanceType(name="m", resources={"cpu": 4, "memory": "8Gi"}, price_per_hour=1)
AUTOSCALER = sim.ClusterAutoscaler(groups=[sim.NodeGroup(name="g", instance_type=MACHINE, max_size=2)])


def order(autoscalers, **arrays):
    pods = k8slab.Workload.from_frame(pd.DataFrame({"name": list("abcdef"), "cpu": 1, "memory": "1Gi"}))
    pods = pods.with_arrays(**arrays)
    existing = ExistingPods(**{item.name: getattr(pods, item.name) for item in fields(pods) if item.init})
    (ordered,) = in_queue_order([existing], autoscalers)
    return "".join(ordered.names)


def test_pods_of_one_age_come_first_and_then_from_the_last():
    ages = {INITIAL_AGE_S: [9.0, 9.0, 9.0, 9.0, 5.0, 5.0]}
    assert order([AUTOSCALER], **ages) == "adcbef"
    assert order([], **ages) == "abcdef"
    assert order([AUTOSCALER]) == "abcdef"
