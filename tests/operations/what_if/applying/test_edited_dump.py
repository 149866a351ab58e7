"""What applied manifests and restarts do to the objects of a dump, and to its report."""

from dataclasses import replace

import pytest

from k8slab.datasets.kubernetes.kinds.merging import RESTARTED_AT, merged
from k8slab.datasets.kubernetes.templates import template_pod
from k8slab.errors import InputError, UnknownName
from k8slab.operations.what_if.applying.manifest_files import PodResult, Remark, read_manifests
from k8slab.operations.what_if.applying.manifests import apply_manifests, find_controller, restart
from k8slab.operations.what_if.change import Change
from k8slab.simulation.adoption.server_admission import ServerAdmission, admission_of
from tests.support.kubernetes.applications import named, stored
from tests.support.kubernetes.cluster_objects import live_pod, manifest, node, pod_spec, quota
from tests.support.kubernetes.parsed import api_object, dump_of, reported

QUEUED = {"labels": {"kueue.x-k8s.io/queue-name": "a"}}
HOOK = {"annotations": {"helm.sh/hook": "pre-upgrade"}}
UNKNOWN_CLASS = pod_spec(priorityClassName="typo")
INVALID = pod_spec("2", limits={"cpu": "1"})
KINDS = ("Deployment", "StatefulSet", "DaemonSet")


def edited(existing, applied, **options):
    return Change(apply=applied, **options).edited(dump_of(*existing), ())


def with_metadata(content, metadata):
    return merged(content, {"metadata": metadata})


def claim(size):
    return named("PersistentVolumeClaim", spec={"resources": {"requests": {"storage": size}}})


RELOADING = with_metadata(manifest("Deployment", "web"), {"annotations": {"reloader.stakater.com/auto": "true"}})
FINISHED = live_pod("web", "a") | {"status": {"phase": "Succeeded"}}


@pytest.mark.parametrize(
    ("existing", "applied", "code", "detail"),
    [
        ([], named("NodePool", api_version="karpenter.sh/v1"), "unsimulated-change", "Karpenter may launch"),
        ([], manifest("DaemonSet", "a", {"containers": [{"image": "kured"}]}), "unsimulated-change", "drains nodes"),
        ([RELOADING], named("Secret"), "unsimulated-change", "Reloader may restart"),
        ([claim(1)], claim(2), "refused-manifest", "only a bound claim"),
        ([quota({"secrets": 0})], named("Secret"), "refused-manifest", "beyond secrets"),
        ([], manifest("Deployment", "web") | {"apiVersion": "apps/v1beta2"}, "refused-manifest", "no longer served"),
        ([], manifest("Deployment", "web", UNKNOWN_CLASS), "absent-reference", "Deployment default/web"),
        ([], named("Pod", spec=UNKNOWN_CLASS), "absent-reference", "Pod default/web"),
        ([FINISHED], named("Pod", spec=UNKNOWN_CLASS), "absent-reference", "Pod default/web"),
        ([], with_metadata(manifest("Deployment", "web"), QUEUED), "kueue-gated", "Deployment default/web"),
        ([named("Secret")], named("Secret"), "unchanged-object", "Secret"),
    ],
)
def test_each_check_sees_the_applied_objects(existing, applied, code, detail):
    (found,) = reported(edited(existing, [applied]).report, code)
    assert detail in found


def test_running_pod_is_not_checked_as_a_new_one():
    dump = edited([live_pod("web", "a")], [named("Pod", spec=UNKNOWN_CLASS)])
    assert reported(dump.report, "absent-reference") == {}


