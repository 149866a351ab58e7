"""The pool, zone and type that Karpenter launches, and when it looks for a consolidation."""

import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.domain.cluster.pod_spec import ZONE
from k8slab.errors import InputError

TYPE, CAPACITY_TYPE = "node.kubernetes.io/instance-type", "karpenter.sh/capacity-type"


def box(cpu, price=None, spot=False, **fields):
    labels = {TYPE: f"box-{cpu}", CAPACITY_TYPE: "spot" if spot else "on-demand"}
    name, resources = f"box-{cpu}{'-spot' * spot}", {"cpu": cpu, "memory": "64Gi"}
    return sim.InstanceType(name=name, resources=resources, price_per_hour=price or cpu, labels=labels, **fields)


def simulate(parts, *pools, until="5m", seed=0, **settings):
    karpenter = sim.Karpenter(node_pools=pools, **settings)
    cluster = sim.cluster_of(karpenter.groups)
    simulation = k8slab.Simulation(cluster, parts, policy="worst-fit", autoscalers=[karpenter], seed=seed)
    return simulation.run(until, progress=False).frames


def web(cpu=1, replicas=1, **fields):
    return sim.Deployment("web", {"cpu": cpu}, replicas=replicas, **fields)


def remaining(frames):
    return frames.node_intervals.query("end == 'still there'")["group"].tolist()


