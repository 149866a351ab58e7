"""Each change replaces exactly the settings that it names."""

from dataclasses import replace

import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.domain.cluster.columns import Codes
from k8slab.domain.cluster.job_columns import TOPOLOGY_KEY
from k8slab.domain.cluster.pod_spec import HostPort, PodSpec
from k8slab.domain.kueue.config import PRIORITY_LABEL
from k8slab.errors import InputError, UnknownName
from k8slab.simulation import changes
from tests.support.kueue.manifests import group, kueue_object, team

REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
NODES = {
    "node": ["a", "added-0"],
    "cpu": [4, 10],
    "memory": ["8Gi", "16Gi"],
    "zone": ["east", "west"],
    "state": ["cordoned", "ready"],
    "taints": ["db=1:NoSchedule,node.kubernetes.io/unschedulable:NoSchedule", ""],
    "array:watts": [100, 200],
}
WEB = sim.Deployment("web", {"cpu": 1})
JOB = sim.Job("once", {"cpu": 1})
MACHINE = sim.InstanceType(name="m", resources={"cpu": 4, "memory": "16Gi"}, price_per_hour=1, limit=5)


def simulation_of(parts=WEB, **settings):
    return k8slab.Simulation(k8slab.Cluster.from_frame(NODES), parts, **settings)


def pods(**columns):
    return k8slab.Workload.from_frame({"pod": ["p", "q"], "cpu": 1, "memory": "1Gi", **columns})


def test_more_nodes_are_ready_copies_with_new_names():
    cluster = changes.more_nodes(simulation_of(), 3, like=["a", "added-0"])["cluster"]
    added = cluster.to_frame().iloc[2:]
    assert added["node"].tolist() == added["label:kubernetes.io/hostname"].tolist() == ["added-1", "added-2", "added-3"]
    assert added["cpu_milli"].tolist() == [4000, 10_000, 4000]
    assert added["zone"].tolist() == ["east", "west", "east"]
    assert added["array:watts"].tolist() == [100, 200, 100]
    assert [[taint.key for taint in cluster.taints[row]] for row in (2, 3)] == [["db"], []]
    assert cluster.states.tolist() == [3, 0, 0, 0, 0]


@pytest.mark.parametrize(("factor", "cores"), [(1, [4, 10]), (1.1, [5, 11]), (2, [8, 20])])
def test_larger_nodes_gain_whole_cores(factor, cores):
    nodes = changes.larger_nodes(simulation_of(), factor)["cluster"].to_frame()
    assert (nodes["cpu_milli"] / 1000).tolist() == cores
    assert nodes["memory_bytes"][0] == pytest.approx(factor * 8 * 2**30, abs=1)


def test_larger_nodes_stay_within_exact_amounts():
    cluster = changes.larger_nodes(simulation_of(), 2.0**30)["cluster"]
    assert cluster.allocatable[1:, 0].tolist() == [2**53 - 1, k8slab.limits.PODS.maximum]


def test_ready_nodes_lose_only_the_taints_of_their_state():
    cluster = changes.ready_nodes(simulation_of())["cluster"]
    assert cluster.states.tolist() == [0, 0]
    assert [taint.key for taint in cluster.taints[0]] == ["db"]


def test_health_changes_keep_the_other_settings():
    health = sim.Health(heartbeat="3s", drains=[sim.Drain(node="a", at="1m")])
    simulation = simulation_of(health=health)
    assert changes.no_drains(simulation) == {"health": replace(health, drains=())}
    assert changes.no_grace_period(simulation) == {"health": replace(health, pod_grace=0)}


def test_higher_maximum_raises_every_limit_of_cluster_autoscaler():
    groups = [
        sim.NodeGroup(name="free", instance_type=MACHINE, max_size=3),
        sim.NodeGroup(name="atomic", instance_type=MACHINE, max_size=2, all_or_nothing=True),
    ]
    autoscaler = sim.ClusterAutoscaler(groups=groups, max_nodes_total=7, cores_total="4:9", memory_total=(1, 64))
    horizontal = sim.HorizontalAutoscaler("web", 1, 5)
    other, changed = changes.higher_maximum(simulation_of(autoscalers=[horizontal, autoscaler]), 1.5)["autoscalers"]
    assert other is horizontal
    assert [(item.max_size, item.instance_type.limit) for item in changed.groups] == [(5, 8), (2, 8)]
    assert (changed.max_nodes_total, changed.cores_total, changed.memory_total) == (11, (4, 14), (1, 96))


@pytest.mark.parametrize(("factor", "expected"), [(1.1, 110), (1.101, 111), (1.12, 112)])
def test_higher_maximum_does_not_round_up_a_floating_point_error(factor, expected):
    autoscaler = sim.ClusterAutoscaler(groups=[sim.NodeGroup(name="a", instance_type=MACHINE, max_size=100)])
    (changed,) = changes.higher_maximum(simulation_of(autoscalers=[autoscaler]), factor)["autoscalers"]
    assert changed.groups[0].max_size == expected


