"""Rules of cluster-autoscaler that the recorded runs exercise little or not at all."""

from dataclasses import replace

import pytest

import k8slab
from k8slab import simulation as sim
from tests.support.kubernetes.autoscaled import node, replicas

M4 = sim.InstanceType(name="m4", resources={"cpu": 4, "memory": "16Gi"}, price_per_hour=0.2, boot="35s")
POOL = sim.NodeGroup(name="pool", instance_type=M4, zone="a")
IN_POOL = {"node-group": "pool"}
QUICK = {"unneeded_time": "1m", "delay_after_add": "1m"}


def scaling(groups, parts, until="5m", cluster=None, **settings):
    autoscaler = sim.ClusterAutoscaler(groups=groups, **settings)
    simulation = k8slab.Simulation(cluster or sim.cluster_of(groups), parts, autoscalers=[autoscaler])
    return simulation.run(until).frames.node_scaling


def scaling_of_dump(objects, groups=(POOL,), until="5m", **settings):
    autoscaler = sim.ClusterAutoscaler(groups=groups, **settings)
    return k8slab.Simulation.from_kubernetes(objects, autoscalers=[autoscaler]).run(until).frames.node_scaling


def added(frame):
    return frame.query("action == 'scale-up'").groupby("group", observed=True)["nodes"].sum().to_dict()


def first_s(frame, action):
    times = frame.loc[frame["action"].str.startswith(action), "time_ns"]
    return int(times.iloc[0]) // 10**9 if len(times) else None


def large(count):
    return sim.Deployment("web", {"cpu": 3}, replicas=count)


@pytest.mark.parametrize(("limit", "nodes"), [({"cores_total": (0, 15)}, 2), ({"memory_total": "0:64"}, 3)])
def test_scale_up_stops_at_the_maximum_of_all_nodes(limit, nodes):
    unmanaged = sim.cluster_of([replace(POOL, name="other", initial=1)])
    assert added(scaling([POOL], large(8), cluster=unmanaged, **limit)) == {"pool": nodes}


def test_limit_counts_capacity_and_explains_pending_pods():
    group = replace(POOL, instance_type=replace(M4, capacity={"cpu": 5}))
    autoscaler = sim.ClusterAutoscaler(groups=[group], cores_total=(0, 12))
    frames = k8slab.Simulation(sim.cluster_of([group]), large(4), autoscalers=[autoscaler]).run("2m").frames
    assert added(frames.node_scaling) == {"pool": 2}
    assert "max cluster cpu limit reached" in frames.events.query("event == 'NotTriggerScaleUp'")["detail"].iloc[-1]


@pytest.mark.parametrize("limit", [{"cores_total": (9, 99)}, {"memory_total": (48, 999)}])
def test_scale_down_stops_at_the_minimum(limit):
    frame = scaling([replace(POOL, initial=5)], large(0), **limit, **QUICK)
    assert (frame["action"] == "removed").sum() == 2


def test_least_waste_compares_capacity():
    reserving = replace(POOL, name="reserving", instance_type=replace(M4, name="r", capacity={"memory": "64Gi"}))
    roomy = replace(POOL, name="roomy", instance_type=replace(M4, resources={"cpu": 4, "memory": "20Gi"}))
    assert added(scaling([reserving, roomy], sim.Deployment("web", {"cpu": 3, "memory": "15Gi"}))) == {"roomy": 1}


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("other", "settings", "expected"),
    [
        ({}, {}, {"pool": 2, "other": 4}),
        ({"max_size": 1}, {}, {"pool": 5, "other": 1}),
        ({}, {"cores_total": (0, 24)}, {"pool": 1, "other": 3}),
        ({"labels": {"team": "b"}}, {}, {"pool": 6}),
        ({"labels": {"team": "b"}}, {"balancing_ignore_labels": ["team", "node-group"]}, {"pool": 2, "other": 4}),
        ({"labels": {"team": "b"}}, {"balancing_labels": ["kubernetes.io/os"]}, {"pool": 2, "other": 4}),
        ({"taints": "team=b:NoSchedule"}, {}, {"pool": 6}),
        ({"instance_type": replace(M4, resources={"cpu": 4, "memory": "17Gi"})}, {}, {"pool": 6}),
        ({"instance_type": replace(M4, resources={"cpu": 4, "memory": "16.1Gi"})}, {}, {"pool": 2, "other": 4}),
    ],
)
def test_scale_up_is_balanced_among_similar_groups(other, settings, expected):
    groups = [replace(POOL, initial=2), replace(POOL, name="other", zone="b", **other)]
    prefer_pool = {"expander": "priority", "priorities": {1: ["pool"]}}
    assert added(scaling(groups, large(8), balance_similar_node_groups=True, **prefer_pool, **settings)) == expected


