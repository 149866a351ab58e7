"""Whatever Kueue could hold back or evict is decided or unevaluated, for all kinds, labels and fields."""

from copy import deepcopy

import pytest

from k8slab import ClusterWhatIf
from k8slab.datasets.kubernetes.kinds.custom import WORKLOAD_KINDS
from k8slab.datasets.kubernetes.kinds.field_table import SCHEMAS, Use
from k8slab.datasets.kubernetes.ownership import CONTROLLER_KINDS
from k8slab.datasets.kueue.manifests import CONFIG_KINDS
from k8slab.errors import InputError
from tests.support.kubernetes.dumps import container, node, pod
from tests.support.kueue.manifests import configuration, group, kueue_object, team

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
QUEUE = "kueue.x-k8s.io/queue-name"
POD_KINDS = ["Pod", "CronJob", *CONTROLLER_KINDS, *(kind for kind, entry in WORKLOAD_KINDS.items() if entry["pods"])]
# The labels and annotations of Kueue 0.19 that users set and that are not modeled, and one that it does not have.
KEYS = (
    "admission-gated-by elastic-job job-completions-equal-parallelism job-min-parallelism max-exec-time-seconds "
    "pod-group-name pod-group-total-count prebuilt-workload-name priority-boost future"
)


def template(cpu="1", **metadata):
    return {"metadata": {"labels": {"app": "x"}, **metadata}, "spec": {"containers": [container(cpu=cpu)]}}


def manifest(kind, pods, name="new", **metadata):
    """Return an object of any kind that creates pods from a template."""
    obj = {"kind": kind, "metadata": {"name": name, **metadata}}
    once = {**pods, "spec": {**pods["spec"], "restartPolicy": "Never"}}
    if kind == "Pod":
        return {**obj, "metadata": {**pods["metadata"], **obj["metadata"]}, "spec": pods["spec"]}
    if kind == "Job":
        return {**obj, "spec": {"template": once}}
    if kind == "CronJob":
        return {**obj, "spec": {"schedule": "@daily", "jobTemplate": {"spec": {"template": once}}}}
    if kind in CONTROLLER_KINDS:
        selector = {"app": "x"} if kind == "ReplicationController" else {"matchLabels": {"app": "x"}}
        return {**obj, "spec": {"selector": selector, "template": pods}}
    rule = WORKLOAD_KINDS[kind]["pods"][0]
    content = nested(rule["template"].partition("|")[0], pods)
    if "each" in rule:
        content = nested(rule["each"], [{"name": "main", **content}] if "name" in rule else {"Worker": content})
    kind, _, api_group = kind.partition(".")
    return {**obj, **content, "kind": kind, "apiVersion": f"{api_group}/v1"}


def nested(path, value):
    for key in reversed(path.split(".")):
        value = {key: value}
    return value


def owned_by(kind, name):
    return {"ownerReferences": [{"apiVersion": "v1", "kind": kind, "name": name, "controller": True}]}


def workload(name="old", cpu="4", *, admitted=True, owner=None, queue="a"):
    obj = kueue_object("Workload", name, queueName=queue, podSets=[{"name": "main", "template": template(cpu)}])
    obj["metadata"] |= owner or owned_by("Job", name)
    if admitted:
        assigned = {"name": "main", "flavors": {"cpu": "std"}, "resourceUsage": {"cpu": cpu}}
        obj["status"] = {"admission": {"clusterQueue": "a", "podSetAssignments": [assigned]}}
    return obj


def running_pod(name, owner, **metadata):
    obj = pod(name, "n1", containers=[container(cpu="4")])
    obj["metadata"] |= {**owner, **metadata}
    return obj


def queues(quota=4, local_queue="a", **spec):
    cluster_queue, _ = team("a", group(std=quota), **spec)
    flavor = kueue_object("ResourceFlavor", "std")
    return [flavor, cluster_queue, kueue_object("LocalQueue", local_queue, clusterQueue="a")]


def nodes():
    return [node(name, status={"allocatable": {"cpu": "32", "memory": "64Gi", "pods": "110"}}) for name in ("n1", "n2")]


def dump(quota=4, local_queue="a", **spec):
    """Return a cluster with free nodes, in which the Job "old" holds 4 cores of quota."""
    job = manifest("Job", template("4"), "old", uid="1", labels={QUEUE: local_queue})
    running = [job, running_pod("old-0", owned_by("Job", "old")), workload(queue=local_queue)]
    return [*nodes(), *queues(quota, local_queue, **spec), *running]


