"""The quota and the nodes that the Workloads of a dump hold, and the pods that their jobs start and stop."""

import pytest

from k8slab.datasets.kubernetes.report import Report
from k8slab.datasets.kubernetes.templates import ASSIGNED_NODES
from k8slab.datasets.kueue.manifests import read_config
from k8slab.datasets.kueue.topology import annotated_request
from k8slab.domain.cluster.pod_spec import HOSTNAME
from k8slab.errors import InputError
from k8slab.operations.kueue.job_pods import Admitted, resume, stop_pods, suspend
from k8slab.operations.kueue.queues import DumpQueues
from k8slab.operations.kueue.workloads import holds_quota, owned_objects, pod_counts
from tests.support.kubernetes.cluster_objects import live_pod, manifest, node, pod_spec
from tests.support.kubernetes.parsed import api_object, dump_of, parsed, reported
from tests.support.kueue.manifests import configuration, group, kueue_object, team, topology_queue

PLAIN = [kueue_object("ResourceFlavor", "std"), *team("a", group(std=8))]


def queues_of(*objects):
    dump = dump_of(*objects)
    return DumpQueues(dump, read_config(dump, Report()))


def workload(count=4, status=None, **spec):
    spec = {"queueName": "a", "podSets": [{"count": count, "template": {"spec": pod_spec()}}], **spec}
    made = kueue_object("Workload", "w", **spec) | {"status": status or {}}
    made["metadata"]["ownerReferences"] = [{"kind": "Job", "name": "x"}]
    return made


def admission(flavor="std", **assignment):
    return {"admission": {"clusterQueue": "a", "podSetAssignments": [{"flavors": {"cpu": flavor}, **assignment}]}}


@pytest.mark.parametrize(
    ("assignment", "done", "milli"),
    [
        ({}, 0, 4000),
        ({"count": 4, "resourceUsage": {"cpu": 6}}, 1, 4500),
        ({"count": 2, "resourceUsage": {"cpu": 6}}, 0, 6000),
        ({"count": 1, "resourceUsage": {"cpu": 6}}, 0, 6000),
        ({"count": 0, "resourceUsage": {"cpu": 0}}, 0, 0),
    ],
)
def test_admitted_workload_holds_the_quota_of_its_remaining_pods(assignment, done, milli):
    status = admission(**assignment) | {"reclaimablePods": [{"name": "main", "count": done}]}
    assert queues_of(*PLAIN).add_workload(parsed(workload(status=status))).usage == {0: milli}


@pytest.mark.parametrize(
    ("condition", "value", "holds"),
    [("Evicted", "True", False), ("Finished", True, False), ("Evicted", "False", True), ("Other", "True", True)],
)
def test_evicted_or_finished_workload_holds_no_quota(condition, value, holds):
    status = admission() | {"conditions": [{"type": condition, "status": value}]}
    assert holds_quota(parsed(workload(status=status))) == holds


def test_clock_advances_to_the_latest_admission():
    reserved = {"type": "QuotaReserved", "status": "True", "lastTransitionTime": "1970-01-01T00:01:00Z"}
    queues = queues_of(*PLAIN)
    queues.add_workload(parsed(workload(status=admission() | {"conditions": [reserved]})))
    assert queues.now_ns == 60 * 10**9
    assert queues.add_workload(parsed(workload(priority=-(2**31)))).created_ns == 60 * 10**9


def test_pending_workload_needs_an_open_queue_with_enough_quota():
    candidates = [workload(8), workload(9), workload(active=False), workload(queueName="absent")]
    queues = queues_of(*PLAIN, configuration(resources={"excludeResourcePrefixes": ["memory"]}))
    assert [queues.can_be_admitted(parsed(item)) for item in candidates] == [True, False, False, False]


@pytest.mark.parametrize(
    ("objects", "keeps_request"),
    [
        (PLAIN, True),
        ([*PLAIN, kueue_object("ResourceFlavor", "tas", topologyName="absent")], False),
        ([node("n"), *topology_queue("rack")], True),
    ],
)
def test_topology_request_is_dropped_if_any_flavor_lacks_its_topology(objects, keeps_request):
    config = read_config(dump_of(*objects), Report())
    pod = api_object("Pod", metadata={"annotations": {"kueue.x-k8s.io/podset-required-topology": "rack"}}, **pod_spec())
    found = DumpQueues(dump_of(*objects), config).pod_set("main", 2, pod, annotated_request(pod))
    assert (found.topology is not None) == keeps_request


def test_pod_set_totals_the_resources_that_need_quota():
    pod = api_object("Pod", **pod_spec("2", {"example.com/unused": 0}))
    queues = queues_of(*PLAIN, configuration(resources={"excludeResourcePrefixes": ["mem"]}))
    assert queues.pod_set("main", 3, pod, annotated_request(pod)).requests == (("cpu", 6000),)


