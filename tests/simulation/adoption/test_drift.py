"""When a node no longer matches its NodePool."""

import pytest

from k8slab.domain.cluster.pod_spec import Requirement
from k8slab.simulation.adoption.node_autoscalers.drift import has_drifted
from tests.support.kubernetes.parsed import api_object


@pytest.mark.parametrize(
    ("key", "value", "drifted"),
    [
        ("team", "a", False),
        ("team", None, True),
        ("kubernetes.io/arch", "b", True),
        ("kubernetes.io/arch", None, False),
        ("karpenter.sh/capacity-type", None, False),
        ("karpenter.k8s.aws/instance-family", None, False),
    ],
)
def test_absent_label_violates_a_requirement_unless_it_is_well_known(key, value, drifted):
    node = api_object("Node", metadata={"labels": {key: value} if value else {}})
    rules = [Requirement("other", "DoesNotExist", ()), Requirement(key, "In", ("a",))]
    assert has_drifted(node, api_object("NodePool"), rules) is drifted


def hashed(kind, digest, version="v3"):
    annotations = {"karpenter.sh/nodepool-hash": digest, "karpenter.sh/nodepool-hash-version": version}
    return api_object(kind, metadata={"annotations": annotations})


@pytest.mark.parametrize(
    ("of_node", "version", "of_pool", "drifted"),
    [
        ("1", "v3", "2", True),
        ("1", "v3", "1", False),
        ("1", "v2", "2", False),
        ("", "v3", "2", False),
        ("1", "v3", "", False),
    ],
)
def test_hashes_of_one_version_are_compared(of_node, version, of_pool, drifted):
    node, pool = hashed("Node", of_node, version), hashed("NodePool", of_pool)
    assert has_drifted(node, pool, []) is drifted
    assert has_drifted(node, api_object("NodePool", previous=pool), []) is drifted


@pytest.mark.parametrize(("lifetime", "drifted"), [("720h0m0s", False), ("721h", True), ("Never", True)])
def test_edit_that_spells_out_a_default_causes_no_drift(lifetime, drifted):
    pool = api_object("NodePool", previous=api_object("NodePool"), template={"spec": {"expireAfter": lifetime}})
    assert has_drifted(api_object("Node"), pool, []) is drifted
