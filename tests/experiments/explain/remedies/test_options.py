"""Which remedies are proposed for a cause, and in which order they are tested."""

from dataclasses import replace

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.analysis.explain.causes import Cause
from k8slab.experiments.explain.remedies.candidates import candidates_of, distinct, shares_by_cause
from tests.support.kubernetes.cluster_objects import live_pod, node, pod_spec, running
from tests.support.kueue.manifests import configuration, group, jobs, kueue_object, team

REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
APART = {"podAntiAffinity": {REQUIRED: [{"labelSelector": {}, "topologyKey": "topology.kubernetes.io/zone"}]}}
MACHINE = sim.InstanceType(name="m", resources={"cpu": 4, "memory": "8Gi"}, price_per_hour=1, boot="100s")
WEB = sim.Deployment("web", {"cpu": 4}, replicas=2)


def cluster(count=1, **columns):
    names = [f"n{row}" for row in range(count)]
    return k8slab.Cluster.from_frame({"node": names, "cpu": 4, "memory": "8Gi", "zone": "east", **columns})


JOB = sim.Job("once", {"memory": "4Mi"}, durations="1s")


def run_of(nodes, parts=WEB, **settings):
    return k8slab.Simulation(nodes, parts, **settings).run("30m")


def moments(cause, pods=(-1,), **columns):
    values = {"at_ns": 0, "weight_ns": 1.0, "subject": "", "setting": "", "also": "", **columns}
    return pd.DataFrame({"pod": pods, "cause": cause, **values})


def proposed(run, cause, pods=None, **columns):
    """Return the candidates for a cause that holds for some pods, by default the last."""
    pods = pods or [run.world.state.pod_count - 1]
    return candidates_of(run.diagnosis, moments(cause.value, pods, **columns), cause, 100)


def labels(*arguments, **columns):
    return [[change.label for change in item.steps] for item in proposed(*arguments, **columns)]


def first_labels(*arguments, **columns):
    return [steps[0] for steps in labels(*arguments, **columns)]


def best(run):
    return run.remedies().loc[0, ["remedy", "wait_removed_percent"]].tolist()


def test_shares_count_second_causes_and_leave_out_small_ones():
    checked = moments(
        ["full", "full", "quota", "store"], [0] * 4, weight_ns=[30, 67, 2, 1], also=["constraints", "", "", ""]
    )
    assert list(shares_by_cause(checked).items()) == [(Cause.FULL, 97), (Cause.CONSTRAINTS, 30), (Cause.QUOTA, 2)]


@pytest.mark.long
def test_each_further_remedy_counts_half_and_equal_changes_are_tested_once():
    run = run_of(cluster(2), [replace(WEB, replicas=3), JOB], queue="fcfs")
    full = candidates_of(run.diagnosis, moments("full", [2]), Cause.FULL, 40)
    fragmented = candidates_of(run.diagnosis, moments("fragmented", [2]), Cause.FRAGMENTED, 60)
    assert [(item.steps[0].label, item.cause, item.weight) for item in distinct([*full, *fragmented])] == [
        ("pack pods like most-allocated", "fragmented", 60),
        ("1 more node", "full", 40),
        ("the queue sjf", "full", 10),
    ]


@pytest.mark.long
def test_new_nodes_have_the_mix_of_the_usable_ones():
    run = run_of(cluster(9, cpu=[4] * 6 + [8] * 2 + [2]), replace(WEB, replicas=11))
    (steps, *_), _ = proposed(run, Cause.FULL)
    assert [change.label for change in steps] == [
        "2 more nodes: 1 like n0 and 1 like n6",
        "8 more nodes: 6 like n0 and 2 like n6",
        "24 more nodes: 18 like n0 and 6 like n6",
    ]
    assert steps[0].keywords["like"] == ["n0", "n6"]
    assert steps[1].keywords["like"] == ["n0"] * 6 + ["n6"] * 2


