"""Which objects are, or hold, a policy of the descheduler."""

import json

import pytest

from k8slab.datasets.kubernetes.kinds.descheduler import as_descheduler_policy
from tests.support.kubernetes.parsed import parsed

POLICY = {"apiVersion": "descheduler/v1alpha2", "kind": "DeschedulerPolicy"}


def holder(value, kind="ConfigMap"):
    return {"kind": kind, "metadata": {"name": "x"}, "data": {"policy.yaml": value}}


@pytest.mark.parametrize("content", [POLICY, holder(json.dumps(POLICY))])
def test_policy_is_found(content):
    assert as_descheduler_policy(parsed(content)).content["apiVersion"] == POLICY["apiVersion"]


@pytest.mark.parametrize(
    "content",
    [
        POLICY | {"kind": "Other"},
        POLICY | {"apiVersion": "other/v1"},
        holder(json.dumps(POLICY), "Secret"),
        holder(1),
        holder("descheduler/ [: not YAML"),
        holder(json.dumps(POLICY | {"apiVersion": "other/v1"})),
        holder(json.dumps([POLICY])),
        holder(json.dumps({"example": POLICY})),
    ],
)
def test_other_objects_are_no_policy(content):
    assert as_descheduler_policy(parsed(content)) is None
