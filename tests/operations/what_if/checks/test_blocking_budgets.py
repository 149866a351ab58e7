"""The workloads that no drain can evict after a change."""

from dataclasses import replace

import pytest

from k8slab.operations.what_if.checks.blocking_budgets import find
from k8slab.operations.what_if.reasons import Cause
from tests.support.kubernetes.cluster_objects import budget, live_pod, manifest, node, running
from tests.support.kubernetes.simulated_changes import simulated

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")


@pytest.fixture(scope="module")
def change():
    existing = [node("a", cpu="16"), node("b", cpu="16"), live_pod("bare", "b", labels={"app": "bare"})]
    for name in ("full", "spare", "doubled", "held"):
        existing += running("Deployment", name, "ab")
    existing += [*running("Deployment", "shrunk", "aa"), *running("DaemonSet", "agent", "ab")]
    existing += [budget("shrunk", minAvailable=1), budget("doubled", minAvailable=1), budget("held", minAvailable=2)]
    applied = [
        budget("full", minAvailable=2),
        budget("spare", minAvailable=1),
        budget("doubled", maxUnavailable=1) | {"metadata": {"name": "second"}},
        budget("held", minAvailable=3),
        budget("agent", minAvailable=2),
        budget("bare", minAvailable=1),
        manifest("Deployment", "shrunk", replicas=1),
    ]
    return simulated(existing, apply=applied)


def test_workload_is_found_if_a_drain_could_evict_it_only_before_the_change(change):
    assert {harm.name: (harm.pods, harm.nodes) for harm in find(change)} == {
        "default/full": (2, "a, b"),
        "default/doubled": (2, "a, b"),
        "default/shrunk": (1, "a"),
        "default/bare": (1, "b"),
    }


def test_reason_names_the_budget_unless_there_are_several(change):
    reasons = {harm.name: harm.reason for harm in find(change)}
    assert reasons["default/full"].budget == "default/full"
    assert "default/full allows no eviction" in reasons["default/full"].text
    assert reasons["default/doubled"].budget == ""
    assert "more than one PodDisruptionBudget" in reasons["default/doubled"].text
    assert {reason.causes for reason in reasons.values()} == {(Cause.EVICTION_REFUSED,)}


def test_change_without_manifests_has_no_such_finding(change):
    assert list(find(replace(change, manifests=()))) == []