@pytest.mark.parametrize("store", [dict, stored])
def test_refused_manifest_is_undone_and_an_accepted_one_remembers_its_predecessor(store):
    before = dump_of(store(manifest("StatefulSet", "db")), store(manifest("Deployment", "web")))
    applied = [
        manifest("StatefulSet", "db", serviceName="other"),
        manifest("Deployment", "web", pod_spec("2")),
        manifest("Deployment", "new", INVALID),
    ]
    dump = Change(apply=applied).edited(before, ())
    assert dump.of("StatefulSet") == before.of("StatefulSet")
    assert [obj.previous for obj in dump.of("Deployment")] == before.of("Deployment")
    refused = [detail.partition(" (")[0] for detail in reported(dump.report, "refused-manifest")]
    assert sorted(refused) == ["Deployment default/new", "StatefulSet default/db"]


def job_set(metadata, *templates):
    jobs = [
        {"name": f"part{number}", "template": {"spec": {"template": {"spec": template}}}}
        for number, template in enumerate(templates)
    ]
    content = named("JobSet", "set", "jobset.x-k8s.io/v1alpha2", spec={"suspend": True, "replicatedJobs": jobs})
    return with_metadata(content, metadata)


def test_queued_job_is_resumed_for_kueue_and_refused_as_a_whole():
    (job,) = edited([], [job_set(QUEUED, pod_spec())]).of("Job")
    assert not job.spec.flag("suspend")
    other = with_metadata(manifest("Job", "other"), QUEUED)
    assert [obj.name for obj in edited([], [job_set(QUEUED, pod_spec(), INVALID), other]).of("Job")] == ["other"]


def test_copied_workload_or_new_pod_loses_its_status_but_a_node_keeps_it():
    copied = stored(manifest("Deployment", "web")) | {"status": {"replicas": 3}}
    rollout = stored(manifest("Rollout", "canary")) | {"apiVersion": "argoproj.io/v1alpha1"}
    dump = edited([], [copied, rollout, FINISHED, node("a")])
    workloads = [*dump.of("Deployment"), *dump.of("Pod")]
    assert [(obj.name, obj.is_live) for obj in workloads] == [("web", False), ("canary", False), ("web", False)]
    assert dump.get("Node", "a").status.content == node("a")["status"]


def test_manifest_gets_the_default_namespace_only_if_it_has_none():
    dump = edited([], [manifest("Job", "a") | {"metadata": {"name": "a"}}, manifest("Job", "b")], namespace="shop")
    assert [obj.full_name for obj in dump.of("Job")] == ["shop/a", "default/b"]


def cron_job(**spec):
    job = {"metadata": {"labels": {"team": "a"}}, "spec": {"parallelism": 4, "template": {"spec": pod_spec()}}}
    return named("CronJob", api_version="batch/v1", spec={"jobTemplate": job, **spec})


@pytest.mark.parametrize("suspend", [False, True])
def test_cron_job_becomes_the_job_of_one_run(suspend):
    dump = edited([], [cron_job(suspend=suspend)])
    (job,) = dump.of("Job")
    assert (job.full_name, job.labels) == ("default/web", {"team": "a"})
    assert (job.spec.get("parallelism"), job.spec.get("suspend")) == (4, suspend)
    assert list(reported(dump.report, "cron-job")) == ([] if suspend else ["web"])


@pytest.mark.parametrize(
    ("applied", "names"),
    [
        (cron_job(), ["web", "web-next"]),
        (with_metadata(manifest("Job", "web"), HOOK), ["web", "web-next"]),
        (with_metadata(manifest("Job", "new"), HOOK), ["web", "new"]),
        (manifest("Job", "web", parallelism=2), ["web"]),
    ],
)
def test_next_run_of_a_cron_job_or_hook_is_a_job_beside_the_existing_one(applied, names):
    assert [job.name for job in edited([stored(manifest("Job", "web"))], [applied]).of("Job")] == names


