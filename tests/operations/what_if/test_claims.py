"""Volumes and devices in what-if answers: attachments, and claims that cannot be evaluated."""

import pytest

import k8slab
from k8slab.datasets.kubernetes.pruning import redact
from k8slab.errors import InputWarning
from tests.support.claims import builders as make
from tests.support.claims.random_devices import partition, partitioned_pool
from tests.support.kubernetes.cluster_objects import manifest, node, running

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")

NODES = [node("a"), node("b")]
WITH_DATA = make.pod_spec(["data"], cpu="1")
ON_C = make.node_selector("kubernetes.io/hostname", "c")["nodeSelectorTerms"][0]
NO_ATTACHMENT = make.api_object("storage.k8s.io/v1", "CSIDriver", make.DISK, spec={"attachRequired": False})


def with_volume(*objects, mode="ReadWriteOnce", nodes=NODES, **spec):
    web = running("Deployment", "web", ["a"], WITH_DATA, **spec)
    return k8slab.ClusterWhatIf([*nodes, *web, make.storage_class(), *make.bound_claim("data", mode=mode), *objects])


@pytest.mark.long
def test_surge_pod_waits_for_a_volume_that_is_attached_to_another_node():
    answer = with_volume().restart("web")
    assert answer.stuck[["running_old", "remedy"]].to_numpy().tolist() == [[1, "maxUnavailable: 1"]]
    assert "Multi-Attach error: the ReadWriteOnce volume of claim default/data is attached to node a" in answer.text
    assert (answer.ok, len(answer.pending)) == (False, 1)


@pytest.mark.long
@pytest.mark.parametrize(
    ("objects", "options"),
    [
        ([], {"strategy": {"type": "Recreate"}}),
        ([], {"strategy": {"rollingUpdate": {"maxUnavailable": 1}}}),
        ([], {"mode": "ReadWriteMany"}),
        ([], {"nodes": NODES[:1]}),
        ([redact(NO_ATTACHMENT)], {}),
    ],
)
@pytest.mark.usefixtures("three_orders")
def test_rollout_finishes_if_the_volume_is_released_or_shared(objects, options):
    assert with_volume(*objects, **options).restart("web").ok


@pytest.mark.long
def test_volume_follows_a_drained_pod_but_serves_replicas_on_one_node_only():
    cluster = with_volume()
    assert cluster.drain("a").moved["to_node"].tolist() == ["b"]
    scaled = cluster.apply(manifest("Deployment", "web", WITH_DATA, replicas=2))
    assert scaled.pending["reason"].str.startswith("Multi-Attach").tolist() == [True]
    more = cluster.more_replicas("web")
    assert (more.count, "Multi-Attach" in more.text) == (0, True)


@pytest.mark.long
def test_moving_a_pod_whose_volume_is_not_in_the_dump_is_not_ok():
    affinity = {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 100, "preference": ON_C}]}
    web = manifest("Deployment", "web", {**WITH_DATA, "affinity": {"nodeAffinity": affinity}})
    cluster = k8slab.ClusterWhatIf([*NODES, node("c", "c"), web])
    for answer in cluster.drain("c"), cluster.lose_zone("c"), cluster.restart("web"):
        assert (answer.ok, [notice.code for notice in answer.unevaluated]) == (False, ["volumes"])
        assert "PersistentVolumeClaim default/data" in answer.text
    assert cluster.drain("a").ok


@pytest.mark.long
@pytest.mark.parametrize(("last_parent", "ok"), [("gpu-0", True), ("gpu-1", False)])
def test_constraint_that_a_partition_can_fail_is_reported(last_parent, ok):
    parents = ["gpu-0", "gpu-0", last_parent]
    devices = [partition(f"part-{k}", "10Gi", gpu, parent=gpu) for k, gpu in enumerate(parents)]
    cluster = [*NODES, make.device_class(), *partitioned_pool("a", devices, ("gpu-0", "gpu-1"))]
    claim = make.resource_claim("c", make.request(2), constraints=[{"matchAttribute": f"{make.GPU}/parent"}])
    change = [claim, make.pod("p", claims=["c"])]
    answer = k8slab.ClusterWhatIf(cluster).apply(change)
    assert (answer.ok, answer.summary["scheduled"]) == (ok, 1)
    if not ok:
        with pytest.warns(InputWarning, match="can miss an allocation .* 1 pod .*gpu.example.com/parent"):
            k8slab.read_inputs([*cluster, *change])


@pytest.mark.mostly_long
@pytest.mark.parametrize(("effect", "ok"), [("NoSchedule", True), ("NoExecute", False)])
def test_device_taint_that_evicts_a_pod_is_not_ok(effect, ok):
    held = [make.allocated_claim("c", "a", ["gpu-0"], "a", "p"), make.pod("p", claims=["c"], on="a")]
    cluster = k8slab.ClusterWhatIf([*NODES, make.device_class(), make.resource_slice("a", 1, on="a"), *held])
    spec = {"taint": {"key": "hot", "effect": effect}, "deviceSelector": {"pool": "a"}}
    assert cluster.apply(make.api_object("resource.k8s.io/v1beta2", "DeviceTaintRule", "rule", spec=spec)).ok == ok
