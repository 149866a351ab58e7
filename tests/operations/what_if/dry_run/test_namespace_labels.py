"""Which objects read a label of a namespace."""

import pytest

from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.operations.what_if.dry_run.namespace_labels import _reads


@pytest.mark.parametrize(
    ("expression", "key", "expected"),
    [
        ("namespaceObject.metadata.labels.tier == 'a'", "tier", True),
        ("namespaceObject.metadata.labels.tier == 'a'", "team", False),
        ("object.metadata.labels.tier == 'a'", "tier", False),
        ("'example.test/tier' in variables.labels", "example.test/tier", True),
    ],
)
def test_policy_reads_a_plain_key_only_among_the_labels_of_namespaces(expression, key, expected):
    policy = ApiObject("ValidatingAdmissionPolicy", {"spec": {"validations": [{"expression": expression}]}})
    assert _reads(policy, key) == expected


def test_workload_does_not_read_a_label_that_its_pods_have():
    template = {"metadata": {"labels": {"example.test/tier": "a"}}}
    assert not _reads(ApiObject("Deployment", {"spec": {"template": template}}), "example.test/tier")


def test_selector_that_is_a_text_is_searched_for_the_key():
    policy = ApiObject("NetworkPolicy", {"spec": {"namespaceSelector": "example.test/tier == 'a'"}})
    assert (_reads(policy, "example.test/tier"), _reads(policy, "example.test/team")) == (True, False)
