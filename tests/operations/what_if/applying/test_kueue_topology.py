"""What-if with topology-aware scheduling, and with the other kinds that Kueue admits."""

import gzip
import json
from collections import Counter

import pytest

from k8slab import ClusterWhatIf
from k8slab.errors import InputError
from tests.support.kubernetes.cluster_objects import live_pod, node
from tests.support.kueue.manifests import configuration, group, kueue_object, team, topology_queue
from tests.support.paths import ROOT

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")

with gzip.open(ROOT / "tests/recorded/kueue-tas/cases.jsonl.gz", "rt", encoding="utf-8") as lines:
    CASES = {case["name"]: case for case in map(json.loads, lines)}
HOST = "kubernetes.io/hostname"
QUEUED = {"kueue.x-k8s.io/queue-name": "a"}
IN_RACK = {"required-topology": "rack"}


@pytest.fixture(autouse=True)
def one_order(monkeypatch):
    """Kueue has chosen the nodes, so further orders of placement only take time."""
    monkeypatch.setattr("k8slab.operations.what_if.baseline._MAX_ORDERS", 1)


def racks(*levels, **spec):
    """Return the racks a and b, each of two nodes with 4 cores, and the queue."""
    nodes = [node(name, labels={"rack": name[0], "pool": "main"}) for name in ("a0", "a1", "b0", "b1")]
    return [*nodes, *topology_queue(*(levels or ("rack", HOST)), **spec)]


def template(cpu=4, request=None, **spec):
    annotations = {f"kueue.x-k8s.io/podset-{key}": value for key, value in (request or {}).items()}
    containers = [{"name": "main", "image": "app", "resources": {"requests": {"cpu": str(cpu)}}}]
    return {"metadata": {"annotations": annotations}, "spec": {"containers": containers, **spec}}


def queued(api_version, kind, name="new", **spec):
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": name, "labels": QUEUED}, "spec": spec}


def job(pods, cpu=4, request=IN_RACK, name="new", **spec):
    pod = template(cpu, request, restartPolicy="Never", **spec)
    return queued("batch/v1", "Job", name, parallelism=pods, completions=pods, template=pod)


def admitted(name, on, assignment=None, priority=-1, bound=True):
    """Return a Workload with one pod of 4 cores, and that pod."""
    workload = kueue_object("Workload", name, queueName="a", priority=priority, podSets=[{"template": template()}])
    workload["metadata"]["ownerReferences"] = [{"kind": "Job", "name": name}]
    assignment = assignment or {"domains": [{"values": [on], "count": 1}]}
    assigned = {"name": "main", "flavors": {"cpu": "tas"}, "topologyAssignment": {"levels": [HOST], **assignment}}
    workload["status"] = {"admission": {"clusterQueue": "a", "podSetAssignments": [assigned]}}
    return [workload, live_pod(name, on, template()["spec"], owner=("Job", name))] if bound else [workload]


def nodes_of(answer):
    return sorted(answer.pods.query("outcome == 'scheduled'")["to_node"])


@pytest.mark.long
@pytest.mark.ci_cases(12)
@pytest.mark.parametrize("name", CASES)
def test_placement_equals_the_recording(name):
    case = CASES[name]
    answer = ClusterWhatIf(case["objects"] + case["kueue"], progress=False).apply(case["jobs"])
    placed = answer.pods.query("outcome == 'scheduled'").groupby("workload", observed=True)
    expected = {f"default/{item['job']}": item["nodes"] for item in case["expected"] if "nodes" in item}
    assert {workload: Counter(pods["to_node"]) for workload, pods in placed} == expected
    assert not answer.unevaluated


@pytest.mark.long
def test_job_that_fits_no_rack_is_explained():
    answer = ClusterWhatIf([*racks(), configuration(featureGates={"TopologyAwareScheduling": True})]).apply(job(3))
    assert (answer.ok, answer.unevaluated, len(answer.pods)) == (False, (), 0)
    assert "has room for 2 of 3 pods in one rack, even if no other workload is admitted." in answer.text
    assert "has no level row" in ClusterWhatIf(racks()).apply(job(1, request={"preferred-topology": "row"})).text


COMPACT = {"domainCount": 1, "podCounts": {"individual": [1]}}
COMPACT["valuesPerLevel"] = [{"individual": {"prefix": "a", "roots": ["0"]}}]


@pytest.mark.mostly_long
@pytest.mark.parametrize("bound", [True, False])
@pytest.mark.parametrize("assignment", [None, {"slices": [COMPACT]}])
def test_assignment_of_a_workload_counts_once_with_or_without_its_pods(assignment, bound):
    what_if = ClusterWhatIf([*racks(), *admitted("old", "a0", assignment, bound=bound)])
    answer = what_if.apply([job(2), job(1, name="small")])
    assert (answer.ok, nodes_of(answer)) == (True, ["a1", "b0", "b1"])


