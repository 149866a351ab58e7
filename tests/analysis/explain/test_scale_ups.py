"""Waits that are due to a node autoscaler."""

from dataclasses import replace

import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.domain.cluster.columns import Codes
from k8slab.domain.cluster.pod_spec import PodSpec
from k8slab.units import format_duration
from tests.support.simulation.small_inputs import nodes, pods
from tests.support.simulation.wait_causes import bottlenecks, total_wait

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
MACHINE = sim.InstanceType(name="m", resources={"cpu": 4, "memory": "8Gi"}, price_per_hour=1, boot="90s")
TWO = pods(name=list("ab"), cpu=3)


def scaled(workload=TWO, machine=None, group=None, until=300, faults=(), **settings):
    """Run a group that starts with one node, and may grow to two."""
    arguments = {"initial": 1, "max_size": 2, **(group or {})}
    groups = [sim.NodeGroup(name="g", instance_type=replace(MACHINE, **(machine or {})), **arguments)]
    scaler = sim.ClusterAutoscaler(groups=groups, **settings)
    return k8slab.Simulation(sim.cluster_of(groups), workload, autoscalers=[scaler], faults=faults).run(until)


def provisioned(machine=None, until=300, **pool):
    pool = {"initial": {"m": 1}, **pool}
    karpenter = sim.Karpenter(node_pools=[sim.NodePool(instance_types=[replace(MACHINE, **(machine or {}))], **pool)])
    return k8slab.Simulation(sim.cluster_of(karpenter.groups), TWO, autoscalers=[karpenter]).run(until)


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        ({}, {"node booting/g/boot": 90, "scale-up delay/g/scan_interval": 10}),
        ({"new_pod_delay": 115}, {"node booting/g/boot": 90, "scale-up delay/g/new_pod_delay": 120}),
        ({"group": {"max_size": 1}}, {"scale-up limit/g/max_size": 300}),
        ({"machine": {"limit": 1}}, {"scale-up limit/g/limit": 300}),
        ({"max_nodes_total": 1}, {"scale-up limit/g/max_nodes_total": 300}),
        ({"cores_total": (0, 7)}, {"scale-up limit/g/cores_total": 300}),
        ({"memory_total": (0, 15)}, {"scale-up limit/g/memory_total": 300}),
        ({"expendable_pods_priority_cutoff": 1}, {"priority cutoff/g/expendable_pods_priority_cutoff": 300}),
        (
            {"machine": {"launch_failure": 1.0}},
            {"launch failed/g/launch_failure": 280, "scale-up delay/g/scan_interval": 20},
        ),
        (
            {"max_node_provision_time": 30},
            {"launch failed/g/max_node_provision_time": 290, "scale-up delay/g/scan_interval": 10},
        ),
    ],
)
def test_setting_of_cluster_autoscaler_that_delays_a_pod_is_named(settings, expected):
    assert bottlenecks(scaled(**settings)) == expected


def test_limits_that_just_allow_the_node_are_not_reached():
    found = scaled(machine={"limit": 2}, max_nodes_total=2, cores_total=(0, 8), expendable_pods_priority_cutoff=0)
    assert bottlenecks(found) == {"node booting/g/boot": 90, "scale-up delay/g/scan_interval": 10}


@pytest.mark.long
def test_nodes_in_no_group_count_against_the_totals():
    scalers = (
        sim.ClusterAutoscaler(groups=[sim.NodeGroup(name="g", instance_type=MACHINE, max_size=2)], **settings)
        for settings in ({"max_nodes_total": 1}, {"cores_total": (0, 7)})
    )
    found = [bottlenecks(k8slab.Simulation(nodes(1), TWO, autoscalers=[scaler]).run(60)) for scaler in scalers]
    assert found == [{"scale-up limit/g/max_nodes_total": 60}, {"scale-up limit/g/cores_total": 60}]


@pytest.mark.long
def test_pod_for_which_the_booting_node_has_no_room_waits_for_the_limit():
    found = scaled(pods(name=list("abc"), cpu=3))
    assert bottlenecks(found, "c") == {"scale-up limit/g/max_size": 290, "scale-up delay/g/scan_interval": 10}
    assert "One more node would have exceeded max_size of group g (2 nodes)." in found.explain("c").answer


