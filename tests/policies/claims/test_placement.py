"""What one pod takes is unavailable to the next, on every path and under every policy."""

import json
import pickle
from dataclasses import replace

import numpy as np
import pytest

import k8slab
from k8slab.errors import InputError, InputWarning
from k8slab.policies import policy, policy_names
from k8slab.policies.claims import cel
from k8slab.policies.routing import RoutedPolicy
from tests.support.claims import builders as make
from tests.support.claims.random_claims import competing_pods

pytestmark = pytest.mark.filterwarnings("ignore:The input has no CSINodes")

NODES = [make.node("a1", "a"), make.node("b1", "b"), make.node("b2", "b")]
GPUS = [make.device_class(), make.resource_slice("a1", 1, on="a1"), make.resource_slice("b1", 2, on="b1")]


def place(*objects, **options):
    return k8slab.schedule(*k8slab.read_inputs([*NODES, *objects]), progress=False, **options)


def nodes_of(placement):
    return [placement.cluster.names[row] if row >= 0 else None for row in placement.node_rows]


def on_host(name):
    return {"nodeSelector": {make.HOSTNAME: name}}


@pytest.mark.parametrize("name", policy_names())
def test_every_policy_respects_volumes_and_devices(name):
    pods = [make.pod("disk", ["data"], cpu="1"), make.pod("gpus", claims=["two"], cpu="1")]
    objects = [*make.bound_claim("data", host="b2"), *GPUS, make.resource_claim("two", make.request(2))]
    assert nodes_of(place(*objects, *pods, policy=name)) == ["b2", "b1"]


def test_local_volume_serves_one_claim():
    volumes = [
        make.local_class(),
        make.volume("big", "local", "50Gi", host="b2"),
        make.volume("small", "local", host="b2"),
    ]
    claims = [make.volume_claim(name, "local", size) for name, size in (("x", "5Gi"), ("y", "20Gi"), ("z", "5Gi"))]
    placement = place(*volumes, *claims, *(make.pod(name, [name]) for name in "xyz"))
    assert nodes_of(placement) == ["b2", "b2", None]
    assert "3 node(s) didn't find available persistent volumes to bind" in placement.explain("default/z").message


def test_volume_that_a_claim_names_is_not_available_to_another():
    objects = [make.local_class(), make.volume("pv", "local"), make.volume_claim("x", "local", volumeName="pv")]
    placement = place(*objects, make.volume_claim("y", "local"), make.pod("y", ["y"]), make.pod("x", ["x"]))
    assert (placement.node_rows >= 0).tolist() == [False, True]


def test_provisioned_volume_stays_in_the_zone_of_its_first_pod():
    pods = [make.pod("first", ["data"], **on_host("b1")), *(make.pod(n, ["data"], **on_host(n)) for n in ("a1", "b2"))]
    assert nodes_of(place(make.storage_class(), make.volume_claim("data"), *pods)) == ["b1", None, "b2"]


def test_provisioned_volumes_use_up_storage_capacity():
    storage = [
        make.storage_class(),
        make.capacity_driver(),
        make.capacity("c", "disk", {make.ZONE: "a"}, capacity="25Gi"),
    ]
    pods = [make.pod(f"p{number}", [make.ephemeral()]) for number in range(3)]
    assert nodes_of(place(*storage, *pods)) == ["a1", "a1", None]
    assert nodes_of(place(*storage, *pods, departures=[2, -1, -1])) == ["a1", "a1", "a1"]


def test_attach_slots_fill_up_and_a_shared_volume_takes_one():
    limits = [make.csi_node(name, {make.DISK: limit}) for name, limit in (("a1", 1), ("b1", 0), ("b2", 0))]
    pods = [make.pod("first", ["x"]), make.pod("other", ["y"]), make.pod("sharing", ["x"])]
    assert nodes_of(place(*limits, *make.bound_claim("x"), *make.bound_claim("y"), *pods)) == ["a1", None, "a1"]


def test_devices_are_taken_and_freed():
    pods = [make.pod(f"p{number}", templates=["one"]) for number in range(5)]
    placement = place(*GPUS, make.claim_template("one"), *pods, departures=[4, -1, -1, -1, -1])
    first, *others = nodes_of(placement)
    assert (sorted([first, *others[:2]]), others[2:]) == (["a1", "b1", "b1"], [None, first])
    assert "3 cannot allocate all claims" in placement.unschedulable()["message"][0]
    assert placement.explain("default/p4").chosen == first


