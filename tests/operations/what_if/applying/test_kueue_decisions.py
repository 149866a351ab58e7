"""Kueue's decisions on applied jobs and quotas, and the edits of the dump that follow from them."""

from copy import deepcopy
from typing import NamedTuple

import pytest

from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.kinds.merging import merged
from k8slab.datasets.kubernetes.report import Report
from k8slab.datasets.kubernetes.templates import ASSIGNED_NODES
from k8slab.errors import UnknownName
from k8slab.operations.what_if.applying.kueue import Decision, admit_applied, decisions_table, describe_decisions
from k8slab.operations.what_if.change import Change
from tests.support.kubernetes.applications import named, stored
from tests.support.kubernetes.cluster_objects import live_pod, manifest, node
from tests.support.kubernetes.parsed import api_object, dump_of, reported
from tests.support.kueue.manifests import group, kueue_object, team, topology_queue

QUEUE = "kueue.x-k8s.io/queue-name"
HOST = "kubernetes.io/hostname"
FLAVOR = kueue_object("ResourceFlavor", "std", nodeLabels={"pool": "std"})
PREEMPTING = {"preemption": {"withinClusterQueue": "LowerPriority"}}
URGENT = {
    "apiVersion": "kueue.x-k8s.io/v1beta2",
    "kind": "WorkloadPriorityClass",
    "metadata": {"name": "urgent"},
    "value": 9,
}
HIGH = {"kind": "PriorityClass", "metadata": {"name": "high"}, "value": 9}


class Result(NamedTuple):
    """The decisions, the dump after them, and what Kueue has added to its report."""

    decisions: list[Decision]
    dump: Dump
    report: Report

    @property
    def verdicts(self):
        return [(item.workload.partition("/")[2], item.decision) for item in self.decisions]

    @property
    def started(self):
        return [job.name for job in self.dump.of("Job") if not job.spec.flag("suspend")]


def admit(existing, *applied):
    before = dump_of(*existing)
    dump = Change(apply=list(applied)).edited(before, ())
    earlier = deepcopy(dump.report)
    return Result(admit_applied(before, dump), dump, dump.report.since(earlier))


def one_core(**spec):
    """Return a pod spec without memory, for which the queues have no quota."""
    return {"containers": [{"name": "main", "resources": {"requests": {"cpu": "1"}}}], **spec}


def cluster_queue(cores=4, **spec):
    return team("a", group(std=cores), **spec)[0]


def queues(cores=4, **spec):
    return [FLAVOR, *team("a", group(std=cores), **spec)]


def job(name="new", pods=1, template=None, queue="a", priority_class=None, **spec):
    labels = {QUEUE: queue, "kueue.x-k8s.io/priority-class": priority_class}
    return merged(
        manifest("Job", name, template or one_core(), parallelism=pods, **spec), {"metadata": {"labels": labels}}
    )


def workload(name, pods, owner="Job", **spec):
    pod_sets = [{"name": "main", "count": pods, "template": {"spec": one_core()}}]
    content = kueue_object("Workload", name, **{"queueName": "a", "podSets": pod_sets, **spec})
    return merged(content, {"metadata": {"ownerReferences": [{"kind": owner, "name": name}]}})


def waiting(name, pods, **spec):
    return [stored(job(name, pods, suspend=True)), workload(name, pods, **spec)]


def admitted(name, pods):
    """Return a running Job, one of its pods, and its Workload."""
    admission = {"clusterQueue": "a", "podSetAssignments": [{"name": "main", "flavors": {"cpu": "std"}}]}
    pod = live_pod(f"{name}-0", "n", owner=("Job", name), labels={"kueue.x-k8s.io/managed": "true"})
    return [stored(job(name, pods)), pod, workload(name, pods) | {"status": {"admission": admission}}]