@pytest.mark.long
def test_job_preempts_for_room_although_the_quota_suffices():
    running = [*admitted("x", "a0"), *admitted("kept", "a1", priority=5), *admitted("y", "b1")]
    answer = ClusterWhatIf([*racks(preemption={"withinClusterQueue": "LowerPriority"}), *running]).apply(job(2))
    assert answer.admissions[["workload", "decision"]].to_numpy().tolist() == [
        ["Job default/new", "admitted"],
        ["Job default/y", "preempted"],
    ]
    assert (nodes_of(answer), answer.unevaluated) == (["b0", "b1"], ())


@pytest.mark.long
def test_added_node_admits_a_waiting_workload():
    waiting = job(3) | {"metadata": {"name": "new", "labels": QUEUED, "uid": "1"}}
    waiting["spec"]["suspend"] = True
    pod_set = {"count": 3, "template": template(), "topologyRequest": {"required": "rack"}}
    workload = kueue_object("Workload", "new", queueName="a", podSets=[pod_set])
    workload["metadata"]["ownerReferences"] = [{"kind": "Job", "name": "new"}]
    answer = ClusterWhatIf([*racks(), waiting, workload]).change(add_nodes=1, like="b0")
    assert (answer.ok, len(nodes_of(answer))) == (True, 3)


@pytest.mark.long
def test_leaves_above_the_nodes_count_only_their_sums():
    answer = ClusterWhatIf(racks("rack")).apply(job(3, cpu=2.5))
    assert answer.admissions["decision"].tolist() == ["admitted"]
    assert sorted(answer.pods["outcome"]) == ["pending", "scheduled", "scheduled"]
    assert nodes_of(answer) == ["a0", "a1"]


@pytest.mark.long
def test_pods_with_anti_affinity_stay_pending_on_the_node_that_kueue_has_chosen():
    term = {"topologyKey": HOST, "labelSelector": {}}
    apart = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
    answer = ClusterWhatIf(racks()).apply(job(2, cpu=1, affinity=apart))
    assert (answer.ok, sorted(answer.pods["outcome"])) == (False, ["pending", "scheduled"])


@pytest.mark.long
def test_queue_with_both_kinds_of_flavors_keeps_them_apart():
    objects = [*racks()[:-2], kueue_object("ResourceFlavor", "plain"), *team("a", group(tas=99, plain=99))]
    answer = ClusterWhatIf(objects).apply([job(1), job(1, request={}, name="other")])
    assert answer.admissions["flavors"].tolist() == ["tas", "plain"]


@pytest.mark.long
def test_job_takes_the_next_flavor_if_the_first_topology_is_too_small():
    small = kueue_object("ResourceFlavor", "small", nodeLabels={HOST: "a0"}, topologyName="hall")
    answer = ClusterWhatIf([*racks()[:-2], small, *team("a", group(small=99, tas=99))]).apply(job(2))
    assert (answer.ok, answer.admissions["flavors"].tolist()) == (True, ["tas"])


@pytest.mark.long
@pytest.mark.parametrize(
    ("objects", "change"),
    [
        ([obj for obj in racks() if obj["kind"] != "Topology"], {"apply": job(2)}),
        (racks(), {"apply": job(2, request={}), "drain": "a0"}),
        (racks(), {"apply": kueue_object("Topology", "hall", levels=[{"nodeLabel": "rack"}])}),
        ([*racks(), configuration(featureGates={"TASBalancedPlacement": True})], {"apply": job(2)}),
        (racks(), {"apply": job(2, request={"index-offset": "1"})}),
    ],
)
def test_what_is_not_modeled_is_unevaluated(objects, change):
    assert ClusterWhatIf(objects).change(**change).unevaluated


@pytest.mark.long
def test_replacement_of_a_drained_pod_is_not_tied_to_the_drained_node():
    answer = ClusterWhatIf(racks()).change(apply=job(1), drain="a0")
    assert answer.unevaluated
    assert "pending" not in answer.pods["outcome"].tolist()


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    "annotations",
    [
        {**IN_RACK, "preferred-topology": "rack"},
        {"slice-size": "2"},
        {"slice-required-topology": "rack", "slice-size": "0"},
        {"slice-required-topology-constraints": "[1]"},
        {"unconstrained-topology": "false"},
        {"group-name": "all"},
    ],
)
def test_invalid_annotations_are_an_error(annotations):
    with pytest.raises(InputError, match=r"Job default/new.*podset-"):
        ClusterWhatIf(racks()).apply(job(2, request=annotations))