@pytest.mark.long
def test_pod_that_starts_elsewhere_while_a_node_boots_waits_for_the_boot():
    found = scaled(pods(name=list("ab"), cpu=3, duration_s=[50, 500]))
    assert bottlenecks(found) == {"node booting/g/boot": 40, "scale-up delay/g/scan_interval": 10}


def test_later_pod_waits_for_its_own_launch_while_an_earlier_node_boots():
    found = scaled(pods(name=list("abc"), cpu=3, arrival_s=[0, 0, 25]), group={"max_size": 3}, until=60)
    assert bottlenecks(found, "c") == {"node booting/g/boot": 30, "scale-up delay/g/scan_interval": 5}


@pytest.mark.long
def test_cutoff_and_limit_are_both_named():
    found = bottlenecks(scaled(group={"max_size": 1}, expendable_pods_priority_cutoff=1))
    assert found == {"priority cutoff/g/expendable_pods_priority_cutoff/scale-up limit": 300}


@pytest.mark.long
def test_autoscaler_is_not_the_cause_if_no_group_could_run_the_pod():
    assert list(bottlenecks(scaled(pods(name=["a"], cpu=5)))) == ["too large"]
    elsewhere = replace(pods(name=["a"], cpu=1), specs=Codes.of([PodSpec(node_selector=(("pool", "gpu"),))]))
    assert list(bottlenecks(scaled(elsewhere))) == ["no matching node/NodeAffinity"]


