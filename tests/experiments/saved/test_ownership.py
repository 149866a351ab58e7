"""No writer of a folder replaces or deletes a file that belongs to no earlier result."""

import json
import shutil

import pytest
from typer.testing import CliRunner

import k8slab
from k8slab.cli import app
from k8slab.errors import OutputError
from k8slab.experiments.fgd.reproduce import reproduce_fgd
from k8slab.experiments.saved.folder import write_index
from k8slab.files.output import OutputFolder
from tests.support.paths import ROOT

pytestmark = [pytest.mark.long, pytest.mark.usefixtures("undrawn")]

MINE = "week,finding\n1,measured by hand\n"
REFUSAL = "is not part of an earlier result|is not the journal"
CLUSTER = k8slab.Cluster.from_frame({"count": [2], "cpu": 8, "memory": "32Gi"})
JOBS = k8slab.Workload.from_frame({"count": [3], "submit_s": 0, "duration_s": 60, "cpu": 1, "memory": "1Gi"})
WEB = k8slab.simulation.Deployment("web", {"cpu": 1})


def run():
    return k8slab.Simulation(CLUSTER, WEB).run("1m")


def sweep(out=None, function=lambda size, seed: size):
    return k8slab.sweep(function, {"size": [1, 2]}, 2, workers=1, progress=False, out=out)


RESULTS = {
    "run": run,
    "placement": lambda: k8slab.schedule(CLUSTER, JOBS),
    "comparison": lambda: k8slab.compare(CLUSTER, JOBS, ["first-fit", "best-fit"], seeds=1),
    "replay": lambda: k8slab.replay(JOBS, CLUSTER, ["fcfs"]),
    "counterfactual": lambda: run().counterfactual(policy="best-fit"),
    "sweep": sweep,
}
SCENARIO = 'until = "1m"\n[cluster]\nnodes = 2\n[[deployment]]\nname = "web"\nrequests = {cpu = 1}\n'
COMMANDS = {
    "compare": "compare --cluster nodes.csv --workload jobs.csv -p first-fit -p best-fit --seeds 1",
    "replay": "replay jobs.csv --cluster nodes.csv --queue fcfs",
    "simulate": "simulate scenario.toml",
    "sweep": "sweep scenario.toml --set cluster.nodes=2,3 --seeds 1 --workers 1",
}


def contents(folder):
    return {path.name: path.read_bytes() for path in folder.iterdir()}


def folder_with(name, parent):
    folder = parent / f"has-{name}"
    folder.mkdir()
    (folder / name).write_text(MINE)
    return folder


def as_of_release_0_16(folder):
    index = json.loads((folder / "result.json").read_text())
    del index["other_files"]
    with OutputFolder(folder) as output:
        write_index(output, index)


