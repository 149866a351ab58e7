"""The topology keys of a pod, and the domains into which they divide Karpenter's launch options."""

from dataclasses import dataclass, replace
from types import SimpleNamespace

import numpy as np

from k8slab.application.node_autoscaling.karpenter.domains import claim_domains, keys_of
from k8slab.application.node_autoscaling.karpenter.steps import _extended
from k8slab.domain.claims.index import INSTANCE_TYPE
from k8slab.domain.cluster.pod_spec import HOSTNAME, NodeTerm, PodSpec, PodTerm, Requirement, SpreadConstraint


@dataclass
class Template:
    labels: dict


OPTIONS = [Template({"zone": zone, INSTANCE_TYPE: size}) for zone, size in ("as", "am", "bs", "bs")]
POOLS = np.array([0, 0, 0, 1])


def test_node_rules_matter_only_with_a_hard_spread_constraint():
    spec = PodSpec(
        affinity=(PodTerm("zone", ()),),
        anti_affinity=(PodTerm(HOSTNAME, ()),),
        node_selector=(("pool", "a"),),
        node_required=(NodeTerm((Requirement("arch", "Exists"),)),),
    )
    soft, hard = (replace(spec, spread=(SpreadConstraint("rack", 1, is_hard, ()),)) for is_hard in (False, True))
    assert (keys_of(soft), keys_of(hard)) == ({"zone"}, {"zone", "rack", "pool", "arch"})


def test_domain_has_the_labels_that_its_options_share():
    domains = claim_domains(OPTIONS, POOLS, frozenset(["zone"]), None)
    assert domains.of_option.tolist() == [0, 0, 1, 2]
    assert [item.labels for item in domains.templates] == [{"zone": "a"}, OPTIONS[2].labels, OPTIONS[3].labels]


def test_claims_add_their_keys_and_the_equipment_of_the_instance_type():
    alike = SimpleNamespace(topology_keys=lambda: {HOSTNAME}, equipment=lambda size: 1)
    domains = claim_domains(OPTIONS, POOLS, frozenset(), alike)
    assert (domains.of_option.tolist(), domains.templates[0].labels) == ([0, 0, 0, 1], {INSTANCE_TYPE: "s"})
    different = SimpleNamespace(topology_keys=lambda: {"zone"}, equipment=str)
    assert claim_domains(OPTIONS, POOLS, frozenset(), different).of_option.tolist() == [0, 1, 2, 3]


def test_offsets_continue_from_the_last():
    assert _extended(np.array([0, 3]), [2, 1]).tolist() == [0, 3, 5, 6]