@pytest.mark.long
@pytest.mark.parametrize(("weights", "expected"), [([4, 1], ["n0", "n1"]), ([9, 1], ["n0"]), ([1, 9], ["n1"])])
def test_each_scarce_kind_of_node_has_its_own_remedy(weights, expected):
    parts = [replace(WEB, name=disk, spec={"nodeSelector": {"disk": disk}}) for disk in ("ssd", "hdd")]
    run = run_of(cluster(2, **{"label:disk": ["ssd", "hdd"]}), parts, policy="most-allocated")
    found = first_labels(run, Cause.FULL, [1, 3], weight_ns=weights)
    assert found == [*(f"1 more node like {name}" for name in expected), "pack pods like best-fit"]


@pytest.mark.long
def test_gpu_pods_get_gpu_nodes_and_gpu_packing():
    run = run_of(cluster(2, **{"nvidia.com/gpu": [0, 1]}), replace(WEB, requests={"nvidia.com/gpu": 1}))
    nodes, packing = proposed(run, Cause.FULL)
    assert nodes.steps[0].keywords == {"like": ["n1"]}
    assert (packing.steps[0].label, packing.steps[0].keywords) == (
        "pack GPUs like most-allocated",
        {"resources": ["nvidia.com/gpu"]},
    )


@pytest.mark.long
def test_nodes_grow_only_for_a_pod_that_fits_none():
    assert best(run_of(cluster(), replace(WEB, requests={"cpu": 5}, replicas=1))) == ["nodes 2 times as large", 100]
    assert first_labels(run_of(cluster()), Cause.TOO_LARGE) == ["1 more node"]


@pytest.mark.long
def test_pool_grows_instead_of_getting_nodes():
    run = run_of(cluster(node=["pool"]), replace(WEB, requests={"cpu": 5}))
    assert labels(run, Cause.TOO_LARGE) == [[f"a pool that is {percent} % larger" for percent in (25, 100, 300)]]


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:No node has a label")
def test_taints_and_selectors_of_the_waiting_pods_are_relaxed():
    taints = ["rare:NoSchedule,known:NoSchedule", *["common:NoSchedule,soft:PreferNoSchedule,known:NoSchedule"] * 2]
    web = replace(WEB, tolerations=("known",), spec={"nodeSelector": {"disk": "ssd"}})
    assert first_labels(run_of(cluster(3, taints=taints), web), Cause.NO_MATCHING_NODE) == [
        "tolerate the taint common for web",
        "tolerate the taint rare for web",
        "no node selector for web",
    ]


@pytest.mark.long
def test_anti_affinity_of_a_running_pod_is_removed_from_all():
    guard = sim.Deployment("guard", {"cpu": 1}, spec={"affinity": APART})
    bare = k8slab.Workload.from_frame({"pod": ["p"], "cpu": 1, "memory": "1Gi", "arrival_s": 60})
    assert best(run_of(cluster(), [guard, bare])) == ["no pod anti-affinity", 100]


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
def test_pending_pods_of_a_dump_lose_the_constraint_of_their_workload():
    web = running("Deployment", "web", ["n0", None], pod_spec(affinity=APART), replicas=3)
    run = k8slab.Simulation.from_kubernetes([node("n0"), node("n1"), *web]).run("10m")
    assert best(run) == ["no pod anti-affinity for default/web", 100]


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
def test_gate_of_a_bare_pod_is_removed():
    gated = live_pod("p", None, pod_spec(schedulingGates=[{"name": "hold"}]))
    assert best(k8slab.Simulation.from_kubernetes([node("n0"), gated]).run("10m")) == ["no scheduling gates", 100]


@pytest.mark.long
def test_outages_are_removed_one_kind_at_a_time():
    outage = sim.ListedFailures(events=[{"node": "n0", "at": "1m", "duration": "1m"}])
    health = sim.Health(drains=[sim.Drain(node="n0", at="20m")])
    run = run_of(cluster(2, state=["ready", "cordoned"]), faults=[outage], health=health)
    assert first_labels(run, Cause.UNAVAILABLE, [1])[:3] == ["no faults", "no drains", "all nodes ready at the start"]
    for cause in (Cause.FULL, Cause.BOOTING, Cause.LAUNCH_FAILED):
        assert "no faults" in first_labels(run, cause, [1])
    calm = run_of(cluster(), faults=[replace(outage, enabled=False)], health=sim.Health())
    assert first_labels(calm, Cause.UNAVAILABLE) == ["1 more node"]


