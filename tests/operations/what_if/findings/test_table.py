"""The findings that the outcomes of pods give."""

from dataclasses import replace
from types import SimpleNamespace

import pandas as pd
import pytest

from k8slab.errors import InputError, UnknownName
from k8slab.operations.what_if.answers import ChangeAnswer
from k8slab.operations.what_if.applying.descheduling import LaterCycles
from k8slab.operations.what_if.applying.kueue import Decision, decisions_table
from k8slab.operations.what_if.findings.kinds import DEFAULT_FAILURES
from k8slab.operations.what_if.findings.table import (
    Finding,
    _of_pods,
    _outages,
    as_frame,
    failing_kinds,
    findings_of,
    lacking_volumes,
    outcomes_of,
)
from k8slab.operations.what_if.outcomes import Outcome, outcome_table
from k8slab.operations.what_if.reasons import Cause, Reason
from k8slab.policies.plugins.base import RejectionKind


def test_kinds_are_added_and_removed_in_order():
    assert failing_kinds("outage, pending, -outage") == ("pending",)
    assert failing_kinds(["all", "-default"]) == (
        "outage",
        "undrainable",
        "other architecture",
        "virtual node",
    )


def test_failures_and_deleted_bare_pods_are_findings_with_their_commonest_reason():
    pending = [
        Outcome("p", "web", "pending", node, reason=Reason(text)) for node, text in zip("aba", "xyy", strict=True)
    ]
    by_workload = {
        "web": [*pending, Outcome("q", "web", "deleted", "c"), Outcome("r", "web", "moved", "d")],
        "bare": [Outcome("bare", "", "deleted", "c")],
        "new": [Outcome("new", "", "scheduled")],
    }
    assert [item[:5] for item, _ in _of_pods(by_workload)] == [
        ("web", "pending", 3, "a, b", "y"),
        ("bare", "deleted", 1, "c", ""),
    ]


def test_volume_is_lacking_only_if_it_explains_all_pending_pods_that_ran():
    missing = Reason(rejections=frozenset([RejectionKind.MISSING_VOLUME]))
    rows = [
        Outcome("1", "ran", "pending", "a", reason=missing),
        Outcome("2", "ran", "moved", "a"),
        Outcome("3", "new", "pending", reason=missing),
        Outcome("4", "mixed", "pending", "a", reason=missing),
        Outcome("5", "mixed", "pending", "a"),
        Outcome("bare", "", "pending", "a", reason=missing),
    ]
    assert lacking_volumes(rows) == ["bare", "ran"]


@pytest.mark.parametrize(
    ("before", "after", "cause"),
    [
        (1, 0, "no pod is ready afterward"),
        (1, 1, "its only ready pod stops before a replacement is ready (node drained)"),
        (2, 1, "all its ready pods stop before a replacement is ready (node drained)"),
    ],
)
def test_outage_names_what_made_the_pods_move(before, after, cause):
    workloads = pd.DataFrame({"workload": ["web"], "outage": True, "ready_before": before, "ready_after": after})
    moved = Outcome("p", "web", "moved", "a", reason=Reason.of(Cause.NODE_DRAINED, Cause.LOSES_LOCAL_DATA))
    ((found, _),) = _outages(
        workloads, {"web": [moved, Outcome("q", "web", "deleted", "b", reason=Reason.of(Cause.PREEMPTED))]}
    )
    assert found[2:5] == (before, "a, b", cause)


@pytest.mark.parametrize("is_blocked", [True, False])
def test_failing_findings_come_first_and_a_stopped_series_has_a_blocker(is_blocked):
    missing = Reason(rejections=frozenset([RejectionKind.MISSING_VOLUME]))
    rows = [
        Outcome("1", "db", "pending", "a", reason=missing),
        Outcome("2", "db", "terminating", "a"),
        Outcome("bare", "", "deleted", "a"),
        *[Outcome("3", "web", "blocked", "a")] * is_blocked,
    ]
    tables = dict.fromkeys(("stuck", "built_admissions", "built_workloads"), pd.DataFrame())
    tables |= {"other_findings": {}}
    answer = SimpleNamespace(pod_outcomes=rows, stopped_at="a", fail_on=["deleted"], later_cycles=None, **tables)
    expected = [("bare", "deleted"), ("web" if is_blocked else "", "blocked"), ("db", "terminating")]
    assert [item.key for item in findings_of(answer)] == expected


def test_list_that_starts_with_a_removal_starts_from_the_defaults():
    assert failing_kinds("-pending,outage") == (*DEFAULT_FAILURES[1:], "outage")


@pytest.mark.parametrize(
    ("fail_on", "error", "message"), [([], InputError, "fail_on is empty"), ("pending,-outgae", UnknownName, "outgae")]
)
def test_empty_list_and_unknown_kind_are_errors(fail_on, error, message):
    with pytest.raises(error, match=message):
        failing_kinds(fail_on)


def answer_with(**fields):
    tables = {"pods": outcome_table([]), "workloads": pd.DataFrame(), "nodes": pd.DataFrame()}
    return ChangeAnswer(question="", inputs={}, notices=(), settled_s=0, **tables | fields)


def test_findings_of_controllers_outages_and_modules_are_merged_in_the_order_of_their_kinds():
    decisions = [
        Decision("held", "a", "not admitted", reason="No quota."),
        Decision("back", "a", "preempted"),
        Decision("back", "a", "admitted"),
    ]
    workloads = {"workload": ["down", "up"], "outage": [True, False], "ready_before": 2, "ready_after": 2}
    answer = answer_with(
        stopped_at="a",
        workloads=pd.DataFrame(workloads),
        admissions=decisions_table(decisions),
        later_cycles=LaterCycles(repeating=("restless",)),
        other_findings={Finding("iis", "other os", 3, "b", "its images"): Reason("its images")},
    )
    found = findings_of(answer)
    assert [item[:4] for item in found] == [
        ("", "blocked", 0, "a"),
        ("held", "not admitted", 0, ""),
        ("restless", "eviction loop", 0, ""),
        ("iis", "other os", 3, "b"),
        ("down", "outage", 2, ""),
    ]
    assert [reason.text for reason in found.values()] == [item.cause for item in found]
    assert as_frame(list(found), ["outage"])["fails"].tolist() == [False, False, False, False, True]


def test_answer_of_an_earlier_release_has_its_outcomes_only_in_tables():
    moved = Outcome("p", "web", "moved", "a", "b", reason=Reason.of(Cause.NODE_DRAINED))
    blocked = Outcome("q", "db", "blocked", "b")
    answer = answer_with(pods=outcome_table([moved]), workloads=pd.DataFrame({"workload": ["web"]}))
    assert outcomes_of(answer) == [moved]
    assert findings_of(answer) == {}
    assert outcomes_of(replace(answer, later_blockers=outcome_table([blocked]))) == [moved, blocked]
