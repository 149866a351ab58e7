"""Claims in a cluster state, in drains and under node autoscalers."""

import pickle
from collections import Counter
from dataclasses import replace
from random import Random

import numpy as np
import pytest

import k8slab
from k8slab.application.node_autoscaling.karpenter.inter_pod import CompiledSimulator
from k8slab.application.node_autoscaling.karpenter.plugin_simulation import RelationalSimulator
from k8slab.datasets.inputs import read_pending
from k8slab.domain.claims.subjects import NodeFacts, claiming_pods
from k8slab.errors import InputWarning
from k8slab.policies import policy
from k8slab.policies.claims.view import claim_ledger
from k8slab.policies.feasibility import with_required_filters
from k8slab.policies.incremental.service import PlacementService
from k8slab.simulation import ClusterAutoscaler, Drain, Health, InstanceType, Karpenter, NodeGroup, NodePool
from k8slab.simulation.node_autoscaling.instance_types import GROUP_LABEL
from tests.support.claims import builders as make
from tests.support.claims.random_claims import competing_pods

pytestmark = pytest.mark.filterwarnings("ignore:The input has no CSINodes")

SMALL = InstanceType(name="small", resources={"cpu": 8, "memory": "32Gi"}, price_per_hour=1.0)
WITH_GPU = InstanceType(name="with-gpu", resources={"cpu": 8, "memory": "32Gi"}, price_per_hour=3.0)


def node(name, zone="a", kind=SMALL, **labels):
    return make.node(name, zone, **{make.INSTANCE_TYPE: kind.name}, **labels)


def running_on(run):
    """Return the node of each pod at the end of a run; None for a pending pod."""
    state = run._world.state
    rows = np.flatnonzero(state.pod_alive).tolist()
    names = [*state.node_names, None]
    return {state.pod_name(row).rpartition("/")[2]: names[state.pod_node[row]] for row in rows}


def simulate(objects, until="30m", **settings):
    cluster, workload = read_pending(objects, objects, ["default-scheduler"])
    return k8slab.Simulation(cluster, workload or [], **settings).run(until, progress=False)


@pytest.mark.long
def test_state_remembers_bindings_across_compaction_and_pickling():
    objects = [node("a1"), node("b1", "b"), make.storage_class(), make.volume_claim("data"), make.device_class()]
    objects += [make.resource_slice("s", 1), make.claim_template("one")]
    cluster, workload = k8slab.read_inputs([*objects, *(make.pod(name, ["data"], templates=["one"]) for name in "xy")])
    state = cluster.new_state()
    first, _ = workload.add_to(state)

    def node_of_second(state):
        service = PlacementService(with_required_filters(policy("kube-default"), claims=True), state)
        return service.place(np.array([state.pod_row("default/y")])).item()

    state.bind(first, 1)
    assert node_of_second(state) == -1
    state.remove_pods(first)
    state.compact()
    assert node_of_second(pickle.loads(pickle.dumps(state))) == 1


def test_moved_pods_compete_for_attach_slots():
    objects = [node("a1"), node("a2"), node("b1", "b"), make.csi_node("a2", {make.DISK: 1})]
    for name in "xy":
        objects += [*make.bound_claim(name, zone="a"), make.owned(make.pod(name, [name], on="a1"))]
    frame = k8slab.removable_nodes(k8slab.Cluster.from_kubernetes(objects), progress=False).frame
    assert frame.loc[0, ["held_by", "pod"]].tolist() == ["volume", "default/y"]
    assert "1 node(s) exceed max volume count" in frame.loc[0, "reason"]


@pytest.mark.long
def test_exclusive_ephemeral_and_device_claims_move_with_their_pod():
    scratch = make.bound_claim("p-v1", "local", host="a1")
    scratch[0]["metadata"]["ownerReferences"] = [{"kind": "Pod", "name": "p"}]
    objects = [node("a1"), node("a2"), *scratch, make.local_class(), make.volume("free", "local", host="a2")]
    objects += [*make.bound_claim("once", mode="ReadWriteOncePod"), make.device_class()]
    objects += [make.resource_slice(name, 1, on=name) for name in ("a1", "a2")]
    objects += [make.allocated_claim("gpu", "a1", ["gpu-0"], "a1", "p")]
    objects += [make.owned(make.pod("p", ["once", make.ephemeral("local")], claims=["gpu"], on="a1"))]
    result = k8slab.removable_nodes(k8slab.Cluster.from_kubernetes(objects), progress=False)
    assert result.moves.to_numpy().tolist() == [["a1", "default/p", "a2"]]


