"""Gangs with topology, faults, preemption, autoscalers and manifests."""

import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.domain.cluster.job_columns import GANG
from k8slab.errors import InputError, InputWarning
from tests.support.simulation.jobs import ZONE, assert_no_partial_gang_or_overcommit, job, nodes, run, starts, trace


def bound_s(result, name):
    pods = result.frames.pods
    return sorted(pods[pods["pod"].str.startswith(name)]["bound_s"])


def test_gang_waits_until_all_its_pods_fit():
    result = run(nodes(4, 4), trace(job("a", 0, 100, 4), job("gang", 1, 10, 4, pods=2), job("b", 2, 10, 4)))
    assert (bound_s(result, "gang"), starts(result)["b"]) == ([100, 100], 2)


def test_gang_starts_at_its_minimum_count_and_adds_the_rest_later():
    result = run(nodes(4, 4, 4), trace(job("a", 0, 50, 4), job("gang", 1, 100, 4, pods=3, min_count=2)), queue="fcfs")
    assert bound_s(result, "gang") == [1, 1, 50]
    assert result.frames.jobs["end_s"].tolist() == [50, 150]


def test_gang_with_too_few_pods_is_reported():
    with pytest.warns(InputWarning, match="Fewer pods than the minimum count arrived for 1 job: gang"):
        result = run(nodes(8), trace(job("gang", pods=2, min_count=3), job("b", 1)), queue="fcfs")
    assert starts(result) == {"b": 1}


def test_gang_does_not_start_before_a_pod_that_arrives_after_the_run():
    workload = trace(job("gang", pods=2))
    with pytest.warns(InputWarning):
        assert starts(run(nodes(8), workload.with_times([0, 10**12], workload.duration_ns), "1m")) == {}


@pytest.mark.long
@pytest.mark.parametrize("policy", ["kube-default", "best-fit", "fgd"])
def test_gang_stays_in_one_topology_domain(policy):
    gangs = [job(name, 0, 100, 4, pods=2, topology=ZONE, gpu_milli=500) for name in "xyz"]
    result = run(nodes(4, 4, 4, 4, 4, 4, zones="abcabd", gpus=1), trace(*gangs), policy=policy)
    pods = result.frames.pods.merge(result.frames.nodes)
    assert pods.groupby(pods["pod"].str[0])["zone"].nunique().tolist() == [1, 1, 1]
    assert starts(result) == {"x": 0, "y": 0, "z": 100}


@pytest.mark.long
def test_gang_that_loses_a_node_is_requeued_whole_and_counts_the_lost_work():
    # The other pod would finish at 200 s, long before the failure leads to an eviction.
    faults = [sim.ListedFailures(events=[{"node": "n0", "at": "100s", "duration": "1h"}])]
    result = run(nodes(4, 4, 4), trace(job("gang", 0, 200, 4, pods=2)), faults=faults, policy="best-fit")
    (row,) = result.frames.jobs.itertuples()
    evicted_s = result.frames.healing["time_ns"].min() / 1e9
    assert evicted_s > 400
    assert (row.status, row.requeues, row.end_s, row.lost_cpu_s) == ("completed", 1, evicted_s + 200, 8 * 100)


@pytest.mark.long
def test_gang_restarts_whole_after_a_container_crash():
    workload = trace(*(job(f"g{k}", 0, 600, 1, pods=4) for k in range(4)))
    result = run(nodes(8, 8), workload, faults=[sim.PodCrashes(mtbf="40m")])
    jobs, pods = result.frames.jobs, result.frames.pods
    assert jobs["requeues"].sum() > 0
    assert pods.groupby(pods["pod"].str[:2])["ended_s"].nunique().max() == 1
    assert (jobs["lost_cpu_s"] / 4).to_numpy() == pytest.approx(jobs["jct_s"] - 600)


@pytest.mark.mostly_long
@pytest.mark.parametrize("queue", ["kubernetes", "fcfs", "easy"])
def test_preempting_one_pod_requeues_its_gang_once(queue):
    workload = trace(job("gang", 0, 100, 4, pods=2), job("urgent", 10, 5, 4, priority=9))
    result = run(nodes(4, 4), workload, queue=queue)
    assert result.frames.jobs[["start_s", "end_s", "requeues", "lost_cpu_s"]].to_numpy().tolist() == [
        [0, 115, 1, 80],
        [10, 15, 0, 0],
    ]


def autoscalers():
    kind = sim.InstanceType(name="m", resources={"cpu": 4, "memory": "16Gi"}, price_per_hour=1.0)
    return [
        sim.ClusterAutoscaler(groups=[sim.NodeGroup(name="pool", instance_type=kind, max_size=4)]),
        sim.Karpenter(node_pools=[sim.NodePool(instance_types=[kind], limits={"cpu": 16})]),
    ]


@pytest.mark.long
@pytest.mark.parametrize("autoscaler", autoscalers(), ids=["cluster-autoscaler", "karpenter"])
def test_autoscaler_adds_nodes_for_a_gang_in_queue_order(autoscaler):
    workload = trace(job("gang", 0, 300, 3, pods=3), job("small", 1), job("huge", 2, 60, 3, pods=9), job("b", 3))
    with pytest.warns(InputWarning, match="huge"):
        result = run(nodes(2), workload, queue="fcfs", autoscalers=[autoscaler])
    started = starts(result)
    assert 0 < started["gang"] <= started["small"] <= started["b"]
    assert_no_partial_gang_or_overcommit(result)