def autoscaled(parts=WEB, machine=MACHINE, **settings):
    groups = [sim.NodeGroup(name="workers", instance_type=machine, initial=1)]
    return run_of(sim.cluster_of(groups), parts, autoscalers=[sim.ClusterAutoscaler(groups=groups, **settings)])


@pytest.mark.long
def test_autoscaler_remedies_follow_the_setting_that_was_the_cause():
    run = autoscaled()
    spare, boot = proposed(run, Cause.BOOTING)
    assert [change.label for change in spare.steps] == [f"min_size={count} for workers" for count in (1, 2, 3)]
    assert [(change.label, change.applicable) for change in boot.steps] == [
        ("a boot time of 20s", False),
        ("a boot time of 1s", False),
    ]
    minimum = spare.steps[0].label
    higher = "an autoscaler maximum 2 times as high"
    assert higher not in first_labels(run, Cause.FULL)
    assert first_labels(autoscaled(max_nodes_total=1), Cause.FULL)[0] == higher
    delays = {"setting": ["scan_interval", "new_pod_delay"]}
    assert first_labels(run, Cause.SCALE_UP_DELAY, [1, 1], weight_ns=[1, 4], **delays) == [
        "new_pod_delay=0",
        "scan_interval=1s",
        minimum,
    ]
    assert first_labels(run, Cause.SCALE_UP_DELAY, [1, 1], weight_ns=[1, 5], **delays) == ["new_pod_delay=0", minimum]
    assert first_labels(run, Cause.LAUNCH_FAILED, setting="max_node_provision_time") == [
        "a boot time of 20s",
        "max_node_provision_time=3600s",
        minimum,
    ]
    failing = autoscaled(machine=replace(MACHINE, launch_failure=1))
    assert first_labels(failing, Cause.LAUNCH_FAILED, setting="launch_failure") == ["no failed launches", minimum]


@pytest.mark.long
def test_scale_down_is_stopped_only_if_it_removed_nodes():
    run = autoscaled(sim.Job("batch", {"cpu": 4}, completions=2, parallelism=2, durations="3m"))
    assert labels(run, Cause.BOOTING)[0] == ["unneeded_time=1h", "no scale-down"]


@pytest.mark.long
def test_priority_cutoff_is_lowered():
    assert best(autoscaled(replace(WEB, priority=-20)))[0] == "no priority cutoff"


@pytest.mark.long
@pytest.mark.parametrize(
    ("queue", "cause", "setting", "expected"),
    [
        ("fcfs", Cause.QUEUE_ORDER, "queue", ["the queue easy", "the queue kubernetes"]),
        ("fcfs", Cause.QUEUE_ORDER, "queueingStrategy", ["BestEffortFIFO"]),
        ("easy", Cause.RESERVATION, "", ["the queue kubernetes", "the queue easy-sjbf"]),
        ("kubernetes", Cause.RESERVATION, "", []),
        ("sjf", Cause.OVERTAKEN, "queue", ["the queue fcfs"]),
        ("kubernetes", Cause.OVERTAKEN, "priority", ["equal priorities", "the queue fcfs"]),
        ("sjf", Cause.FULL, "", []),
        ("easy", Cause.FULL, "", ["the queue easy-sjbf"]),
        ("kubernetes", Cause.PREEMPTION, "", ["no default grace period"]),
    ],
)
def test_queue_remedies_exclude_the_present_queue(queue, cause, setting, expected):
    found = first_labels(run_of(cluster(), [WEB, JOB], queue=queue), cause, setting=setting)
    assert [label for label in found if label != "1 more node"] == expected


