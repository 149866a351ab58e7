"""`load` reopens what `save` wrote, without running a policy, and rejects damaged or newer folders."""

import json
import shutil
from dataclasses import replace

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab.domain.cluster.columns import Codes
from k8slab.errors import InputError, PluginError
from k8slab.experiments.runtime.scenario import example_scenario, parse_scenario
from k8slab.experiments.saved.tables import decode_frame, describe_columns
from k8slab.files.csv_writer import csv_bytes
from tests.support.paths import ROOT

STORED = ROOT / "tests" / "compat" / "stored"
RELEASED = ROOT / "tests" / "experiments" / "saved" / "released"  # written by release 0.1.0


@k8slab.score_plugin(weight=5)
def emptiest(free_cpu_milli, score):
    score[:] = np.minimum(free_cpu_milli / 1000, 100)


@k8slab.filter_plugin
def not_first(free_cpu_milli, feasible):
    feasible[:] = np.arange(len(feasible)) > 0


CUSTOM = k8slab.policy("best-fit").with_score(emptiest).with_filter(not_first)


@pytest.fixture(scope="module")
def inputs():
    return k8slab.Cluster.synthetic(4, seed=2), k8slab.Workload.synthetic(120, classes=6, seed=2)


@pytest.fixture(scope="module")
def comparison(inputs):
    return k8slab.compare(*inputs, ["first-fit", CUSTOM], range(3), node_order="shuffled", progress=False)


@pytest.fixture(scope="module")
def saved(comparison, tmp_path_factory):
    folder = tmp_path_factory.mktemp("comparison")
    comparison.save(folder)
    return folder


def forbid_placing(monkeypatch):
    monkeypatch.setattr(k8slab.Policy, "place", lambda *_, **__: pytest.fail("a policy ran"))


def contents(folder):
    return {file.name: file.read_bytes() for file in folder.iterdir()}


def report(result, folder):
    return result.to_html(folder / "report.html").read_text(encoding="utf-8")


@pytest.mark.long
def test_comparison_has_the_same_frames_plots_and_report(comparison, saved, tmp_path, monkeypatch, undrawn):
    expected = report(comparison, tmp_path)
    forbid_placing(monkeypatch)
    loaded = k8slab.load(saved)
    for name in ("frame", "curves"):
        pd.testing.assert_frame_equal(getattr(loaded, name), getattr(comparison, name), check_exact=True)
    assert report(loaded, tmp_path) == expected
    assert len(loaded.plot.allocation().lines) == len(comparison.plot.allocation().lines)
    loaded.save(tmp_path / "again")
    assert contents(tmp_path / "again") == contents(saved)


@pytest.mark.long
def test_replaying_a_custom_plugin_needs_its_policy(comparison, saved):
    with pytest.raises(PluginError, match=r"custom plugin 'not_first'.*k8slab.load\(path, policies=\[...\]\)"):
        k8slab.load(saved).placement(CUSTOM.name, 2)
    replayed = k8slab.load(saved, policies=[CUSTOM]).placement(CUSTOM.name, 2)
    assert replayed.node_rows.tolist() == comparison.placement(CUSTOM.name, 2).node_rows.tolist()


@pytest.mark.long
def test_current_placement_and_departures_are_restored(inputs, tmp_path):
    cluster, workload = inputs[0], inputs[1].take(np.arange(8))
    running = replace(workload, current_nodes=Codes.of([cluster.names[row % 4] for row in range(8)]))
    for pods, departures in (running, None), (workload, [2, *[-1] * 7]):
        original = k8slab.compare(cluster, pods, "best-fit", [0], departures=departures, progress=False)
        original.save(tmp_path)
        loaded = k8slab.load(tmp_path)
        assert (loaded.answer(), loaded.manifest(), loaded.current) == (
            original.answer(),
            original.manifest(),
            original.current,
        )


def preempting():
    nodes = k8slab.Cluster.from_frame({"node": ["a"], "cpu": [2], "memory": ["8Gi"]})
    pods = k8slab.Workload.from_frame({"pod": ["=low", "high"], "cpu": [2, 2], "memory": "1Gi", "priority": [0, 9]})
    return k8slab.schedule(nodes, pods, k8slab.policy("best-fit").with_post_filter(k8slab.DefaultPreemption()))


