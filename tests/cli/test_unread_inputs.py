"""No result replaces a file that a suite or scenario names, even if the run does not read it."""

from pathlib import Path

import pytest
from typer.testing import CliRunner

import k8slab
from k8slab.cli import app
from k8slab.datasets.unread_inputs import protect_input
from k8slab.errors import OutputError
from k8slab.files.inputs import input_name

TRACE = "job,submit,duration,gpus\nfirst,0,100,8\n"
WEB = 'deployment = [{name = "web", requests = {cpu = 1}}]\n'
REPLAY = '[inputs.march]\ntrace = "march.csv"\ngpus = 8\n[inputs.other]\npart = "tune"\n'
COMPARE = '[inputs.march]\ncluster = "machines.csv"\nworkload = "work.csv"\n[inputs.other]\npart = "tune"\n'


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("march.csv").write_text(TRACE)
    Path("machines.csv").write_text("node,cpu,memory\na,4,8Gi\n")
    Path("work.csv").write_text("pod,cpu,memory\na,1,1Gi\n")
    Path("usage.csv").write_text("workload,cpu,memory\nweb,1,1Gi\n")
    Path("summary.csv").write_text("mine")


@pytest.mark.long
@pytest.mark.parametrize(
    ("command", "text"),
    [
        ("replay --suite input.toml", f'{REPLAY}trace = "summary.csv"'),
        ("replay --suite input.toml:march", f'{REPLAY}trace = "march.csv"\ncluster = "summary.csv"'),
        ("compare --suite input.toml", f'{COMPARE}cluster = "machines.csv"\nworkload = "summary.csv"'),
        ("simulate input.toml --usage usage.csv", f'{WEB}cluster.nodes = 1\nusage = "summary.csv"'),
        ("sweep input.toml --set cluster.file=machines.csv", f'{WEB}cluster.file = ["summary.csv"]'),
    ],
)
def test_command_refuses_to_replace_an_unread_input(command, text):
    Path("input.toml").write_text(text)
    result = CliRunner().invoke(app, [*command.split(), "--out", "."])
    assert result.exit_code == 2
    assert "cannot write 'summary.csv': it is an input" in result.stderr
    assert Path("summary.csv").read_text() == "mine"


def test_side_files_and_the_inputs_in_a_folder_are_protected():
    inputs = ["machines.bound.csv", "dump/pods.yaml", "dump/deep/manifest.json", "dump/tasks.parquet"]
    results = ["dump/out/manifest.json", "dump/out/result.json", "dump/out/runs.csv"]
    for name in inputs + results:
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text("content")
    for name in ("machines.csv", "dump", "missing.csv"):
        protect_input(Path(name))
    assert [name for name in inputs + results if input_name(name)] == inputs


@pytest.mark.long
def test_sweep_does_not_replace_a_file_that_only_its_workers_read():
    # The name belongs to an earlier result, so only its use as an input protects the file.
    Path("summary.csv").unlink()
    k8slab.sweep(lambda scale, seed: scale, {"scale": [1]}, seeds=1, workers=1, out=".")
    Path("summary.csv").write_text(TRACE)
    path = str(Path("summary.csv").resolve())

    def count(scale, seed):
        return {"jobs": scale * len(k8slab.datasets.load_trace(path))}

    with pytest.raises(OutputError, match="it is an input"):
        k8slab.sweep(count, {"scale": [1]}, seeds=1, workers=2, out=".")
    assert Path("summary.csv").read_text() == TRACE
