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
@pytest.mark.parametrize(("repair_s", "status"), [(3 * 86_400, "completed"), (None, "too_large")])
def test_run_waits_for_a_repair_after_its_first_time_limit(repair_s, status):
    failure = sim.ListedFailures(events=[{"node": "n0", "at": 5, "duration": repair_s}])
    result = run(nodes(4, 4), trace(job("wide", 600, cores=4, pods=2)), faults=[failure])
    assert statuses(result) == [status]
    assert result.until_ns / 1e9 < (repair_s or 86_400) * 1.2


@pytest.mark.long
@pytest.mark.parametrize("hours", [3, 72])
def test_run_waits_for_a_late_uncordon(hours):
    health = sim.Health(drains=[sim.Drain(node="n0", at=5, uncordon=hours * 3600)])
    result = run(nodes(4, 4), trace(job("wide", 10, cores=4, pods=2)), health=health)
    assert result.frames.jobs["start_s"].tolist() == [5 + hours * 3600]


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


def during_shortage(duration, jobs, until="completion", *, karpenter=False, **options):
    """Run jobs on an empty group of at most two nodes, which cannot launch at first."""
    if karpenter:
        scaler = sim.Karpenter(node_pools=[sim.NodePool(instance_types=[MACHINE], zones=["a"])])
    else:
        scaler = sim.ClusterAutoscaler(groups=[sim.NodeGroup(name="pool", instance_type=MACHINE, max_size=2)])
    shortage = sim.UnavailableOfferings(at=0, duration=duration, nodes={"node.kubernetes.io/instance-type": "m4"})
    return run(sim.cluster_of(scaler.groups), trace(*jobs), until, autoscalers=[scaler], faults=[shortage], **options)


@pytest.mark.long
@pytest.mark.parametrize("karpenter", [False, True])
@pytest.mark.parametrize(("queue", "pods"), [("fcfs", 2), ("kubernetes", 1)])
def test_run_waits_for_the_end_of_a_shortage(karpenter, queue, pods):
    result = during_shortage("5h", [job("a", cores=4, pods=pods)], karpenter=karpenter, queue=queue)
    assert statuses(result) == ["completed"]
    assert 5 * 3600 < result.frames.jobs["start_s"][0] < 6 * 3600
    assert result.until_ns / 1e9 <= result.frames.jobs["end_s"][0] + 60


@pytest.mark.long
@pytest.mark.parametrize(("duration", "cores", "pods"), [(None, 4, 1), ("5h", 8, 1), ("5h", 4, 3)])
def test_run_does_not_wait_for_nodes_that_cannot_come_or_help(duration, cores, pods):
    result = during_shortage(duration, [job("a", cores=cores, pods=pods)], queue="fcfs")
    assert statuses(result) == ["too_large"]
    assert result.until_ns / 1e9 < 2 * 3600


@pytest.mark.long
def test_job_is_not_too_large_at_an_end_within_a_shortage():
    jobs = [job("fits", cores=4), job("huge", cores=8)]
    assert statuses(during_shortage("5h", jobs, "2h", queue="fcfs")) == ["waiting", "too_large"]


@pytest.mark.long
def test_run_with_a_batch_policy_waits_for_the_end_of_a_shortage():
    @k8slab.batch_policy
    def first_feasible(nodes, pods, feasible):
        return [row.argmax() if row.any() else -1 for row in feasible]

    assert statuses(during_shortage("2h", [job("a", cores=4)], policy=first_feasible)) == ["completed"]


@pytest.mark.long
def test_shortage_may_outlast_the_first_time_limit():
    assert statuses(during_shortage("26h", [job("a", cores=4)])) == ["completed"]


class LaunchesLate:
    period = "1h"
    node_groups = (POOL,)

    def __init__(self, at_s):
        self.at_s = at_s

    def reconcile(self, cluster, actions):
        if cluster.time_s == self.at_s:
            actions.add_node("pool")


@pytest.mark.long
def test_run_waits_eight_days_for_a_controller_to_launch_a_node():
    jobs = trace(job("wide", cores=4, pods=2))
    late = run(CLUSTER, jobs, controllers=[LaunchesLate(30 * 3600)])
    assert late.frames.jobs["start_s"].tolist() == [30 * 3600 + 60]
    never = run(CLUSTER, jobs, controllers=[LaunchesLate(-1)])
    assert (statuses(never), never.until_ns // (86_400 * 10**9)) == (["waiting"], 8)


@pytest.mark.long
def test_skipped_job_waits_for_a_node_with_its_labels():
    def on_pool(jobs, capacity):
        return dict.fromkeys(jobs, (1, {"node.kubernetes.io/instance-type": "m4"}))

    class Launches(LaunchesLate):
        node_groups = (sim.NodeGroup(name="pool", instance_type=MACHINE),)

    def starts_s(**options):
        queue = k8slab.QueuePolicy(allocate=on_pool, **options)
        return run(nodes(4), trace(job("a")), queue=queue, controllers=[Launches(7200)]).frames.jobs["start_s"].tolist()

    assert starts_s(when_blocked="skip") == [7260]
    with pytest.raises(k8slab.errors.PluginError, match="and there are none"):
        starts_s()