def on_gpus():
    cluster, workload = k8slab.datasets.openb()
    nodes, rows = k8slab.Cluster.from_frame(cluster.to_frame().head(3)), np.arange(40)
    return k8slab.schedule(nodes, workload.take(rows), "best-fit", order=rows[::-1])


def on_a_dump():
    cluster = k8slab.Cluster.load(STORED / "nodes.csv")
    return k8slab.schedule(cluster, k8slab.Workload.load(STORED / "pods.csv"), CUSTOM)


@pytest.mark.long
@pytest.mark.parametrize("make", [preempting, on_gpus, on_a_dump])
def test_placement_has_the_same_frames(make, tmp_path, monkeypatch):
    placement = make()
    placement.save(tmp_path)
    forbid_placing(monkeypatch)
    loaded = k8slab.load(tmp_path)
    for frame in ("to_frame", "utilization", "unschedulable", "preempted"):
        pd.testing.assert_frame_equal(getattr(loaded, frame)(), getattr(placement, frame)())
    assert (loaded.manifest(), loaded.methods()) == (json.loads(json.dumps(placement.manifest())), placement.methods())


@pytest.mark.long
def test_placement_has_the_same_report(tmp_path):
    placement = preempting()
    placement.save(tmp_path)
    assert report(k8slab.load(tmp_path), tmp_path) == report(placement, tmp_path)


@pytest.fixture(scope="module")
def run():
    with pytest.warns(k8slab.errors.InputWarning, match="after the end of the run"):
        return parse_scenario(f"{example_scenario()}\n[store]\n").simulation.run("10m", progress=False)


@pytest.mark.long
@pytest.mark.parametrize("suffix", [".csv", ".csv.gz", ".parquet"])
def test_run_has_the_same_frames_and_metrics(run, suffix, tmp_path):
    if suffix == ".parquet":
        pytest.importorskip("pyarrow")
    run.save(tmp_path, suffix=suffix)
    loaded = k8slab.load(tmp_path)
    assert list(loaded.frames) == list(run.frames)
    for name, frame in run.frames.items():
        pd.testing.assert_frame_equal(loaded.frames[name], frame, check_exact=True)
    pd.testing.assert_frame_equal(loaded.summary(), run.summary())
    assert (repr(loaded), loaded.answer(), loaded.to_latex()) == (repr(run), run.answer(), run.to_latex())
    with pytest.raises(InputError, match="not the simulation"):
        loaded.counterfactual("best-fit")


@pytest.mark.long
def test_run_has_the_same_methods(run, tmp_path):
    run.save(tmp_path)
    assert "is assumed, not measured" in run.methods()
    assert k8slab.load(tmp_path).methods() == run.methods()


@pytest.mark.long
def test_run_has_the_same_report(run, tmp_path):
    run.save(tmp_path)
    assert report(k8slab.load(tmp_path), tmp_path) == report(run, tmp_path)


@pytest.mark.long
def test_run_with_a_queue_has_the_same_jobs_and_plots(tmp_path):
    cluster = k8slab.Cluster.from_frame({"node": ["a"], "cpu": [2], "memory": ["8Gi"]})
    pods = {"pod": ["x", "y", "z"], "cpu": 2, "memory": "1Gi", "tenant": ["p", "q", "p"], "duration_s": [60, 30, 10]}
    run = k8slab.Simulation(cluster, k8slab.Workload.from_frame(pods), queue="fcfs").run("5m", progress=False)
    run.save(tmp_path)
    loaded = k8slab.load(tmp_path)
    pd.testing.assert_frame_equal(loaded.frames.jobs, run.frames.jobs)
    assert loaded.answer() == run.answer()
    plots = [result.plot.tenant_shares() for result in (run, loaded)]
    shares = [[patch.get_data().values.tolist() for patch in ax.patches] for ax in plots]
    assert len(shares[0]) == 2
    assert shares[0] == shares[1]
    assert [label.get_text() for label in loaded.plot.gantt().get_yticklabels()] == ["x", "y", "z"]