def test_nodes_count_the_pods_of_a_topology_assignment_once():
    domains = {"levels": [HOSTNAME], "domains": [{"values": ["a"], "count": 2}]}
    held = workload(2, admission("tas", topologyAssignment=domains))
    annotated, finished = live_pod("annotated", "a"), live_pod("finished", "a") | {"status": {"phase": "Failed"}}
    annotated["metadata"]["annotations"] = {"kueue.x-k8s.io/workload": "w"}
    pods = [
        live_pod("owned", "a", owner=("Job", "x")),
        annotated,
        finished,
        live_pod("other", "a"),
        live_pod("p", None),
    ]
    broken = node("c")
    broken["status"]["conditions"] = [{"type": "DiskPressure", "status": "True"}, {"type": "Ready", "status": "False"}]
    machines = [node("a"), node("b", unschedulable=True), broken]
    dump = dump_of(*machines, *pods, *topology_queue(HOSTNAME), held)
    queues = DumpQueues(dump, read_config(dump, Report()))
    queues.add_workload(*dump.kueue_objects("Workload"))
    nodes = queues.scheduler.nodes
    cpu = nodes._nodes.resources.index("cpu")
    assert (nodes._unclaimed - nodes._held)[:, cpu].tolist() == [1000, 4000, 4000]
    assert nodes._nodes.is_ready.tolist() == [True, False, False]


@pytest.mark.parametrize(
    ("has_job", "keep_job", "count", "is_reported"),
    [(True, True, 2, False), (True, False, 2, False), (False, True, 1, False), (False, True, 2, True)],
)
def test_victim_is_reported_if_its_pods_cannot_be_found(has_job, keep_job, count, is_reported):
    dump = dump_of(live_pod("p", "a", owner=("Job", "x")), live_pod("other", "a"), *[manifest("Job", "x")] * has_job)
    stop_pods(parsed(workload(count)), dump, keep_job=keep_job)
    assert ([pod.name for pod in dump.of("Pod")], bool(dump.of("Job"))) == (["other"], has_job and keep_job)
    assert bool(reported(dump.report, "kueue-victim")) == is_reported


@pytest.mark.parametrize(
    ("admitted", "common", "assigned"),
    [
        ([Admitted(2, ["x"], []), Admitted(1, ["x"], [])], {"pool": "x"}, []),
        ([Admitted(2, ["x"], []), Admitted(1, ["y"], [])], {}, [{"pool": "x"}, {"pool": "x"}, {"pool": "y"}]),
        (
            [Admitted(2, ["x"], []), Admitted(1, ["x"], [(("rack", "r"),)])],
            {"pool": "x"},
            [{"pool": "x"}, {"pool": "x"}, {"pool": "x", "rack": "r"}],
        ),
    ],
)
def test_admitted_pods_get_the_labels_of_their_flavors_and_leaves(admitted, common, assigned):
    flavors = [
        kueue_object("ResourceFlavor", name, nodeLabels={"pool": name}, tolerations=[{"key": name}]) for name in "xyz"
    ]
    dump = dump_of(manifest("Deployment", "d", replicas=0), *flavors)
    resume(*dump.of("Deployment"), admitted, dump)
    spec = dump.of("Deployment")[0].spec
    pod = spec.inside("template", "spec")
    assert (spec.get("replicas"), pod.get("nodeSelector") or {}) == (3, common)
    assert [item["nodeSelector"] for item in spec.get(ASSIGNED_NODES)] == assigned
    assert {item["key"] for item in pod.get("tolerations")} == {name for pods in admitted for name in pods.flavors}


def test_workload_is_read_as_it_is_stored():
    queues = queues_of(*PLAIN, *team("b", group(std=8)))
    moved = workload(status=admission(), queueName="b", active=True)
    moved["metadata"]["creationTimestamp"] = "1970-01-01T00:00:09Z"
    found = queues.add_workload(parsed(moved))
    assert (found.queue.name, found.created_ns) == ("a", 9 * 10**9)
    unnamed = workload(status={"admission": {"podSetAssignments": []}}, queueName="b")
    assert queues.add_workload(parsed(unnamed)).queue.name == "b"


@pytest.mark.parametrize(
    ("flavor", "has_domains", "active", "free"),
    [("tas", True, True, 4000), ("tas", True, False, 3000), ("tas", False, True, 3000), ("std", True, True, 3000)],
)
def test_pod_uses_its_node_directly_unless_an_assignment_holds_it(flavor, has_domains, active, free):
    domains = {"levels": [HOSTNAME], "domains": [{"values": ["a"], "count": 1}]} if has_domains else None
    pod = live_pod("p", "a")
    pod["metadata"]["annotations"] = {"kueue.x-k8s.io/workload": "w"}
    held = workload(1, admission(flavor, topologyAssignment=domains), active=active)
    nodes = queues_of(node("a"), pod, *topology_queue(HOSTNAME), held).scheduler.nodes
    assert nodes._unclaimed[0, nodes._nodes.resources.index("cpu")] == free


