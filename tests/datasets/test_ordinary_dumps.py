"""Dumps without controllers, dumps with DaemonSets or failed nodes, and manifests on a table of nodes."""

import gzip
import json
from dataclasses import replace
from io import StringIO

import pytest

import k8slab
from k8slab.errors import InputError, InputWarning
from k8slab.experiments.released_inputs import recorded_inputs
from tests.support.answers import findings
from tests.support.paths import ROOT, SHARED

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")

SPEC = {"containers": [{"name": "main", "image": "app", "resources": {"requests": {"cpu": "500m", "memory": "1Gi"}}}]}
WEB = {"app": "web", "pod-template-hash": "5d8"}
QUIET = {"workers": 1, "progress": False}


def node(name, ready="True"):
    status = {
        "allocatable": {"cpu": 8, "memory": "32Gi", "pods": 110},
        "conditions": [{"type": "Ready", "status": ready}],
    }
    return {"kind": "Node", "metadata": {"name": name, "labels": {"kubernetes.io/hostname": name}}, "status": status}


def pod(host, kind="ReplicaSet", owner="web-5d8", labels=WEB, version="apps/v1", **spec):
    owners = [{"apiVersion": version, "kind": kind, "name": owner, "controller": True}]
    metadata = {"name": f"{owner}-{host}", "uid": owner + host, "labels": labels, "ownerReferences": owners}
    return {"kind": "Pod", "metadata": metadata, "spec": {**SPEC, "nodeName": host, **spec}}


def deployment(replicas, **spec):
    template = {"metadata": {"labels": {"app": "web"}}, "spec": SPEC | spec}
    spec = {"replicas": replicas, "selector": {"matchLabels": {"app": "web"}}, "template": template}
    return {"kind": "Deployment", "metadata": {"name": "web"}, "spec": spec}


def packed(objects):
    fit = {"name": "NodeResourcesFit", "args": {"scoringStrategy": {"type": "MostAllocated"}}}
    header = {"apiVersion": "kubescheduler.config.k8s.io/v1", "kind": "KubeSchedulerConfiguration"}
    policy = k8slab.policy_from_configuration({**header, "profiles": [{"pluginConfig": [fit]}]})
    return k8slab.schedule(*k8slab.read_inputs(objects), policy, progress=False).to_frame()["node"]


def selector_keys(*objects):
    controllers = k8slab.Cluster.from_kubernetes([node("a"), node("b"), *objects]).objects.controllers
    return [[rule.key for rule in controller.selector] for controller in controllers]


@pytest.mark.long
@pytest.mark.parametrize(
    ("version", "kind", "nodes"),
    [
        ("apps/v1", "ReplicaSet", 6),
        ("apps/v1", "StatefulSet", 6),
        ("v1", "ReplicationController", 6),
        ("batch/v1", "Job", 1),
        ("apps.kruise.io/v1beta1", "StatefulSet", 1),
    ],
)
def test_pods_of_an_absent_owner_are_spread_if_its_kind_is(version, kind, nodes):
    assert packed([*map(node, "abcdef"), *(pod(host, kind, version=version) for host in "abcdef")]).nunique() == nodes


def test_derived_selector_has_only_what_later_pods_share():
    leader = pod("a", labels=WEB | {"role": "leader"})
    assert selector_keys(leader, pod("b")) == selector_keys(leader, deployment(1)) == [list(WEB)]
    own = {"app": "db", "controller-revision-hash": "1", "statefulset.kubernetes.io/pod-name": "db-a"}
    assert selector_keys(pod("a", "StatefulSet", "db", own)) == [["app"]]
    assert selector_keys(pod("a", labels={})) == []


def test_listed_owner_keeps_its_selector():
    owner = {
        "kind": "ReplicaSet",
        "metadata": {"name": "web-5d8"},
        "spec": {"selector": {"matchLabels": {"app": "web"}}},
    }
    assert selector_keys(pod("a"), owner) == [["app"]]


@pytest.mark.long
@pytest.mark.parametrize(
    "path", [ROOT / "k8slab/datasets/example_snapshot.json.gz", SHARED / "data/kubernetes/small-kubectl-all.json"]
)
def test_dump_gives_the_same_placement_without_its_controllers(path):
    if not path.exists():
        pytest.skip("needs the dump of a real API server")
    items = json.loads(gzip.decompress(path.read_bytes()) if path.suffix == ".gz" else path.read_bytes())["items"]
    running = [item for item in items if item["kind"] == "Node" or item.get("spec", {}).get("nodeName")]
    owners = [
        {**item, "spec": {"selector": item["spec"]["selector"]}}
        for item in items
        if item["kind"] in ("ReplicaSet", "StatefulSet")
    ]
    assert owners
    assert packed(running).equals(packed(running + owners))