@pytest.mark.long
@pytest.mark.parametrize(
    ("key", "expected"),
    [
        ("topology.kubernetes.io/zone", "constraints/InterPodAffinity"),
        ("kubernetes.io/hostname", "scale-up limit/g/max_size/constraints"),
    ],
)
def test_limit_is_the_cause_only_if_a_new_node_would_satisfy_the_anti_affinity(key, expected):
    rule = {"labelSelector": {"matchLabels": {"app": "db"}}, "topologyKey": key}
    spec = {"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [rule]}}}
    db = sim.Deployment("db", {"cpu": "1"}, replicas=2, labels={"app": "db"}, spec=spec)
    assert bottlenecks(scaled(db, group={"max_size": 1, "zone": "east"}, until=30)) == {expected: 30}


@pytest.mark.long
def test_outage_in_a_group_at_its_limit_comes_first():
    outage = sim.ListedFailures(events=[{"node": "g-1", "at": 1, "duration": 900}])
    found = scaled(pods(name=list("ab"), cpu=3, arrival_s=100), group={"initial": 2}, faults=[outage])
    assert bottlenecks(found) == {"nodes unavailable/scale-up limit": 200}


@pytest.mark.long
def test_autoscaler_that_launches_nothing_is_not_merely_late():
    # With its only node down, the autoscaler halts.
    outage = sim.ListedFailures(events=[{"node": "g-0", "at": 1, "duration": 900}])
    found = scaled(pods(name=["a"], cpu=3, arrival_s=100), faults=[outage], ok_unready=0)
    assert bottlenecks(found) == {"nodes unavailable": 200}


@pytest.mark.long
def test_launch_that_a_fault_rejects_points_to_the_faults():
    found = scaled(faults=[sim.UnavailableOfferings(at=0, duration=900, nodes={"node-group": "g"})])
    assert bottlenecks(found) == {"launch failed/g/faults": 280, "scale-up delay/g/scan_interval": 20}


@pytest.mark.long
def test_pod_that_replaces_an_interrupted_one_names_the_interruption():
    web = sim.Deployment("web", {"cpu": "3"}, replicas=1)
    spot = sim.SpotInterruptions(per_hour=20, nodes={"node-group": "g"}, termination_handler=True)
    late = pods(name=["late"], cpu=9, arrival_s=1)
    found = scaled([web, late], faults=[spot], until=900)
    warned_at = format_duration(found.frames.faults["start_ns"].min())
    expected = f"the warning of a spot interruption of g-0, a node of its workload, at {warned_at}."
    assert expected in found.explain("web-1").answer
    assert "spot" not in found.explain("late").answer


@pytest.mark.long
def test_karpenter_is_the_cause_during_its_batch_and_at_the_limits_of_its_pool():
    group = "default.m"
    assert bottlenecks(provisioned()) == {f"node booting/{group}/boot": 90, f"scale-up delay/{group}/batch_max": 1}
    assert total_wait(provisioned(limits={"cpu": 8, "nodes": 2})) == 91
    for limits in ({"cpu": 7}, {"nodes": 1}):
        assert bottlenecks(provisioned(limits=limits)) == {"scale-up limit/default/limits": 300}
    assert bottlenecks(provisioned(replicas=1)) == {"scale-up limit/default/replicas": 300}


def test_karpenter_avoids_an_option_after_a_failed_launch():
    found = bottlenecks(provisioned({"launch_failure": 1.0}, until=100))
    assert found == {"launch failed/default.m/launch_failure": 99, "scale-up delay/default.m/batch_max": 1}


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize(("boot", "max_size", "cause"), [("10m", 100, "node booting"), ("1s", 5, "scale-up limit")])
def test_wait_that_one_setting_removes_is_put_down_to_it(boot, max_size, cause):
    shapes = pods(name=list("sml"), cpu=[1.1, 2.3, 3.1])
    tasks = sim.PodStream("task", shapes, sim.Poisson("10s"), sim.Exponential("10m"))

    def run(boot, max_size):
        machine = {"resources": {"cpu": 16, "memory": "64Gi"}, "boot": boot}
        return scaled(tasks, machine, {"initial": 3, "min_size": 3, "max_size": max_size}, "40m")

    hindered = run(boot, max_size)
    main = hindered.wait_causes(samples=100).iloc[0]
    assert (main["cause"], main["wait_percent"] > 85) == (cause, True)
    assert total_wait(run("1s", 100)) < 0.01 * total_wait(hindered)


@pytest.mark.long
def test_pod_is_too_large_for_a_group_without_nodes():
    found = scaled(pods(name=["a"], cpu=5), group={"initial": 0})
    assert bottlenecks(found) == {"too large": 300}
    assert (
        "The pod requests 5 cores. A new node that it could use would have had at most 4 cores" in found.explain().text
    )
    tainted = scaled(pods(name=["a"], cpu=5), group={"initial": 0, "taints": ["own:NoSchedule"]})
    assert bottlenecks(tainted) == {"no matching node": 300}


@pytest.mark.long
def test_pod_is_too_large_if_each_type_lacks_another_resource():
    wide = replace(MACHINE, name="wide", resources={"cpu": 8, "memory": "2Gi"})
    karpenter = sim.Karpenter(node_pools=[sim.NodePool(instance_types=[MACHINE, wide])])
    large = pods(name=["a"], cpu=8, memory="8Gi")
    found = k8slab.Simulation(sim.cluster_of(karpenter.groups), large, autoscalers=[karpenter]).run(60)
    assert bottlenecks(found) == {"too large": 60}
    assert "would have had enough of each resource" in found.explain().text


@pytest.mark.long
def test_deleted_node_is_the_cause_only_if_no_group_replaces_it():
    def deletion(node):
        return [sim.ListedFailures(events=[{"node": node, "at": 10, "effect": "delete"}])]

    web = sim.Deployment("web", {"cpu": 3}, replicas=2)
    # The garbage collector deletes the pod at 60 s.
    fixed = k8slab.Simulation(nodes(2), web, faults=deletion("n0")).run(300)
    assert bottlenecks(fixed) == {"nodes unavailable": 240}
    assert "No node group replaced n0, which had been deleted." in fixed.explain().text
    replaced = scaled(replace(web, replicas=3), group={"initial": 2}, faults=deletion("g-0"), until=600)
    assert replaced.explain().cause == "scale-up limit"


@pytest.mark.long
def test_backlog_after_the_deletion_of_a_node_is_due_to_it():
    # Two nodes would run these pods without a wait.
    stream = pods(name=[f"p{n}" for n in range(20)], cpu=4, arrival_s=range(100, 1100, 50), duration_s=100)
    fault = sim.ListedFailures(events=[{"node": "n0", "at": 10, "effect": "delete"}])
    found = k8slab.Simulation(nodes(2), stream, faults=[fault]).run(1100)
    assert bottlenecks(found) == {"nodes unavailable": 4900, "full/cpu": 100}
