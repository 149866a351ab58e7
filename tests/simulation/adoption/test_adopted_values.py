"""Single values and notices that are read from a dump."""

import numpy as np
import pytest

import k8slab
from k8slab.datasets.kubernetes.report import Report
from k8slab.simulation.adoption.descheduler import adopt_descheduler
from k8slab.simulation.adoption.horizontal import PodCounts, _metric, _pod_counts
from k8slab.simulation.adoption.inputs import _report_untainted_nodes, adopt
from k8slab.simulation.adoption.node_autoscalers.cluster_autoscaler import has_cluster_autoscaler
from k8slab.simulation.adoption.node_autoscalers.pod_ages import INITIAL_AGE_S, with_ages
from tests.support.kubernetes.autoscaled import IMAGE
from tests.support.kubernetes.cluster_objects import live_pod, manifest, node, pod_spec, running
from tests.support.kubernetes.parsed import api_object, dump_of, parsed, reported


def test_pods_of_a_scale_target_are_counted_or_taken_as_desired():
    deleted = api_object("Pod", metadata={"deletionTimestamp": "2026-01-01T00:00:00Z"}, nodeName="n")
    pods = [*map(parsed, [live_pod("a", "n"), live_pod("b", "n", ready=False), live_pod("c", None)]), deleted]
    assert _pod_counts(7, pods) == (7, 3, 1)
    assert _pod_counts(7, []) == (7, 7, 7)


@pytest.mark.parametrize(
    ("kind", "key", "observed", "total"),
    [
        ("Pods", "averageValue", 4, 4 * 2),
        ("External", "averageValue", 4, 4 * 3),
        ("External", "value", 4, 4),
        ("Pods", "averageValue", None, 10 * 7),
        ("External", "value", None, 10),
    ],
)
def test_average_of_a_metric_is_multiplied_by_the_pods_that_it_covers(kind, key, observed, total):
    metric = {"metric": {"name": "load"}}
    entry = {"type": kind, kind.lower(): {**metric, "target": {"type": key[0].upper() + key[1:], key: 10}}}
    current = [{"type": kind, kind.lower(): {**metric, "current": {key: observed}}}] if observed else []
    hpa = api_object("HorizontalPodAutoscaler", status={"currentMetrics": current}, maxReplicas=9, metrics=[entry])
    report = Report()
    assert _metric(hpa, *hpa.spec.items("metrics"), PodCounts(7, 3, 2), report, ["cpu"])["source"] == total
    assert bool(reported(report, "steady-metric")) == (observed is None)


def test_age_is_recorded_for_pending_and_system_pods():
    def aged(name, on, seconds, **options):
        return parsed(live_pod(name, on, started=f"1970-01-01T00:00:{seconds}Z", **options))

    pods = [aged("a", "n", 10), aged("b", "n", 10, namespace="kube-system"), aged("c", None, 50)]
    columns = k8slab.Workload.from_frame({"name": list("abc"), "cpu": [1] * 3, "memory": [0] * 3})
    np.testing.assert_equal(with_ages(columns, pods, 40 * 10**9).arrays[INITIAL_AGE_S], [np.nan, 30, 0])


def test_unhealthy_node_is_reported_if_nothing_keeps_pods_off_it():
    tainted = [node(key, taints=[{"key": f"node.kubernetes.io/{key}"}]) for key in ("not-ready", "unreachable")]
    status = {"status": {"conditions": [{"type": "Ready", "status": "False"}]}}
    dump = dump_of(*(item | status for item in (*tainted, node("cordoned", unschedulable=True), node("open"))))
    _report_untainted_nodes(dump)
    assert reported(dump.report, "untainted-node") == {"open": 1}


@pytest.mark.parametrize(("phase", "expected"), [("Running", True), ("Failed", False)])
def test_bare_pod_can_be_the_autoscaler(phase, expected):
    container = {"name": "c", "image": IMAGE, "command": ["./cluster-autoscaler"]}
    assert (
        has_cluster_autoscaler(dump_of(api_object("Pod", status={"phase": phase}, containers=[container]))) == expected
    )


@pytest.mark.parametrize(
    ("replicas", "order", "is_slowed"),
    [(300, "OrderedReady", False), (301, "OrderedReady", True), (301, "Parallel", False)],
)
def test_long_ordered_stateful_set_takes_time_to_start(replicas, order, is_slowed):
    database = manifest("StatefulSet", "db", replicas=replicas, podManagementPolicy=order)
    (workload,) = adopt(dump_of(node("a"), database)).workloads
    assert bool(workload.part.startup) == is_slowed


@pytest.mark.parametrize("paused", [True, False])
def test_new_template_of_a_paused_deployment_is_only_a_draft(paused):
    dump = dump_of(node("a"), *running("Deployment", "web", "a"))
    dump.add_source([manifest("Deployment", "web", pod_spec("2"), paused=paused)])
    (workload,) = adopt(dump).workloads
    assert (workload.part.revision == "2") == paused


@pytest.mark.parametrize(
    ("enabled", "evictor", "time", "expected"),
    [
        (["RemovePodsViolatingNodeTaints"], {}, None, False),
        (["RemovePodsViolatingNodeTaints"], {"minPodAge": "1h"}, None, True),
        (["RemovePodsViolatingNodeTaints", "PodLifeTime"], {}, None, True),
        (["PodLifeTime"], {}, 1, False),
    ],
)
def test_policy_that_reads_ages_needs_the_time_of_a_snapshot(enabled, evictor, time, expected):
    arguments = {
        "DefaultEvictor": evictor,
        "RemovePodsViolatingNodeTaints": {},
        "PodLifeTime": {"maxPodLifeTimeSeconds": 9},
    }
    config = [{"name": name, "args": arguments[name]} for name in ("DefaultEvictor", *enabled)]
    profile = {"name": "main", "pluginConfig": config, "plugins": {"deschedule": {"enabled": enabled}}}
    dump = dump_of({"apiVersion": "descheduler/v1alpha2", "kind": "DeschedulerPolicy", "profiles": [profile]})
    dump._snapshot_ns = time
    assert len(adopt_descheduler(dump)) == 1
    assert bool(reported(dump.report, "descheduler-time")) == expected
