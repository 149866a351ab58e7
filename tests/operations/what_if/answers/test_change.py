"""The arguments of a change, its wording, its scope, and its edits of a dump."""

import pytest

from k8slab.datasets import ZONE
from k8slab.errors import InputError, UnknownName
from k8slab.operations.what_if.change import Change, as_names, select_nodes, zones_by_node
from k8slab.operations.what_if.scope import describe_scope
from tests.support.kubernetes.applications import named
from tests.support.kubernetes.cluster_objects import manifest, node, quota, running
from tests.support.kubernetes.parsed import dump_of

SERVICE = named("Service", spec={"selector": {"app": "web"}})
SCHEDULERS = ["default-scheduler"]


def zoned():
    return dump_of(node("a1", "a"), node("a2", "a"), node("b1", "b"), node("none", ""))


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({"add_nodes": -1}, "add_nodes"),
        ({"add_nodes": 10**9}, "add_nodes"),
        ({"like": "a"}, "number of nodes to add"),
        ({"namespace": ""}, "namespace=''"),
        ({"namespace": 3}, "namespace=3"),
        ({"taint": "gpu:NoSchedule"}, "taints by node"),
        ({"one_by_one": True}, "nodes to drain"),
        ({"drain": "a", "uncordon": True}, "also set one_by_one"),
        ({"catalogue": "types.csv"}, "also set with_autoscalers"),
        ({"accept": "Service"}, "accept names applied objects"),
        ({"accept": "a/b/c/d", "apply": SERVICE}, "expected KIND"),
        ({"server_dry_run": "yes", "apply": SERVICE}, "True or False"),
        ({"server_dry_run": True}, "manifests to apply"),
        ({"kubeconfig": "config"}, "also set server_dry_run"),
        ({"context": "test"}, "also set server_dry_run"),
        ({"drain": ["a", 3]}, "list of names"),
        ({"cordon": 3}, "cordon=3"),
    ],
)
def test_invalid_or_incomplete_arguments_are_refused(arguments, message):
    with pytest.raises(InputError, match=message):
        Change(**arguments)


def test_names_become_a_tuple_without_repeats():
    assert as_names("node", "drain") == ("node",)
    assert Change(drain=["b", "a", "b"]).drain == ("b", "a")


@pytest.mark.parametrize(
    ("arguments", "text", "kind"),
    [
        ({"add_nodes": 1}, "add 1 node", "edit"),
        ({"add_nodes": 2, "like": "m5"}, "add 2 nodes like m5", "edit"),
        ({"apply": SERVICE}, "apply the given objects", "edit"),
        ({"apply": "web.yaml"}, "apply web.yaml", "edit"),
        ({"restart": "web"}, "restart web", "edit"),
        ({"cordon": list("abc")}, "cordon a, b and c", "edit"),
        ({"taint": {"a": "gpu-"}}, "change the taints of a", "edit"),
        ({"drain": list("abcd")}, "drain 4 nodes", "removal"),
        ({"drain": "a", "one_by_one": True, "uncordon": True}, "drain and uncordon a one by one", "removal"),
        ({"lose_zone": "a"}, "lose zone a", "removal"),
        ({"lose_zone": ["a", "b"]}, "lose zones a and b", "removal"),
        ({"lose_node": "a"}, "lose a", "removal"),
        ({"with_autoscalers": True}, "let the node autoscaler act", "neither"),
        ({"drain": "a", "with_autoscalers": True}, "drain a and let the node autoscaler act", "removal"),
    ],
)
def test_each_step_has_its_words_and_its_kind(arguments, text, kind):
    change = Change(**arguments)
    assert (str(change), change.is_empty) == (text, False)
    assert (change.edits_objects, change.takes_nodes_away) == (kind == "edit", kind == "removal")
    assert change.only_adds_nodes == ("add_nodes" in arguments)


def test_added_nodes_with_another_step_are_more_than_added_nodes():
    assert not Change(add_nodes=1, drain="a").only_adds_nodes
    assert not Change(add_nodes=1, cordon="a").only_adds_nodes
    assert Change().is_empty


def test_label_selects_only_nodes_of_the_dump_but_a_name_also_added_ones():
    dump = zoned()
    edited = Change(add_nodes=1).edited(dump, SCHEDULERS)
    assert select_nodes(["a2", f"{ZONE}=a", "new-node-0"], dump, edited) == ["a2", "a1", "new-node-0"]
    with pytest.raises(UnknownName, match="new-node-0"):
        select_nodes(["new-node-0"], dump, dump)