def test_job_within_the_quota_starts_on_the_nodes_of_its_flavor_and_the_next_is_suspended():
    result = admit([*queues(), *admitted("old", 1)], job("first", 3, suspend=True), job("second"))
    first, second = result.decisions
    assert first == Decision("Job default/first", "a", "admitted", "std")
    assert second[:4] == ("Job default/second", "a", "not admitted", "")
    assert "has 0 available" in second.reason
    assert result.started == ["old", "first"]
    template = result.dump.get("Job", "default/first").spec.inside("template", "spec")
    assert template.get("nodeSelector") == {"pool": "std"}
    assert result.report.notices() == ()


def test_waiting_workload_takes_new_quota_before_an_applied_job_of_higher_priority():
    result = admit([*queues(1), URGENT, *waiting("old", 4)], cluster_queue(4), job(priority_class="urgent"))
    assert result.verdicts == [("new", "not admitted"), ("old", "admitted")]
    assert result.started == ["old"]


@pytest.mark.parametrize("urgent_job", [job(priority_class="urgent"), job(template=one_core(priorityClassName="high"))])
def test_job_of_higher_priority_preempts_and_the_objects_of_its_victim_are_removed(urgent_job):
    result = admit([*queues(**PREEMPTING), URGENT, HIGH, *admitted("old", 4)], urgent_job)
    assert result.verdicts == [("new", "admitted"), ("old", "preempted")]
    assert result.decisions[1].reason == "Job default/new takes its quota (InClusterQueue)."
    assert (result.started, result.dump.of("Pod")) == (["new"], [])
    assert reported(result.report, "kueue-cycle") == {}


def test_workload_that_is_admitted_and_preempted_within_the_change_has_lost_nothing():
    existing = [*queues(1, **PREEMPTING), URGENT, *waiting("old", 4)]
    result = admit(existing, cluster_queue(4, **PREEMPTING), job(priority_class="urgent"))
    assert result.verdicts == [("new", "admitted")]
    assert [obj.name for obj in result.dump.of("Job")] == ["old", "new"]


def test_victim_that_is_admitted_again_in_another_flavor_keeps_its_job():
    flavors = [FLAVOR, kueue_object("ResourceFlavor", "spot", nodeLabels={"pool": "spot"})]
    existing = [*flavors, *team("a", group(std=4, spot=4), **PREEMPTING), URGENT, *admitted("old", 4)]
    result = admit(existing, job(template=one_core(nodeSelector={"pool": "std"}), priority_class="urgent"))
    assert [item[2:4] for item in result.decisions] == [("admitted", "std"), ("preempted", ""), ("admitted", "spot")]
    assert (result.started, result.dump.of("Pod")) == (["old", "new"], [])


@pytest.mark.parametrize(
    ("applied", "message"),
    [
        (job(queue="b"), "LocalQueue 'default/b'.*Job default/new"),
        (workload("new", 1, queueName="b"), "LocalQueue 'default/b'.*Workload default/new"),
        (job(priority_class="typo"), "WorkloadPriorityClass 'typo'.*Job default/new"),
    ],
)
def test_unknown_queue_or_class_is_an_error(applied, message):
    with pytest.raises(UnknownName, match=message):
        admit(queues(), applied)


def test_draining_queue_evicts_its_workloads():
    result = admit([*queues(), *admitted("old", 1)], cluster_queue(stopPolicy="HoldAndDrain"))
    (decision,) = result.decisions
    assert decision[:3] == ("Job default/old", "a", "evicted")
    assert "HoldAndDrain" in decision.reason
    assert (result.dump.of("Job"), result.dump.of("Pod")) == ([], [])


def test_held_queue_strands_new_jobs_and_the_workloads_that_could_have_been_admitted():
    existing = [*queues(), *admitted("old", 4), *waiting("small", 4), *waiting("huge", 5)]
    result = admit(existing, cluster_queue(stopPolicy="Hold"), job())
    assert result.verdicts == [("small", "not admitted"), ("new", "not admitted")]
    assert {item.cluster_queue for item in result.decisions} == {"a"}
    assert all(item.reason.startswith("ClusterQueue a ") and item.reason.endswith(".") for item in result.decisions)
    assert list(reported(result.report, "kueue-limited")) == ["ClusterQueue a (stopPolicy Hold)"]
    assert result.started == ["old"]


