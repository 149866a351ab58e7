"""Plans keep room for the next run of each CronJob."""

import json

import pytest

from k8slab.datasets.kubernetes.pruning import redact
from k8slab.operations.plans.cron_jobs import CronJobs
from k8slab.operations.plans.settled import Settled
from tests.support.kubernetes.packed import HOST, ZONE, app, case_of, catalogue_of, job, pod_spec, what_if

# The warnings are the notices about what a dump lacks.
pytestmark = [pytest.mark.filterwarnings("ignore::UserWarning"), pytest.mark.usefixtures("one_order")]
IN_Y = {"nodeSelector": {ZONE: "y"}}
TERM = {"topologyKey": HOST, "labelSelector": {"matchLabels": {"app": "nightly"}}}
APART = {"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [TERM]}}}
OWNER = {"apiVersion": "batch/v1", "kind": "CronJob", "name": "nightly", "controller": True}


def cron_job(cpu=3000, parallelism=1, suspend=False, name="nightly", **spec):
    template = {"metadata": {"labels": {"app": name}}, "spec": pod_spec([cpu, 100]) | spec}
    run = {"spec": {"parallelism": parallelism, "template": template}}
    return {
        "apiVersion": "batch/v1",
        "kind": "CronJob",
        "metadata": {"name": name, "namespace": "default", "uid": name},
        "spec": {"schedule": "0 2 * * *", "suspend": suspend, "jobTemplate": run},
    }


def room(*objects):
    return CronJobs(Settled(what_if(case_of("xy"), *objects)._baseline()))


def messages(plan, code):
    return [notice.message for notice in (*plan.notices, *getattr(plan, "given_up", ())) if notice.code == code]


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("fields", "pods"),
    [
        ({"parallelism": 2}, 2),
        ({"parallelism": 10**6}, 1),
        ({"parallelism": 2, **IN_Y}, 1),
        ({"parallelism": 0}, 0),
        ({"suspend": True}, 0),
        ({"cpu": 4001}, 0),
        ({"containers": [{"name": "main", "resources": {"limits": {"example.com/fpga": "1"}}}]}, 0),
    ],
)
def test_run_needs_room_for_all_its_pods_if_they_fit_now(fields, pods):
    assert room(cron_job(**fields)).needed.get("default/nightly", 0) == pods


def test_cron_job_without_room_now_is_named():
    (notice,) = room(cron_job(4001), cron_job(4001, suspend=True, name="paused")).caveats()
    assert (notice.count, "default/nightly" in notice.message) == (1, True)


def test_running_pods_count_toward_the_run():
    run, *pods = job("a", cpu=3000)
    run["metadata"]["ownerReferences"] = [OWNER]
    assert room(cron_job(parallelism=2), run, *pods).needed == {"default/nightly": 1}
    assert room(cron_job(), run, *pods).needed == {}


def test_finished_job_stands_for_a_cron_job_that_the_dump_lacks():
    run = job("ab", cpu=3000)[0] | {"status": {"conditions": [{"type": "Complete", "status": "True"}]}}
    run["metadata"]["ownerReferences"] = [OWNER]
    assert room(run).needed == {"default/nightly": 2}


@pytest.mark.long
def test_snapshot_of_a_cron_job_has_no_secrets_and_shows_a_changed_environment():
    def with_environment(*values):
        manifest = cron_job()
        (container,) = manifest["spec"]["jobTemplate"]["spec"]["template"]["spec"]["containers"]
        container["env"] = [{"name": "TOKEN", "value": value} for value in values]
        return manifest

    saved = redact(with_environment("secret"))
    assert "secret" not in json.dumps(saved)
    cluster = what_if(case_of("x"), saved)
    manifests = [with_environment(*values) for values in (["secret"], ["other"], [])]
    for manifest in manifests:
        del manifest["metadata"]["uid"]
    assert [len(cluster.apply([manifest]).pods) for manifest in manifests] == [0, 1, 1]


@pytest.mark.long
@pytest.mark.parametrize(
    ("fields", "count"),
    [({"cpu": 100}, 3), (IN_Y, 2), ({}, 2), ({"parallelism": 3}, 1), ({"cpu": 100, "parallelism": 3, **APART}, 1)],
)
def test_consolidation_keeps_room_for_the_next_run(fields, count):
    cluster = what_if(case_of("xxyy", app("web", 1000, "ab", zone="x")), cron_job(**fields))
    plan = cluster.consolidate(effort=0.1)
    assert (len(plan.drainable), len(plan.removed), plan.ok) == (count, count, True)
    assert cluster.change(drain=plan.drainable, apply=[cron_job(name="trial", **fields)]).ok
    assert ("default/nightly" in plan.limits["workload"].tolist()) == (count < 3)


@pytest.mark.long
def test_moves_leave_the_only_node_with_room_to_the_cron_job():
    plan = what_if(case_of("xxxxx", app("web", 700, "aabbccdd")), cron_job(3500)).consolidate(effort=0.1)
    # The scheduler would put the pods of any drain on the empty node.
    assert (plan.drainable, len(plan.removed), "e" in plan.moves["to_node"].tolist()) == ([], 2, False)


@pytest.mark.long
def test_suspended_cron_job_keeps_no_node_but_is_named():
    plan = what_if(case_of("xy", app("web", 1000, "a")), cron_job(suspend=True, **IN_Y)).consolidate(effort=0.1)
    assert (plan.drainable, plan.ok) == (["b"], True)
    assert "default/nightly" in messages(plan, "no-room-for-cron-jobs")[0]


@pytest.mark.long
@pytest.mark.ci_cases(2)
@pytest.mark.parametrize(
    ("fields", "types"),
    [({"cpu": 100}, []), (IN_Y, ["medium"]), ({"parallelism": 2, "cpu": 1900, **IN_Y}, ["medium"])],
)
def test_cheapest_nodes_include_one_for_the_next_run(fields, types):
    case = case_of("xy", app("web", 1000, "a", zone="x"))
    plan = what_if(case, cron_job(**fields)).cheapest_nodes(catalogue_of(case), effort=0.1)
    assert plan.spare["instance_type"].tolist() == types
    assert (len(messages(plan, "nodes-for-cron-jobs")), messages(plan, "no-room-for-cron-jobs")) == (len(types), [])


@pytest.mark.long
def test_cheapest_nodes_say_if_no_type_holds_the_next_run():
    case = case_of("xy", app("web", 1000, "a"))
    plan = what_if(case, cron_job()).cheapest_nodes(catalogue_of(case | {"types": case["types"][:1]}), effort=0.1)
    assert "default/nightly" in messages(plan, "no-room-for-cron-jobs")[0]


@pytest.mark.long
def test_only_the_node_that_the_next_run_needs_stays_empty():
    plan = what_if(case_of("xxy", app("web", 1000, "a", bare=True)), cron_job(**IN_Y)).consolidate(effort=0.001)
    assert (plan.drainable, plan.removed) == (["b"], ["b"])
    assert plan.limits.set_index("workload")["example_node"]["default/nightly"] == "c"
    assert plan._plotted_usage()["node"].tolist() == ["a", "b", "c", "a", "c"]


@pytest.mark.long
def test_one_medium_spare_node_is_cheaper_for_a_run_than_two_small_ones():
    case = case_of("xy", app("web", 1000, "a", zone="x"))
    plan = what_if(case, cron_job(1900, 2, **IN_Y)).cheapest_nodes(catalogue_of(case), effort=0.001)
    assert plan.spare[["instance_type", "zone"]].to_numpy().tolist() == [["medium", "y"]]
    assert "default/nightly" in messages(plan, "nodes-for-cron-jobs")[0]