def test_lost_nodes_are_the_named_ones_and_those_of_the_lost_zones():
    dump = zoned()
    assert Change(lose_node="a2", lose_zone="a").lost_nodes(dump, dump) == ["a2", "a1"]
    with pytest.raises(UnknownName, match="zone 'c'"):
        Change(lose_zone="c").lost_nodes(dump, dump)


def test_only_the_loss_of_a_zone_needs_a_zone_label():
    dump = dump_of(node("a", ""))
    assert Change(lose_node="a").lost_nodes(dump, dump) == ["a"]
    with pytest.raises(InputError, match="no zone to lose"):
        zones_by_node(dump)
    legacy = node("old", "", labels={"failure-domain.beta.kubernetes.io/zone": "east"})
    assert zones_by_node(dump_of(node("a", ""), legacy)) == {"old": "east"}


def test_cordon_and_taints_edit_a_copy_of_the_selected_nodes():
    dump = zoned()
    change = Change(cordon="b1", taint={f"{ZONE}=a": ["gpu:NoSchedule", "db=x:NoExecute"], "a2": "db:NoExecute-"})
    edited = change.edited(dump, SCHEDULERS)
    gpu = {"key": "gpu", "value": "", "effect": "NoSchedule"}
    assert {item.name: item.spec.content for item in edited.of("Node")} == {
        "a1": {"taints": [gpu, {"key": "db", "value": "x", "effect": "NoExecute"}]},
        "a2": {"taints": [gpu]},
        "b1": {"unschedulable": True},
        "none": {},
    }
    assert not any(item.spec.content for item in dump.of("Node"))


@pytest.mark.parametrize(("text", "message"), [("gpu", "EFFECT"), ("gpu:Never", "EFFECT"), ("gpu-", "no taint 'gpu'")])
def test_malformed_or_absent_taint_is_refused(text, message):
    with pytest.raises(InputError, match=message):
        Change(taint={"a1": text}).edited(zoned(), SCHEDULERS)


def test_taint_with_another_effect_stays():
    dump = dump_of(node("a", taints=[{"key": "db", "effect": "NoSchedule"}]))
    taints = Change(taint={"a": "db:NoExecute"}).edited(dump, SCHEDULERS).get("Node", "a").spec.get("taints")
    assert [taint["effect"] for taint in taints] == ["NoSchedule", "NoExecute"]


def test_restart_edits_only_its_workload():
    dump = dump_of(node("a"), *running("Deployment", "web", "a"), *running("Deployment", "api", "a"))
    edited = Change(restart="web").edited(dump, SCHEDULERS)
    assert {item.name for item in edited.edited_since(dump)} == {"web"}


def test_applied_objects_are_added_and_checked_against_object_quotas():
    limit = quota({"count/deployments.apps": "0"}) | {"status": {"used": {"count/deployments.apps": "0"}}}
    edited = Change(apply=manifest("Deployment", "web")).edited(dump_of(node("a"), limit), SCHEDULERS)
    assert any("count/deployments.apps" in notice.message for notice in edited.report.notices())


def scope(change, *objects, **options):
    """Return the entries of both lists, without those that every change has."""
    line = describe_scope(change, dump_of(*objects), **options)
    checked, unchecked = line.removeprefix("Checked: ").removesuffix(".").split(". Not checked: ")
    return checked.split(", ")[2:], unchecked.split(", ")[2:]


def test_each_step_adds_its_own_check_to_the_scope():
    assert scope(Change(cordon="a")) == ([], [])
    assert scope(Change(drain="a")) == (["budgets"], [])
    assert scope(Change(restart="web")) == (["rollouts"], [])
    assert scope(Change(with_autoscalers=True)) == (["node autoscaling"], [])
    assert scope(Change(), tests_maximum=True) == (["room for the autoscaler's maximum"], [])


def test_services_are_checked_only_with_findings_and_a_service_in_the_dump():
    change = Change(apply=SERVICE)
    checked, unchecked = scope(change, SERVICE)
    assert [entry.split()[0] for entry in checked] == ["rollouts", "keys", "Service"]
    assert unchecked == ["images", "probe results", "network rules", "the API server's validation"]
    assert "Services (the dump has none)" in scope(change)[1]
    checked, unchecked = scope(change, SERVICE, has_findings=False)
    assert (checked, unchecked[3:5]) == (["rollouts"], ["Services", "Secrets and ConfigMaps"])