def test_pod_set_has_one_pod_by_default_and_may_be_empty():
    made = workload(podSets=[{"name": "driver"}, {"name": "idle", "count": 0}])
    assert pod_counts(parsed(made)) == {"driver": 1, "idle": 0}


def test_pods_belong_to_a_workload_through_their_controllers():
    stateful_set = api_object("StatefulSet", "db", metadata={"ownerReferences": [{"kind": "Job", "name": "x"}]})
    dump = dump_of(stateful_set, live_pod("db-0", "a", owner=("StatefulSet", "db")), live_pod("other", "a"))
    assert [obj.name for obj in owned_objects([parsed(workload())], dump)] == ["db", "db-0"]


def test_workloads_are_numbered_with_their_titles_and_objects():
    queues = queues_of(*PLAIN)
    objects = [parsed(workload()), parsed(workload(priority=5))]
    added = [queues.add_workload(obj) for obj in objects]
    assert [(item.number, item.priority, item.created_ns) for item in added] == [(0, 0, 0), (1, 5, 0)]
    assert (queues.titles, queues.objects) == (["Job default/x"] * 2, objects)
    assert [event.workload for event in queues.scheduler.log] == added


def test_admission_without_flavors_holds_no_quota():
    status = {"admission": {"clusterQueue": "a", "podSetAssignments": [{"name": "main"}]}}
    assert queues_of(*PLAIN).add_workload(parsed(workload(status=status))).usage == {}


def test_invalid_topology_request_blocks_only_a_pending_workload():
    # A group must have two pod sets.
    request = {"required": HOSTNAME, "podSetGroupName": "pair"}
    pod_sets = [{"count": 2, "template": {"spec": pod_spec()}, "topologyRequest": request}]
    dump = dump_of(node("a"), *topology_queue(HOSTNAME))
    queues = DumpQueues(dump, read_config(dump, Report()))
    assert queues.add_workload(parsed(workload(podSets=pod_sets))) is None
    (detail,) = reported(dump.report, "kueue-gated")
    assert detail.startswith("Job default/x (the group pair")
    admitted = queues.add_workload(parsed(workload(status=admission("tas"), podSets=pod_sets)))
    assert (admitted.usage, admitted.pod_sets[0].topology) == ({0: 2000}, None)


def test_topology_assignment_of_an_unknown_pod_set_is_an_error():
    domains = {"levels": [HOSTNAME], "domains": [{"values": ["a"], "count": 1}]}
    held = workload(1, admission("tas", name="workers", topologyAssignment=domains))
    with pytest.raises(InputError, match="admitted pod set workers"):
        queues_of(node("a"), *topology_queue(HOSTNAME)).add_workload(parsed(held))


def test_running_pod_holds_only_the_resources_that_its_node_has_allocated():
    machine = node("a")
    machine["status"]["allocatable"]["example.com/fpga"] = "2"
    machine["status"]["conditions"] = [{"type": "Ready", "status": "True"}]
    # The pod is being resized from 3 cores to 1.
    pod = live_pod("p", "a")
    held = {"cpu": "3", "memory": "1Gi"}
    pod["status"]["containerStatuses"] = [{"name": "main", "allocatedResources": held, "resources": {"requests": held}}]
    nodes = queues_of(machine, pod, *topology_queue(HOSTNAME)).scheduler.nodes
    free = dict(zip(nodes._nodes.resources, nodes._unclaimed[0].tolist(), strict=True))
    assert (free["cpu"], free["example.com/fpga"]) == (1000, 2)
    assert nodes._nodes.is_ready.tolist() == [True]


def test_job_is_suspended_and_a_deployment_is_scaled_to_zero():
    dump = dump_of(manifest("Job", "x"), manifest("Deployment", "x", replicas=3))
    for kind in ("Job", "Deployment"):
        suspend(*dump.of(kind), dump)
    assert dump.get("Job", "default/x").spec.get("suspend") is True
    assert dump.get("Deployment", "default/x").spec.get("replicas") == 0


def test_resumed_job_keeps_its_selector_where_a_flavor_adds_no_labels():
    flavors = [kueue_object("ResourceFlavor", "any"), kueue_object("ResourceFlavor", "x", nodeLabels={"pool": "x"})]
    dump = dump_of(manifest("Job", "x", pod_spec(nodeSelector={"disk": "ssd"}), suspend=True), *flavors)
    resume(*dump.of("Job"), [Admitted(1, ["any"], []), Admitted(1, ["x"], [])], dump)
    spec = dump.get("Job", "default/x").spec
    assert spec.get("suspend") is False
    selectors = [item["nodeSelector"] for item in spec.get(ASSIGNED_NODES)]
    assert selectors == [{"disk": "ssd"}, {"disk": "ssd", "pool": "x"}]