def test_simulated_node_pool_needs_its_earlier_version_only_if_it_has_nodes():
    pools = [api_object("NodePool", name, weight=2).content for name in ("known", "lacking", "new")]
    nodes = [node(name, labels={"karpenter.sh/nodepool": name}) for name in ("known", "lacking")]
    before = dump_of(*nodes, api_object("NodePool", "known"))
    dump = Change(apply=[*pools, manifest("Job", "a")], with_autoscalers=True).edited(before, ())
    assert dump.get("NodePool", "known").previous is before.get("NodePool", "known")
    (detail,) = reported(dump.report, "unsimulated-change")
    assert detail.startswith("NodePool lacking (the dump lacks")


def test_dry_run_of_a_pod_is_recorded_only_in_a_changed_controller():
    dump = dump_of(manifest("Deployment", "same"))
    manifests = read_manifests(dump, [manifest("Deployment", name) for name in ("shown", "hidden", "untried")], None)
    admission = ServerAdmission(labels={"mesh": "on"})
    pods = {
        "Deployment default/same": PodResult(admission, (Remark("unsimulated-change", "same"),)),
        "Deployment default/shown": PodResult(admission),
        "Deployment default/hidden": PodResult(None, (Remark("unsimulated-change", "hidden"),)),
    }
    apply_manifests(dump, replace(manifests, pods=pods), ())
    assert [admission_of(template_pod(obj)) for obj in dump.of("Deployment")] == [None, admission, None, None]
    assert list(reported(dump.report, "unsimulated-change")) == ["hidden"]


def test_object_that_a_dry_run_has_found_does_not_count_against_a_quota():
    dump = dump_of(quota({"secrets": 0}))
    manifests = read_manifests(dump, [named("Secret")], None)
    entries = (replace(manifests.entries[0], stored=api_object("Secret")),)
    apply_manifests(dump, replace(manifests, entries=entries), ())
    assert reported(dump.report, "refused-manifest") == {}


def test_restart_changes_an_annotation_of_the_template_unless_the_workload_is_paused():
    dump = dump_of(manifest("Deployment", "web"), manifest("Deployment", "held", paused=True))
    original = dump.get("Deployment", "default/web")
    for _ in range(2):
        restart(dump, "web", None)
        restarted = dump.get("Deployment", "default/web")
        assert list(template_pod(restarted).metadata.get("annotations")) == [RESTARTED_AT]
        assert restarted.previous is original
    with pytest.raises(InputError, match="default/held is paused"):
        restart(dump, "held", None)


@pytest.fixture(scope="module")
def namesakes():
    return dump_of(
        manifest("Deployment", "web"),
        manifest("Deployment", "web", namespace="sts"),
        manifest("Deployment", "db"),
        manifest("StatefulSet", "db"),
        manifest("StatefulSet", "web", namespace="shop"),
    )


@pytest.mark.parametrize(
    ("name", "namespace", "title"),
    [
        ("web", "shop", "StatefulSet shop/web"),
        ("default/web", "shop", "Deployment default/web"),
        ("sts/db", None, "StatefulSet default/db"),
        ("Deployments.apps/default/db", None, "Deployment default/db"),
        ("sts/web", None, "Deployment sts/web"),  # The namespace takes precedence over the kind.
    ],
)
def test_controller_is_found_by_kind_namespace_and_name(namesakes, name, namespace, title):
    assert find_controller(namesakes, name, namespace, KINDS).title == title


@pytest.mark.parametrize(
    ("name", "error", "message"),
    [
        ("web", InputError, "one of default/web, sts/web, shop/web$"),
        ("db", InputError, "one of deployment/default/db, statefulset/default/db$"),
        ("ds/db", UnknownName, "Expected a Deployment, StatefulSet or DaemonSet"),
    ],
)
def test_ambiguous_or_unknown_controller_is_an_error_that_lists_the_choices(namesakes, name, error, message):
    with pytest.raises(error, match=message):
        find_controller(namesakes, name, None, KINDS)


def test_dump_without_controllers_is_an_error():
    with pytest.raises(InputError, match="has no Deployment, StatefulSet or DaemonSet"):
        find_controller(dump_of(), "web", None, KINDS)