def command_times(frames):
    return (frames.disruptions.query("decision in ('delete', 'replace')")["time_ns"] // 10**9).tolist()


@pytest.mark.parametrize(("weight_of_a", "chosen"), [(0, "b.box-2"), (1, "a.box-2")])
def test_pools_are_tried_by_weight_and_then_by_descending_name(weight_of_a, chosen):
    pools = [{"name": "a", "weight": weight_of_a}, {"name": "b"}]
    assert remaining(simulate(web(), *({**pool, "instance_types": [box(2)]} for pool in pools))) == [chosen]


@pytest.mark.long
def test_open_zone_is_drawn_at_launch_and_other_choices_are_not():
    twin = sim.InstanceType(name="twin", resources={"cpu": 2, "memory": "64Gi"}, price_per_hour=2)
    pool = {"instance_types": [box(2), twin], "zones": ["a", "b", "c"], "label_choices": {"team": ["x", "y"]}}
    first, again, other = (remaining(simulate(web(2, 12), pool, until="2m", seed=seed)) for seed in (0, 0, 1))
    assert set(first) == {f"default.box-2.{zone}.x" for zone in "abc"}
    assert first == again != other


def test_pod_that_leaves_too_few_types_stays_pending_with_that_reason():
    frames = simulate(web(3), {"instance_types": [box(2), box(4)], "min_values": {TYPE: 2}})
    reasons = frames.events.query("controller == 'karpenter'")["detail"].tolist()
    assert reasons == ["no instance type fits: 1 Insufficient cpu, 1 are too few for the pool's minValues"]


@pytest.mark.long
def test_spot_and_on_demand_offerings_are_one_instance_type():
    types = [box(2), box(2, 1, spot=True)]
    assert remaining(simulate(web(), {"instance_types": types, "min_values": {TYPE: 2}})) == []
    selecting = web(spec={"nodeSelector": {TYPE: "box-2"}})
    assert remaining(simulate(selecting, {"instance_types": types})) == ["default.box-2-spot"]


@pytest.mark.parametrize(("count", "group"), [(2, "default.box-2"), (3, "default.box-8")])
def test_replacement_needs_enough_cheaper_types(count, group):
    pool = {"instance_types": [box(2), box(4), box(8)], "initial": {"box-8": 1}, "min_values": {TYPE: count}}
    frames = simulate(web(), pool)
    assert remaining(frames) == [group]
    assert frames.disruptions["detail"].str.contains("minValues").any() == (count == 3)


@pytest.mark.parametrize(
    ("min_values", "message"),
    [({TYPE: 0}, "min_values"), ({TYPE: 51}, "min_values"), ({ZONE: 2}, "do not narrow"), ({"family": 2}, "family")],
)
def test_invalid_min_values_are_rejected(min_values, message):
    with pytest.raises(InputError, match=message):
        sim.Karpenter(node_pools=[{"instance_types": [box(2)], "min_values": min_values}])


def test_replacement_that_may_be_spot_does_not_fall_back_to_on_demand():
    types = [box(2), box(2, 1, spot=True, launch_failure=1.0), box(8)]
    frames = simulate(web(), {"instance_types": types, "initial": {"box-8": 1}}, until="30s")
    assert frames.disruptions["decision"].tolist() == ["failed"]


@pytest.mark.parametrize("shared", [0, 300])
def test_multi_node_search_moves_only_the_pods_of_its_candidates(shared, monkeypatch):
    monkeypatch.setattr("k8slab.application.node_autoscaling.karpenter.disruption._MAX_SHARED_CANDIDATES", shared)
    pool = {"instance_types": [box(3), box(4), box(12)], "initial": {"box-3": 3}, "budgets": [{"nodes": "2"}]}
    commands = simulate(web(2, 3), pool, until="30s").disruptions.query("decision == 'replace'")
    assert commands["node"].tolist() == ["default.box-3-0", "default.box-3-1"]
    assert set(commands["replacement"]) == {"box-4"}


def test_nodes_are_not_merged_into_a_dearer_offering_of_one_of_their_types():
    types = [box(4, 1, spot=True), box(4, 4), box(2, 3.5)]
    picky = sim.Deployment("picky", {"cpu": 1}, replicas=1, spec={"nodeSelector": {CAPACITY_TYPE: "on-demand"}})
    pool = {"instance_types": types, "initial": {"box-4-spot": 1, "box-2": 1}, "budgets": []}
    assert command_times(simulate([web(3), picky], pool)) == []


@pytest.mark.parametrize(
    ("consolidate_after", "age", "times"),
    [("2m", "0s", [135]), ("2m", "1m", [75]), ("2m", "1d", [25]), ("Never", "1d", [])],
)
def test_consolidate_after_counts_from_the_last_pod_event_before_the_start(consolidate_after, age, times):
    pool = {"instance_types": [box(2)], "initial": {"box-2": 1}, "consolidate_after": consolidate_after}
    frames = simulate(web(replicas=0), pool, pod_event_ages={"default.box-2-0": age})
    assert command_times(frames) == times


@pytest.mark.long
def test_fruitless_search_is_repeated_after_five_minutes_and_not_when_a_delay_ends():
    early = {"name": "early", "instance_types": [box(2)], "initial": {"box-2": 1}}
    late = {"name": "late", "instance_types": [box(2), box(3)], "initial": {"box-3": 1}, "consolidate_after": "1m"}
    frames = simulate(web(2, 2), early, late, until="6m")
    assert command_times(frames) == [10 + 300 + 15]
    assert frames.disruptions.query("detail.str.startswith('the last search')")["time_ns"].tolist() == [60 * 10**9]
    # A method without candidates, or with one that a budget holds back, is not marked as fruitless.
    assert command_times(simulate(web(2, 1), {**early, "initial": {}}, late, until="6m")) == [60 + 15]
    held = {**early, "budgets": [{"nodes": "0"}]}
    two = {**late, "name": "other", "initial": {"box-2": 1}, "instance_types": [box(2)], "consolidate_after": 0}
    assert command_times(simulate(web(2, 3), held, two, late, until="6m")) == [60 + 15]


@pytest.mark.long
@pytest.mark.parametrize(
    ("limits", "reason"),
    [
        ({}, "didn't satisfy pod affinity, anti-affinity or topology spread"),
        ({"cpu": 4}, "didn't satisfy pod affinity, anti-affinity or topology spread"),
        ({"cpu": 3}, "would exceed the pool's limits"),
    ],
)
def test_pod_without_a_free_zone_is_put_down_to_the_limits_only_if_they_are_reached(limits, reason):
    rule = {"requiredDuringSchedulingIgnoredDuringExecution": [{"labelSelector": {}, "topologyKey": ZONE}]}
    apart = web(replicas=2, spec={"affinity": {"podAntiAffinity": rule}})
    frames = simulate(apart, {"instance_types": [box(2)], "zones": ["a"], "limits": limits})
    assert set(frames.events.query("controller == 'karpenter'")["detail"]) == {f"no instance type fits: 1 {reason}"}
