"""The special cases of merging a manifest into a live object."""

import pytest

from k8slab.datasets.kubernetes.kinds.merging import _merged_spec, merged
from k8slab.datasets.kubernetes.report import Report
from tests.support.kubernetes.parsed import api_object

ROLLING = {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 1}}
TEMPLATE = {"spec": {"priority": 1}}


def applied(kind, live, manifest, last=None):
    return _merged_spec(api_object(kind, **live), api_object(kind, **manifest), {"spec": last}, Report())


@pytest.mark.parametrize(
    ("field", "manifest", "is_replaced"),
    [
        ("strategy", {"type": "RollingUpdate"}, False),
        ("strategy", {"type": "Recreate"}, True),
        ("strategy", {"other": 1}, True),
        ("plain", {"type": "Recreate"}, False),
        ("plain", {"other": 1}, False),
    ],
)
def test_union_keeps_only_the_member_that_the_manifest_names(field, manifest, is_replaced):
    assert merged(ROLLING, manifest, field=field) == (manifest if is_replaced else ROLLING | manifest)


def test_only_the_selector_of_a_budget_is_replaced_as_a_whole():
    live, manifest = {"selector": {"a": 1}}, {"selector": {"b": 2}}
    assert applied("PodDisruptionBudget", live, manifest) == manifest
    assert applied("PodDisruptionBudget", live, {}) == live
    assert applied("Service", live, manifest) == {"selector": {"a": 1, "b": 2}}


@pytest.mark.parametrize(
    ("live", "manifest", "replicas"),
    [
        ({"replicas": 5, "template": TEMPLATE}, {}, 1),
        ({"replicas": 5, "template": TEMPLATE}, {"replicas": 3}, 3),
        ({"template": TEMPLATE}, {}, None),
        ({"replicas": 5}, {}, None),
    ],
)
def test_removed_replica_count_of_a_workload_returns_to_one(live, manifest, replicas):
    assert applied("Deployment", live, manifest, {"replicas": 5}).get("replicas") == replicas


def test_template_without_annotations_gets_none():
    assert applied("Deployment", {"template": TEMPLATE}, {"template": TEMPLATE}) == {"template": TEMPLATE}
