"""The comparison of a changed run with the original, and its words, on given outcomes."""

import math

import pandas as pd
import pytest

import k8slab
from k8slab.analysis.explain.causes import Cause
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.notices import Notice
from k8slab.experiments.explain.remedies import text
from k8slab.experiments.explain.remedies.change import Change
from k8slab.experiments.explain.remedies.findings import Findings
from k8slab.experiments.explain.remedies.subject import Outcome, Subject


@pytest.fixture(scope="module")
def run():
    return k8slab.Simulation(k8slab.Cluster.synthetic(1), k8slab.Workload.synthetic(1)).run("1s")


def outcome(wait_s=100, *, cost=math.nan, capacity=(), arrived_ns=-1, notices=(), **waits_s):
    amounts = pd.Series({"cpu": 4.0, "memory": 8.0, "pods": 10.0, "gpu": 0.0, **dict(capacity)})
    return Outcome(
        wait_s * SECOND_NS, 0, arrived_ns, pd.Series(waits_s, dtype=float) * SECOND_NS, cost, amounts, notices
    )


def compared(run, base, **changed):
    findings = Findings(run, None, Subject("pod", "a"), base)
    for label, result in changed.items():
        findings.add(Change(label), Cause.FULL, result)
    return findings.summary([], "")


def test_pods_wait_longer_from_one_second_on(run):
    (row,) = compared(run, outcome(a=10, b=10, c=10), x=outcome(a=10.9, b=11, d=5)).rows
    assert (row.waiting_longer, row.who_waits_longer) == (2, "2 pods, most of all pod d by 5s")


@pytest.mark.parametrize(
    ("before", "after", "capacity", "expected"),
    [
        (10, 8, {}, "cost -20.0 %"),
        (10, 10, {}, "none"),
        (0, 3, {}, "cost +3.00"),
        (0, 0, {}, "none"),
        (10, 8, {"cpu": 5, "memory": 12, "pods": 100}, "capacity +50.0 %"),
        (math.nan, math.nan, {}, "none"),
    ],
)
def test_cost_is_money_unless_nodes_without_a_price_grow(run, before, after, capacity, expected):
    (row,) = compared(run, outcome(cost=before), x=outcome(cost=after, capacity=capacity)).rows
    assert text.cost_text(row) == expected


def test_equal_effects_are_ranked_by_cost_and_then_by_harm(run):
    changed = {"a": outcome(0, cost=2), "b": outcome(0, cost=1, p=5), "c": outcome(0, cost=1), "d": outcome(1, cost=0)}
    assert [row.remedy for row in compared(run, outcome(cost=1), **changed).rows] == ["c", "b", "a", "d"]


def test_new_notices_and_reused_names_are_reported(run):
    known, new = Notice("too-large", "Known."), Notice("early-end", "New.")
    found = compared(run, outcome(arrived_ns=5, notices=(known,)), x=outcome(arrived_ns=6, notices=(known, new)))
    assert found.notices == [
        'With "x": New.',
        'With "x": The name a went to a pod of another time. Ask about its workload.',
    ]


@pytest.mark.parametrize(
    ("wait_s", "expected"),
    [
        (96, "No tested remedy removes 5 % of it."),
        (95, 'No tested remedy removes most of it. The best remedy is "x", which removes 5 % of the wait.'),
        (50, 'No tested remedy removes most of it. The best remedy is "x", which removes 50 % of the wait.'),
        (49, 'The best remedy is "x", which removes 51 % of the wait.'),
        (0.5, 'The best remedy is "x", which removes 99.5 % of the wait.'),
        (0.001, 'The best remedy is "x", which removes 99.9 % of the wait.'),
    ],
)
def test_answer_recommends_only_what_helps(run, wait_s, expected):
    assert text.answer(compared(run, outcome(), x=outcome(wait_s))) == f"The total wait of pod a was 1m 40s. {expected}"
