"""`sweep`: its frame, statistics, failures, plots and report."""

import os
import sys

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab.analysis.trials import statistics
from k8slab.errors import InputError, Interrupted, UnknownName
from k8slab.simulation import Deployment


def noisy(slope, shape, seed):
    noise = np.random.default_rng(seed).normal()
    return {"value": 10 * noise + slope * (2 if shape == "steep" else 1), "count": seed}


@pytest.fixture(scope="module")
def result():
    return k8slab.sweep(noisy, {"slope": [1, 2, 4], "shape": ["flat", "steep"]}, seeds=range(9), workers=1)


@pytest.mark.long
def test_frame_has_one_row_per_combination_and_seed(result):
    expected = [
        {"slope": slope, "shape": shape, "seed": seed, **noisy(slope, shape, seed), "error": None}
        for slope in (1, 2, 4)
        for shape in ("flat", "steep")
        for seed in range(9)
    ]
    pd.testing.assert_frame_equal(result.frame, pd.DataFrame(expected))
    assert repr(result) == "<Sweep of noisy: 6 combinations x 9 seeds, 54 runs>"


@pytest.mark.long
def test_summary_has_the_bootstrap_interval_of_each_combination(result):
    row = result.summary("value").query("slope == 4 and shape == 'steep'").iloc[0]
    expected = statistics.bootstrap_mean([noisy(4, "steep", seed)["value"] for seed in range(9)])
    assert (row["mean"], row["low"], row["high"], row["seeds"]) == (expected.mean, expected.low, expected.high, 9)


def test_pairing_finds_differences_that_are_smaller_than_the_noise(result):
    against_first = result.differences(metric="value")
    assert against_first["difference"].tolist() == pytest.approx([1, 1, 3, 3, 7])
    assert set(against_first["verdict"]) == {"higher"}
    by_shape = result.differences({"shape": "flat"}, "value")
    assert by_shape["difference"].tolist() == pytest.approx([1, 2, 4])
    assert by_shape["baseline"].tolist() == [f"slope={slope}, shape=flat" for slope in (1, 2, 4)]
    with pytest.raises(UnknownName, match="did you mean 'flat'"):
        result.differences({"shape": "flatt"})


@pytest.mark.long
def test_placements_have_the_metrics_of_a_comparison():
    cluster, workload = k8slab.Cluster.synthetic(5, seed=1), k8slab.Workload.synthetic(150, seed=1)
    policies = [k8slab.policy("first-fit"), k8slab.policy("best-fit")]

    def place(policy, seed):
        return k8slab.schedule(cluster, workload, policy, seed=seed)

    swept = k8slab.sweep(place, {"policy": policies}, 1, workers=1, metrics={"last": lambda p: p.node_rows.max()})
    compared = k8slab.compare(cluster, workload, policies, [0], order="given", progress=False)
    shared = compared.frame.drop(columns="path")
    pd.testing.assert_frame_equal(swept.frame[shared.columns], shared)
    assert swept.frame["last"].tolist() == [4, 4]
    assert cluster.source in swept.methods()


@pytest.mark.long
def test_runs_have_their_metrics_with_units():
    def simulate(replicas, seed):
        web = Deployment("web", {"cpu": 1}, replicas=replicas)
        return k8slab.Simulation(k8slab.Cluster.synthetic(3), web, seed=seed).run("1m")

    swept = k8slab.sweep(simulate, {"replicas": [2, 5]}, [0], workers=1)
    assert swept.frame["pods_arrived"].tolist() == [2, 5]
    assert swept.table("pending_p95").columns.tolist() == ["replicas", "p95 wait time (s)"]


@pytest.mark.long
def test_failed_runs_are_recorded_and_omitted_from_the_statistics():
    def fragile(size, seed):
        if (size, seed) == (2, 1):
            raise ValueError("no luck")
        return {3: "text", 4: {"value": "text"}}.get(size) or (sys.exit(3) if size == 5 else {"value": size * seed})

    with pytest.warns(RuntimeWarning, match="10 of 15 runs failed.* with size=2, seed=1: ValueError: no luck"):
        swept = k8slab.sweep(fragile, {"size": [1, 2, 3, 4, 5]}, 3, workers=1)
    errors = swept.failures.groupby("size")["error"].first()
    assert "returned str; expected a Placement" in errors[3]
    assert "'value' has type str; expected a number" in errors[4]
    assert errors[5] == "SystemExit: 3"
    assert 'raise ValueError("no luck")' in swept.failures["traceback"].iloc[0]
    assert swept.summary()["seeds"].tolist() == [3, 2, 0, 0, 0]
    assert swept.differences()[["size", "difference", "pairs"]].values.tolist() == [[2, 1, 2]]


@pytest.mark.long
def test_sweep_in_which_every_run_fails_can_be_saved_and_reported(tmp_path):
    with pytest.warns(RuntimeWarning, match="2 of 2 runs failed"):
        k8slab.sweep(lambda x, seed: 1 / 0, {"x": [1]}, 2, workers=1, out=tmp_path)
    loaded = k8slab.load(tmp_path)
    assert "ZeroDivisionError" in loaded.to_html(tmp_path / "report.html").read_text(encoding="utf-8")
    with pytest.raises(InputError, match="nothing to plot: 2 of 2 runs failed"):
        loaded.plot.line()