def decisions(answer):
    return answer.admissions[["workload", "decision"]].to_numpy().tolist()


def codes(answer):
    return {notice.code for notice in answer.unevaluated}


def is_held(answer):
    """Return whether an answer is not ok because of Kueue, and not for some other reason."""
    return not answer.ok and ("kueue-gated" in codes(answer) or "not admitted" in set(answer.admissions["decision"]))


@pytest.fixture(scope="module")
def full():
    return ClusterWhatIf(dump())


@pytest.fixture(scope="module")
def full_default_queue():
    return ClusterWhatIf(dump(local_queue="default"))


@pytest.fixture(scope="module")
def roomy():
    return ClusterWhatIf(dump(quota=8))


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("kind", POD_KINDS)
@pytest.mark.usefixtures("one_order")
def test_pods_beyond_the_quota_are_never_ok(kind, full, full_default_queue):
    plain = manifest(kind, template())
    assert not is_held(full.apply(plain))
    assert is_held(full_default_queue.apply(plain))
    assert is_held(full.apply(manifest(kind, template(), labels={QUEUE: "a"})))
    assert is_held(full.apply(manifest(kind, template(labels={"app": "x", QUEUE: "a"}))))
    assert is_held(full.apply(manifest(kind, template(annotations={QUEUE: "a"}))))


@pytest.mark.long
@pytest.mark.parametrize("key", KEYS.split())
def test_other_labels_and_annotations_of_a_job_are_unevaluated(key, roomy):
    setting = {f"kueue.x-k8s.io/{key}": "1"}
    for job in (
        manifest("Job", template(), labels={QUEUE: "a", **setting}),
        manifest("Job", template(), labels={QUEUE: "a"}, annotations=setting),
        manifest("Job", template(annotations=setting), labels={QUEUE: "a"}),
    ):
        assert "kueue-gated" in codes(roomy.apply(job))


@pytest.mark.long
@pytest.mark.parametrize(
    "fields",
    [
        {"resourceClaims": [{"name": "gpu", "resourceClaimTemplateName": "gpu"}]},
        {"schedulingGates": [{"name": "kueue.x-k8s.io/topology"}]},
    ],
)
def test_job_within_its_quota_can_be_held_for_devices_or_by_a_gate(fields, roomy):
    pods = template()
    pods["spec"] |= fields
    assert "kueue-gated" in codes(roomy.apply(manifest("Job", pods, labels={QUEUE: "a"})))


@pytest.mark.long
def test_job_enters_the_default_queue_of_its_namespace(full_default_queue):
    job = manifest("Job", template())
    assert decisions(full_default_queue.apply(job)) == [["Job default/new", "not admitted"]]
    answer = full_default_queue.apply([job, queues(5)[1]])
    assert (answer.ok, decisions(answer)) == (True, [["Job default/new", "admitted"]])
    assert full_default_queue.apply(job, namespace="other").ok


@pytest.mark.long
@pytest.mark.parametrize(
    ("settings", "labels"),
    [
        ({"manageJobsWithoutQueueName": True}, {}),
        ({"integrations": {"frameworks": ["pod"]}}, {QUEUE: "a"}),
        ({"managedJobsNamespaceSelector": {"matchLabels": {"managed": "true"}}}, {QUEUE: "a"}),
    ],
)
def test_configuration_can_keep_a_job_suspended(settings, labels):
    what_if = ClusterWhatIf([*dump(quota=8), configuration(**settings)])
    assert "kueue-gated" in codes(what_if.apply(manifest("Job", template(), labels=labels)))


@pytest.mark.long
@pytest.mark.parametrize("kind", ["Deployment", "StatefulSet", "ReplicaSet", "Job", "RayCluster"])
@pytest.mark.parametrize("how", ["template", "pod", "default queue", "not at all"])
def test_replacement_of_a_gated_pod_is_unevaluated(kind, how):
    labels = {"app": "x", QUEUE: "a"}
    owner = owned_by(kind, "web")
    objects = [*nodes(), *queues(local_queue="default" if how == "default queue" else "a")]
    objects.append(running_pod("web-0", owner, labels=labels if how in ("template", "pod") else {"app": "x"}))
    if kind in CONTROLLER_KINDS:
        objects.append(
            manifest(kind, template("4", labels=labels) if how == "template" else template("4"), "web", uid="1")
        )
    what_if = ClusterWhatIf(objects)
    assert ("kueue-gated" in codes(what_if.drain("n1"))) == (how != "not at all")
    if kind in ("Deployment", "StatefulSet"):
        assert ("kueue-gated" in codes(what_if.more_replicas("web"))) == (how != "not at all")


