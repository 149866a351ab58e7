"""Commands keep the user's files and end every failure with one line."""

import errno
import json
import os
import subprocess
import sys
import time
from contextlib import nullcontext
from pathlib import Path

import pandas as pd
import pytest
from typer.main import get_command
from typer.testing import CliRunner

import k8slab
from k8slab.cli import app
from k8slab.errors import InputError, OutputError
from k8slab.files.output import OutputFolder
from k8slab.files.staging import StagingArea
from tests.support.folders import contents, file_size_limit
from tests.support.kubernetes.dumps import dump, node, pod
from tests.support.paths import ROOT
from tests.support.simulation.scenarios import load_scenario

SCENARIO = 'until = "5m"\n[cluster]\nfile = "nodes.csv"\n[[trace]]\nfile = "pods.csv"\n'
DEPLOYMENT = '[[deployment]]\nname = "web"\nreplicas = 1\nrequests = {cpu = "1"}\n'
INPUTS = ("--cluster", "nodes.csv", "--workload", "pods.csv", "-p", "best-fit")
COMPARE = ("compare", *INPUTS, "-s", "2")
SIMULATE = ("simulate", "s.toml")
REPRODUCE = ("reproduce", "fgd", "-p", "05-BestFit", "--seed", "42")
# Each command with the arguments that change its result.
FOLDER_COMMANDS = {
    "compare": (COMPARE, ("--seeds", "3")),
    "simulate": (SIMULATE, ("--seed", "3")),
    "sweep": (("sweep", "s.toml", "--set", "policy=best-fit,first-fit", "-s", "1", "--workers", "1"), ("-s", "2")),
    "replay": (("replay", "log.swf", "-q", "fcfs"), ("-q", "sjf")),
    "reproduce": (REPRODUCE, ("--seed", "43")),
}


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch, undrawn):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    monkeypatch.setattr("k8slab.analysis.runtime.sections.embed_plot", lambda *_: {"alt": "", "src": "x" * 100_000})
    Path("s.toml").write_text(SCENARIO)
    Path("log.swf").write_text("; MaxProcs: 4\n1 0 0 10 2 -1 -1 2 20 -1 1 1 1 -1 1 -1 -1 -1\n")
    Path("nodes.csv").write_text("node,cpu,memory\n节点,4,8Gi\n", encoding="utf-8")
    Path("pods.csv").write_text("pod,cpu,memory,arrival_ns,duration_ns\n=1+1,1,1Gi,0,60000000000\n")


@pytest.fixture
def must_not_run(monkeypatch):
    monkeypatch.setattr(k8slab.Simulation, "run", lambda *_: pytest.fail("the run started"))


def succeeds(*arguments):
    result = CliRunner().invoke(app, arguments)
    assert result.exit_code == 0, result.output
    return result.stdout


def error_of(*arguments):
    """Run a command that must fail without changing any file."""
    before = contents(Path())
    result = CliRunner().invoke(app, arguments)
    assert result.exit_code == 2, result.output
    assert contents(Path()) == before
    return result.stderr.splitlines()[-1]


def raising(error):
    def call(*_, **__):
        raise error

    return call


@pytest.mark.long
@pytest.mark.usefixtures("must_not_run")
@pytest.mark.parametrize("out", [".", "link"])
def test_simulate_refuses_to_overwrite_files_that_the_scenario_names(out):
    Path("link").symlink_to(".")
    assert "pods.csv': it is an input" in error_of(*SIMULATE, "-o", out)


@pytest.mark.long
@pytest.mark.usefixtures("must_not_run")
def test_simulate_protects_parquet_inputs_catalogues_and_the_scenario():
    k8slab.Cluster.load("nodes.csv").save("nodes.parquet")
    Path("s.toml").write_text(SCENARIO.replace("nodes.csv", "nodes.parquet"))
    assert "nodes.parquet': it is an input" in error_of(*SIMULATE, "--parquet", "-o", ".")
    Path("out").mkdir()
    Path("out/events.csv").hardlink_to("s.toml")
    assert "it is an input (read as 's.toml')" in error_of(*SIMULATE, "-o", "out")
    Path("node_groups.csv").write_text("name,cpu,memory,price_per_hour\nsmall,4,8Gi,1\n")
    Path("s.toml").write_text(
        '[[autoscaler]]\nkind = "cluster"\ncatalogue = "node_groups.csv"\n'
        'groups = [{name = "g", instance_type = "small", initial = 1, max_size = 2}]\n' + DEPLOYMENT
    )
    Path("pods.csv").unlink()
    Path("nodes.csv").unlink()
    assert "node_groups.csv': it is an input" in error_of(*SIMULATE, "--until", "1m", "-o", ".")


@pytest.mark.usefixtures("must_not_run")
def test_simulate_keeps_tables_that_belong_to_another_scenario():
    Path("s.toml").write_text('until = "5m"\n[cluster]\nnodes = 2\n' + DEPLOYMENT)
    assert "'pods.csv': it exists and is not part of an earlier result" in error_of(*SIMULATE, "-o", ".")