@pytest.mark.long
def test_slices_have_one_to_three_layers():
    def with_layers(count):
        sizes = {"hall": 8, "block": 4, "rack": 2, HOST: 1}
        layers = [{"topology": level, "size": size} for level, size in sizes.items()][:count]
        return job(8, cpu=1, request={"slice-required-topology-constraints": json.dumps(layers)})

    only_node = node("n", labels={"hall": "h", "block": "b", "rack": "r", "pool": "main"}, cpu="8")
    what_if = ClusterWhatIf([only_node, *topology_queue("hall", "block", "rack", HOST)])
    for count in (1, 3):
        assert nodes_of(what_if.apply(with_layers(count))) == ["n"] * 8
    for count in (0, 4):
        with pytest.raises(InputError, match="a JSON list of 1 to 3 objects"):
            what_if.apply(with_layers(count))


@pytest.mark.long
def test_misplaced_or_misspelled_request_is_unevaluated_with_a_hint():
    as_label = job(2)
    metadata = as_label["spec"]["template"]["metadata"]
    metadata["labels"] = metadata.pop("annotations")
    what_if = ClusterWhatIf(racks())
    assert "only as an annotation of a pod template" in what_if.apply(as_label).unevaluated[0].message
    assert "did you mean" in what_if.apply(job(2, request={"requierd-topology": "rack"})).unevaluated[0].message


@pytest.mark.long
def test_slices_of_two_layers_stay_together():
    layers = json.dumps([{"topology": "rack", "size": 6}, {"topology": HOST, "size": 3}])
    answer = ClusterWhatIf(racks()).apply(job(12, cpu=1, request={"slice-required-topology-constraints": layers}))
    assert set(Counter(nodes_of(answer)).values()) == {3}
    uneven = job(3, cpu=1, request={"slice-required-topology": "rack", "slice-size": "2"})
    assert "the slice size 2 does not divide 3" in ClusterWhatIf(racks()).apply(uneven).unevaluated[0].message


def ray_cluster(workers):
    groups = [{"groupName": "work", "replicas": workers, "template": template(2)}]
    return {"headGroupSpec": {"template": template(2)}, "workerGroupSpecs": groups}


def other_kinds(workers):
    """Return jobs with one pod and some workers, of 2 cores each. All are suspended, as users write them."""
    roles = {"Worker": {"replicas": workers, "template": template(2)}, "Master": {"template": template(2)}}
    submitter = {"submitterPodTemplate": template(0, restartPolicy="Never"), "shutdownAfterJobFinishes": True}
    group_of_pods = {"size": workers + 1, "workerTemplate": template(2)}
    return [
        queued("kubeflow.org/v1", "PyTorchJob", pytorchReplicaSpecs=roles, runPolicy={"suspend": True}),
        queued("ray.io/v1", "RayJob", rayClusterSpec=ray_cluster(workers), suspend=True, **submitter),
        queued("ray.io/v1", "RayCluster", **ray_cluster(workers), suspend=True),
        queued("ray.io/v1", "RayService", rayClusterConfig=ray_cluster(workers)),
        queued("leaderworkerset.x-k8s.io/v1", "LeaderWorkerSet", leaderWorkerTemplate=group_of_pods),
    ]


@pytest.mark.long
@pytest.mark.parametrize(("fitting", "too_large"), [*zip(other_kinds(2), other_kinds(3), strict=True)])
def test_other_kinds_are_admitted_whole_or_not_at_all(fitting, too_large):
    what_if = ClusterWhatIf([*racks()[:4], kueue_object("ResourceFlavor", "std"), *team("a", group(std=6))])
    answer = what_if.apply(fitting)
    assert (answer.ok, len(nodes_of(answer))) == (True, 4 if fitting["kind"] == "RayJob" else 3)
    answer = what_if.apply(too_large)
    assert (answer.ok, answer.unevaluated, len(answer.pods)) == (False, (), 0)


@pytest.mark.long
def test_ray_job_that_kueue_refuses_or_counts_differently_is_not_ok():
    what_if = ClusterWhatIf(racks())
    assert (
        "shutdownAfterJobFinishes" in what_if.apply(queued("ray.io/v1", "RayJob", rayClusterSpec=ray_cluster(1))).text
    )
    assert what_if.apply(queued("ray.io/v1", "RayCluster", **ray_cluster(1), enableInTreeAutoscaling=True)).unevaluated


@pytest.mark.long
def test_each_group_of_a_leader_worker_set_gets_a_rack_with_its_leader():
    together = {**IN_RACK, "group-name": "all"}
    pods = {"size": 3, "leaderTemplate": template(1, together), "workerTemplate": template(3, together)}
    manifest = queued("leaderworkerset.x-k8s.io/v1", "LeaderWorkerSet", replicas=3, leaderWorkerTemplate=pods)
    answer = ClusterWhatIf(racks()).apply(manifest)
    assert answer.admissions["decision"].tolist() == ["admitted", "admitted", "not admitted"]
    assert (nodes_of(answer), answer.unevaluated) == (["a0", "a0", "a1", "b0", "b0", "b1"], ())
