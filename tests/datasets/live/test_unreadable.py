"""An object that the readers reject hides neither its own requests nor any other object."""

import pytest

import k8slab
from k8slab.application.cluster_scheduler.placing import CachePlacer
from tests.support.kubernetes.kubernetes_api import cache_of, node_manifest, pod_manifest, stored

POLICY = k8slab.policy("kube-default")
COUNT, MILLI, INDEX = (f"alibabacloud.com/gpu-{name}" for name in ("count", "milli", "index"))
REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
ZONE = "topology.kubernetes.io/zone"


def annotated(pod, annotations):
    return pod | {"metadata": {**pod["metadata"], "annotations": annotations}}


def nodes_for(cache, *pods):
    """Add pods, place them, and return their nodes."""
    objects = [stored(pod) for pod in pods]
    for item in objects:
        cache.save(item)
    cache.sync()
    entries = [cache.pending(item.key) for item in objects]
    CachePlacer(POLICY, cache, 0).place(entries)
    return [entry.node for entry in entries]


@pytest.mark.parametrize("resources", [{}, {COUNT: "2"}])
@pytest.mark.parametrize(
    "annotations",
    [
        {MILLI: "0.5"},
        {MILLI: "1" * 5000},
        {COUNT: "2", MILLI: "500"},
        {"ALIYUN_COM_GPU_MEM_IDX": "-1"},
        {COUNT: "2", MILLI: "1000", INDEX: "first"},
        {MILLI: "500", INDEX: "7"},
    ],
)
def test_running_pod_with_an_invalid_annotation_is_charged(annotations, resources):
    running = annotated(pod_manifest("theirs", "3", nodeName="a"), annotations)
    cache, _ = cache_of(node_manifest("a", **resources), running)
    is_gpu_share_unknown = bool(resources) and MILLI in annotations and INDEX not in annotations
    assert nodes_for(cache, pod_manifest("large", "3"), pod_manifest("small")) == [
        "",
        "" if is_gpu_share_unknown else "a",
    ]


def test_valid_gpu_share_is_charged_beside_an_invalid_index():
    running = annotated(pod_manifest("theirs", nodeName="a"), {COUNT: "2", MILLI: "1000", INDEX: "first"})
    cache, _ = cache_of(node_manifest("a", **{COUNT: "2"}), running)
    assert nodes_for(cache, annotated(pod_manifest("mine"), {MILLI: "100"})) == [""]


def test_unreadable_pod_keeps_its_anti_affinity_and_its_nomination():
    term = {"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"app": "web"}}}
    running = pod_manifest("theirs", nodeName="a", affinity={"podAntiAffinity": {REQUIRED: [term]}})
    nominated = pod_manifest("next", "4", schedulerName="other") | {"status": {"nominatedNodeName": "b"}}
    cache, _ = cache_of(*map(node_manifest, "ab"), *(annotated(pod, {MILLI: "x"}) for pod in (running, nominated)))
    assert nodes_for(cache, pod_manifest("web", labels={"app": "web"}), pod_manifest("db")) == ["", "a"]


@pytest.mark.parametrize("memory", ["10E", "8Ei"])
def test_node_is_closed_while_the_requests_of_a_pod_are_unknown(memory, caplog):
    huge = pod_manifest("huge", nodeName="a")
    huge["spec"]["containers"][0]["resources"]["requests"]["memory"] = memory
    cache, (_, huge) = cache_of(node_manifest("a"), huge)
    assert "Node a takes no further pods" in caplog.text
    # Neither an update of the node nor a rebuild for a new resource opens it.
    for node in node_manifest("a", "8"), node_manifest("a", **{"example.com/new": "1"}):
        cache.save(stored(node))
        assert nodes_for(cache, pod_manifest("mine")) == [""]
    (found,) = CachePlacer(POLICY, cache, 0).diagnose([cache.pending(stored(pod_manifest("mine")).key)])
    assert "1 node with an object that cannot be read: a (Pod default/huge)." in found.message
    cache.delete(huge.key)
    assert nodes_for(cache, pod_manifest("mine")) == ["a"]


@pytest.mark.parametrize("is_update", [False, True])
@pytest.mark.parametrize(
    ("node", "expected"),
    [
        (node_manifest("a", labels={ZONE: "z"}, **{"ephemeral-storage": "10E"}), "a"),
        (node_manifest("a", labels={ZONE: "z"}) | {"spec": {"taints": [{"key": "k", "effect": "Unknown"}]}}, "b"),
    ],
)
def test_unreadable_node_keeps_its_pods_in_their_zone(node, expected, is_update):
    running = pod_manifest("web", labels={"app": "web"}, nodeName="a")
    earlier = [node_manifest("a", labels={ZONE: "z"})] if is_update else []
    cache, _ = cache_of(*earlier, node_manifest("b", "1", {ZONE: "z"}), running)
    cache.save(stored(node))
    term = {"topologyKey": ZONE, "labelSelector": {"matchLabels": {"app": "web"}}}
    apart = pod_manifest("apart", affinity={"podAntiAffinity": {REQUIRED: [term]}})
    assert nodes_for(cache, apart, pod_manifest("plain")) == ["", expected]


def storage(name, claim_size="1Gi", volume_size="1Gi"):
    """Return a bound claim, its volume and a pod that uses it."""
    spec = {"volumeName": name, "resources": {"requests": {"storage": claim_size}}}
    metadata = {"name": name, "namespace": "default"}
    claim = {"kind": "PersistentVolumeClaim", "metadata": metadata, "spec": spec, "status": {"phase": "Bound"}}
    volume = {"kind": "PersistentVolume", "metadata": {"name": name}, "spec": {"capacity": {"storage": volume_size}}}
    return claim, volume, pod_manifest(name, volumes=[{"name": "data", "persistentVolumeClaim": {"claimName": name}}])


def test_unreadable_claim_or_volume_stops_only_its_own_pod():
    bodies = [*storage("x", claim_size="10E"), *storage("y", volume_size="10E"), *storage("z")]
    cache, objects = cache_of(node_manifest("a"), *bodies)
    placer = CachePlacer(POLICY, cache, 0)
    pods = [cache.pending(item.key) for item in objects if item.key.kind == "Pod"]
    x, y, z = placer.obstacles(pods)
    assert ("PersistentVolumeClaim default/x" in x, "PersistentVolume y" in y, z) == (True, True, "")
    cache.save(stored(storage("x")[0]))
    assert placer.obstacles(pods[:1]) == [""]
    placer.place([pods[0], pods[2]])
    assert [pod.node for pod in pods] == ["a", "", "a"]


@pytest.mark.parametrize("kind", ["ReplicaSet", "StatefulSet", "PodDisruptionBudget"])
def test_unreadable_selector_hides_no_other_object(kind):
    def selecting(name, operator):
        selector = {"matchExpressions": [{"key": "app", "operator": operator}]}
        return {"kind": kind, "metadata": {"name": name, "namespace": "default"}, "spec": {"selector": selector}}

    cache, (invalid, _) = cache_of(selecting("invalid", "Resembles"), selecting("valid", "Exists"))
    cache.sync_other_objects()
    assert len(cache.budgets() + cache.state.objects.controllers) == 1
    assert list(cache.unreadable) == [invalid.key]