def test_job_workload_replaces_a_lost_pod_of_its_gang():
    train = sim.Job("train", {"cpu": 4}, labels={GANG: "train"}, completions=2, parallelism=2, durations="10m")
    health = sim.Health(drains=[sim.Drain(at="1m", node="n0")])
    result = run(nodes(4, 4, 4), train, health=health, policy="best-fit")
    (row,) = result.frames.jobs.itertuples()
    # The Job controller replaces the evicted pod after a backoff of 10 s.
    assert (row.job, row.status, row.pods, row.requeues, row.start_s, row.end_s) == ("train", "completed", 2, 1, 0, 670)


@pytest.mark.parametrize("queue", ["fcfs", "srtf"])
@pytest.mark.parametrize("drain_s", [580, 595])
def test_evicted_pod_of_a_gang_does_not_succeed_in_its_grace_period(queue, drain_s):
    train = sim.Job("train", {"cpu": 4}, labels={GANG: "train"}, completions=2, parallelism=2, durations="10m")
    health = sim.Health(drains=[sim.Drain(at=drain_s, node="n0")])
    result = run(nodes(4, 4, 4), train, health=health, policy="best-fit", queue=queue)
    assert result.frames.pods.query("outcome == 'succeeded'")["ended_s"].tolist() == [drain_s + 610] * 2


def manifests(api_version, group_spec, metadata=None, pod_spec=None, kind="PodGroup"):
    container = {"name": "c", "resources": {"requests": {"cpu": "4"}}}
    template = {"metadata": metadata or {}, "spec": {"containers": [container], **(pod_spec or {})}}
    return [
        {"apiVersion": api_version, "kind": kind, "metadata": {"name": "train"}, "spec": group_spec},
        {
            "apiVersion": "batch/v1",
            "kind": "Job",
            "metadata": {"name": "w"},
            "spec": {"parallelism": 4, "template": template},
        },
    ]


GANG_OF_3 = {"gang": {"minCount": 3}}
LINK = {"schedulingGroup": {"podGroupName": "train"}}
POD_GROUPS = {
    "kubernetes": manifests("scheduling.k8s.io/v1beta1", {"schedulingPolicy": GANG_OF_3}, pod_spec=LINK),
    "kubernetes-1.35": manifests(
        "scheduling.k8s.io/v1alpha1",
        {"podGroups": [{"name": "w", "policy": GANG_OF_3}]},
        kind="Workload",
        pod_spec={"workloadRef": {"name": "train", "podGroup": "w"}},
    ),
    "scheduler-plugins": manifests(
        "scheduling.x-k8s.io/v1alpha1", {"minMember": 3}, {"labels": {"scheduling.x-k8s.io/pod-group": "train"}}
    ),
    "volcano": manifests(
        "scheduling.volcano.sh/v1beta1", {"minMember": 3}, {"annotations": {"scheduling.k8s.io/group-name": "train"}}
    ),
}


def placed(cluster, objects):
    return run(cluster, k8slab.Workload.from_kubernetes(objects), "1m").metrics["pods_placed"][0]


@pytest.mark.long
@pytest.mark.parametrize("objects", POD_GROUPS.values(), ids=POD_GROUPS)
def test_pod_group_sets_the_minimum_count(objects):
    assert placed(nodes(4, 4, 4), objects) == 3
    with pytest.warns(InputWarning, match="too small for 1 job"):
        assert placed(nodes(4, 4), objects) == 0


@pytest.mark.long
def test_pod_group_with_topology_or_basic_policy():
    spec = {"schedulingPolicy": GANG_OF_3, "schedulingConstraints": {"topology": [{"key": ZONE}]}}
    cluster = nodes(4, 4, 4, 4, 4, zones="ababa")
    assert placed(cluster, manifests("scheduling.k8s.io/v1alpha2", spec, pod_spec=LINK)) == 3
    basic = manifests("scheduling.k8s.io/v1alpha2", {"schedulingPolicy": {"basic": {}}}, pod_spec=LINK)
    assert placed(nodes(4), basic) == 1


def test_missing_or_invalid_pod_group_is_reported():
    with pytest.warns(InputWarning, match="The PodGroup of 4 pods is not in the input"):
        k8slab.Workload.from_kubernetes(POD_GROUPS["kubernetes"][1:])
    policy = {"schedulingPolicy": {"gang": {"minCount": 0}}}
    with pytest.raises(InputError, match="minCount"):
        k8slab.Workload.from_kubernetes(manifests("scheduling.k8s.io/v1beta1", policy, pod_spec=LINK))


@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
@pytest.mark.parametrize(("count", "expected"), [(2, 0), (3, 3)])
def test_pod_group_applies_to_the_controllers_of_a_dump(count, expected):
    status = {"allocatable": {"cpu": "4", "memory": "8Gi", "pods": "10"}}
    dump = [{"kind": "Node", "metadata": {"name": f"n{row}"}, "status": status} for row in range(count)]
    result = k8slab.Simulation.from_kubernetes(dump + POD_GROUPS["kubernetes"]).run("1m")
    assert result.metrics["pods_placed"][0] == expected


@pytest.mark.parametrize(("count", "expected"), [(2, 0), (3, 3)])
def test_static_placement_keeps_pod_groups(count, expected):
    assert k8slab.schedule(nodes(4 * count), k8slab.Workload.from_kubernetes(POD_GROUPS["volcano"])).placed == expected
