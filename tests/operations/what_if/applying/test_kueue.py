"""What-if for Jobs in Kueue's queues."""

import pytest

from k8slab import ClusterWhatIf
from k8slab.errors import InputError
from tests.support.kubernetes.dumps import container, node, pod
from tests.support.kueue.manifests import group, kueue_object, team

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")


def job(name, queue, cpu, **metadata):
    template = {"spec": {"containers": [container(cpu=cpu)], "restartPolicy": "Never"}}
    metadata = {"name": name, "labels": {"kueue.x-k8s.io/queue-name": queue}, **metadata}
    return {
        "apiVersion": "batch/v1",
        "kind": "Job",
        "metadata": metadata,
        "spec": {"suspend": True, "template": template},
    }


def dump(*, with_workload=True):
    """Return a cluster in which the Job "old" of team b borrows 2 cores from team a."""
    owner = {"ownerReferences": [{"apiVersion": "batch/v1", "kind": "Job", "name": "old", "controller": True}]}
    old, running = job("old", "b", "3", uid="1"), pod("old-0", "spot", containers=[container(cpu="3")])
    old["spec"]["suspend"] = False
    running["metadata"] |= owner
    workload = kueue_object("Workload", "job-old", queueName="b", podSets=[{"template": old["spec"]["template"]}])
    workload["metadata"] |= owner
    assigned = {"name": "main", "flavors": {"cpu": "spot"}, "resourceUsage": {"cpu": "3"}}
    workload["status"] = {"admission": {"clusterQueue": "b", "podSetAssignments": [assigned]}}
    return [
        *(node(name, metadata={"name": name, "labels": {"pool": name}}) for name in ("spot", "fixed")),
        *(kueue_object("ResourceFlavor", name, nodeLabels={"pool": name}) for name in ("spot", "fixed")),
        *team("a", group(spot=2, fixed=1), preemption={"reclaimWithinCohort": "Any"}),
        *team("b", group(spot=1)),
        old,
        running,
        *[workload] * with_workload,
    ]


def decisions(answer):
    return answer.admissions[["workload", "decision", "flavors"]].to_numpy().tolist()


@pytest.mark.long
def test_admitted_job_runs_on_the_nodes_of_its_flavor():
    answer = ClusterWhatIf(dump()).apply(job("new", "a", "1"))
    assert decisions(answer) == [["Job default/new", "admitted", "fixed"]]
    assert (answer.ok, answer.pods["to_node"].tolist()) == (True, ["fixed"])


@pytest.mark.long
def test_job_takes_the_quota_and_the_node_of_its_victim():
    answer = ClusterWhatIf(dump()).apply(job("new", "a", "2"))
    assert decisions(answer) == [["Job default/new", "admitted", "spot"], ["Job default/old", "preempted", ""]]
    assert sorted(answer.pods["outcome"]) == ["deleted", "scheduled"]
    assert "InCohortReclamation" in answer.text
    assert not answer.ok


@pytest.mark.long
def test_job_without_quota_is_explained_and_fits_after_a_raise():
    what_if = ClusterWhatIf(dump())
    answer = what_if.apply(job("new", "b", "500m"))
    assert (answer.ok, len(answer.pods)) == (False, 0)
    assert "ClusterQueue b has 0 available" in answer.text
    assert what_if.apply([job("new", "b", "500m"), team("b", group(spot=4))[0]]).ok


@pytest.mark.mostly_long
@pytest.mark.parametrize(("priority", "expected"), [(0, ["not admitted"]), (-1, ["admitted", "preempted"])])
def test_applied_job_is_newer_than_the_latest_workload_of_the_dump(priority, expected):
    *objects, workload = dump()
    workload["metadata"]["creationTimestamp"] = "2026-01-02T00:00:00Z"
    workload["spec"]["priority"] = priority
    queue = next(item for item in objects if (item["kind"], item["metadata"]["name"]) == ("ClusterQueue", "b"))
    queue["spec"]["preemption"] = {"withinClusterQueue": "LowerOrNewerEqualPriority"}
    answer = ClusterWhatIf([*objects, workload]).apply(job("new", "b", "1"))
    assert answer.admissions["decision"].tolist() == expected


@pytest.mark.long
def test_answer_is_not_confirmed_without_the_usage_or_with_partial_admission():
    assert (
        "lacks the Workload of Job default/old"
        in ClusterWhatIf(dump(with_workload=False)).apply(job("new", "a", "1")).text
    )
    partial = job("new", "a", "1", annotations={"kueue.x-k8s.io/job-min-parallelism": "1"})
    assert not ClusterWhatIf(dump()).apply(partial).ok


def test_unknown_queue_is_an_error():
    with pytest.raises(InputError, match=r"LocalQueue 'default/c'.*Job default/new"):
        ClusterWhatIf(dump()).apply(job("new", "c", "1"))


def job_set(*sizes, **metadata):
    """Return a JobSet of team a with one replicated Job for each (replicas, cpu)."""
    parts = [
        {
            "name": f"r{number}",
            "replicas": replicas,
            "template": {"spec": {"template": job("", "", cpu)["spec"]["template"]}},
        }
        for number, (replicas, cpu) in enumerate(sizes)
    ]
    spec = {"suspend": True, "replicatedJobs": parts}
    return {
        **job("set", "a", "0", **metadata),
        "apiVersion": "jobset.x-k8s.io/v1alpha2",
        "kind": "JobSet",
        "spec": spec,
    }


@pytest.mark.long
def test_job_set_is_admitted_as_a_whole_with_a_flavor_for_each_replicated_job():
    what_if = ClusterWhatIf(dump()[:-3])
    answer = what_if.apply(job_set((3, "1"), (1, "1")))
    assert decisions(answer) == [["JobSet default/set", "admitted", "spot, fixed"]]
    assert (answer.ok, sorted(answer.pods["to_node"])) == (True, ["fixed", "spot", "spot", "spot"])
    answer = what_if.apply(job_set((3, "1"), (2, "1")))
    assert (decisions(answer), len(answer.pods)) == ([["JobSet default/set", "not admitted", ""]], 0)
    assert not what_if.apply(job_set((1, "1"), annotations={"kueue.x-k8s.io/elastic-job": "true"})).ok
