"""`compare(metric="seconds")` times warm runs, and changes no decision."""

import itertools
import pickle
from types import SimpleNamespace

import numpy as np
import pytest

import k8slab
from k8slab.errors import InputError, InputWarning

pytestmark = [pytest.mark.long, pytest.mark.compiled]

INPUTS = k8slab.Cluster.synthetic(5), k8slab.Workload.synthetic(21)
POLICIES = ["best-fit", "first-fit"]


class RoundRobin:
    name = "round-robin"
    highest = 1
    calls = 0

    def raw(self, decision):
        self.calls += 1
        return (np.arange(len(decision.nodes)) == self.calls % 5).astype(float)

    def normalize(self, raw, decision):
        return raw


def test_only_the_second_of_two_runs_is_timed(monkeypatch):
    # The clock reads 0, 1, 4, 9 ms and so on, so the runs take 1, 5, 9 and 13 ms.
    readings = (tick**2 / 1000 for tick in itertools.count())
    monkeypatch.setattr("k8slab.experiments.scheduling.placing.time", SimpleNamespace(perf_counter=readings.__next__))
    result = k8slab.compare(*INPUTS, POLICIES, 1, order="given", metric="seconds", workers=2)
    assert result.frame["seconds"].tolist() == result.timings["seconds"].tolist() == pytest.approx([0.005, 0.013])
    assert sorted(result.table("seconds")["placement time (s)"]) == ["0.00500", "0.01300"]
    assert result.differences()["verdict"].tolist() == ["too few seeds"]
    assert result.seed_independent == tuple(POLICIES)
    assert "exact" not in result.methods()


def test_timed_runs_make_the_same_decisions_on_the_paths_that_the_texts_name():
    policies = {"best-fit": "best-fit", "round-robin": RoundRobin()}
    plain = k8slab.compare(*INPUTS, policies, 2)
    timed = k8slab.compare(*INPUTS, policies, 2, metric="seconds")
    assert timed.frame.drop(columns=["path", "seconds"]).equals(plain.frame.drop(columns="path"))
    assert timed.frame["path"][0] != plain.frame["path"][0] == "stepwise"
    for text in timed.text, timed.methods():
        assert f'"{timed.frame["path"][0]}" for best-fit; "stepwise" for round-robin' in text
    assert "excludes compiling" in timed.methods()
    assert "compiling" not in plain.methods()
    with pytest.raises(InputError, match="To time the runs"):
        plain.focus("seconds")


def test_state_that_the_discarded_run_changes_is_reported():
    calls = itertools.count()

    class Shared(RoundRobin):
        def raw(self, decision):
            self.calls = next(calls)
            return super().raw(decision)

    with pytest.warns(InputWarning, match="decided differently"):
        k8slab.compare(*INPUTS, [Shared()], 1, metric="seconds")


def test_times_are_saved_and_a_rerun_measures_them_again(tmp_path, undrawn):
    result = k8slab.compare(*INPUTS, POLICIES, 2, metric="seconds")
    result.save(tmp_path)
    for copy in k8slab.load(tmp_path), pickle.loads(pickle.dumps(result)):
        assert (copy.text, copy.methods()) == (result.text, result.methods())
    assert "placement time (s)" in result._report_html()
    again = k8slab.rerun(result.focus("placed").manifest(), *INPUTS)
    assert again.content_hash() == result.content_hash()
    assert not again.frame["seconds"].equals(result.frame["seconds"])


def test_users_metric_named_seconds_keeps_its_meaning():
    result = k8slab.compare(*INPUTS, POLICIES, 2, metric="seconds", metrics={"seconds": lambda placement: 7})
    assert result.means("seconds")["seconds"].tolist() == [7, 7]
    assert "placement time" not in result.text
    assert set(result.frame["path"]) == {"stepwise"}


def test_suite_cannot_be_timed():
    with pytest.raises(InputError, match="does not time"):
        k8slab.compare(suite="gpu", metric="seconds")
