"""The changes to Kueue's objects that are not simulated, and those that evict a Workload."""

import pytest

from k8slab.operations.kueue.changes import (
    Applied,
    _unsimulated_effects,
    applied_objects,
    report_unsimulated,
    why_evicted,
)
from tests.support.kubernetes.cluster_objects import live_pod
from tests.support.kubernetes.parsed import api_object, dump_of, parsed, reported
from tests.support.kueue.manifests import configuration, kueue_object

STORED = {"metadata": {"uid": "1"}}
ADMISSION = {"admission": {"clusterQueue": "pool"}}


@pytest.mark.parametrize(
    ("kind", "old", "new", "effect"),
    [
        ("Workload", {"queueName": "a"}, {"queueName": "a", "active": False, "priority": 1}, ""),
        ("Workload", {"queueName": "a"}, {}, "changes queueName"),
        ("Topology", {"levels": [1]}, {"levels": [1]}, ""),
        ("Topology", {"levels": [1]}, {"levels": [2]}, "levels is immutable"),
        ("ResourceFlavor", {}, {"nodeLabels": {"a": "b"}}, ""),
        ("ResourceFlavor", {"topologyName": "t"}, {}, "topologyName is immutable in a flavor with a topology"),
        ("LocalQueue", {"clusterQueue": "a"}, {"clusterQueue": "b"}, "clusterQueue is immutable"),
        ("ClusterQueue", {**STORED, "stopPolicy": "Hold"}, {}, "omits stopPolicy"),
        ("ClusterQueue", {**STORED, "stopPolicy": "Hold"}, {"stopPolicy": "None"}, ""),
        ("ClusterQueue", {"stopPolicy": "Hold"}, {}, ""),
        ("ClusterQueue", STORED, {}, ""),
    ],
)
def test_update(kind, old, new, effect):
    found = _unsimulated_effects(Applied(api_object(kind, **new), api_object(kind, **old)), dump_of())
    assert [text.partition(",")[0] for text in found] == ([effect] if effect else [])


def test_configuration_reports_only_the_settings_that_differ():
    old, new = (parsed(configuration(namespace="k", featureGates={"a": value})) for value in (True, False))
    assert list(_unsimulated_effects(Applied(new, old), dump_of())) == ["changes featureGates"]
    assert list(_unsimulated_effects(Applied(new, None), dump_of())) == ["changes namespace", "changes featureGates"]


@pytest.mark.parametrize(
    ("kind", "name", "namespace", "count"),
    [
        ("LocalQueue", "default", "a", 1),
        ("LocalQueue", "default", "c", 0),
        ("LocalQueue", "x", "a", 0),
        ("Workload", "default", "a", 0),
    ],
)
def test_new_default_queue_concerns_the_pods_of_its_namespace(kind, name, namespace, count):
    before = dump_of(*(live_pod("p", "n", namespace=home) for home in "ab"))
    assert len(list(_unsimulated_effects(Applied(parsed(kueue_object(kind, name, namespace)), None), before))) == count


@pytest.mark.parametrize(("name", "value", "count"), [("high", 2, 1), ("low", 2, 1), ("high", 1, 0), ("unused", 2, 0)])
def test_new_value_of_a_priority_class_concerns_its_workloads(name, value, count):
    before = dump_of(
        kueue_object("Workload", "a", priorityClassName="high"),
        kueue_object("Workload", "b", priorityClassRef={"name": "low"}),
    )
    new, old = (parsed(kueue_object("WorkloadPriorityClass", name) | {"value": one}) for one in (value, 1))
    assert len(list(_unsimulated_effects(Applied(new, old), before))) == count


def test_applied_workload_keeps_its_status_and_metadata_is_no_change():
    before = dump_of(kueue_object("Workload", "w") | {"status": ADMISSION}, kueue_object("Cohort", "c"))
    dump = before.copy()
    relabeled = kueue_object("Cohort", "c") | {"metadata": {"name": "c", "labels": {"a": "b"}}}
    dump.add_source([kueue_object("Workload", "w", active=False), kueue_object("Workload", "new"), relabeled])
    applied = {change.new.name: change for change in applied_objects(before, dump)}
    assert {name: change.is_change for name, change in applied.items()} == {"w": True, "new": True, "c": False}
    assert applied["w"].new.status.content == ADMISSION


def test_deactivation_and_draining_evict_an_admitted_workload():
    workload = api_object("Workload", status=ADMISSION, queueName="team")

    def reason(kind, name, old=None, evicted=workload, **spec):
        return why_evicted(evicted, [Applied(api_object(kind, name, **spec), old)])

    assert reason("Workload", "x", workload, active=False) == "Workload default/x is deactivated."
    assert reason("Workload", "x", workload, priority=1) == reason("Workload", "other", active=False) == ""
    assert reason("ClusterQueue", "pool", stopPolicy="HoldAndDrain")
    assert reason("LocalQueue", "team", stopPolicy="HoldAndDrain")
    assert not reason("ClusterQueue", "pool", stopPolicy="Hold")
    assert not reason("ClusterQueue", "other", stopPolicy="HoldAndDrain")
    assert not reason("LocalQueue", "team", evicted=api_object("Workload", queueName="team"), stopPolicy="HoldAndDrain")


def test_objects_that_were_not_applied_are_left_out():
    before = dump_of(kueue_object("Cohort", "c"))
    assert applied_objects(before, before.copy()) == []


def test_report_names_the_object_with_an_unsimulated_change():
    dump = dump_of()
    old, new = (parsed(kueue_object("LocalQueue", "team", clusterQueue=name)) for name in "ab")
    report_unsimulated(Applied(new, None), dump_of(), dump)
    assert not dump.report.notices()
    report_unsimulated(Applied(new, old), dump_of(), dump)
    assert list(reported(dump.report, "kueue-change")) == ["LocalQueue default/team (clusterQueue is immutable)"]


def test_removal_of_a_field_that_is_not_modeled_is_reported():
    dump = dump_of()
    old = parsed(kueue_object("ClusterQueue", "pool", admissionChecks=["capacity"]))
    report_unsimulated(Applied(parsed(kueue_object("ClusterQueue", "pool")), old), dump_of(), dump)
    (notice,) = dump.report.notices()
    assert "spec.admissionChecks" in notice.message