def test_pods_that_share_a_claim_follow_its_allocation():
    pods = [make.pod("first", claims=["one"], **on_host("b1")), make.pod("second", claims=["one"])]
    placement = place(*GPUS, make.resource_claim("one"), *pods)
    assert nodes_of(placement) == ["b1", "b1"]
    assert "2 resourceclaim not available on the node" in placement.explain("default/second").message


@pytest.mark.long
def test_search_over_many_equal_devices_ends():
    devices = [make.device(f"vf-{number}", numa=number % 8) for number in range(128)]
    same_numa = [{"matchAttribute": f"{make.GPU}/numa"}]
    claims = [make.resource_claim(f"c{n}", make.request(8), make.request(n), constraints=same_numa) for n in (9, 8)]
    pods = [make.pod(f"p{n}", claims=[f"c{n}"]) for n in (9, 8)]
    assert nodes_of(place(make.device_class(), make.resource_slice("s", devices, on="b2"), *claims, *pods)) == [
        None,
        "b2",
    ]


@pytest.mark.parametrize("path", ["stepwise", "scan"])
def test_preemption_frees_an_exclusive_claim_and_an_attach_slot(path):
    objects = [
        *make.bound_claim("once", mode="ReadWriteOncePod"),
        *make.bound_claim("x"),
        *make.bound_claim("y", zone="a"),
    ]
    running = [make.pod("holder", ["once"], on="b2"), make.pod("mounter", ["x"], on="a1"), make.pod("other", on="a1")]
    pending = [make.pod("p", ["once"], priority=9), make.pod("q", ["y"], priority=9)]
    placement = place(*objects, make.csi_node("a1", {make.DISK: 1}), *running, *pending, path=path)
    assert nodes_of(placement) == ["b2", "a1"]
    assert placement.preempted()["pod"].tolist() == ["default/holder", "default/mounter"]


def test_preemption_does_not_free_devices():
    held = [make.allocated_claim("held", "a1", ["gpu-0"], "a1", "holder"), make.pod("holder", claims=["held"], on="a1")]
    placement = place(*GPUS[:2], *held, make.resource_claim("one"), make.pod("p", claims=["one"], priority=9))
    assert (nodes_of(placement), placement.evictions) == ([None], ())


def test_smallest_change_names_the_filter_that_rejects_the_claims():
    pods = [make.pod(f"p{number}", templates=["one"]) for number in range(2)]
    why = place(*GPUS[:2], make.claim_template("one"), *pods).explain("default/p1")
    assert "its claims passed the filter DynamicResources" in why.smallest_change().text


def routed():
    profiles = {"default-scheduler": "kube-default", "other": "most-allocated"}
    return RoutedPolicy.of(replace(policy(name), scheduler_name=key) for key, name in profiles.items())


@pytest.mark.long
@pytest.mark.compiled
@pytest.mark.parametrize("variant", ["preempting", "grouped", "departing", "sampled", "routed"])
@pytest.mark.parametrize("seed", range(2))
def test_compiled_paths_equal_the_stepwise_path(seed, variant):
    cluster, workload = competing_pods(seed)
    default, number = policy("kube-default"), np.arange(len(workload))
    options = {
        "preempting": {"policy": default},
        "grouped": {"policy": default},
        "departing": {"policy": "best-fit", "departures": np.where(number < 55, number + 14, -1)},
        "sampled": {"policy": default.sampled(30, at_least=2)},
        "routed": {"policy": routed()},
    }[variant]
    paths = ("groups" if variant == "grouped" else "scan", "stepwise")
    scan, stepwise = (k8slab.schedule(cluster, workload, path=p, progress=False, **options) for p in paths)
    assert 0 < scan.placed < len(workload)
    assert (scan.node_rows.tolist(), scan.evictions) == (stepwise.node_rows.tolist(), stepwise.evictions)
    scan.explain(len(workload) - 1)  # asserts that the replay makes the same decision


@pytest.mark.long
def test_pods_without_claims_keep_the_score_index():
    cluster = k8slab.Cluster.from_kubernetes([*NODES, *make.bound_claim("data"), make.pod("db", ["data"], on="a1")])
    workload = k8slab.Workload.synthetic(20, seed=1)
    assert k8slab.schedule(cluster, workload, "best-fit", path="groups", progress=False).placed
    assert k8slab.schedule(cluster.without_pods(), workload, "best-fit", path="tree", progress=False).placed


