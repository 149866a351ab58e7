"""The shared static tables equal the results of running every plugin for every pod."""

from dataclasses import replace

import numpy as np
import pytest

import k8slab
from k8slab.domain.cluster.columns import Codes
from k8slab.domain.cluster.pod_spec import NodeTerm, PodSpec, Requirement
from k8slab.experiments.scheduling.placement import build_columns
from k8slab.policies import plugins
from k8slab.policies.engine.compiled import allowed_nodes
from k8slab.policies.engine.static_tables import static_tables
from k8slab.policies.plugins import Decision

IN_ZONE = (Requirement("zone", "In", ("a",)),)


def named(name, operator="In", expressions=()):
    return NodeTerm(expressions=expressions, fields=(Requirement("metadata.name", operator, (name,)),))


SPECS = [
    PodSpec(),
    *(PodSpec(node_required=(named(name),)) for name in ("n0", "n1", "n2", "absent")),
    PodSpec(node_required=(named("n0"), named("n3"))),
    PodSpec(node_required=(named("n0", "NotIn"),)),
    PodSpec(node_required=(named("n1", expressions=IN_ZONE),)),
    PodSpec(node_required=(named("n1"),), node_selector=(("zone", "a"),)),
    PodSpec(node_required=(named("n0"),), gates=("quota",)),
    PodSpec(node_required=()),
    PodSpec(node_name="n3"),
    PodSpec(node_preferred=((5, NodeTerm(expressions=IN_ZONE)),)),
]


@pytest.mark.parametrize("added", [None, (NodeTerm(expressions=IN_ZONE),)])
def test_tables_match_plugins_for_each_pod(added):
    cluster = k8slab.Cluster.from_frame(
        {
            "node": ["n0", "n1", "n2", "n3"],
            "cpu": [4] * 4,
            "memory": ["8Gi"] * 4,
            "label:zone": list("abab"),
            "taints": ["", "", "team=x:NoSchedule", "team=x:PreferNoSchedule"],
        }
    )
    count = 2 * len(SPECS)
    workload = k8slab.Workload.from_frame(
        {
            "pod": [f"p{i}" for i in range(count)],
            "cpu": [1] * count,
            "memory": ["1Gi"] * count,
            "tolerations": [""] * len(SPECS) + ["team=x"] * len(SPECS),
        }
    )
    nodes, pods = build_columns(cluster, workload)
    policy = k8slab.policy("kube-default")
    affinity = plugins.NodeAffinity(added_required=added)
    policy = replace(policy, filters=tuple(affinity if item.name == affinity.name else item for item in policy.filters))
    snapshot = policy.snapshot(nodes, replace(pods, specs=Codes.of(2 * SPECS)))

    rows, (allowed, _, taints, preferences) = static_tables(policy, snapshot, np.zeros(4), list(range(count)))

    assert allowed[rows[0, 1]].tolist() == [True, False, False, False]
    assert [allowed[rows[0, pod], 2] for pod in (3, 3 + len(SPECS))] == [False, True]
    for pod in range(count):
        decision = Decision.on(snapshot, pod)
        assert allowed[rows[0, pod]].tolist() == allowed_nodes(policy, snapshot, pod).tolist()
        assert taints[rows[2, pod]].tolist() == plugins.TaintToleration().raw(decision).tolist()
        assert preferences[rows[3, pod]].tolist() == affinity.raw(decision).tolist()
