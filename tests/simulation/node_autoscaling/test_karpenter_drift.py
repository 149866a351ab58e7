"""Karpenter replaces drifted nodes, and chooses what to consolidate, as its source prescribes."""

import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.errors import InputWarning
from tests.support.kubernetes.cluster_objects import node, pod_spec, running

TYPE = "node.kubernetes.io/instance-type"
HASH, VERSION = "karpenter.sh/nodepool-hash", "karpenter.sh/nodepool-hash-version"


def machine(name, cpu, price):
    return sim.InstanceType(name=name, resources={"cpu": cpu, "memory": "32Gi"}, price_per_hour=price, boot="60s")


OLD, NEW, SMALL = machine("old", 4, 0.2), machine("new", 4, 0.3), machine("small", 2, 0.15)


def simulate(parts, until="30m", health=None, **settings):
    defaults = {"instance_types": [NEW], "drifted_types": [OLD], "initial": {"old": 3}, "consolidate_after": "Never"}
    karpenter = sim.Karpenter(node_pools=[sim.NodePool(**defaults | settings)])
    cluster = sim.cluster_of(karpenter.groups)
    simulation = k8slab.Simulation(cluster, parts, policy="worst-fit", autoscalers=[karpenter], health=health)
    return simulation.run(until, progress=False)


def web(cpu=3, replicas=3, **labels):
    return sim.Deployment("web", {"cpu": cpu}, replicas=replicas, labels={"app": "web", **labels})


def counts(run):
    return int(run.metrics["nodes_launched"][0]), int(run.metrics["nodes_removed"][0])


def commands(run):
    return run.frames.disruptions.query("decision in ('replace', 'delete')")


@pytest.mark.long
@pytest.mark.parametrize(("nodes", "waves"), [("1", [1, 1, 1]), ("2", [2, 1]), ("100%", [3])])
def test_drifted_nodes_are_replaced_within_the_budget_at_any_price(nodes, waves):
    run = simulate(web(), budgets=[{"nodes": nodes}])
    assert counts(run) == (3, 3)
    assert commands(run).groupby("time_ns").size().tolist() == waves
    assert set(commands(run)["reason"]) == {"Drifted"}
    assert commands(run)["savings_per_hour"].tolist() == pytest.approx([-0.1] * 3)
    # A node is drained only after its replacement has joined, so no pod waits.
    assert (run.frames.pods["pending_s"] == 0).all()


@pytest.mark.long
def test_budget_for_drift_does_not_limit_other_reasons_and_explains_the_wait():
    run = simulate(web(replicas=2), budgets=[{"nodes": "0", "reasons": ["Drifted"]}], consolidate_after=0)
    assert commands(run)["reason"].tolist() == ["Empty"]
    assert counts(run) == (0, 1)
    blocked = simulate(web(), budgets=[{"nodes": "0"}])
    assert set(blocked.frames.disruptions["detail"]) == {"the pool's disruption budget allows none now"}


@pytest.mark.long
def test_empty_drifted_node_goes_first_and_needs_no_replacement():
    run = simulate(web(replicas=2))
    assert commands(run)["decision"].tolist() == ["delete", "replace", "replace"]


@pytest.mark.long
def test_one_drifted_node_can_get_several_replacements():
    run = simulate(web(cpu=2, replicas=2), instance_types=[SMALL], initial={"old": 1})
    assert counts(run) == (2, 1)
    assert commands(run)["replacement"].tolist() == ["small; small"]


@pytest.mark.long
def test_drifted_node_stays_if_its_pods_fit_no_allowed_type():
    run = simulate(web(), instance_types=[SMALL])
    assert counts(run) == (0, 0)
    assert run.frames.disruptions["detail"].str.startswith("it has drifted, but a pod would find no node").sum() == 3


@pytest.mark.long
@pytest.mark.parametrize(("grace", "expected"), [(None, (0, 0)), ("5m", (3, 3))])
def test_blocking_budget_stops_drift_unless_the_pool_has_a_grace_period(grace, expected):
    health = sim.Health(budgets=[sim.DisruptionBudget(name="web", workload="web", max_unavailable=0)])
    assert counts(simulate(web(), health=health, termination_grace_period=grace)) == expected