@pytest.mark.long
def test_names_that_collide_are_kept_apart():
    swept = k8slab.sweep(lambda low, seed: {"low": -low, "error": 0.5}, {"low": [1, 2]}, 1, workers=1)
    assert swept.frame.columns.tolist() == ["low", "seed", "low_result", "error_result", "error"]
    assert swept.summary("low_result")[["low_parameter", "mean"]].values.tolist() == [[1, -1], [2, -2]]


@pytest.mark.long
def test_objects_are_shown_by_name():
    small, other = k8slab.Cluster.synthetic(2), k8slab.Cluster.synthetic(3)
    grid = {"cluster": {"small": small, "other": other}, "rule": [min, None, (1, 2), object(), object()]}
    swept = k8slab.sweep(lambda cluster, rule, seed: {"nodes": len(cluster)}, grid, 1, workers=1)
    assert swept.grid["rule"] == ("min", "None", "(1, 2)", "<object object>", "<object object> #5")
    assert swept.frame.groupby("cluster")["nodes"].max().to_dict() == {"small": 2, "other": 3}


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({"grid": [1]}, "grid has type list"),
        ({"grid": {"x": "abc"}}, r"must be a list, as in \{'x': \['abc'\]\}"),
        ({"grid": {"x": []}}, "has no values"),
        ({"grid": {"x": [1, 1.0]}}, "listed twice"),
        ({"grid": {"seed": [1]}}, "pass the seeds separately"),
        ({"grid": {"y": [1]}}, r"function\(y=..., seed=...\), which the function does not accept"),
        ({"grid": {"x": range(10**4)}, "seeds": 10**4}, "100,000,000 runs exceed the limit"),
        ({"seeds": [1, 1]}, "listed twice"),
        ({"workers": 0}, "workers=0"),
        ({"client": "tcp://127.0.0.1:1"}, "client has type str"),
    ],
)
def test_invalid_arguments_are_rejected_before_the_first_run(arguments, message):
    with pytest.raises(InputError, match=message):
        k8slab.sweep(lambda x, seed: pytest.fail("a run started"), **{"grid": {"x": [1]}, **arguments})


@pytest.mark.long
def test_ctrl_c_keeps_the_finished_runs():
    def interrupted(x, seed):
        if seed == 1:
            raise KeyboardInterrupt
        return {"value": x}

    with pytest.raises(Interrupted, match="after 2 of 6 runs") as stopped:
        k8slab.sweep(interrupted, {"x": [1, 2]}, 3, workers=1)
    assert stopped.value.partial.frame[["x", "seed"]].values.tolist() == [[1, 0], [2, 0]]
    assert "Only 2 of the 6 runs" in stopped.value.partial.answer()


@pytest.mark.long
def test_processes_give_the_same_frame_and_survive_a_crash():
    parent = os.getpid()

    def crashing(x, seed):
        assert os.getpid() != parent
        return os._exit(1) if (x, seed) == (2, 0) else noisy(x, "flat", seed)

    with pytest.warns(RuntimeWarning, match="1 of 6 runs failed.*x=2, seed=0: the worker process died"):
        swept = k8slab.sweep(crashing, {"x": [1, 2, 3]}, 2, workers=2)
    finished = swept.frame[swept.frame["error"].isna()]
    assert finished["value"].tolist() == [noisy(row.x, "flat", row.seed)["value"] for row in finished.itertuples()]


@pytest.mark.long
def test_line_plot_shows_means_and_intervals(result):
    ax = result.plot.line()
    steep = result.summary("value").query("shape == 'steep'")
    assert [text.get_text() for text in ax.get_legend().get_texts()] == ["flat", "steep"]
    assert ax.lines[1].get_xydata().tolist() == steep[["slope", "mean"]].values.tolist()
    band = ax.collections[1].get_paths()[0].vertices[:, 1]
    assert set(band) == {*steep["low"], *steep["high"]}
    points = result.plot.line("value", x="shape", where={"slope": 4})
    assert points.lines[0].get_ydata().tolist() == result.summary("value").query("slope == 4")["mean"].tolist()


@pytest.mark.mostly_long
@pytest.mark.parametrize(("x", "y"), [("slope", "shape"), ("shape", "slope")])
def test_heatmap_shows_the_mean_of_each_cell(result, x, y):
    ax = result.plot.heatmap("value", x, y)
    expected = result.frame.pivot_table("value", y, x)
    np.testing.assert_allclose(ax.collections[0].get_array().reshape(expected.shape), expected)
    with pytest.raises(InputError, match="needs two parameters"):
        result.plot.heatmap(where={"slope": 1})


@pytest.mark.long
def test_report_has_plots_differences_and_methods(result, tmp_path):
    page = result.to_html(tmp_path / "report.html", metrics=["value"]).read_text(encoding="utf-8")
    assert page.count("data:image/svg+xml") == 3
    assert "minus shape=flat in the same condition. Runs are paired by seed" in page
    assert "to run 6 combinations of slope (1, 2, 4) and shape (flat, steep), with 9 seeds (0 to 8)" in page