@pytest.mark.long
def test_drained_pod_waits_for_the_zone_of_the_volume_that_it_was_given():
    objects = [node("a1"), node("b1", "b"), make.storage_class(), make.volume_claim("data"), make.pod("db", ["data"])]
    health = Health(drains=[Drain(node="b1", at=0, uncordon="1m"), Drain(node="a1", at="5m", uncordon="10m")])
    assert running_on(simulate(objects, "10m", health=health)) == {"db": None}
    assert running_on(simulate(objects, "20m", health=health)) == {"db": "a1"}


@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("until", ["90s", "7m"])
@pytest.mark.long
def test_simulation_with_preemption_never_overuses_a_claim(until):
    cluster, workload = competing_pods(0)
    number = np.arange(len(workload))
    workload = replace(workload, arrival_ns=number * 10**9, duration_ns=(number % 7 + 1) * 120 * 10**9)
    state = k8slab.Simulation(cluster, workload).run(until, progress=False)._world.state
    nodes = state.node_columns()
    ledger, placed = claim_ledger(nodes), nodes.bound()
    running = claiming_pods(placed.pods)
    assert len(running) > 5
    assert ledger.claim_users["default/once"] <= 1
    devices = {}
    for row, pod in running.items():
        node = NodeFacts.of(nodes, int(placed.node_rows[row]))
        assert not ledger.unbound(pod)
        assert all(node.matches(ledger.volumes[claim.volume].node_affinity) for _, claim, _ in ledger.pod_volumes(pod))
        mounted = {volume for mounts in ledger.mounts[node.name] for volume in mounts.volumes}
        assert len(mounted) <= ledger.index.attach_limits[make.DISK][node.name]
        for key, claim in ledger.pod_devices(pod):
            assert node.matches(claim.allocation.nodes)
            assert all(devices.setdefault(device, key) == key for device in claim.allocation.devices)


def cluster_autoscaler():
    kinds = [("a", SMALL), ("b", SMALL), ("a", WITH_GPU)]
    groups = [NodeGroup(name=f"{kind.name}-{zone}", instance_type=kind, zone=zone) for zone, kind in kinds]
    return ClusterAutoscaler(groups=groups, evict_bare_pods=True)


def karpenter():
    return Karpenter(node_pools=[NodePool(instance_types=[SMALL, WITH_GPU], zones=["a", "b"])])


AUTOSCALERS = pytest.mark.parametrize("autoscaler", [cluster_autoscaler, karpenter])


def new_nodes(run, initial):
    state = run._world.state
    labels = [state.node_labels(row) for row in range(initial, state.node_count)]
    return sorted((item[make.INSTANCE_TYPE], item[make.ZONE]) for item in labels)


@pytest.mark.long
@AUTOSCALERS
def test_scale_up_adds_nodes_in_the_zone_of_the_volumes_within_the_attach_limit(autoscaler):
    own_zone = "topology.disk.example.com/zone"
    objects = [node("a1", **{own_zone: "a"}), make.csi_node("a1", {make.DISK: 2})]
    for name in "xyz":
        affinity = {"required": make.node_selector(own_zone, "b")}
        objects += [*make.bound_claim(name, nodeAffinity=affinity), make.pod(name, [name], cpu="1")]
    objects += [node("g1", kind=WITH_GPU, **{own_zone: "a"}), make.csi_node("g1", {make.DISK: 0})]
    run = simulate(objects, autoscalers=[autoscaler()])
    assert all(running_on(run).values())
    assert new_nodes(run, 2) == [("small", "b")] * 2


@pytest.mark.long
@AUTOSCALERS
def test_scale_up_adds_nodes_of_a_type_that_has_devices(autoscaler):
    objects = [node("g1", kind=WITH_GPU), make.device_class(), make.resource_slice("g1", 2, on="g1")]
    objects += [
        make.claim_template("one"),
        *(make.pod(f"p{number}", templates=["one"], cpu="1") for number in range(5)),
    ]
    run = simulate(objects, "8m", autoscalers=[autoscaler()])
    assert all(running_on(run).values())
    assert [kind for kind, _ in new_nodes(run, 1)] == ["with-gpu"] * 2


