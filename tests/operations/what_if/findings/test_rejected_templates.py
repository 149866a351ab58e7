"""A new quota or limit range must let the workloads of its namespace replace their pods."""

import pytest

import k8slab
from tests.support.kubernetes.cluster_objects import live_pod, node, pod_spec, quota, running

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")
NEEDS_LIMITS = quota({"limits.memory": "3Gi"})


def limit_range(**entry):
    return {"kind": "LimitRange", "metadata": {"name": "sizes"}, "spec": {"limits": [{"type": "Container", **entry}]}}


def ask(*objects):
    return k8slab.ClusterWhatIf([node("a", cpu="8"), *objects], progress=False)


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("rules", "ok"),
    [
        ([NEEDS_LIMITS], False),
        ([NEEDS_LIMITS, limit_range(default={"memory": "1Gi"})], True),
        ([NEEDS_LIMITS, limit_range(default={"memory": "2Gi"})], False),
        ([quota({"requests.cpu": "2"})], True),
        ([quota({"requests.cpu": "1500m"})], False),
        ([quota({"pods": "0"}, scopes=["BestEffort"])], True),
        ([limit_range(max={"cpu": "500m"})], False),
        ([limit_range(max={"cpu": "1"})], True),
    ],
)
def test_verdict_predicts_a_restart(rules, ok):
    cluster = ask(*running("StatefulSet", "db", "aa"))
    answer = cluster.apply(rules)
    assert (answer.ok, cluster.change(apply=rules, restart="db").ok) == (ok, ok)
    assert ("default/db" in answer.headline, len(answer.findings)) == (not ok, int(not ok))


@pytest.mark.long
def test_every_template_and_container_is_checked_unless_it_was_rejected_before():
    limited = pod_spec(limits={"memory": "1Gi"})
    job = {"schedule": "0 * * * *", "jobTemplate": {"spec": {"template": {"spec": pod_spec()}}}}
    objects = [
        {"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "report"}, "spec": job},
        *running("Deployment", "idle", []),
        *running("Deployment", "init", "a", limited | {"initContainers": [{"name": "setup", "image": "app:1"}]}),
        *running("Deployment", "limited", "a", limited),
        *running("Deployment", "elsewhere", "a", namespace="other"),
        live_pod("bare", "a"),
        live_pod("worker", "a", owner=("Database", "custom")),
    ]
    rejected = [item.workload for item in ask(*objects).apply(NEEDS_LIMITS).untested_findings]
    assert rejected == ["default/custom", "default/idle", "default/init", "default/report"]
    assert ask(*objects, NEEDS_LIMITS).apply(quota({"limits.memory": "4Gi"})).ok
