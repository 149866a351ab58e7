"""Pods of several scheduler profiles share the nodes, and each is placed by its own profile."""

import pickle
import random
from dataclasses import replace

import numpy as np
import pytest

import k8slab
from k8slab import Cluster, Workload
from k8slab.domain.cluster.columns import Codes
from k8slab.domain.node_autoscaling.disruption_labels import SCHEDULER_NAME
from k8slab.errors import InputError, InputWarning, UnknownName
from k8slab.experiments.scheduling.weight_flips import weight_flips
from k8slab.policies.profile import policy_from_configuration
from k8slab.policies.routing import RoutedPolicy
from k8slab.simulation.node_autoscaling.cluster_autoscaler import ClusterAutoscaler
from k8slab.simulation.node_autoscaling.instance_types import InstanceType, NodeGroup, cluster_of
from k8slab.simulation.workloads.specs import Deployment, Job
from tests.reference.kube import objects
from tests.reference.kube.generate import FEATURES, ScenarioBuilder
from tests.reference.kube.scenario import step
from tests.support.scheduling.profiles import DEFAULT, PACKING, ZONES, pinned
from tests.support.scheduling.scenarios import complete_cluster

# A generated profile may ignore a resource.
pytestmark = pytest.mark.filterwarnings("ignore:.*requests exceed the capacity of nodes")

NO_PREEMPTION = {"plugins": {"postFilter": {"disabled": [{"name": "*"}]}}}


def routed(*profiles):
    return policy_from_configuration({"profiles": list(profiles)}, name="config", route=True)


def assigned(workload, names):
    return replace(workload, labels={**workload.labels, SCHEDULER_NAME: Codes.of(names)})


def equal_pods(*schedulers, cpu=1):
    frame = {"pod": [f"p{n}" for n in range(len(schedulers))], "cpu": cpu, "memory": "1Gi"}
    return assigned(Workload.from_frame(frame), schedulers)


def mixed_workload(seed, pods=300):
    rng = np.random.default_rng(seed)
    return assigned(Workload.synthetic(pods, classes=8, seed=seed), rng.choice([None, "batch"], pods).tolist())


@pytest.mark.long
@pytest.mark.compiled
@pytest.mark.filterwarnings("ignore:Created no pods for")  # the generated controllers have only selectors
@pytest.mark.filterwarnings("ignore:.*, which no node has")  # weights and requests are drawn apart from the nodes
@pytest.mark.ci_cases(15)
@pytest.mark.parametrize("seed", range(40))
@pytest.mark.filterwarnings("ignore:No node has a label")
def test_routing_matches_the_reference_scheduler(seed):
    rng = random.Random(seed)
    features = {*rng.sample(sorted(FEATURES), 4), "arguments", "defaults"} - {"nominated"}
    maker = ScenarioBuilder(rng.randint, sorted(features))
    case = maker.scenario("sequence")
    case["nodes"]["items"].sort(key=lambda node: node["metadata"]["name"])
    arguments = {name: maker.arguments() for name in ("batch", DEFAULT, "third")}
    pods, names = [maker.pod(f"p{n}") for n in range(10)], rng.choices(list(arguments), k=10)
    reference, expected = objects.Cluster(case), []
    for pod, name in zip(pods, names, strict=True):
        reference.config = {entry["name"]: entry.get("args") or {} for entry in arguments[name]}
        expected.append(step(reference, objects.Pod(pod)).get("chosen", ""))

    kinds = sorted(case.keys() - {"category", "pending", "pluginConfig"})
    cluster = complete_cluster([{"kind": f"{key[0].upper()}{key[1:-1]}List", **case[key]} for key in kinds])
    workload = assigned(Workload.from_kubernetes({"kind": "PodList", "items": pods}, which="given"), names)
    policy = routed(*({"schedulerName": key, "pluginConfig": args, **NO_PREEMPTION} for key, args in arguments.items()))
    for path in ("stepwise", "scan"):
        placement = k8slab.schedule(cluster, workload, policy, ties="lowest", path=path)
        assert placement.to_frame()["node"].fillna("").tolist() == expected


@pytest.mark.long
@pytest.mark.ci_cases(3)
@pytest.mark.compiled
@pytest.mark.parametrize("feature", ["preemption", "partial preemption", "sampling", "departures"])
def test_compiled_scan_matches_stepwise_placement_and_explanations(feature):
    cluster, workload, options = Cluster.synthetic(15), mixed_workload(1), {}
    policy = routed(NO_PREEMPTION if feature == "partial preemption" else {}, PACKING)
    if feature == "sampling":
        policy = RoutedPolicy.of([policy.profiles[0], policy.profiles[1].sampled(20, at_least=2)])
    elif feature == "departures":
        options = {"departures": [*range(80, 300), *[-1] * 80]}
    else:
        workload = replace(workload, priority=np.arange(300, dtype=np.int32) % 5)
    slow, fast = (k8slab.schedule(cluster, workload, policy, path=path, **options) for path in ("stepwise", "scan"))
    assert fast.node_rows.tolist() == slow.node_rows.tolist()
    assert fast.evictions == slow.evictions
    preemptors = {workload.labels[SCHEDULER_NAME][eviction.by] for eviction in fast.evictions}
    assert preemptors == {"preemption": {None, "batch"}, "partial preemption": {"batch"}}.get(feature, set())
    for row in range(0, 300, 23):
        assert fast.explain(row).text == slow.explain(row).text