@pytest.mark.parametrize(("cores", "limits"), [(3, []), (2, ["cpu in flavor std is 1 core above the quota)"])])
def test_lower_quota_strands_only_the_workloads_that_it_newly_rules_out(cores, limits):
    existing = [*queues(), *admitted("old", 3), *waiting("small", 2), *waiting("large", 4), *waiting("huge", 5)]
    result = admit(existing, cluster_queue(cores))
    assert result.verdicts == [("large", "not admitted")]
    assert [detail.partition("usage of ")[2] for detail in reported(result.report, "kueue-limited")] == limits


def test_applied_workload_gets_a_decision_unless_it_is_admitted_or_finished():
    finished = workload("done", 1) | {"status": {"conditions": [{"type": "Finished", "status": "True"}]}}
    existing = [*queues(), *admitted("old", 4), *waiting("raised", 1), *waiting("stopped", 1), finished]
    updates = [kueue_object("Workload", name, priority=1) for name in ("old", "raised", "done")]
    result = admit(existing, *updates, kueue_object("Workload", "stopped", active=False), workload("new", 1))
    assert result.verdicts == [("stopped", "not admitted"), ("raised", "not admitted"), ("new", "not admitted")]
    assert result.decisions[0].reason == "Workload default/stopped is deactivated."


def test_pods_of_an_admitted_workload_of_another_kind_are_not_placed():
    result = admit([*queues(0), workload("train", 1, owner="RayJob")], cluster_queue(1))
    assert result.verdicts == [("train", "admitted")]
    (detail,) = reported(result.report, "unexpanded")
    assert detail.startswith("RayJob default/train (Kueue admits it")


@pytest.mark.parametrize(
    ("applied", "code", "detail"),
    [
        (job("old", 2), "unmodeled-field", "the change to Job default/old"),
        (kueue_object("Workload", "old", queueName="b"), "kueue-change", "(changes queueName)"),
    ],
)
def test_change_to_an_admitted_job_is_reported_instead_of_decided(applied, code, detail):
    result = admit([*queues(), *admitted("old", 1)], applied)
    assert (result.decisions, result.started) == ([], ["old"])
    (found,) = reported(result.report, code)
    assert detail in found


def test_job_that_leaves_its_queue_is_reported_instead_of_decided():
    result = admit([*queues(), job("old")], manifest("Job", "old"))
    assert (result.decisions, len(reported(result.report, "unmodeled-field"))) == ([], 1)


def test_dump_without_cluster_queues_cannot_decide():
    local_queue = kueue_object("LocalQueue", "a", clusterQueue="a")
    result = admit([], job(), local_queue)
    assert result.decisions == []
    assert list(reported(result.report, "kueue-incomplete")) == [
        "the ClusterQueues for Job default/new",
        "the ClusterQueues for LocalQueue default/a",
    ]


OLD_JOB, OLD_POD, OLD_WORKLOAD = admitted("old", 1)
COMPLETE = {"status": {"conditions": [{"type": "Complete", "status": "True"}]}}


@pytest.mark.parametrize(
    ("status", "objects", "missing"),
    [
        ({"admittedWorkloads": 1}, [OLD_JOB, OLD_POD, OLD_WORKLOAD], []),
        ({"admittedWorkloads": 1, "reservingWorkloads": 0}, [], ["the Workloads of ClusterQueue a"]),
        ({}, [OLD_JOB, OLD_POD], ["the Workload of Job default/old", "the Workload of Pod default/old-0"]),
        ({}, [OLD_JOB | COMPLETE, OLD_POD | {"status": {"phase": "Succeeded"}}], []),
        ({}, [manifest("Job", "plain"), live_pod("plain", "n")], []),
    ],
)
def test_workloads_that_the_dump_lacks_are_reported(status, objects, missing):
    flavor, queue, local_queue = queues()
    result = admit([flavor, queue | {"status": status}, local_queue, *objects], job())
    assert list(reported(result.report, "kueue-incomplete")) == missing


def namespace(name="default", **labels):
    return api_object("Namespace", name, metadata={"labels": labels}).content