def test_higher_maximum_raises_the_limits_of_node_pools():
    pool = sim.NodePool(instance_types=[MACHINE], limits={"cpu": "1500m", "memory": "1Gi", "nodes": 3})
    (changed,) = changes.higher_maximum(simulation_of(autoscalers=[sim.Karpenter(node_pools=[pool])]), 2)["autoscalers"]
    assert changed.node_pools[0].limits == {"cpu": "3000m", "memory": 2**31, "nodes": 6}
    assert changed.groups[0].instance_type.limit == 10


def test_instance_settings_reach_listed_and_named_types():
    pool = sim.NodePool(instance_types=[MACHINE, "general-4"], drifted_types=[replace(MACHINE, name="old")])
    simulation = simulation_of(autoscalers=[sim.Karpenter(node_pools=[pool])])
    (changed,) = changes.instance_settings(simulation, boot="7s")["autoscalers"]
    assert {item.instance_type.name: item.instance_type.boot for item in changed.groups} == dict.fromkeys(
        ["m", "general-4", "old"], "7s"
    )


def test_packing_keeps_filters_and_preemption():
    simulation = simulation_of()
    policy = simulation.replaced(**changes.packing(simulation, "best-fit", ["cpu"])).policy
    assert policy.name == "kube-default+best-fit"
    assert (policy.scores, policy.ties) == (k8slab.policy("best-fit", resources={"cpu": 1}).scores, "lowest")
    assert (policy.filters, policy.post_filter) == (simulation.policy.filters, k8slab.DefaultPreemption())


def test_queue_order_keeps_the_topology():
    topology = k8slab.Topology(["zone"])
    queue = changes.queue_order(simulation_of(JOB, queue=k8slab.QueuePolicy(topology=topology)), "easy")["queue"]
    assert (queue.name, queue.when_blocked, queue.topology) == ("easy", "backfill", topology)


@pytest.fixture
def with_kueue():
    limited = group(limits={"borrowingLimit": 1, "lendingLimit": 2}, std=4)
    objects = [*team("a", limited, queueingStrategy="StrictFIFO"), *team("b", group(std=6))]
    cohort = kueue_object("Cohort", "all", resourceGroups=[group(std=10)])
    return simulation_of(JOB, kueue=k8slab.Kueue([kueue_object("ResourceFlavor", "std"), cohort, *objects]))


def amounts(kueue):
    return [tuple(quota[2:]) for quota in kueue.config.quotas]


def test_more_quota_changes_the_named_queues_or_all(with_kueue):
    named = changes.more_quota(with_kueue, 2, ["a"])
    assert list(named) == ["kueue"]
    assert amounts(named["kueue"]) == [(10_000, None, None), (8000, 2000, 4000), (6000, None, None)]
    every = changes.more_quota(with_kueue, 1.5, with_nodes=True)
    assert amounts(every["kueue"]) == [(15_000, None, None), (6000, 1500, 3000), (9000, None, None)]
    assert every["cluster"].allocatable[0].tolist() == [6000, 15_000]
    assert amounts(with_kueue.kueue)[1] == (4000, 1000, 2000)


def test_best_effort_fifo_leaves_the_original(with_kueue):
    assert not changes.best_effort_fifo(with_kueue)["kueue"].config.cluster_queues["a"].is_strict
    assert with_kueue.kueue.config.cluster_queues["a"].is_strict


