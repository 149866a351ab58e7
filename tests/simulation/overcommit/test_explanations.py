"""Memory pressure as a cause of waits, and its remedies."""

import pandas as pd
import pytest

import k8slab
from k8slab.errors import InputError
from k8slab.simulation import ClusterAutoscaler, Deployment, InstanceType, NodeGroup, RandomUsage, Usage, changes
from tests.support.simulation.overcommit import nodes

WEB = Deployment("web", {"memory": "1Gi"}, replicas=6, usage=Usage(memory=2))


@pytest.mark.long
def test_pressure_is_the_cause_of_the_wait_and_has_tested_remedies():
    run = k8slab.Simulation(nodes(2), WEB, usage="workloads", policy="most-allocated").run("5m")
    assert "eviction began: memory pressure" in run.explain("web-0").text
    busy = k8slab.Simulation(nodes(), WEB, usage="workloads").run("20m")
    assert busy.wait_causes()["cause"].tolist() == ["memory pressure"]
    removed = busy.remedies(progress=False).frame.set_index("remedy")["wait_removed_percent"]
    assert removed["1 more node"] == 100
    # One node is too small for the pods, whatever they request.
    assert removed["memory requests 2 times as high"] < 50


@pytest.mark.long
def test_higher_requests_let_the_autoscaler_provide_the_memory():
    group = NodeGroup(
        name="g", instance_type=InstanceType(name="m", resources={"cpu": 4, "memory": "8Gi"}, price_per_hour=1)
    )
    autoscaler = ClusterAutoscaler(groups=[group])
    run = k8slab.Simulation(nodes(), WEB, usage="workloads", autoscalers=[autoscaler]).run("20m")
    removed = run.remedies(progress=False).frame.set_index("remedy")["wait_removed_percent"]
    assert removed["memory requests 2 times as high"] > 40


@pytest.mark.long
def test_pod_that_fits_no_node_does_not_blame_the_pressure():
    run = k8slab.Simulation(nodes(), [WEB, Deployment("huge", {"cpu": 9})], usage="workloads").run("5m")
    assert set(run.wait_causes()["cause"]) == {"memory pressure", "too large"}


@pytest.mark.long
@pytest.mark.parametrize(
    "usage",
    [
        "workloads",
        {"web": Usage(memory=2)},
        Usage(memory=2),
        RandomUsage(memory=2, memory_variation=0),
        pd.DataFrame({"workload": ["web"], "memory": "2Gi"}),
        pd.DataFrame({"workload": ["web"], "memory_fraction": 2}),
    ],
)
@pytest.mark.filterwarnings("ignore:.*its samples end after")
def test_higher_requests_keep_the_usage_and_end_the_evictions(usage):
    simulation = k8slab.Simulation(nodes(2), WEB, usage=usage, policy="most-allocated")
    assert simulation.run(60).metrics["memory_evictions"][0] == 2
    run = simulation.replaced(**changes.higher_memory_requests(simulation, 2)).run(60)
    assert run.metrics["memory_evictions"][0] == 0
    assert run.pod_usage()["memory_used_bytes"].tolist() == pytest.approx([2 * 2**30] * 6)


def test_requests_of_running_pods_are_not_raised():
    status = {
        "allocatable": {"cpu": "4", "memory": "8Gi", "pods": "9"},
        "conditions": [{"type": "Ready", "status": "True"}],
    }
    spec = {"nodeName": "n0", "containers": [{"name": "c", "image": "x"}]}
    dump = [
        {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n0"}, "status": status},
        {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a"}, "spec": spec},
    ]
    simulation = k8slab.Simulation(k8slab.Cluster.from_kubernetes(dump), WEB)
    with pytest.raises(InputError, match="run at the start"):
        changes.higher_memory_requests(simulation, 2)
