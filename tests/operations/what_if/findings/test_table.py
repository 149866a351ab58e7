"""The findings that the outcomes of pods give."""

from types import SimpleNamespace

import pandas as pd
import pytest

from k8slab.operations.what_if.findings.table import _of_pods, _outages, failing_kinds, findings_of, lacking_volumes
from k8slab.operations.what_if.outcomes import Outcome
from k8slab.operations.what_if.reasons import Cause, Reason
from k8slab.policies.plugins.base import RejectionKind


def test_kinds_are_added_and_removed_in_order():
    assert failing_kinds("outage, pending, -outage") == ("pending",)
    assert failing_kinds(["all", "-default"]) == (
        "outage",
        "deleted",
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
    tables = dict.fromkeys(("stuck", "admissions", "workloads"), pd.DataFrame())
    tables |= {"other_findings": {}}
    answer = SimpleNamespace(pod_outcomes=rows, stopped_at="a", fail_on=["deleted"], later_cycles=None, **tables)
    expected = [("bare", "deleted"), ("web" if is_blocked else "", "blocked"), ("db", "terminating")]
    assert [item.key for item in findings_of(answer)] == expected