def test_manifest_from_before_derived_selectors_still_matches():
    cluster, workload = k8slab.read_inputs([node("a"), pod("a")])
    earlier = replace(cluster, objects=replace(cluster.objects, controllers=())).content_hash()
    hashes = {"cluster": {"sha256": earlier}, "workload": {"sha256": workload.content_hash()}}
    with pytest.warns(InputWarning, match="without the default spread"):
        restored, _ = recorded_inputs({"versions": {"k8slab": "0.9.0"}, **hashes}, cluster, workload)
    assert restored.content_hash() == earlier


@pytest.mark.long
def test_saved_cluster_keeps_its_derived_selectors(tmp_path):
    cluster = k8slab.Cluster.from_kubernetes([node("a"), pod("a")])
    cluster.save(tmp_path / "nodes.csv")
    assert k8slab.Cluster.load(tmp_path / "nodes.csv").content_hash() == cluster.content_hash()


@pytest.mark.long
@pytest.mark.parametrize("daemons", ["abc", ""])
def test_answer_about_nodes_used_gives_workload_nodes_if_they_differ(daemons):
    pods = [*map(pod, "abc"), *(pod(host, "DaemonSet", "proxy", {}) for host in daemons)]
    inputs = k8slab.read_inputs([*map(node, "abc"), *pods])
    policies = ["worst-fit", "best-fit"]
    compared = k8slab.compare(*inputs, policies, metric="nodes_used", seeds=2, **QUIET)
    swept = k8slab.sweep(
        lambda policy, seed: k8slab.schedule(*inputs, policy), {"policy": policies}, 2, metric="nodes_used", **QUIET
    )
    for result in (compared, swept):
        assert result.frame["nodes_used"].min() == (3 if daemons else 1)
        assert ("workload_nodes" in [found.metric for found in findings(result)]) == bool(daemons)
        assert ("DaemonSet" in result.text) == bool(daemons)


@pytest.mark.long
@pytest.mark.parametrize(("others", "times"), [("False", 1), ("Unknown", 1), ("True", 0)])
def test_what_if_says_that_the_nodes_are_not_ready(others, times):
    what_if = k8slab.ClusterWhatIf([node("a", "False"), node("b", others), node("c", others)], progress=False)
    for answer in (what_if.drain("a"), what_if.lose_any("node")):
        assert answer.headline.count("3 of 3 nodes are already NotReady") == answer.text.count("NotReady") == times
    assert what_if.removable_nodes().text.count("already NotReady") == times


NODES = """node,cpu,memory,zone,taints,state,gpu
a,1500m,16Gi,east,,ready,2
b,1,16Gi,west,,ready,0
c,8,16Gi,east,db=yes:NoSchedule,ready,0
d,8,16Gi,east,,cordoned,0
e,8,16Gi,east,,not_ready,0
"""


@pytest.mark.long
def test_manifests_run_on_a_table_of_nodes(tmp_path):
    path = tmp_path / "nodes.csv"
    path.write_text(NODES)
    table = k8slab.Cluster.load(path)
    web = deployment(4, nodeSelector={"topology.kubernetes.io/zone": "east"})
    run = k8slab.Simulation.from_kubernetes([path, web]).run("2m", progress=False)
    assert run.frames.pods["node"].dropna().tolist() == ["a"] * 3
    what_if = k8slab.ClusterWhatIf([table, deployment(4)], progress=False)
    assert what_if.cluster.allocatable.tolist() == table.allocatable.tolist()
    assert what_if.cluster.states.tolist() == table.states.tolist()
    assert what_if.more_replicas("web").count == 1
    assert len(what_if.drain("a").pending) == 2
    assert len(k8slab.ClusterWhatIf(StringIO(NODES), progress=False).apply(web).pending) == 1


def test_cluster_with_pods_is_no_table_of_nodes():
    with pytest.raises(InputError, match="it has pods"):
        k8slab.ClusterWhatIf([k8slab.Cluster.from_kubernetes([node("a"), pod("a")]), deployment(1)])


@pytest.mark.parametrize("pods", [deployment(1, schedulerName="volcano"), pod("a", schedulerName="volcano")])
def test_error_about_other_schedulers_shows_the_argument(pods):
    with pytest.raises(InputError, match=r"schedulers=\['volcano'\]"):
        k8slab.read_inputs([node("a"), pods])
    assert len(k8slab.read_inputs([node("a"), pods], schedulers=["volcano"])[1]) == 1
    with pytest.raises(InputError, match="Give pods or controllers"):
        k8slab.read_inputs([node("a"), pod("a", "DaemonSet")])
