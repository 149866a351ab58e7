"""The incrementally updated cache agrees with reading all of its objects as a dump."""

import warnings

import numpy as np
import pytest

import k8slab
from k8slab.application.cluster_scheduler.placing import CachePlacer
from k8slab.datasets.live import cache as cache_module
from tests.support.kubernetes.kubernetes_api import SCHEDULER, cache_of, node_manifest, pod_manifest, stored

ZONE = "topology.kubernetes.io/zone"


def random_node(rng):
    extra = {f"example.com/r{rng.integers(3)}": "2"} if rng.random() < 0.1 else {}
    node = node_manifest(f"n{rng.integers(6)}", str(rng.integers(2, 9)), {ZONE: f"z{rng.integers(2)}"}, **extra)
    node["spec"] = [{}, {}, {"unschedulable": True}, {"taints": [{"key": "k", "effect": "NoSchedule"}]}][
        rng.integers(4)
    ]
    node["status"]["images"] = [{"names": ["pause:latest"], "sizeBytes": 2**30}][: rng.integers(2)]
    return node


def random_pod(rng, name, **spec):
    app = {"app": f"a{rng.integers(2)}"}
    if rng.random() < 0.2:
        term = {"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": app}}
        spec["affinity"] = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
    return pod_manifest(name, f"{rng.integers(1, 4) * 500}m", app, **spec)


def random_object(rng):
    draw = rng.random()
    if draw < 0.3:
        return random_node(rng)
    if draw < 0.4:
        selector = {"selector": {"app": f"a{rng.integers(2)}"}}
        return {
            "apiVersion": "v1",
            "kind": "Service",
            "metadata": {"name": "s", "namespace": "default"},
            "spec": selector,
        }
    pod = random_pod(rng, f"p{rng.integers(15)}", nodeName=f"n{rng.integers(6)}")
    return pod | {"status": {"phase": "Succeeded" if rng.random() < 0.1 else "Running"}}


def best_nodes(objects, pod):
    with warnings.catch_warnings(action="ignore"):
        cluster, workload = k8slab.read_inputs([item.body for item in (*objects, pod)], schedulers=[SCHEDULER])
    state = cluster.new_state(workload.schema)
    result = k8slab.policy("kube-default").evaluate(state.node_columns(), state.pod_columns(workload.add_to(state)), 0)
    best = result.feasible & (result.total == result.total[result.feasible].max(initial=0))
    return {cluster.names[row] for row in np.flatnonzero(best)} or {""}


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("seed", range(3))
def test_placement_on_the_cache_matches_a_fresh_dump(seed, monkeypatch):
    monkeypatch.setattr(cache_module, "_MIN_CHANGES", 30)
    monkeypatch.setattr(cache_module, "_MIN_REMOVED_NODES", 0)
    rng = np.random.default_rng(seed)
    cache, (permanent,) = cache_of(node_manifest("permanent", "1"))
    objects, placer = {}, CachePlacer(k8slab.policy("kube-default"), cache, seed)
    for _ in range(60):
        for item in (stored(random_object(rng)) for _ in range(rng.integers(4))):
            if rng.random() < 0.25:
                objects.pop(item.key, None)
                cache.delete(item.key)
            else:
                objects[item.key] = item
                cache.save(item)
        pod = stored(random_pod(rng, "probe"))
        cache.save(pod)
        cache.sync()
        cache.state.check()
        entry = cache.pending(pod.key)
        placer.place([entry])
        assert entry.node in best_nodes([permanent, *objects.values()], pod)
        cache.delete(pod.key)
    assert cache.state.journal.dropped or cache.state.pod_count < 60


@pytest.mark.parametrize(
    ("dry_run", "next_node", "requested"),
    [(False, "a", [1000, 0]), (False, "b", [0, 1000]), (False, "", [0, 0]), (True, "", [1000, 0])],
)
def test_assumption_lasts_until_the_next_version(dry_run, next_node, requested):
    cache, (*_, pod) = cache_of(node_manifest("a"), node_manifest("b"), pod_manifest("p"), dry_run=dry_run)
    cache.assume([pod.key], np.array([0]), None)
    cache.replace("Pod", [pod])
    assert cache.sync() == ([], False)
    cache.save(stored(pod_manifest("p", nodeName=next_node)))
    cache.sync()
    assert cache.state.requested[0].tolist() == requested
    assert (cache.pending(pod.key) is None) == any(requested)


def test_list_removes_the_objects_that_it_lacks():
    cache, _ = cache_of(node_manifest("a"), pod_manifest("p", nodeName="a"))
    cache.replace("Pod", [])
    assert cache.sync()[1]
    assert not cache.state.requested.any()


