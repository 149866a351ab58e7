"""What the answer of a suite says about scales, synthetic inputs, starvation and inputs without waits."""

import pickle

import pandas as pd
import pytest

from k8slab import SuiteComparison
from tests.support.answers import numbers


def result_of(slowdowns, longest_waits=None, baseline=None, **entries):
    """Return the result of one exact run for each value. Both arguments have a list of inputs for each policy."""
    rows = []
    for policy, values in slowdowns.items():
        waits = longest_waits[policy] if longest_waits else [100] * len(values)
        for number, (value, wait) in enumerate(zip(values, waits, strict=True), start=1):
            rows.append((f"log/{number}", policy, 0, float(value), float(wait), False, True))
    frame = pd.DataFrame(rows, columns=["input", "policy", "seed", "slowdown", "wait_max", "failed", "exact"])
    suite = {"name": "logs.toml", "selection": "report", "command": "replay", "metric": "slowdown", "generated": False}
    suite |= {"higher_is_better": False, "inputs": dict.fromkeys(frame["input"], ""), **entries}
    plan = {"suite": suite, "policies": [{"name": name} for name in slowdowns], "seeds": [0], "subject": None}
    plan["baseline"] = baseline or next(iter(slowdowns))
    return SuiteComparison(frame, plan, "mean bounded slowdown", [], [])


@pytest.mark.long
def test_ratio_is_given_only_if_inputs_differ_in_scale():
    assert "geometric" not in result_of({"a": [10, 12], "b": [11, 13]}).text
    text = result_of({"a": [1, 100], "b": [2, 800]}).text
    assert numbers(text.partition("geometric mean ratio")[2])[:2] == [1, 4]


@pytest.mark.long
def test_answer_names_no_winner_if_the_aggregates_disagree():
    """a is 20 % better on the large input, and five times worse on the small one."""
    result = result_of({"a": [5, 100], "b": [1, 125]})
    assert result.ranked() == ["a", "b"]
    warning = "No clear winner: a leads by interquartile mean, but b by geometric mean ratio to the best"
    assert f"{warning} (1.118 against 2.236)." in result.text
    assert warning in result.about("b").text
    assert warning in result.to_latex()


@pytest.mark.long
def test_equal_ratios_do_not_contradict_the_interquartile_mean():
    assert result_of({"b": [1, 300], "a": [3, 100]})._cautions == ()


@pytest.mark.long
@pytest.mark.parametrize(
    ("entries", "words"),
    [
        ({}, "(2 inputs)"),
        ({"generated": True}, "(2 synthetic inputs)"),
        ({"synthetic": ["log/1"]}, "(2 inputs, 1 synthetic)"),
    ],
)
def test_answer_says_which_inputs_are_synthetic(entries, words):
    assert words in result_of({"a": [1, 1], "b": [2, 2]}, **entries).text


@pytest.mark.long
@pytest.mark.parametrize(
    ("own", "other", "count"),
    [
        ([200, 100, 100, 100], [100] * 4, 1),
        ([199] * 4, [100] * 4, 0),
        ([200, 100, 100, 100, 100], [100] * 5, 0),
        ([600, 100, 100, 100, 100], [100] * 5, 1),
        ([200, 100], [100, 200], 0),
        ([0, 100], [0, 100], 0),
        ([100] * 4, [900] * 4, 0),
    ],
)
def test_leader_starves_jobs_if_it_doubles_the_longest_wait_often_or_on_average(own, other, count):
    result = result_of({"f1": [1] * len(own), "easy": [2] * len(own)}, {"f1": own, "easy": other})
    assert sum(notice.count for notice in result._cautions if notice.code == "starvation") == count
    assert ("f1 starves jobs: it at least doubles easy's longest wait" in result.text) == bool(count)


@pytest.mark.long
def test_starvation_is_measured_against_the_baseline_first():
    slowdowns = {"f1": [1, 1], "fcfs": [3, 3], "easy": [2, 2]}
    waits = {"f1": [400, 400], "fcfs": [100, 100], "easy": [200, 300]}
    assert "doubles easy's longest wait on 1 input" in result_of(slowdowns, waits, "easy").text
    assert "doubles fcfs's longest wait on 2 inputs" in result_of(slowdowns, waits).text


def test_answer_has_every_finding():
    slowdowns = {"f1": [1, 1, 5, 100], "easy": [1, 1, 1, 125], "fcfs": [1, 1, 90, 900]}
    slowdowns = {name: [*values, values[-1]] for name, values in slowdowns.items()}
    waits = {"f1": [0, 0, 900, 900, 900], "easy": [0, 0, 100, 100, 100], "fcfs": [0, 0, 100, 100, 100]}
    result = result_of(slowdowns, waits, generated=True)
    assert [notice.code for notice in result._cautions] == ["no-waits", "ranking-disagrees", "starvation"]
    assert "No job waits in log/1 and log/2, which decide nothing." in result.text


@pytest.mark.long
def test_pickle_of_an_earlier_release_gains_the_ratios():
    result = result_of({"a": [1, 100], "b": [2, 800]})
    result._summary = result.summary().drop(columns="geomean_ratio")
    del result._longest_waits_s
    assert pickle.loads(pickle.dumps(result)).summary()["geomean_ratio"].tolist() == pytest.approx([1, 4])


@pytest.mark.long
@pytest.mark.parametrize(
    ("entries", "agreement"),
    [
        ({"name": "gpu-v1"}, "poorly with openb (Kendall's tau 0.18)."),
        ({"name": "queues-v2"}, "well with real logs (Kendall's tau 0.87)."),
        ({"name": "queues-v2", "other_metric": True}, ""),
        ({"name": "queues-v2", "generated": False}, ""),
        ({"name": "services-v1"}, ""),
    ],
)
def test_answer_gives_the_agreement_with_real_data_only_if_it_was_measured(entries, agreement):
    text = result_of({"a": [1, 1], "b": [2, 2]}, **{"generated": True, **entries}).text
    assert text.partition("The suite agrees ")[2] == agreement