@pytest.mark.long
def test_admitted_job_keeps_its_quota_in_a_drain_unless_it_has_a_topology(full_default_queue):
    answer = full_default_queue.drain("n1")
    assert (answer.ok, answer.pods["outcome"].tolist()) == (True, ["moved"])
    objects = dump()
    objects[-3]["spec"]["template"]["spec"]["schedulingGates"] = [{"name": "kueue.x-k8s.io/topology"}]
    assert "kueue-gated" in codes(ClusterWhatIf(objects).drain("n1"))


@pytest.mark.parametrize(
    "change",
    [
        queues(stopPolicy="HoldAndDrain")[1],
        kueue_object("LocalQueue", "a", clusterQueue="a", stopPolicy="HoldAndDrain"),
        kueue_object("Workload", "old", active=False),
    ],
)
def test_drained_queue_and_deactivation_evict_the_pods(change, full):
    answer = full.apply(change)
    assert (answer.ok, decisions(answer)) == (False, [["Job default/old", "evicted"]])
    assert (answer.pods["outcome"].tolist(), answer.unevaluated) == (["deleted"], ())


@pytest.mark.long
@pytest.mark.parametrize("change", [queues(stopPolicy="Hold")[1], queues(quota=1)[1]])
def test_hold_and_lower_quota_evict_nothing_but_strand_the_pending_workloads(change, full):
    answer = full.apply(change)
    assert (answer.ok, len(answer.pods)) == (True, 0)
    assert "kueue-limited" in {notice.code for notice in answer.notices}
    answer = ClusterWhatIf([*dump(), workload("waits", "2", admitted=False)]).apply(change)
    assert (answer.ok, decisions(answer)) == (False, [["Job default/waits", "not admitted"]])


@pytest.mark.long
def test_workloads_of_a_stopped_queue_are_not_preempted():
    owner = team("b", group(std=4), preemption={"reclaimWithinCohort": "Any"})
    job = manifest("Job", template("4"), labels={QUEUE: "b"})
    assert decisions(ClusterWhatIf([*dump(quota=0), *owner]).apply(job))[1] == ["Job default/old", "preempted"]
    held = ClusterWhatIf([*dump(quota=0, stopPolicy="Hold"), *owner])
    assert decisions(held.apply(job)) == [["Job default/new", "not admitted"]]


def unmodeled_paths(schema, prefix=""):
    for name, field in schema.items():
        if field.use is Use.NOT_MODELED:
            yield f"{prefix}{name}"
        elif field.fields and name != "metadata":
            yield from unmodeled_paths(field.fields, f"{prefix}{name}.")


@pytest.mark.long
@pytest.mark.ci_cases(2)
@pytest.mark.parametrize("kind", CONFIG_KINDS)
def test_setting_or_removing_a_field_that_is_not_modeled_is_unevaluated(kind):
    priority_class = {**kueue_object("WorkloadPriorityClass", "high"), "value": 1}
    del priority_class["spec"]
    topology = kueue_object("Topology", "hall", levels=[{"nodeLabel": "rack"}])
    objects = [*dump(), kueue_object("Cohort", "all"), priority_class, topology, configuration()]
    plain = next(obj for obj in objects if obj["kind"] == kind)
    what_if = ClusterWhatIf(objects)
    assert what_if.apply(plain).ok
    for path in (*unmodeled_paths(SCHEMAS[kind]), "spec.future" if "spec" in plain else "future"):
        changed = parent = deepcopy(plain)
        *parents, key = path.split(".")
        for name in parents:
            parent = parent.setdefault(name, {})
        parent[key] = True
        assert what_if.apply(changed).unevaluated, path
        assert ClusterWhatIf([changed if obj is plain else obj for obj in objects]).apply(plain).unevaluated, path


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    "change",
    [
        *(kueue_object(kind, "x") for kind in ("AdmissionCheck", "ProvisioningRequestConfig")),
        *(kueue_object(kind, "x") for kind in ("MultiKueueCluster", "MultiKueueConfig")),
        configuration(waitForPodsReady={"timeout": "1m"}),
        configuration(integrations={"frameworks": ["pod"]}),
        configuration(managedJobsNamespaceSelector={}),
        configuration(featureGates={"DisableWaitForPodsReady": True}),
        kueue_object("Workload", "old", maximumExecutionTimeSeconds=1),
        kueue_object("Workload", "old", queueName="b"),
        kueue_object("LocalQueue", "default", clusterQueue="a"),
        [*team("b", group(std=1)), kueue_object("LocalQueue", "a", clusterQueue="b")],
        queues(cohortName="Lab_1")[1],
        manifest("Job", template("4"), "old", labels={QUEUE: "a", "kueue.x-k8s.io/priority-class": "low"}),
    ],
)
def test_change_that_the_admission_does_not_cover_is_unevaluated(change, full):
    assert full.apply(change).unevaluated


