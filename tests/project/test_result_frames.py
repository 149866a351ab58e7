"""Every result with rows has `to_frame()`, and every result that compares variants over seeds has `means()`."""

import enum
import inspect

import pandas as pd
import pytest

import k8slab
from k8slab.errors import UnknownName
from k8slab.experiments.result import TrialResult
from tests.support.results import result_classes

WITHOUT_ROWS = {
    "Bound": "one number",
    "Verdict": "yes or no",
    "SteppedRun": "unfinished; it has `frames`",
}
CLUSTER = k8slab.Cluster.from_frame({"node": ["a", "b"], "cpu": [4, 4], "memory": ["8Gi"] * 2})
PODS = k8slab.Workload.from_frame({"pod": ["p", "q"], "cpu": [1, 1], "memory": ["1Gi"] * 2, "duration_s": [60, 20]})
QUIET = {"workers": 1, "progress": False}


@pytest.mark.long
def test_every_result_with_rows_has_to_frame():
    results = [result for result in result_classes() if not issubclass(result, enum.Enum)]
    assert {result.__name__ for result in results if not hasattr(result, "to_frame")} == WITHOUT_ROWS.keys()


@pytest.mark.long
def test_every_result_with_rows_has_caveats_and_a_report():
    results = [result for result in result_classes() if hasattr(result, "to_frame")]
    # The first is a cluster, and only commands give the others.
    others = {"PastCluster", "Conformance", "Reproduction", "SavedTables"}
    for name in "caveats", "to_html":
        lacking = {result.__name__ for result in results if not inspect.isfunction(getattr(result, name, None))}
        assert lacking <= others, name
    assert not [result for result in results for name in ("report", "cautions", "end_notices") if hasattr(result, name)]


def test_every_result_with_trials_has_the_same_means():
    compared = [result for result in result_classes() if hasattr(result, "trials")]
    assert len(compared) >= 6
    assert {inspect.unwrap(result.means) for result in compared} == {inspect.unwrap(TrialResult.means)}


@pytest.mark.long
def test_means_has_one_row_per_variant():
    result = k8slab.sweep(lambda size, seed: {"cost": size + seed, "nodes": size}, {"size": [1, 5]}, 2, **QUIET)
    assert result.means().to_dict("list") == {"size": [1, 5], "cost": [1.5, 5.5], "nodes": [1, 5]}
    assert list(result.means("cost")) == ["size", "cost"]
    with pytest.raises(UnknownName, match="did you mean 'cost'"):
        result.means("costs")


@pytest.mark.long
def test_editing_the_frame_leaves_the_result_unchanged():
    result = k8slab.sweep(lambda size, seed: {"cost": size}, {"size": [1]}, 1, **QUIET)
    frame = result.to_frame()
    frame["cost"] = 7
    assert result.to_frame()["cost"].tolist() == [1]


@pytest.mark.long
def test_results_give_frames_and_means_also_after_saving(tmp_path):
    run = k8slab.Simulation(CLUSTER, PODS).run("2m")
    assert run.to_frame()["pod"].tolist() == ["p", "q"]
    results = [
        k8slab.compare(CLUSTER, PODS, ["first-fit", "worst-fit"], seeds=2, **QUIET),
        k8slab.replay(PODS, CLUSTER, ["fcfs", "sjf"], **QUIET),
        run.counterfactual("first-fit", **QUIET),
    ]
    assert results[0].means("nodes_used")["nodes_used"].tolist() == [1, 2]
    for number, result in enumerate(results):
        result.save(tmp_path / str(number))
        loaded = k8slab.load(tmp_path / str(number))
        assert len(result.means()) == 2
        pd.testing.assert_frame_equal(loaded.means(), result.means())
        assert len(loaded.to_frame()) == len(result.to_frame()) > 0