@AUTOSCALERS
@pytest.mark.long
def test_no_scale_up_for_a_local_volume_on_a_full_node(autoscaler):
    objects = [node("a1"), *make.bound_claim("data", host="a1"), make.pod("big", cpu="8", on="a1")]
    run = simulate([*objects, make.pod("db", ["data"], cpu="1")], autoscalers=[autoscaler()])
    assert (running_on(run)["db"], new_nodes(run, 1)) == (None, [])


@AUTOSCALERS
@pytest.mark.parametrize(("zone", "nodes_left"), [("a", 2), (None, 1)])
@pytest.mark.long
def test_scale_down_keeps_the_nodes_that_volumes_need(autoscaler, zone, nodes_left):
    scaler = autoscaler()
    groups = [group for group in scaler.groups if group.instance_type.name == "small"]
    objects = []
    for name, pod_zone in zip("xy", (zone, zone and "b"), strict=True):
        objects += [*make.bound_claim(name, zone=pod_zone), make.pod(name, [name], cpu="1")]
    objects += [node(f"{group.zone}1", group.zone, **group.labels, **{GROUP_LABEL: group.name}) for group in groups]
    run = simulate(objects, "1h", autoscalers=[scaler])
    assert len(set(running_on(run).values()) - {None}) == int(run._world.state.node_alive.sum()) == nodes_left


@AUTOSCALERS
@pytest.mark.long
def test_scale_down_keeps_nodes_whose_claims_are_not_in_the_input(autoscaler):
    scaler = autoscaler()
    groups = [group for group in scaler.groups if group.instance_type.name == "small"]
    objects = [node(f"{group.zone}1", group.zone, **group.labels, **{GROUP_LABEL: group.name}) for group in groups]
    with pytest.warns(InputWarning, match="PersistentVolumeClaim default/x"):
        run = simulate([*objects, *(make.pod(name, [name], cpu="1") for name in "xy")], "1h", autoscalers=[scaler])
    assert sorted(running_on(run).values()) == ["a1", "b1"]


def nodes_with_volumes(seed, groups):
    """Return lightly used nodes with low attach limits, whose pods have zonal, local, shared or exclusive volumes."""
    random, objects, limit = Random(seed), [], 2 + seed % 3
    for number in range(8):
        group, name = random.choice(groups), f"n{number}"
        objects += [node(name, group.zone, **group.labels, **{GROUP_LABEL: group.name})]
        objects += [make.csi_node(name, {make.DISK: limit})]
        volumes = [f"{name}-{k}" for k in range(random.randint(0, 2))]
        for volume in volumes:
            fields = [{"zone": group.zone}] * 4 + [{}] * 4 + [{"host": name}, {"mode": "ReadWriteOncePod"}]
            objects += make.bound_claim(volume, **random.choice(fields))
        for k, used in enumerate([volumes, volumes[: random.random() < 0.2], []]):
            objects.append(make.pod(f"{name}-{k}", used, on=name, cpu=random.choice(["100m", "1"])))
    return objects


@pytest.mark.long
@pytest.mark.compiled
def test_compiled_consolidation_of_pods_with_volumes_equals_the_plugins(monkeypatch):
    outcomes, run_compiled, simulate_trial = Counter(), CompiledSimulator.run, RelationalSimulator.run

    def run_both(simulator, inputs, queue, marked, closed, *, strict, max_claims):
        expected = simulate_trial(simulator, inputs, queue, marked, closed, strict=strict, max_claims=max_claims)
        if strict and claiming_pods(simulator._state.pod_columns(inputs.rows[queue])):
            result = run_compiled(
                simulator._compiled, inputs, queue, marked, closed, strict=strict, max_claims=max_claims
            )
            outcomes["declined" if result is None else "fits" if result[0] >= 0 else "fails"] += 1
            if result is not None:
                np.testing.assert_equal(*(one[: 3 if expected[0] >= 0 else 2] for one in (result, expected)))
        return expected

    monkeypatch.setattr(CompiledSimulator, "run", lambda *_, **__: None)
    monkeypatch.setattr(RelationalSimulator, "run", run_both)
    groups = [group for group in karpenter().groups if group.instance_type.name == "small"]
    for seed in range(6):
        simulate(nodes_with_volumes(seed, groups), "10m", autoscalers=[karpenter()])
    assert min(outcomes["declined"], outcomes["fits"], outcomes["fails"]) >= 5
