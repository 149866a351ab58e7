"""The rows that encode the inter-pod constraints of a class. Counters and layouts stand for their numbers."""

from dataclasses import replace

import pytest

from k8slab.domain.cluster.api_objects import ApiObjects
from k8slab.domain.cluster.pod_spec import HOSTNAME, ZONE, HostPort, PodSpec, PodTerm
from k8slab.domain.cluster.selectors import NAMESPACE
from k8slab.policies.plugins import InterPodAffinity
from k8slab.policies.resident.constraints import ClassConstraints
from k8slab.policies.resident.layouts import EACH_NODE, LayoutRule
from k8slab.policies.resident.pod_groups import PodGroups, SelectorClass
from tests.support.scheduling.small_states import WEB, spread, term
from tests.support.scheduling.trials import DEFAULT

ZONED = LayoutRule(ZONE, (ZONE,))


def lists(spec, *others, app="web", policy=DEFAULT):
    groups = PodGroups()
    for each in (spec, *others):
        groups.add_class(SelectorClass(each, (), (("app", app), (NAMESPACE, "default")), False))
    return ClassConstraints(groups, 0, ApiObjects(), lambda *counter: counter, lambda rule: rule).encode(policy)


@pytest.mark.parametrize(("app", "limit"), [("web", 2), ("db", 3)])
def test_pod_that_its_spread_selects_uses_one_of_the_skew(app, limit):
    (((group, counted), *row),) = lists(PodSpec(spread=(spread(skew=3, min_domains=4),)), app=app)[0]
    assert (row, counted, group.with_terminating) == ([ZONED, limit, 4], ZONED, False)


@pytest.mark.parametrize("rules", [{"node_selector": ((ZONE, "x"),)}, {"node_required": ()}])
@pytest.mark.parametrize("honors", [False, True])
def test_spread_counts_only_on_nodes_that_its_policies_include(rules, honors):
    (((_, counted), *_),) = lists(PodSpec(spread=(spread(honor_affinity=honors, honor_taints=honors),), **rules))[0]
    assert counted == (ZONED._replace(node_rules=PodSpec(**rules), tolerations=()) if honors else ZONED)


def test_soft_spread_over_hosts_counts_each_node():
    rows = lists(PodSpec(spread=(spread(skew=3, hard=False), spread(HOSTNAME, 5, hard=False))))[1]
    assert [row[1:4] for row in rows] == [(ZONED, LayoutRule(ZONE), 2), (LayoutRule(EACH_NODE, (HOSTNAME,)), -1, 4)]


def test_conflicts_are_taken_ports_and_terms_that_reach_the_namespace():
    elsewhere = PodTerm(HOSTNAME, WEB, ("lab",))
    other = PodSpec(ports=(HostPort(81),), anti_affinity=(term(ZONE), elsewhere))
    rows = lists(PodSpec(ports=(HostPort(80), HostPort(82))), other)[2]
    assert [row[1:] for row in rows] == [(LayoutRule(EACH_NODE), 1)] * 2 + [(ZONED, 0)]


@pytest.mark.parametrize(("app", "selector", "matches"), [("web", WEB, 1), ("db", WEB, 0), ("web", None, 0)])
def test_affinity_has_a_row_for_each_key_and_notes_whether_the_pod_matches_all_terms(app, selector, matches):
    rows = lists(PodSpec(affinity=(term(ZONE), term(ZONE, selector))), app=app)[3]
    assert [row[1:] for row in rows] == [(ZONED, matches)]


@pytest.mark.parametrize(
    ("own", "hard_weight", "ignores", "weights"),
    [
        (False, 1, False, [5, -7, 1]),
        (False, 0, False, [5, -7]),
        (False, 1, True, []),
        (True, 9, True, [2, -3, 5, -7, 9]),
    ],
)
def test_preferences_of_the_pod_and_of_existing_pods_have_signed_weights(own, hard_weight, ignores, weights):
    unrelated = term(selector=None)
    spec = PodSpec(near_preferred=((2, unrelated),), far_preferred=((3, unrelated),)) if own else PodSpec()
    other = PodSpec(
        near_preferred=((5, term()),), far_preferred=((7, term()),), affinity=(term(),), anti_affinity=(term(),)
    )
    plugin = InterPodAffinity(hard_weight=hard_weight, ignore_preferred_of_existing=ignores)
    assert [row[-1] for row in lists(spec, other, policy=replace(DEFAULT, scores=((plugin, 1),)))[4]] == weights