@pytest.mark.long
def test_sweep_has_the_same_frames_and_text(tmp_path):
    grid = {"x": ["007", "", "=1", 2.5, True], "y": [0.1 + 0.2]}
    original = k8slab.sweep(lambda x, y, seed: {"value": y / (seed + 3)}, grid, 2, out=tmp_path, workers=1)
    loaded = k8slab.load(tmp_path)
    pd.testing.assert_frame_equal(loaded.frame, original.frame, check_exact=True)
    pd.testing.assert_frame_equal(loaded.differences(), original.differences())
    assert (loaded.manifest(), loaded.to_latex()) == (original.manifest(), original.to_latex())


@pytest.mark.long
def test_frames_survive_csv_exactly():
    frame = pd.DataFrame(
        {
            "text": ["NA", "", "=1", 'a\nb,"c"'],
            "optional": pd.Series([None, "", "12", "'-x"], dtype=object),
            "category": pd.Categorical(["b", None, "a", "b"], ["b", "a", "unused"]),
            "float": [0.1 + 0.2, np.nan, -np.inf, 5e-324],
            "int": [2**63 - 1, -1, 0, 1],
            "nullable": pd.array([1, None, 2**62 + 1, 4], dtype="Int64"),
            "bool": [True, False, True, True],
        }
    )
    for part in (frame, frame.iloc[:0], frame[["optional"]]):
        columns = json.loads(json.dumps(describe_columns(part)))
        pd.testing.assert_frame_equal(decode_frame(csv_bytes(part), "a.csv", columns), part, check_exact=True)


@pytest.mark.long
@pytest.mark.ci_cases(3)
@pytest.mark.parametrize("file", ["runs.csv", "curves.csv", "manifest.json", "inputs.zip", "result.json"])
def test_truncated_file_is_named(saved, file, tmp_path):
    folder = shutil.copytree(saved, tmp_path / "copy")
    (folder / file).write_bytes((folder / file).read_bytes()[:-40])
    with pytest.raises(InputError, match=f"is damaged: {file} "):
        k8slab.load(folder)


@pytest.mark.parametrize(
    ("change", "message"),
    [({"version": 3}, "format version 3, which is newer.*Upgrade k8slab"), ({"kind": "run"}, "was changed")],
)
def test_newer_or_edited_index_is_rejected(saved, change, message, tmp_path):
    index = shutil.copytree(saved, tmp_path / "copy") / "result.json"
    index.write_text(json.dumps(json.loads(index.read_text()) | change))
    with pytest.raises(InputError, match=message):
        k8slab.load(index.parent)


@pytest.mark.long
def test_windows_line_endings_are_not_damage(comparison, saved, tmp_path):
    folder = shutil.copytree(saved, tmp_path / "copy")
    for file in (*folder.glob("*.csv"), *folder.glob("*.json")):
        file.write_bytes(file.read_bytes().replace(b"\n", b"\r\n"))
    assert k8slab.load(folder).content_hash() == comparison.content_hash()


def test_other_paths_are_rejected(tmp_path):
    cases = {tmp_path / "no": "does not exist", tmp_path: "not a saved", STORED / "placement.pickle": "is a file"}
    for path, message in cases.items():
        with pytest.raises(InputError, match=message):
            k8slab.load(path)


@pytest.mark.long
def test_folders_of_the_release_open_with_their_tables(tmp_path):
    comparison, run = k8slab.load(RELEASED / "comparison"), k8slab.load(RELEASED / "run")
    assert list(comparison.frames) == ["runs", "curves", "summary", "differences"]
    assert comparison.frame[["policy", "seed", "placed"]].values.tolist() == [["first-fit", 0, 6], ["first-fit", 1, 6]]
    assert (len(run.frames), len(run.frames.pods), run.manifest()["until_ns"]) == (20, 6, 60 * 10**9)
    with pytest.raises(AttributeError, match="opens with only its tables"):
        _ = comparison.plot
    runs = shutil.copytree(RELEASED / "comparison", tmp_path / "copy") / "runs.csv"
    runs.write_text("".join(runs.read_text().splitlines(keepends=True)[:-1]))
    with pytest.raises(InputError, match=r"damaged: runs.csv has 1 instead of 2 rows"):
        k8slab.load(runs.parent)
