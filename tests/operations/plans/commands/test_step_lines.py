"""The words of each step's commands, and where their lines break."""

import pytest

from k8slab.operations.plans.commands.shell import comment_lines, filled
from k8slab.operations.plans.commands.steps import (
    AwaitNodes,
    Comment,
    Cordon,
    Evict,
    Matching,
    MoveByHand,
    Patch,
    SetTaint,
    script,
)


def words(line):
    return [word for word in line.split() if word != "\\"]


@pytest.mark.parametrize(("length", "lines"), [(96, 1), (97, 2)])
def test_line_leaves_two_of_its_100_columns_for_the_continuation(length, lines):
    assert len(filled("a", ["b" * length])) == lines


@pytest.mark.parametrize(("length", "lines"), [(96, 1), (97, 2)])
def test_comment_fills_100_columns_with_its_prefix(length, lines):
    assert len(comment_lines("a " + "b" * length).splitlines()) == lines


@pytest.mark.parametrize("name", ["n" * 120, "-".join(["node"] * 24)], ids=["plain", "hyphens"])
def test_comment_never_breaks_a_name(name):
    assert comment_lines(f"Drain {name} now").splitlines() == ["# Drain", f"# {name}", "# now"]


def test_only_a_script_with_several_commands_stops_at_errors():
    assert script([Comment("One."), Comment("Two."), Cordon("a")]) == ["# One.", "# Two.", "kubectl cordon a"]
    assert script([Cordon("a"), Cordon("b")]) == ["set -e", "kubectl cordon a", "kubectl cordon b"]


@pytest.mark.parametrize(
    ("node", "is_present", "lines"),
    [
        (None, True, ["kubectl taint nodes --all k8slab.io/plan:NoSchedule"]),
        ("a", True, ["kubectl taint node a k8slab.io/plan:NoSchedule"]),
        ("a", False, ["kubectl taint node a k8slab.io/plan-"]),
        (None, False, ["trap - EXIT", "kubectl taint nodes --all k8slab.io/plan-"]),
    ],
)
def test_taint_is_set_or_removed_and_only_the_last_removal_ends_the_trap(node, is_present, lines):
    assert SetTaint(node, is_present).lines() == lines


def test_eviction_waits_for_the_deletion_and_then_for_all_siblings():
    eviction, deletion, wait = map(words, Evict("shop/web-0", "b", Matching(3, "app=web")).lines())
    assert "/api/v1/namespaces/shop/pods/web-0/eviction" in eviction
    assert deletion[2:] == ["--for=delete", "--timeout=30m", "-n", "shop", "pod/web-0"]
    assert wait[:7] == ["wait_ready", "3", "pods", "-n", "shop", "-l", "app=web"]
    assert wait[7:] == ["--field-selector", "spec.nodeName=b,status.phase=Running"]


def test_eviction_of_a_stateful_pod_waits_for_its_name_on_the_new_node():
    _, wait = map(words, Evict("shop/db-0", "b", Matching(3, "app=db"), keeps_name=True).lines())
    assert wait[:6] == ["wait_ready", "1", "pods", "-n", "shop", "--field-selector"]
    assert wait[6:] == ["metadata.name=db-0,spec.nodeName=b,status.phase=Running"]


def test_wait_for_new_nodes_has_only_the_given_selectors():
    (lines,) = AwaitNodes([Matching(2, "zone=x"), Matching(1)]).lines()
    assert lines.splitlines()[-2:] == ["wait_ready 2 nodes -l zone=x", "wait_ready 1 nodes"]
    assert AwaitNodes([]).lines() == []


def test_wait_for_a_manual_move_names_the_namespace_the_pod_and_its_node():
    assert MoveByHand({"shop/db-0": "a"}).lines()[-1].endswith("\nwait_gone shop db-0 a")


def test_patch_waits_for_its_rollout_only_if_asked():
    patch = {"kind": "Deployment", "metadata": {"name": "web", "namespace": "shop"}, "spec": {}}
    command = """kubectl patch deployment/web -n shop -p '{"spec": {}}'"""
    assert Patch(patch, waits=False).lines() == [command]
    assert Patch(patch, waits=True).lines() == [command, "kubectl rollout status deployment/web -n shop --timeout=30m"]
