"""What is checked in a manifest before it is read: its version, its fields, and the queues that it names."""

import pytest

from k8slab.datasets.kubernetes.report import Report
from k8slab.datasets.kubernetes.sources import Item
from k8slab.operations.what_if.checks.applied_objects import check_manifest
from tests.support.kubernetes.cluster_objects import pod_spec
from tests.support.kubernetes.parsed import api_object, reported

POD = {"template": {"spec": pod_spec()}}


@pytest.mark.parametrize(
    ("kind", "version", "spec", "expected"),
    [
        ("CronJob", "batch/v1", {}, True),
        ("CronJob", "example.com/v1", {}, False),
        ("Custom", "example.com/v1", POD, True),
        ("Custom", "example.com/v1", {}, False),
        ("Deployment", "apps/v1", POD, False),  # Its pods are checked instead.
    ],
)
def test_queue_label_is_reported_for_kinds_that_lose_it(kind, version, spec, expected):
    obj = api_object(kind, metadata={"labels": {"volcano.sh/queue": "a"}}, **spec)
    report = Report()
    check_manifest(Item(kind, version, obj.content), obj, report)
    assert bool(reported(report, "other-queue")) == expected


@pytest.mark.parametrize(
    ("kind", "version", "spec", "code", "detail"),
    [
        ("Deployment", "apps/v1beta2", {}, "refused-manifest", "(apps/v1beta2 is no longer served)"),
        ("CronJob", "batch/v1", {"colour": "red"}, "unknown-field", "spec.colour in CronJob default/x"),
        ("Job", "batch.volcano.sh/v1alpha1", {}, "other-queue", "(the queues of batch.volcano.sh)"),
    ],
)
def test_removed_version_unknown_field_and_queueing_group_are_reported(kind, version, spec, code, detail):
    obj = api_object(kind, **spec)
    report = Report()
    check_manifest(Item(kind, version, obj.content), obj, report)
    (notice,) = report.notices()
    assert notice.code == code
    assert detail in notice.message