@pytest.mark.long
def test_schedule_protects_dumps_and_side_files():
    Path("dump.json").write_text(json.dumps(dump(node("a"), pod("running", on="a"), pod("new", phase="Pending"))))
    assert "it is an input" in error_of("schedule", "--cluster", "dump.json", "-o", "dump.json")
    k8slab.Cluster.from_kubernetes("dump.json").save("nodes.csv")
    saved = [path.name for path in Path().glob("nodes.*")]
    assert "nodes.bound.csv" in saved
    for name in saved:
        assert "it is an input" in error_of("schedule", *INPUTS, "-o", name)


@pytest.mark.long
def test_schedule_protects_the_policy_file():
    Path("profile.yaml").write_text("apiVersion: kubescheduler.config.k8s.io/v1\nkind: KubeSchedulerConfiguration\n")
    assert "it is an input" in error_of("schedule", *INPUTS, "-p", "profile.yaml", "-o", "profile.yaml")


@pytest.mark.long
def test_run_save_protects_inputs_but_a_data_set_can_be_saved_in_place():
    with pytest.raises(OutputError, match="it is an input"):
        load_scenario("s.toml").simulation.run("5m").save(".")
    k8slab.Workload.load("pods.csv").save("pods.csv")
    assert list(k8slab.Workload.load("pods.csv").names) == ["=1+1"]


@pytest.mark.long
def test_rerun_can_be_saved_over_its_manifest():
    succeeds(*COMPARE)
    before = contents(Path())
    inputs = k8slab.Cluster.load("nodes.csv"), k8slab.Workload.load("pods.csv")
    k8slab.rerun("report/manifest.json", *inputs).save("report")
    after = contents(Path())
    # The report is written again from Python, so only the part before its sections is compared.
    old, new = (files.pop("report/report.html").split(b"<h2")[0] for files in (before, after))
    assert (new, after) == (old, before)


@pytest.mark.long
def test_missing_pyarrow_is_reported_before_the_run():
    # A new process, because pandas looks for pyarrow when it is imported.
    code = (
        "import sys; sys.modules.update(pyarrow=None, fastparquet=None)\n"
        "import k8slab.cli; del k8slab.Simulation.run; k8slab.cli.main()"
    )
    done = subprocess.run([sys.executable, "-c", code, *SIMULATE, "--parquet"], capture_output=True, text=True)
    assert done.returncode == 2
    assert done.stderr.startswith("error: Parquet output needs pyarrow")
    assert not Path("simulation").exists()


def test_every_command_that_writes_a_folder_is_listed():
    commands = get_command(app).commands
    writers = {name for name in commands for p in commands[name].params if (p.name, p.metavar) == ("out", "DIR")}
    assert writers == set(FOLDER_COMMANDS)


@pytest.mark.long
@pytest.mark.parametrize("name", FOLDER_COMMANDS)
def test_locked_folder_is_rejected(name):
    with OutputFolder("out"):
        assert "another k8slab run is writing there" in error_of(*FOLDER_COMMANDS[name][0], "-o", "out")


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=[pytest.mark.long] * (name == "reproduce")) for name in FOLDER_COMMANDS]
)
def test_folder_is_replaced_whole_and_detects_missing_parts(name, monkeypatch):
    def result_files():
        logs = ("runs.jsonl", "runs.partial.csv")  # these grow during a run
        return {file: data for file, data in contents(Path("out")).items() if file not in logs}

    command, change = FOLDER_COMMANDS[name]
    succeeds(*command, "-o", "out")
    before, write_text = result_files(), OutputFolder.write_text

    def write_until_the_report(output, file, text):
        with file_size_limit(10) if file == "report.html" else nullcontext():
            return write_text(output, file, text)

    with monkeypatch.context() as patch:
        patch.setattr(OutputFolder, "write_text", write_until_the_report)
        result = CliRunner().invoke(app, [*command, *change, "-o", "out"])
    assert result.stderr.splitlines()[-1] == f"error: cannot write 'out/report.html': {os.strerror(errno.EFBIG)}"
    assert result_files() == before

    # One commit is atomic under a kill, as tests/files/test_output.py shows.
    commits, commit = [], StagingArea.commit
    monkeypatch.setattr(StagingArea, "commit", lambda area, *files: commits.append(files[0]) or commit(area, *files))
    succeeds(*command, *change, "-o", "out")
    assert result_files() != before
    assert [set(files) for files in commits if set(files) & set(before)] == [set(result_files())]

    k8slab.load("out")
    for file in [file for file in before if file.endswith((".csv", ".json", ".zip"))]:
        Path("out", file).rename("moved")
        with pytest.raises(InputError, match=f"{file} is missing"):
            k8slab.load("out")
        Path("moved").rename(Path("out", file))


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("kind", ["run", "placement", "comparison", "sweep"])
def test_saving_from_python_replaces_the_report_of_an_earlier_result(kind):
    succeeds(*SIMULATE, "-o", "out")
    cluster, pods = k8slab.Cluster.load("nodes.csv"), k8slab.Workload.load("pods.csv")
    if kind == "sweep":
        result = k8slab.sweep(lambda x, seed: {"y": x}, {"x": [1, 2]}, seeds=1, workers=1, out="out")
    else:
        result = {
            "run": lambda: k8slab.Simulation(cluster, pods).run("7m"),
            "placement": lambda: k8slab.schedule(cluster, pods),
            "comparison": lambda: k8slab.compare(cluster, pods, ["best-fit"], seeds=[0]),
        }[kind]()
        result.save("out")
    assert Path("out/report.html").read_bytes() == result.to_html("new.html").read_bytes()
    result.save("other")
    assert not Path("other/report.html").exists()


