"""Runs that the seed does not affect are not counted as replicates."""

import numpy as np
import pytest

import k8slab
from k8slab.analysis import check_frame
from k8slab.analysis.trials import statistics
from k8slab.experiments.scheduling.output.report import render

CLUSTER = k8slab.Cluster.synthetic(12, seed=3)
WORKLOAD = k8slab.Workload.synthetic(240, classes=20, seed=3)
PAIR = ["worst-fit", "best-fit"]


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.usefixtures("undrawn")
@pytest.mark.parametrize("seeds", [1, 3, 10])
def test_deterministic_policies_have_exact_differences(seeds):
    result = k8slab.compare(CLUSTER, WORKLOAD, PAIR, range(seeds), order="given", progress=False)
    check_frame("comparison.differences", result.differences())
    assert result.differences()[["low", "high", "p_value"]].isna().all(axis=None)
    worst, best = (k8slab.schedule(CLUSTER, WORKLOAD, name).placed for name in PAIR)
    row = result.differences(metric="placed").iloc[0]
    assert row["difference"] == best - worst != 0
    assert row["verdict"] == ("higher" if best > worst else "lower")
    assert "exact values" in result.text
    html = render(result)
    assert "(exact)" in html
    assert "sign-flip" not in html
    assert ">nan" not in html


@pytest.mark.long
def test_randomized_policy_is_still_tested():
    result = k8slab.compare(CLUSTER, WORKLOAD, [*PAIR, "random"], order="given", progress=False)
    assert result.seed_independent == tuple(PAIR)
    assert result.differences(metric="placed")["p_value"].isna().tolist() == [True, False]
    assert result.differences("random")["p_value"].notna().all()


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("options", [{}, {"order": "given", "node_order": "shuffled"}])
def test_shuffled_runs_are_replicates(options):
    result = k8slab.compare(CLUSTER, WORKLOAD, ["first-fit", "best-fit"], progress=False, **options)
    assert result.differences()["p_value"].notna().all()


@pytest.mark.long
@pytest.mark.parametrize(("seeds", "exact"), [(2, False), (10, True)])
def test_shuffling_identical_pods_gives_no_replicates(seeds, exact):
    pods = k8slab.Workload.from_frame({"pod": list("abcdef"), "cpu": [4] * 6, "memory": ["1Gi"] * 6})
    result = k8slab.compare(CLUSTER, pods, PAIR, range(seeds), progress=False)
    assert set(result.differences()["p_value"].isna()) == {exact}


def test_exact_differences_do_not_count_in_the_correction():
    values = np.array([np.full(6, 2.0), np.arange(5.0, 11.0)])
    _, tested = statistics.paired_differences(values, np.zeros(6), exact=[True, False])
    assert (tested.p_value, tested.verdict) == (2 / 64, "higher")


@pytest.mark.long
def test_resampling_does_not_depend_on_the_batch_size(monkeypatch):
    values = np.random.default_rng(0).normal(size=(3, 17))

    def results():
        return statistics.paired_differences(values[:1], values[1]), statistics.range_p(values, 0.4)

    unbatched = results()
    monkeypatch.setattr(statistics, "_BATCH_VALUES", 17 * 101)
    assert results() == unbatched