@pytest.mark.long
def test_change_to_kueue_is_unevaluated_without_its_queues_or_workloads():
    drain = kueue_object("LocalQueue", "a", clusterQueue="a", stopPolicy="HoldAndDrain")
    assert codes(ClusterWhatIf(nodes()).apply(drain)) == {"kueue-incomplete"}
    assert codes(ClusterWhatIf(dump()[:-1]).apply(drain)) == {"kueue-incomplete"}


@pytest.mark.long
@pytest.mark.parametrize(
    "leftovers",
    [
        [kueue_object("LocalQueue", "b", clusterQueue="gone")],
        team("b", group(gone=4)),
        [*team("b", group(std=4), cohortName="x"), kueue_object("Cohort", "x", parentName="x")],
    ],
)
def test_dangling_object_makes_only_its_own_queue_inactive(leftovers, roomy):
    what_if = ClusterWhatIf([*dump(quota=8), *leftovers, workload("stray", admitted=False, queue="gone")])
    assert what_if.apply(manifest("Job", template(), labels={QUEUE: "a"})).ok
    assert "is inactive, because" in what_if.apply(manifest("Job", template(), labels={QUEUE: "b"})).text
    with pytest.raises(InputError, match=r"gone|cycle"):
        roomy.apply(leftovers)


@pytest.mark.long
def test_victim_whose_pods_cannot_be_found_is_unevaluated():
    victim = [workload(owner=owned_by("RayJob", "train")), running_pod("head", owned_by("RayCluster", "train-x7k2p"))]
    what_if = ClusterWhatIf([*nodes(), *queues(preemption={"withinClusterQueue": "LowerPriority"}), *victim])
    urgent = {"apiVersion": "kueue.x-k8s.io/v1beta2", "kind": "WorkloadPriorityClass", "metadata": {"name": "urgent"}}
    job = manifest("Job", template(), labels={QUEUE: "a", "kueue.x-k8s.io/priority-class": "urgent"})
    answer = what_if.apply([{**urgent, "value": 9}, job])
    assert (decisions(answer)[1], codes(answer)) == (["RayJob default/train", "preempted"], {"kueue-victim"})


@pytest.mark.long
@pytest.mark.parametrize(("reserving", "is_incomplete"), [(1, True), (0, False)])
def test_queue_that_reserves_quota_needs_its_workloads_even_if_none_is_admitted(reserving, is_incomplete):
    flavor, queue, local_queue = queues()
    queue["status"] = {"reservingWorkloads": reserving, "admittedWorkloads": 0}
    cluster = ClusterWhatIf([*nodes(), flavor, queue, local_queue])
    answer = cluster.apply(manifest("Job", template(), labels={QUEUE: "a"}))
    assert ("kueue-incomplete" in codes(answer)) == is_incomplete


def test_lower_quota_refuses_only_the_waiting_workload_that_it_newly_rules_out():
    waiting = [workload(name, cpu, admitted=False) for name, cpu in [("small", "3"), ("large", "6"), ("huge", "9")]]
    answer = ClusterWhatIf([*dump(6), *waiting]).apply(queues(5)[1])
    assert decisions(answer) == [["Job default/large", "not admitted"]]
    assert "default/large" in answer.headline