@pytest.mark.parametrize(("settings", "removed_s"), [({}, 80), ({"gpu_utilization_threshold": 0.2}, None)])
def test_gpu_nodes_have_their_own_threshold(settings, removed_s):
    machine = replace(M4, resources={**M4.resources, "nvidia.com/gpu": 4})
    train = sim.Deployment("train", {"cpu": 1, "nvidia.com/gpu": 1}, replicas=2)
    groups = [replace(POOL, instance_type=machine, initial=2)]
    frame = scaling(groups, train, utilization_threshold=0.1, **settings, **QUICK)
    assert first_s(frame, "scale-down") == removed_s


@pytest.mark.parametrize(("created", "removed_s"), [("10:00", 80), ("11:02", 380), ("11:30", None)])
def test_system_pod_of_a_dump_blocks_for_an_hour_from_its_creation(created, removed_s):
    system = replicas("dns", ["n0"], {"cpu": "1"}, namespace="kube-system", created=f"2026-06-01T{created}:00Z")
    frame = scaling_of_dump([node("n0", IN_POOL), node("spare"), *system], until="10m", **QUICK)
    # A blocked node is examined again after five minutes.
    assert first_s(frame, "scale-down") == removed_s


@pytest.mark.parametrize(("created", "removed_s"), [("10:00", 80), ("11:30", None)])
def test_system_pod_that_started_late_counts_from_its_creation_beside_an_old_one(created, removed_s):
    old = replicas("dns", ["n0"], {"cpu": "500m"}, namespace="kube-system", created="2026-06-01T10:00:00Z")
    old[1]["status"]["startTime"] = "2026-06-01T10:00:00Z"
    late = replicas("metrics", ["n0"], {"cpu": "500m"}, namespace="kube-system", created=f"2026-06-01T{created}:00Z")
    frame = scaling_of_dump([node("n0", IN_POOL), node("spare"), *old, *late], **QUICK)
    assert first_s(frame, "scale-down") == removed_s


@pytest.mark.parametrize(("created", "added_s"), [("11:00", 10), ("11:59", 70)])
def test_delay_of_a_pending_pod_counts_from_its_creation(created, added_s):
    pending = replicas("web", [None], {"cpu": "3"}, created=f"2026-06-01T{created}:00Z")
    assert first_s(scaling_of_dump([node("small", cpu=1), *pending], new_pod_delay="2m"), "scale-up") == added_s


@pytest.mark.parametrize(("safe", "drained_s"), [("true", 80), (None, None)])
def test_safe_to_evict_decides_before_the_budget(safe, drained_s):
    annotations = {"cluster-autoscaler.kubernetes.io/safe-to-evict": safe} if safe else {}
    budget = {
        "apiVersion": "policy/v1",
        "kind": "PodDisruptionBudget",
        "metadata": {"name": "web", "namespace": "shop"},
        "spec": {"minAvailable": 1, "selector": {"matchLabels": {"app": "web"}}},
    }
    objects = [
        node("n0", IN_POOL),
        node("spare"),
        budget,
        *replicas("web", ["n0"], {"cpu": "1"}, annotations=annotations),
    ]
    frame = scaling_of_dump(objects, **QUICK)
    assert first_s(frame, "scale-down") == drained_s
    assert first_s(frame, "removed") is None  # The eviction API still refuses.


@pytest.mark.long
def test_pod_on_a_booting_node_keeps_others_out_of_its_zone_in_scale_down():
    term = {"topologyKey": "topology.kubernetes.io/zone", "labelSelector": {"matchLabels": {"app": "web"}}}
    apart = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
    slow = sim.NodeGroup(name="slow", instance_type=replace(M4, boot="10m"), zone="b")
    objects = [
        node("n0", IN_POOL),
        node("spare", zone="b", cpu=2),
        *replicas("db", ["n0"], {"cpu": "1500m"}, affinity=apart),
        *replicas("web", [None], {"cpu": "3"}),
    ]
    frame = scaling_of_dump(objects, [POOL, slow], **QUICK)
    assert added(frame) == {"slow": 1}
    assert first_s(frame, "scale-down") is None