# -- inputs ----------------------------------------------------------------------


def stateful_set(replicas, class_name="disk"):
    template = {"metadata": {"name": "data"}, "spec": make.claim_spec(class_name)}
    spec = {"replicas": replicas, "template": {"spec": make.pod_spec()}, "volumeClaimTemplates": [template]}
    return make.api_object("apps/v1", "StatefulSet", "db", spec=spec)


def test_stateful_set_reuses_its_claims_and_creates_missing_ones():
    placement = place(make.storage_class(zones=["a"]), *make.bound_claim("data-db-1", host="b2"), stateful_set(3))
    assert nodes_of(placement) == ["a1", "b2", "a1"]
    assert len(placement.workload.specs.values) == 1


def test_new_claim_gets_the_default_class_and_may_bind_immediately():
    default = make.storage_class(mode="Immediate", zones=["a"])
    default["metadata"]["annotations"] = {"storageclass.kubernetes.io/is-default-class": "true"}
    assert nodes_of(place(default, stateful_set(2, None))) == ["a1", "a1"]
    with pytest.warns(InputWarning, match="StorageClass absent"):
        assert nodes_of(place(default, stateful_set(1, "absent"))) == [None]


def test_workload_brings_its_own_claims_to_a_cluster():
    claim = make.volume_claim("data")
    del claim["status"]
    manifests = [claim, make.claim_template("two", make.request(2)), make.pod("p", ["data"], templates=["two"])]
    with pytest.warns(InputWarning, match="lacks objects"):
        workload = k8slab.Workload.from_kubernetes(manifests)
    cluster = k8slab.Cluster.from_kubernetes([*NODES, *GPUS, make.storage_class(zones=["b"])])
    assert nodes_of(k8slab.schedule(cluster, workload, progress=False)) == ["b1"]


def test_absent_claim_is_ignored_only_for_a_manifest_on_a_cluster_without_storage_objects():
    manifest = make.pod("p", ["data"])
    for objects, placed in (
        ([manifest], 1),
        ([manifest | {"status": {"phase": "Pending"}}], 0),
        ([manifest, make.storage_class()], 0),
    ):
        with pytest.warns(InputWarning, match="PersistentVolumeClaim default/data"):
            assert place(*objects).placed == placed


@pytest.mark.long
def test_saved_and_pickled_inputs_keep_their_claims(tmp_path):
    cluster, workload = competing_pods(0)
    expected = k8slab.schedule(cluster, workload, progress=False)
    cluster.save(tmp_path / "nodes.csv")
    workload.save(tmp_path / "pods.csv")
    loaded = k8slab.Cluster.load(tmp_path / "nodes.csv"), k8slab.Workload.load(tmp_path / "pods.csv")
    for inputs in loaded, pickle.loads(pickle.dumps((cluster, workload))):
        assert [item.content_hash() for item in inputs] == [cluster.content_hash(), workload.content_hash()]
        assert nodes_of(k8slab.schedule(*inputs, progress=False)) == nodes_of(expected)
    objects = tmp_path / "nodes.csv.objects.json"
    objects.write_text(json.dumps(json.loads(objects.read_text()) | {"claims_version": 2}))
    with pytest.raises(InputError, match="have format 2"):
        k8slab.Cluster.load(tmp_path / "nodes.csv")


def test_invalid_object_is_named_with_its_field():
    with pytest.raises(InputError, match=r"PersistentVolume pv: spec\.capacity\.storage"):
        place(make.volume("pv", size="10 gigs"), make.pod("p"))


def test_failing_selector_warns_and_selects_nothing():
    claim = make.resource_claim("one", make.request(1, f'device.attributes["{make.GPU}"].absent == 1'))
    with pytest.warns(InputWarning, match="fails for devices of gpu.example.com.*absent"):
        assert place(*GPUS, claim, make.pod("p", claims=["one"])).placed == 0


def test_missing_cel_library_gives_an_installation_command(monkeypatch):
    monkeypatch.setattr("k8slab.extras.find_spec", lambda name: None)
    cel._library.cache_clear()
    claim = make.resource_claim("one", make.request(1, 'device.driver != "not evaluated before"'))
    with pytest.raises(InputError, match=r"needs the extra 'dra'.*cel-python"):
        place(*GPUS, claim, make.pod("p", claims=["one"]))