@pytest.mark.long
def test_optional_tables_of_an_earlier_result_are_deleted():
    Path("saving.toml").write_text(f'{SCENARIO}[checkpoints]\ninterval = "1m"\n')
    Path("jobs.csv").write_text("job,submit_s,duration_s,cpu\nlong,0,100,1\nshort,10,5,1\n")
    replay = "replay", "jobs.csv", "--processors", "1", "-q", "fcfs"
    for first, second in ((("simulate", "saving.toml"), SIMULATE), ((*replay, "-q", "srtf"), replay)):
        succeeds(*first, "-o", "out")
        assert Path("out/job_segments.csv").exists()
        succeeds(*second, "-o", "out")
        assert not Path("out/job_segments.csv").exists()


@pytest.mark.long
def test_result_of_another_command_is_replaced_and_other_files_stay():
    Path("events.csv").write_text("mine")
    succeeds(*COMPARE, "-o", ".")
    before = contents(Path())
    succeeds(*SIMULATE, "--parquet", "-o", ".")
    assert {path.name for path in Path().glob("*.csv")} == {"nodes.csv", "pods.csv", "events.csv"}
    succeeds(*COMPARE, "-o", ".")
    assert contents(Path()) == before


@pytest.mark.long
def test_ctrl_c_during_the_second_policy_saves_the_first_run(monkeypatch):
    monkeypatch.setattr("k8slab.experiments.runtime.run.Run.counterfactual", raising(KeyboardInterrupt))
    result = CliRunner().invoke(app, [*SIMULATE, "--against", "best-fit"])
    assert result.exit_code == 2
    assert "the tables of the finished run are saved" in result.stderr
    assert pd.read_csv("simulation/pods.csv")["pod"].tolist() == ["'=1+1"]


@pytest.mark.long
def test_killed_comparison_keeps_the_earlier_result_and_releases_the_lock():
    succeeds(*COMPARE)
    before, log = contents(Path("report")), Path("report/runs.partial.csv")
    with subprocess.Popen([sys.executable, "-m", "k8slab", *COMPARE, "-s", "10000"]) as process:
        try:
            while not (log.exists() and log.read_text().count("\n") > 2):
                assert process.poll() is None
                time.sleep(0.02)
            assert "another k8slab run" in CliRunner().invoke(app, COMPARE).stderr
        finally:
            process.kill()
    assert contents(Path("report"), hidden=False) == {**before, log.name: log.read_bytes()}
    succeeds(*COMPARE)
    assert contents(Path("report")) == before


@pytest.mark.long
@pytest.mark.parametrize(
    ("error", "message"),
    [
        (MemoryError, "error: out of memory."),
        (EOFError("Ran out\nof input"), "error: unexpected EOFError: Ran out of input. Set K8SLAB_DEBUG=1"),
        (RecursionError, "error: unexpected RecursionError."),
        (OSError(errno.EIO, "I/O error"), "error: unexpected OSError: [Errno 5] I/O error."),
        (OSError(errno.EIO, "I/O error", "a[red]:smile:"), "error: cannot use 'a[red]:smile:': I/O error"),
    ],
)
def test_any_failure_ends_with_one_line(monkeypatch, error, message):
    monkeypatch.setattr(k8slab.Simulation, "run", raising(error))
    assert error_of(*SIMULATE).startswith(message)
    monkeypatch.setenv("K8SLAB_DEBUG", "1")
    assert "Traceback" in CliRunner().invoke(app, SIMULATE).stderr


@pytest.mark.long
@pytest.mark.parametrize("command", [COMPARE, SIMULATE])
def test_policy_name_is_printed_literally_in_any_encoding(command):
    file = "pack[red]:x:节.json"
    config = {"apiVersion": "kubescheduler.config.k8s.io/v1", "kind": "KubeSchedulerConfiguration"}
    Path(file).write_text(json.dumps(config))
    result = CliRunner(charset="cp1252").invoke(app, [*command, "-p", file])
    assert result.exit_code == 0, result.output
    assert result.stdout.count("pack[red]:x:\\u8282") == result.stdout.count("pack") > 0


@pytest.mark.long
def test_csv_on_stdout_is_utf8_under_cp1252(monkeypatch):
    monkeypatch.setenv("PYTHONIOENCODING", "cp1252")
    printed = subprocess.check_output([sys.executable, "-m", "k8slab", "schedule", *INPUTS], timeout=240)
    succeeds("schedule", *INPUTS, "-o", "placement.csv")
    assert printed == Path("placement.csv").read_bytes()
    assert "'=1+1,节点" in printed.decode()
