"""Jobs that are too large for the current nodes: how long they wait, and what the run says about them."""

import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.errors import InputWarning
from tests.support.simulation.jobs import job, nodes, run, trace

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")

MACHINE = sim.InstanceType(name="m4", resources={"cpu": 4, "memory": "16Gi"}, price_per_hour=1, boot="60s")
POOL = sim.NodeGroup(name="pool", instance_type=MACHINE, initial=1, min_size=1, max_size=3)
CLUSTER = sim.cluster_of([POOL])


def statuses(result):
    return result.frames.jobs["status"].tolist()


class ReplacesNode:
    period = "10m"
    node_groups = (POOL,)

    def reconcile(self, cluster, actions):
        actions.add_node("pool")
        actions.remove_node(cluster.nodes()[0].name)


@pytest.mark.long
def test_replaced_nodes_do_not_keep_a_too_large_job_at_the_head():
    result = run(CLUSTER, trace(job("huge", cores=8), job("small", 1)), queue="fcfs", controllers=[ReplacesNode()])
    assert statuses(result) == ["too_large", "completed"]
    assert result.frames.jobs["start_s"].max() == 900


@pytest.mark.long
def test_run_outlasts_the_waits_of_several_too_large_jobs():
    jobs = trace(*(job(f"huge{at}", cores=8) for at in range(5)), job("small", 1))
    scaler = sim.ClusterAutoscaler(groups=[POOL], scan_interval="5m")
    assert run(CLUSTER, jobs, queue="fcfs", autoscalers=[scaler]).frames.jobs["start_s"].iloc[-1] == 5 * 900


@pytest.mark.long
def test_run_waits_for_a_late_uncordon():
    health = sim.Health(drains=[sim.Drain(node="n0", at=5, uncordon="3h")])
    result = run(nodes(4, 4), trace(job("wide", 10, cores=4, pods=2)), health=health)
    assert result.frames.jobs["start_s"].tolist() == [5 + 3 * 3600]


@pytest.mark.long
def test_run_waits_for_a_late_update():
    parts = [sim.Deployment("web", {"cpu": 3}), trace(job("a", 10, cores=4))]
    assert statuses(run(nodes(4), parts, updates=[sim.WorkloadUpdate("web", at="3h", replicas=0)])) == ["completed"]


def test_job_is_not_too_large_while_its_nodes_boot():
    scaler = sim.ClusterAutoscaler(groups=[POOL])
    assert statuses(run(CLUSTER, trace(job("wide", cores=4, pods=3)), "30s", autoscalers=[scaler])) == ["waiting"]


@pytest.mark.long
def test_node_groups_of_a_stepped_run_do_not_change_its_result():
    simulation = k8slab.Simulation(CLUSTER, trace(job("wide", cores=4, pods=2), job("small", 1)), queue="fcfs")
    stepped = simulation.start("completion", node_groups=[POOL]).finish()
    pd.testing.assert_frame_equal(stepped.frames.jobs, simulation.run("completion").frames.jobs)
    assert statuses(stepped) == ["too_large", "completed"]


def test_warning_names_a_resource_that_no_node_has():
    cluster = k8slab.Cluster.from_frame({"node": ["n"], "cpu": 8, "memory": "8Gi", "nvidia.com/gpu": 8})
    with pytest.warns(InputWarning, match="No node has the resource gpu; the nodes have cpu, memory, pods, nvidia"):
        run(cluster, trace(job("a", gpu_milli=1000)))