@pytest.mark.long
def test_profiles_share_gpu_devices():
    cluster = Cluster.from_frame({"node": ["a", "b"], "cpu": 64, "memory": "64Gi", "gpu_milli": 2000})
    pods = Workload.from_frame({"pod": list("pqrstu"), "cpu": 1, "memory": "1Gi", "gpu_milli": 600})
    workload, policy = assigned(pods, [None, "batch"] * 3), routed({}, PACKING)
    for path in ("stepwise", "scan"):
        assert k8slab.schedule(cluster, workload, policy, path=path).placed == 4
    for gap_ns in (0, 10**9):
        run = k8slab.Simulation(cluster, workload.with_times(np.arange(6) * gap_ns), policy=policy).run("1m")
        assert run.frames["pods"]["node"].count() == 4


def test_explanations_use_and_name_the_profile():
    policy = routed(pinned("batch", "nowhere"), pinned(DEFAULT, "zone-1"))
    placement = k8slab.schedule(Cluster.synthetic(1), equal_pods(None, "batch", None, cpu=10), policy)
    assert "was placed on node-0 by config (profile default-scheduler)" in placement.explain("p0").text
    assert "is unschedulable under config (profile batch)" in placement.explain("p1").text
    assert "affinity" in placement.explain("p1").smallest_change().text
    assert placement.unschedulable()["message"].str.contains("Insufficient cpu").tolist() == [False, True]


def test_pods_without_a_profile_are_reported_and_use_the_default_profile():
    with pytest.warns(InputWarning, match=r"no profile for scheduler 'volcano' \(2 pods\)"):
        placement = k8slab.schedule(Cluster.synthetic(3), equal_pods("volcano", "batch", "volcano"), routed(*ZONES))
    assert placement.node_rows.tolist() == [0, 1, 0]


@pytest.mark.long
def test_index_is_available_only_if_the_pods_use_one_profile():
    cluster, policy = Cluster.synthetic(3), routed(*ZONES)
    assert k8slab.schedule(cluster, equal_pods("batch"), policy, path="tree").node_rows.tolist() == [1]
    with pytest.raises(InputError, match="cannot run its profiles on path 'tree'"):
        k8slab.schedule(cluster, equal_pods("batch", None), policy, path="tree")


def test_variations_reach_every_profile():
    policy = routed({"plugins": {"multiPoint": {"disabled": [{"name": "ImageLocality"}]}}}, PACKING)
    changed = pickle.loads(pickle.dumps(policy.with_weight("ImageLocality", 5).with_score("BestFit")))
    assert changed.name == "config(ImageLocality=5)+BestFit"
    assert all("BestFit" in profile.plugin_names for profile in changed.profiles)
    assert "ImageLocality" not in changed.without("ImageLocality").plugin_names
    flips = weight_flips(k8slab.schedule(Cluster.synthetic(3), equal_pods(None, "batch"), changed))
    assert set(flips.loc[flips["plugin"] == "ImageLocality", "weight"]) == {5}
    with pytest.raises(UnknownName):
        policy.without("Coscheduling")


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("batch_size", [1, 3, 300])
def test_simulation_places_as_schedule_does(batch_size):
    cluster, policy = Cluster.synthetic(25), routed({}, PACKING).with_ties("lowest")
    workload = mixed_workload(2).with_times(np.arange(300) // batch_size * 10**9)
    run = k8slab.Simulation(cluster, workload, policy=policy).run("6m")
    expected = k8slab.schedule(cluster, workload, policy).to_frame()["node"]
    assert run.frames["pods"]["node"].fillna("").tolist() == expected.fillna("").tolist()


@pytest.mark.mostly_long
@pytest.mark.parametrize(("plugins", "node"), [({}, "node-1"), (NO_PREEMPTION, "")])
def test_simulated_preemption_follows_the_profile(plugins, node):
    cluster = Cluster.synthetic(2)
    filler = Deployment("filler", {"cpu": 16}, replicas=3)
    urgent = Job("urgent", {"cpu": 16}, priority=9, at="1m", spec={"schedulerName": "batch"})
    run = k8slab.Simulation(cluster, [filler, urgent], policy=routed({}, {**ZONES[0], **plugins})).run("5m")
    assert run.frames["pods"].set_index("pod")["node"].fillna("")["urgent-0"] == node


@pytest.mark.long
def test_cluster_autoscaler_grows_the_group_that_the_profile_allows():
    small = InstanceType(name="small", resources={"cpu": 4, "memory": "16Gi"}, price_per_hour=0.2)
    groups = [NodeGroup(name=zone, instance_type=small, initial=1, zone=zone) for zone in ("zone-1", "zone-2")]
    run = k8slab.Simulation(
        cluster_of(groups),
        equal_pods(None, "batch", "batch", "batch", None, cpu=3),
        policy=routed(*ZONES),
        autoscalers=[ClusterAutoscaler(groups=groups)],
    ).run("20m")
    assert run.frames["pods"]["node"].str[:6].tolist() == ["zone-1", "zone-2", "zone-2", "zone-2", "zone-1"]