def test_status_updates_do_not_touch_the_state():
    cache, _ = cache_of(node_manifest("a"), pod_manifest("p", nodeName="a"))
    cache.save(stored(pod_manifest("p", nodeName="a") | {"status": {"phase": "Running"}}))
    assert cache.sync() == ([], False)


def test_nomination_by_another_scheduler_reserves_capacity():
    nominated = pod_manifest("theirs", "4", schedulerName="other") | {"status": {"nominatedNodeName": "a"}}
    cache, (*_, ours) = cache_of(node_manifest("a"), node_manifest("b", "1"), nominated, pod_manifest("ours"))
    CachePlacer(k8slab.policy("kube-default"), cache, 0).place([cache.pending(ours.key)])
    assert cache.pod(ours.key).node == "b"


def test_unreadable_pod_does_not_affect_the_others(caplog):
    cache, (_, huge, fine) = cache_of(node_manifest("a"), pod_manifest("huge", "1e17"), pod_manifest("fine"))
    assert "expected less than 2^63" in cache.pending(huge.key).problem
    assert "default/huge" in caplog.text
    assert cache.pending(fine.key).row == 0


def test_forgotten_pod_keeps_its_ephemeral_volume():
    metadata = {"name": "p-tmp", "namespace": "default", "ownerReferences": [{"kind": "Pod", "name": "p"}]}
    claim = {"kind": "PersistentVolumeClaim", "metadata": metadata, "spec": {"volumeName": "disk"}}
    volume = {"kind": "PersistentVolume", "metadata": {"name": "disk"}}
    pod = pod_manifest("p", volumes=[{"name": "tmp", "ephemeral": {}}])
    cache, (*_, pod) = cache_of(node_manifest("a"), claim | {"status": {"phase": "Bound"}}, volume, pod)
    placer = CachePlacer(k8slab.policy("kube-default"), cache, 0)
    for _ in range(2):
        entry = cache.pending(pod.key)
        assert placer.obstacles([entry]) == [""]
        placer.place([entry])
        assert entry.node == "a"
        cache.forget(pod.key)
        cache.sync()


def test_held_pod_keeps_its_node_through_changes_and_is_read_again_once_bound():
    cache, (_, pod) = cache_of(node_manifest("a"), pod_manifest("p"))
    cache.assume([pod.key], np.array([0]), None)
    cache.pod(pod.key).is_held = True
    cache.save(stored(pod_manifest("p", labels={"new": "label"})))
    assert cache.sync() == ([], False)
    cache.save(stored(pod_manifest("p", labels={"new": "label"}, nodeName="a")))
    cache.sync()
    assert cache.state.pod_columns(np.array([cache.pod(pod.key).row])).labels["new"][0] == "label"
    assert cache.state.requested[0].tolist() == [1000]


@pytest.mark.parametrize("metadata", [{"uid": "another"}, {"deletionTimestamp": "2026-01-01T00:00:00Z"}])
def test_held_pod_loses_its_node_when_it_is_replaced_or_deleted(metadata):
    cache, (_, pod) = cache_of(node_manifest("a"), pod_manifest("p"))
    cache.assume([pod.key], np.array([0]), None)
    cache.pod(pod.key).is_held = True
    cache.save(stored(pod.body | {"metadata": pod.body["metadata"] | metadata}))
    cache.sync()
    assert not cache.state.requested.any()


CORDONED = node_manifest("a") | {"spec": {"unschedulable": True}}
TAINTED = node_manifest("a") | {"spec": {"taints": [{"key": "k", "effect": "NoSchedule"}]}}


@pytest.mark.parametrize(
    ("when_chosen", "later", "expected"),
    [
        (node_manifest("a"), CORDONED, False),
        (node_manifest("a"), TAINTED, False),
        (node_manifest("a"), node_manifest("a", "1"), False),
        (node_manifest("a"), node_manifest("a", memory="0"), True),  # The pod requests no memory.
        (CORDONED, CORDONED, True),
        (CORDONED, node_manifest("a"), True),
        (TAINTED, TAINTED, True),
        (node_manifest("a", "1"), node_manifest("a", "1"), True),  # A policy can ignore a resource.
    ],
)
def test_assumed_pod_still_fits_unless_its_node_has_become_worse(when_chosen, later, expected):
    running = pod_manifest("running", nodeName="a")
    running["spec"]["containers"][0]["resources"]["requests"]["memory"] = "1Gi"
    cache, (*_, pod) = cache_of(when_chosen, running, pod_manifest("p"))
    cache.assume([pod.key], np.array([0]), None)
    cache.save(stored(later))
    cache.sync()
    assert cache.still_fits(pod.key) == expected