@pytest.fixture
def command(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    CLUSTER.save("nodes.csv")
    JOBS.save("jobs.csv")
    (tmp_path / "scenario.toml").write_text(SCENARIO)
    return lambda name, folder, *options: CliRunner().invoke(
        app, [*COMMANDS[name].split(), "--out", str(folder), *options]
    )


@pytest.mark.parametrize("kind", RESULTS)
def test_save_refuses_each_file_of_the_user_and_writes_nothing(kind, tmp_path):
    result = RESULTS[kind]()
    for _ in range(2):
        result.save(tmp_path / "own")
    for name in contents(tmp_path / "own"):
        folder = folder_with(name, tmp_path)
        with pytest.raises(OutputError, match=f"{name}': it exists and is not part of an earlier result. Move it"):
            result.save(folder)
        assert contents(folder) == {name: MINE.encode()}


@pytest.mark.parametrize("name", COMMANDS)
def test_command_refuses_each_file_of_the_user_before_it_runs(name, command, tmp_path, monkeypatch):
    for _ in range(2):
        assert (done := command(name, "own")).exit_code == 0, done.output
    # A refusal that came only with the finished result would not count.
    monkeypatch.setattr(OutputFolder, "file", lambda *_: pytest.fail("the command has begun to write"))
    for file in [*contents(tmp_path / "own"), *["runs.partial.csv"] * (name == "compare")]:
        folder = folder_with(file, tmp_path)
        refused = command(name, folder)
        assert refused.exit_code != 0
        assert "Move it" in f"{refused.output} {refused.exception}"
        assert contents(folder) == {file: MINE.encode()}


def test_sweep_refuses_before_its_first_run(tmp_path):
    folder = folder_with("failures.csv", tmp_path)
    with pytest.raises(OutputError, match=REFUSAL):
        sweep(folder, lambda size, seed: pytest.fail("a run was made"))
    assert list(contents(folder)) == ["failures.csv"]


def test_users_report_beside_a_result_stays(command, tmp_path):
    folder = folder_with("report.html", tmp_path)
    for _ in range(2):
        run().save(folder)
        sweep(folder)
        assert command("simulate", folder, "--no-report").exit_code == 0
    assert command("simulate", folder).exit_code != 0
    with pytest.raises(OutputError, match=REFUSAL):
        RESULTS["replay"]().save(folder)
    assert (folder / "report.html").read_text() == MINE


def test_report_of_k8slab_is_replaced(tmp_path):
    run().to_html(tmp_path / "report.html")
    replay = RESULTS["replay"]()
    replay.save(tmp_path)
    assert (tmp_path / "report.html").read_text("utf-8") == replay.to_html(tmp_path / "expected.html").read_text(
        "utf-8"
    )


def test_command_keeps_files_with_the_names_of_optional_outputs(command, tmp_path):
    assert command("simulate", "out", "--no-report").exit_code == 0
    names = ["remedies.csv", "explorer.html", "differences.csv"]
    for name in names:
        (tmp_path / "out" / name).write_text(MINE)
    assert command("simulate", "out", "--no-report").exit_code == 0
    assert [(tmp_path / "out" / name).read_text() for name in names] == [MINE] * 3


@pytest.mark.parametrize("is_old", [False, True])
def test_several_kinds_are_saved_again_into_one_folder(is_old, tmp_path):
    results = [RESULTS[kind]() for kind in ("placement", "run", "comparison")]
    for _ in range(3):
        sweep(tmp_path)
        for result in results:
            result.save(tmp_path)
        if is_old:
            as_of_release_0_16(tmp_path)
    assert len(k8slab.load(tmp_path).policies) == 2


def test_users_table_in_a_folder_of_an_earlier_release_stays(tmp_path):
    RESULTS["comparison"]().save(tmp_path)
    as_of_release_0_16(tmp_path)
    (tmp_path / "nodes.csv").write_text("node,cpu,memory\na,8,32Gi\n")
    with pytest.raises(OutputError, match=r"nodes.csv"):
        run().save(tmp_path)


def test_manifest_alone_owns_no_table(tmp_path):
    result = run()
    (tmp_path / "manifest.json").write_text(json.dumps(result.manifest()))
    (tmp_path / "summary.csv").write_text(MINE)
    with pytest.raises(OutputError, match=r"summary.csv"):
        result.save(tmp_path)


STORED = sorted(path.parent for path in (ROOT / "tests" / "compat").glob("*/stored/*/manifest.json"))


@pytest.mark.parametrize("stored", STORED, ids=lambda path: f"{path.parts[-3]}-{path.name}")
def test_folder_of_any_release_takes_a_new_result_of_its_kind(stored, tmp_path):
    folder = shutil.copytree(stored, tmp_path / "copy")
    if (folder / "result.json").exists():
        k8slab.load(folder).save(folder)
    kind = next((kind for kind in RESULTS if kind in stored.name), "run")
    result = RESULTS[kind]()
    result.save(folder)
    assert k8slab.load(folder).manifest() == json.loads(json.dumps(result.manifest()))


def test_reproduction_keeps_the_users_journal(tmp_path):
    options = {"policies": ["best-fit"], "seeds": [42], "workers": 1, "progress": False}
    with pytest.raises(OutputError, match=REFUSAL):
        reproduce_fgd(None, folder_with("runs.jsonl", tmp_path), **options)


def test_cluster_keeps_a_file_with_the_name_of_a_part(tmp_path):
    folder = folder_with("nodes.bound.csv", tmp_path)
    with pytest.raises(OutputError, match=r"nodes.bound.csv exists and is not part of an earlier cluster"):
        CLUSTER.save(folder / "nodes.csv")
    assert contents(folder) == {"nodes.bound.csv": MINE.encode()}