@pytest.mark.long
@pytest.mark.parametrize(("limit", "expected"), [(4, (3, 3)), (3, (0, 0))])
def test_static_pool_replaces_each_drifted_node_below_its_limit(limit, expected):
    assert counts(simulate(web(replicas=1), replicas=3, limits={"nodes": limit})) == expected


@pytest.mark.long
def test_type_that_is_still_allowed_replaces_itself_once():
    assert counts(simulate(web(), until="2h", instance_types=[OLD])) == (3, 3)


def pool(*requirements, annotations=None, **template):
    metadata = {"name": "main", "uid": "main", "annotations": annotations or {}}
    spec = {"template": {"spec": {"requirements": list(requirements), "expireAfter": "Never", **template}}}
    return {"apiVersion": "karpenter.sh/v1", "kind": "NodePool", "metadata": metadata, "spec": spec}


def edited(*requirements, **template):
    return pool(*requirements, **template) | {"metadata": {"name": "main"}}


def simulate_dump(*pools, annotations=None):
    member = node("member", "a", labels={"karpenter.sh/nodepool": "main", TYPE: "old"})
    member["metadata"]["annotations"] = annotations or {}
    objects = [member, *running("Deployment", "web", ["member"], pod_spec("1")), *pools]
    simulation = k8slab.Simulation.from_kubernetes(objects, catalogue=sim.InstanceCatalogue([OLD, NEW]))
    return simulation.run("20m", progress=False)


def rule(key, operator, *values):
    return {"key": key, "operator": operator, "values": list(values)}


@pytest.mark.long
@pytest.mark.parametrize(
    "pools",
    [
        [pool(rule(TYPE, "In", "new"))],
        [pool(), edited(rule("topology.kubernetes.io/zone", "In", "b"))],
        [pool(), edited(rule("team", "In", "blue"))],
        [pool(), edited(terminationGracePeriod="1h")],
        [pool(), edited(nodeClassRef={"group": "karpenter.k8s.aws", "kind": "EC2NodeClass", "name": "other"})],
        [pool(annotations={HASH: "2", VERSION: "v3"})],
    ],
    ids=["type", "zone", "own label", "grace period", "node class", "hash"],
)
def test_node_of_a_dump_drifts(pools):
    with pytest.warns(InputWarning, match="Karpenter replaces 1 node that drifted"):
        run = simulate_dump(*pools, annotations={HASH: "1", VERSION: "v3"})
    assert counts(run) == (1, 1)
    assert run.frames.node_intervals["price_per_hour"].iloc[0] == OLD.price_per_hour


@pytest.mark.parametrize(
    "pools",
    [
        [pool(), edited(rule(TYPE, "In", "old", "new"))],
        [pool(terminationGracePeriod="1h0m0s"), edited(terminationGracePeriod="1h")],
        [pool(annotations={HASH: "2", VERSION: "v4"})],
    ],
    ids=["wider requirement", "equal duration", "other hash version"],
)
def test_node_that_meets_its_pool_stays(pools):
    assert counts(simulate_dump(*pools, annotations={HASH: "1", VERSION: "v3"})) == (0, 0)


def consolidating(parts, **settings):
    return simulate(parts, instance_types=[OLD], drifted_types=None, budgets=[], **settings)


@pytest.mark.long
def test_empty_node_is_removed_before_a_busy_one():
    run = consolidating(web(cpu=1, replicas=2), consolidate_after=0)
    assert commands(run)["reason"].tolist() == ["Empty", "Underutilized"]


def test_node_that_just_became_empty_is_no_destination():
    short = sim.Job("batch", {"cpu": 4}, completions=1, durations="9m")
    run = consolidating([web(replicas=1), short], initial={"old": 2}, consolidate_after="10m")
    assert commands(run)["reason"].tolist() == ["Empty"]
    assert commands(run)["time_ns"].iloc[0] > 19 * 60e9


@pytest.mark.long
def test_pods_planned_for_a_booting_node_launch_no_second_one():
    pods = k8slab.Workload.from_frame(
        {"pod": list("abcde"), "cpu": 1, "memory": "1Gi", "arrival_s": [0, 15, 30, 45, 50]}
    )
    run = simulate(pods, until="5m", drifted_types=None, initial={})
    launches = run.frames.node_scaling.query("action == 'scale-up'")
    assert (launches["time_ns"] // 10**9).tolist() == [1, 51]