@pytest.mark.long
def test_run_without_jobs_gets_no_other_queue():
    assert first_labels(run_of(cluster()), Cause.OVERTAKEN, setting="priority") == ["equal priorities", "1 more node"]


@pytest.mark.long
def test_other_queue_keeps_the_topology():
    run = run_of(cluster(), JOB, queue=k8slab.QueuePolicy(topology=k8slab.Topology(["zone"])))
    change = proposed(run, Cause.QUEUE_ORDER)[0].steps[0]
    assert change.arguments(run.simulation)["queue"].topology == run.simulation.queue.topology


@pytest.mark.long
@pytest.mark.parametrize(("quotas", "label"), [((4, 0), "2 times the quota for a"), ((0, 4), "2 times the quota")])
def test_quota_grows_with_the_pool_and_for_a_borrower_in_all_queues(quotas, label):
    queues = [item for name, cores in zip("ab", quotas, strict=True) for item in team(name, group(std=cores))]
    only_cpu = configuration(resources={"excludeResourcePrefixes": ["memory"]})
    kueue = k8slab.Kueue([kueue_object("ResourceFlavor", "std"), *queues, only_cpu])
    result = k8slab.replay(jobs(("x", "a", 0, 60, 4), ("y", "a", 0, 60, 4)), kueue=kueue)
    found = result.remedies()
    label += ", and 2 times the pool"
    assert found.loc[0, ["remedy", "wait_removed_percent", "cost_change_percent"]].tolist() == [label, 100, 100]
    assert np.isnan(found.loc[0, "cost_change"])


@pytest.mark.long
def test_instance_types_and_their_prices_grow_for_a_pod_that_fits_none():
    karpenter = sim.Karpenter(node_pools=[sim.NodePool(instance_types=[replace(MACHINE, capacity={"cpu": 5})])])
    run = run_of(sim.cluster_of(karpenter.groups), replace(WEB, requests={"cpu": 8}), autoscalers=[karpenter])
    (row,) = run.remedies().itertuples()
    # Two nodes at twice the price are launched after 1 s, and boot for 100 s.
    assert (row.remedy, row.wait_s) == ("nodes 2 times as large", 202)
    assert row.cost_change == pytest.approx(4 * 1799 / 3600)
    (changed,) = sim.changes.larger_nodes(run.simulation, 2)["autoscalers"]
    assert changed.groups[0].instance_type.capacity_amounts()["cpu"] == 10_000


def test_nodes_do_not_grow_for_a_resource_that_none_has():
    assert labels(run_of(cluster(), replace(WEB, requests={"example.com/fpga": 1})), Cause.TOO_LARGE) == []


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:No node has a label")
def test_constraint_that_an_update_adds_is_removed_from_it():
    update = sim.WorkloadUpdate("web", at="5m", spec={"nodeSelector": {"disk": "ssd"}})
    run = run_of(cluster(4), updates=[update])
    assert best(run) == ["no node selector for web", 100]
    changed = run.simulation.replaced(**sim.changes.without_constraint(run.simulation, "node selector"))
    assert changed.run("30m").frames.rollouts["state"].tolist() == ["complete"]


def test_only_updates_that_set_the_changed_field_of_a_chosen_workload_change():
    updates = [
        sim.WorkloadUpdate("web", at=1, tolerations=(), priority=5),
        sim.WorkloadUpdate("web", at=2, replicas=1),
        sim.WorkloadUpdate("api", at=3, tolerations=()),
    ]
    simulation = k8slab.Simulation(cluster(), [WEB, replace(WEB, name="api")], updates=updates)
    tolerant = sim.changes.tolerate(simulation, "own", ["web"])["updates"]
    assert tolerant == [replace(updates[0], tolerations=("own",)), *updates[1:]]
    equal = sim.changes.equal_priorities(simulation)["updates"]
    assert equal == [replace(updates[0], priority=0, restart=True), *updates[1:]]
    assert sim.changes.without_constraint(simulation, "node selector")["updates"] == updates
