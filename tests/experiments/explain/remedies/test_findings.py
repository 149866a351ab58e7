"""The comparison of a changed run with the original, and its words, on given outcomes."""

import math

import pandas as pd
import pytest

import k8slab
from k8slab.analysis.explain.causes import Cause
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.notices import Notice
from k8slab.experiments.explain.remedies import text
from k8slab.experiments.explain.remedies.chance import Pair, spread_of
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


WAIT = "the wait of pod a (1m 40s)"
ONE_SEED = "The remedy was tested with one seed only."


@pytest.mark.parametrize(
    ("wait_s", "expected"),
    [
        (96, f"No tested remedy that an operator can apply removes 5 % of {WAIT}."),
        (95, f'The best remedy is "x", which removes 5 % of {WAIT}. {ONE_SEED}'),
        (0.5, f'The best remedy is "x", which removes 99.5 % of {WAIT}. {ONE_SEED}'),
        (0.001, f'The best remedy is "x", which removes 99.9 % of {WAIT}. {ONE_SEED}'),
    ],
)
def test_answer_recommends_only_what_helps(run, wait_s, expected):
    assert text.answer(compared(run, outcome(), x=outcome(wait_s))) == expected


@pytest.mark.parametrize(("cheap_s", "expected"), [(4, "cheap"), (6, "costly")])
def test_cheaper_remedy_is_recommended_if_it_is_within_five_points(run, cheap_s, expected):
    found = compared(run, outcome(cost=1), costly=outcome(0, cost=3), cheap=outcome(cheap_s, cost=2))
    assert found.rows[0].remedy == expected
    assert text.answer(found).startswith(f'The best remedy is "{expected}"')


def test_change_that_no_operator_can_make_is_only_evidence(run):
    findings = Findings(run, None, Subject("pod", "a"), outcome())
    findings.add(Change("no faults", applicable=False), Cause.UNAVAILABLE, outcome(0))
    findings.add(Change("x"), Cause.UNAVAILABLE, outcome(99))
    found = findings.summary([], "")
    assert [row.remedy for row in found.rows] == ["x", "no faults"]
    assert text.answer(found) == (
        f"No tested remedy that an operator can apply removes 5 % of {WAIT}. "
        'As evidence of the cause, "no faults" removes 100 %.'
    )


@pytest.mark.parametrize(
    ("pairs", "check", "expected"),
    [
        ([(10, 5)] * 3 + [(10, 1)], "confirmed", "On 4 further seeds, it removes 50 to 90 %."),
        ([(10, 5)] * 7 + [(10, 11)], "confirmed", "On 8 further seeds, it removes -10 to 50 %."),
        ([(10, 5)] * 4 + [(10, 11)], "may be chance", "with this seed, but -10 to 50 % on 5 further seeds."),
        ([(10, 5)] * 3 + [(10, 10)], "may be chance", "with this seed, but 0 to 50 % on 4 further seeds."),
        ([(100, 99)] * 5, "may be chance", "with this seed, but 1 % on 5 further seeds."),
        ([(10, 5), (0, 1)], "may be chance", "with this seed, but less than 0 to 50 % on 2 further seeds."),
        ([(10, 5), (0, 0)], "too few seeds", "only 1 further seed had a wait, and there it removes 50 %."),
        ([(0, 0)], "too few seeds", "This may be chance: no further seed had a wait."),
    ],
)
def test_further_seeds_decide_whether_a_remedy_is_recommended(run, pairs, check, expected):
    findings = Findings(run, None, Subject("pod", "a"), outcome())
    findings.add(Change("x"), Cause.FULL, outcome(40))
    findings.add_spread("x", spread_of([Pair(*pair) for pair in pairs]))
    found = findings.summary([], "")
    assert found.rows[0].seed_check == check
    assert text.answer(found).endswith(expected)
    assert text.answer(found).startswith("The best remedy") == (check != "may be chance")


def test_doubts_about_other_remedies_are_minor(run):
    notices = (Notice("early-end", "New."),)
    assert compared(run, outcome(), x=outcome(0), y=outcome(50, notices=notices)).minor == ['With "y": New.']
    assert compared(run, outcome(), x=outcome(0, notices=notices), y=outcome(50)).minor == []
