"""The folder of `k8slab simulate --against` holds the comparison."""

from pathlib import Path

import pandas as pd
import pytest
from typer.testing import CliRunner

import k8slab
from k8slab.cli import app
from k8slab.experiments.runtime.scenario import parse_scenario

pytestmark = pytest.mark.long

SCENARIO = 'until = "5m"\npolicy = "best-fit"\n[cluster]\nfile = "nodes.csv"\n[[trace]]\nfile = "pods.csv"\n'


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch, undrawn):
    monkeypatch.chdir(tmp_path)
    Path("nodes.csv").write_text("node,cpu,memory\na,4,16Gi\nb,4,16Gi\n")
    Path("pods.csv").write_text("pod,cpu,memory,arrival_s,duration_s\np,2,1Gi,0,60\nq,2,1Gi,1,60\nr,4,1Gi,2,60\n")
    Path("s.toml").write_text(SCENARIO)


def simulate(*options):
    result = CliRunner().invoke(app, ["simulate", "s.toml", "--workers", "1", *options])
    assert result.exit_code == 0, result.output
    return k8slab.load("simulation")


@pytest.mark.parametrize("options", [(), ("--parquet",)])
def test_folder_loads_as_the_counterfactual_with_its_base(options):
    if options:
        pytest.importorskip("pyarrow")
    loaded = simulate("--against", "worst-fit", "--seeds", "2", *options)
    run = parse_scenario(SCENARIO, "s.toml").simulation.run("5m")
    fresh = run.counterfactual(policy="worst-fit", seeds=2, workers=1)
    pd.testing.assert_frame_equal(loaded.frame, fresh.frame)
    assert loaded.frame.set_index("metric").loc["pending_max", ["base", "other"]].tolist() == [0, 58]
    assert (loaded.text, loaded.methods(), loaded.to_latex()) == (fresh.text, fresh.methods(), fresh.to_latex())
    assert "worst-fit" in loaded.to_latex()
    k8slab.save_figure(loaded.plot(), "figure.svg")
    assert list(loaded.base.frames) == list(run.frames)
    assert loaded.base.text == run.text
    with pytest.raises(AttributeError, match=r"use \.base\.frames"):
        _ = loaded.frames


def test_later_run_without_a_second_policy_replaces_the_comparison():
    simulate("--against", "worst-fit")
    assert isinstance(simulate(), k8slab.Run)
    assert not {"runs.csv", "differences.csv", "pod_pairs.csv"} & {file.name for file in Path("simulation").iterdir()}