TERM = {"labelSelector": {"matchLabels": {"app": "web"}}, "topologyKey": "zone"}
NODE_TERMS = {"nodeSelectorTerms": [{"matchExpressions": [{"key": "disk", "operator": "Exists"}]}]}
MANIFEST = {
    "nodeSelector": {"disk": "ssd"},
    "affinity": {
        "nodeAffinity": {REQUIRED: NODE_TERMS},
        "podAffinity": {REQUIRED: [TERM]},
        "podAntiAffinity": {REQUIRED: [TERM]},
    },
    "topologySpreadConstraints": [{**TERM, "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}],
}
CONSTRAINED = replace(WEB, spec=MANIFEST)
SOFT_SPREAD = (replace(CONSTRAINED.pod_spec().spread[0], hard=False),)


@pytest.mark.parametrize(
    ("constraint", "fields"),
    [
        ("node selector", {"node_selector": ()}),
        ("node affinity", {"node_required": None}),
        ("pod affinity", {"affinity": ()}),
        ("pod anti-affinity", {"anti_affinity": ()}),
        ("topology spread", {"spread": SOFT_SPREAD}),
    ],
)
def test_without_constraint_changes_templates_and_listed_pods_alike(constraint, fields):
    spec = CONSTRAINED.pod_spec()
    listed = replace(pods(), specs=Codes.of([spec, None]))
    stream = sim.PodStream("s", listed, sim.Poisson("1m"), "1m")
    template, listed, stream = changes.without_constraint(simulation_of([CONSTRAINED, listed, stream]), constraint)[
        "workload"
    ]
    assert template.pod_spec() == listed.specs[0] == stream.pods.specs[0] == replace(spec, **fields)
    assert listed.specs[1] is None


def test_without_constraint_removes_ports_gates_and_topology():
    spec = PodSpec(ports=(HostPort(80),), gates=("hold",))
    listed = replace(pods(**{f"label:{TOPOLOGY_KEY}": "rack"}), specs=Codes.constant(spec, 2))
    simulation = simulation_of([listed, replace(WEB, labels={TOPOLOGY_KEY: "rack", "app": "web"})])
    assert changes.without_constraint(simulation, "host ports")["workload"][0].specs[0] == replace(spec, ports=())
    assert changes.without_constraint(simulation, "scheduling gates")["workload"][0].specs[0] == replace(spec, gates=())
    listed, web = changes.without_constraint(simulation, "gang topology")["workload"]
    assert (dict(listed.labels), web.labels) == ({}, {"app": "web"})


def test_tolerate_changes_only_the_named_workloads_and_never_daemon_sets():
    simulation = simulation_of([WEB, replace(WEB, name="api"), sim.DaemonSet("agent", {"cpu": 1}), pods()])

    def tolerating(*names):
        *templates, listed = changes.tolerate(simulation, "db", names)["workload"]
        return [part.name for part in templates if part.tolerations == ("db",)], len(listed.tolerations[0])

    assert tolerating("api") == (["api"], 0)
    assert tolerating() == (["web", "api"], 1)


def test_equal_priorities_drops_priorities_and_their_classes():
    listed = pods(priority=[5, -5], **{f"label:{PRIORITY_LABEL}": "high"})
    web, listed = changes.equal_priorities(simulation_of([replace(WEB, priority=9), listed]))["workload"]
    assert (web.priority, listed.priority.tolist(), dict(listed.labels)) == (0, [0, 0], {})


@pytest.mark.parametrize(
    ("change", "error", "message"),
    [
        (lambda s: changes.more_nodes(s, 0, ["a"]), InputError, "count"),
        (lambda s: changes.more_nodes(s, 1, []), InputError, "like is empty"),
        (lambda s: changes.more_nodes(s, 1, ["b"]), UnknownName, "node"),
        (lambda s: changes.larger_nodes(s, 0.5), InputError, "factor"),
        (lambda s: changes.higher_maximum(s, 2), InputError, "no ClusterAutoscaler"),
        (lambda s: changes.instance_settings(s, bot="1s"), UnknownName, "boot"),
        (lambda s: changes.more_quota(s, 2), InputError, "no Kueue"),
        (lambda s: changes.packing(s, "random"), UnknownName, "packing policy"),
        (lambda s: changes.without_constraint(s, "taint"), UnknownName, "constraint"),
        (lambda s: changes.tolerate(s, "db", ["wbe"]), UnknownName, "web"),
    ],
)
def test_invalid_changes_are_errors(change, error, message):
    with pytest.raises(error, match=message):
        change(simulation_of())


def test_pool_settings_change_only_the_named_pools():
    karpenter = sim.Karpenter(node_pools=[sim.NodePool(name=name, instance_types=[MACHINE]) for name in "ab"])
    simulation = simulation_of(autoscalers=[karpenter])
    (changed,) = changes.pool_settings(simulation, ["b"], consolidate_after="1h")["autoscalers"]
    assert [pool.consolidate_after for pool in changed.node_pools] == [0, "1h"]
    with pytest.raises(UnknownName, match="node pool"):
        changes.pool_settings(simulation, ["c"], consolidate_after="1h")
    with pytest.raises(InputError, match="no spot nodes"):
        changes.on_demand_fallback(simulation)


def test_minimum_nodes_adds_only_the_missing_ones():
    groups = [sim.NodeGroup(name="g", instance_type=MACHINE, initial=1)]
    simulation = k8slab.Simulation(sim.cluster_of(groups), WEB, autoscalers=[sim.ClusterAutoscaler(groups=groups)])
    changed = changes.minimum_nodes(simulation, {"g": 3})
    assert (len(changed["cluster"]), changed["autoscalers"][0].groups[0].min_size) == (3, 3)
    assert len(changes.minimum_nodes(simulation, {"g": 1})["cluster"]) == 1
    with pytest.raises(UnknownName, match="node group"):
        changes.minimum_nodes(simulation, {"h": 3})


def test_new_nodes_are_shared_out_to_the_quotas_of_their_flavor():
    flavors = [
        kueue_object("ResourceFlavor", zone, nodeLabels={"topology.kubernetes.io/zone": zone})
        for zone in ("east", "west")
    ]
    kueue = k8slab.Kueue([*flavors, *team("a", group(east=1, west=1)), *team("b", group(east=1, west=1))])
    simulation = simulation_of(pods(namespace="a"), kueue=kueue)
    config = changes.more_nodes_with_quota(simulation, 2, ["added-0"])["kueue"].config
    assert [quota.nominal for quota in config.quotas] == [1000, 11_000, 1000, 11_000]