@pytest.mark.parametrize(
    ("existing", "applied", "is_admitted"),
    [
        ([namespace()], namespace(team="a"), True),
        ([], namespace(team="a"), True),
        ([namespace()], namespace("other", team="a"), False),
        ([], node("n"), False),
    ],
)
def test_kueue_runs_for_new_labels_of_a_namespace_with_a_queue(existing, applied, is_admitted):
    result = admit([*queues(), *waiting("old", 1), *existing], applied)
    assert result.verdicts == [("old", "admitted")] * is_admitted


def rack(*names):
    return [node(name, cpu="1", labels={"rack": "r", "pool": "main"}) for name in names]


def assigned_hosts(result, name):
    return [item["nodeSelector"][HOST] for item in result.dump.get("Job", f"default/{name}").spec.get(ASSIGNED_NODES)]


def test_new_node_admits_a_workload_that_waits_for_room_in_a_topology():
    existing = [*rack("a"), *topology_queue("rack", HOST), *waiting("old", 2), *waiting("off", 1, active=False)]
    result = admit(existing, *rack("b"))
    assert result.verdicts == [("old", "admitted")]
    assert assigned_hosts(result, "old") == ["a", "b"]
    assert admit([*existing, *rack("b")], named("Secret")).decisions == []


def sliced_job(pods, size):
    prefix = "kueue.x-k8s.io/podset-slice"
    annotations = {f"{prefix}-required-topology": "rack", f"{prefix}-size": str(size)}
    return merged(job(pods=pods), {"spec": {"template": {"metadata": {"annotations": annotations}}}})


def test_job_with_uneven_slices_is_reported_and_one_with_too_large_slices_is_invalid():
    existing = [*rack("a", "b", "c"), *topology_queue("rack", HOST)]
    uneven = admit(existing, sliced_job(3, 2))
    (detail,) = reported(uneven.report, "kueue-gated")
    assert "the slice size 2 does not divide 3" in detail
    assert (uneven.decisions, uneven.started) == ([], [])
    (decision,) = admit(existing, sliced_job(2, 3)).decisions
    assert decision.decision == "not admitted"
    assert decision.reason.startswith("Its manifest is invalid: ")


def test_job_that_the_webhook_refuses_is_not_admitted():
    spec = {"rayClusterSpec": {"headGroupSpec": {"template": {"spec": one_core()}}}}
    ray_job = merged(named("RayJob", "new", "ray.io/v1", spec=spec), {"metadata": {"labels": {QUEUE: "a"}}})
    (decision,) = admit(queues(), ray_job).decisions
    assert decision[:3] == ("RayJob default/new", "a", "not admitted")
    assert "shutdownAfterJobFinishes must be true" in decision.reason


def test_first_five_decisions_get_a_sentence_each():
    decisions = [
        Decision("v", "a", "admitted", "spot"),
        Decision("w", "a", "admitted"),
        *(Decision("x", "a", decision, reason="Why.") for decision in ("not admitted", "preempted", "evicted")),
    ]
    sentences = [
        "Kueue admits v to ClusterQueue a with flavor spot.",
        "Kueue admits w to ClusterQueue a.",
        "Kueue does not admit x. Why.",
        "Kueue preempts x. Why.",
        "Kueue evicts x. Why.",
    ]
    assert describe_decisions(decisions_table(decisions)) == sentences
    longer = describe_decisions(decisions_table([*decisions, *decisions[:2]]))
    assert longer == [*sentences, "Kueue decides on 2 other workloads too."]
    assert describe_decisions(decisions_table()) == []


def test_each_part_of_an_admitted_job_set_starts():
    parts = [{"name": name, "template": {"spec": {"template": {"spec": one_core()}}}} for name in ("driver", "worker")]
    job_set = named("JobSet", "set", "jobset.x-k8s.io/v1alpha2", spec={"suspend": True, "replicatedJobs": parts})
    result = admit(queues(2), merged(job_set, {"metadata": {"labels": {QUEUE: "a"}}}))
    assert result.verdicts == [("set", "admitted")]
    assert len(result.started) == 2
