"""The k8slab command: output, files and error handling."""

import io
import json
import os
import re
import signal
import subprocess
import sys
import time
from collections.abc import Sequence
from importlib import import_module
from pathlib import Path

import numpy as np
import pandas as pd
import pytest
from typer.testing import CliRunner, Result

import k8slab
from k8slab.analysis import check_frame
from k8slab.cli import app

FILES = (
    "curves.csv", "differences.csv", "inputs.zip", "manifest.json", "report.html", "result.json", "runs.csv",
    "summary.csv",
)  # fmt: skip


@pytest.fixture(scope="module")
def inputs(tmp_path_factory: pytest.TempPathFactory) -> list[str]:
    """Return --cluster and --workload for a small case in which the policies differ."""
    folder = tmp_path_factory.mktemp("inputs")
    k8slab.Cluster.synthetic(12, seed=3).save(folder / "nodes.csv")
    k8slab.Workload.synthetic(240, classes=20, seed=3).save(folder / "pods.csv")
    return ["--cluster", str(folder / "nodes.csv"), "--workload", str(folder / "pods.csv")]


def run(*arguments: str) -> Result:
    return CliRunner().invoke(app, list(arguments))


def assert_fails(*arguments: str, message: str) -> str:
    """Assert exit status 2 and an error without a traceback. Return stderr."""
    result = run(*arguments)
    assert result.exit_code == 2, result.output
    assert result.stdout == ""
    assert "Traceback" not in result.stderr
    assert message in " ".join(result.stderr.replace("│", " ").split()), result.stderr
    return result.stderr


def start_process(*arguments: str, cwd: Path | None = None) -> subprocess.Popen[str]:
    """Start the command's entry point in a new process."""
    # Background jobs of a shell inherit SIG_IGN, so restore the SIGINT handler.
    restore_sigint = "import signal; signal.signal(signal.SIGINT, signal.default_int_handler); "
    code = restore_sigint + "import sys; sys.argv[0] = 'k8slab'; from k8slab.cli import main; main()"
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join([str(Path(k8slab.__file__).parents[1])])}
    return subprocess.Popen(
        [sys.executable, "-c", code, *arguments],
        cwd=cwd,
        env=environment,
        text=True,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
    )


# --- compare


@pytest.mark.long
@pytest.mark.usefixtures("undrawn")
def test_compare_writes_the_report_and_prints_the_result(inputs: list[str], tmp_path: Path) -> None:
    out = tmp_path / "mine"
    result = run("compare", *inputs, "-p", "best-fit", "-p", "random", "--seeds", "6", "--out", str(out))
    assert result.exit_code == 0, result.output
    assert sorted(path.name for path in out.iterdir()) == sorted(FILES)
    runs = pd.read_csv(out / "runs.csv")
    check_frame("comparison.frame", runs)
    assert len(runs) == 12
    check_frame("comparison.differences", pd.read_csv(out / "differences.csv"))
    assert "best-fit" in result.stdout
    assert str(out / "report.html") in result.stdout.replace("\n", "")
    assert repr(inputs[1]) in (out / "report.html").read_text(encoding="utf-8").replace("&#39;", "'")


@pytest.mark.long
@pytest.mark.usefixtures("undrawn")
def test_compare_json_is_the_only_output_and_can_be_rerun(inputs: list[str], tmp_path: Path) -> None:
    result = run("compare", *inputs, "-p", "best-fit", "-p", "random", "--seeds", "2", "--out", str(tmp_path), "--json")
    found = json.loads(result.stdout)
    tables = {"summary", "differences", "gaps", "node_order_sensitivity"}
    assert set(found) == {"answer", "bound", "files", "manifest", *tables}
    assert set(found["files"]) == set(FILES) - {"inputs.zip", "result.json"}
    again = k8slab.rerun(
        found["manifest"], k8slab.Cluster.load(inputs[1]), k8slab.Workload.load(inputs[3]), progress=False
    )
    assert again.content_hash() == found["manifest"]["result"]["sha256"]
    assert again.answer() == found["answer"]


@pytest.mark.long
@pytest.mark.usefixtures("undrawn")
def test_compare_json_has_null_intervals_for_one_seed(inputs: list[str], tmp_path: Path) -> None:
    result = run("compare", *inputs, "-p", "best-fit", "--seeds", "1", "--out", str(tmp_path), "--json")
    found = json.loads(result.stdout, parse_constant=pytest.fail)
    assert found["summary"][0]["low"] is None


@pytest.mark.long
@pytest.mark.usefixtures("undrawn")
def test_order_and_baseline_options_reach_the_manifest(inputs: list[str], tmp_path: Path) -> None:
    arguments = ["-p", "best-fit", "-p", "first-fit", "--seeds", "2", "--order", "given", "--baseline", "first-fit"]
    found = json.loads(run("compare", *inputs, *arguments, "--out", str(tmp_path), "--json").stdout)
    assert (found["manifest"]["order"], found["manifest"]["baseline"]) == ("given", "first-fit")


@pytest.mark.long
@pytest.mark.usefixtures("undrawn")
def test_one_dump_provides_cluster_and_workload(tmp_path: Path) -> None:
    def pod(name: str, node: str | None) -> dict[str, object]:
        request = {"requests": {"cpu": "500m", "memory": "1Gi"}}
        spec = {"containers": [{"name": "c", "resources": request}], **({"nodeName": node} if node else {})}
        return {
            "kind": "Pod",
            "metadata": {"name": name, "namespace": "default"},
            "spec": spec,
            "status": {"phase": "Running" if node else "Pending"},
        }

    node = {
        "kind": "Node",
        "metadata": {"name": "a"},
        "spec": {},
        "status": {
            "allocatable": {"cpu": "2", "memory": "4Gi", "pods": "10"},
            "conditions": [{"type": "Ready", "status": "True"}],
        },
    }
    dump = tmp_path / "dump.json"
    items = [node, pod("old", "a"), pod("new-1", None), pod("new-2", None)]
    dump.write_text(json.dumps({"kind": "List", "apiVersion": "v1", "items": items}))
    arguments = ["-p", "best-fit", "--seeds", "1", "--out", str(tmp_path / "out"), "--json"]
    result = run("compare", "--cluster", str(dump), *arguments)
    assert result.exit_code == 0, result.output
    found = json.loads(result.stdout)
    assert (found["manifest"]["cluster"]["nodes"], found["manifest"]["workload"]["pods"]) == (1, 2)


@pytest.mark.long
def test_default_compare_runs_all_policies_on_openb(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The stage `example` of CI runs this command in a new process, with all ten seeds and the report."""
    monkeypatch.chdir(tmp_path)
    result = run("compare", "--seeds", "1", "--json", "--no-report")
    assert result.exit_code == 0, result.output
    found = json.loads(result.stdout)
    assert len(pd.read_csv(tmp_path / "report" / "runs.csv")) == len(k8slab.policy_names()) + 2
    assert found["manifest"]["workload"]["pods"] == 8152


@pytest.mark.long
@pytest.mark.usefixtures("undrawn")
def test_compare_runs_ten_seeds_by_default(inputs: list[str], tmp_path: Path) -> None:
    assert run("compare", *inputs, "-p", "best-fit", "-p", "random", "--out", str(tmp_path)).exit_code == 0
    assert pd.read_csv(tmp_path / "runs.csv")["policy"].value_counts().to_dict() == {"best-fit": 10, "random": 10}


# --- errors


@pytest.mark.long
@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["--policy", "best-fti"], "error: unknown policy 'best-fti'; did you mean 'best-fit'?"),
        (["--seeds", "0"], "Invalid value for '--seeds'"),
        (["--seeds", "many"], "Invalid value for '--seeds'"),
        (["--order", "shuffeld"], "shuffeld"),
        (["--baseline", "best-fti"], "did you mean 'best-fit'?"),
        (["--polcy", "best-fit"], "No such option: --polcy"),
        (["--workload", "pods.csv"], "--workload requires --cluster"),
        (["--cluster", "none.csv"], "cannot read a cluster from 'none.csv': there is no such file"),
        (["--cluster", "none.csv", "--workload", "none.csv"], "none.csv"),
        (["--cluster", "none.json"], "none.json"),
    ],
)
def test_invalid_options_exit_with_status_2(arguments: Sequence[str], message: str, tmp_path: Path) -> None:
    assert_fails("compare", *arguments, "--out", str(tmp_path / "out"), message=message)


@pytest.mark.long
def test_node_table_requires_a_workload(inputs: list[str], tmp_path: Path) -> None:
    assert_fails("compare", *inputs[:2], "--out", str(tmp_path / "out"), message="has no pods; give --workload too")


@pytest.mark.long
def test_unknown_command_suggests_the_closest_name() -> None:
    assert "compare" in assert_fails("comapre", message="No such command 'comapre'")


@pytest.mark.long
def test_invalid_table_gives_a_one_line_error(inputs: list[str], tmp_path: Path) -> None:
    frame = pd.read_csv(inputs[1])
    frame.loc[2, "cpu_milli"] = -5
    frame.to_csv(tmp_path / "bad.csv", index=False)
    arguments = ["--cluster", str(tmp_path / "bad.csv"), *inputs[2:], "--out", str(tmp_path / "out")]
    text = assert_fails("compare", *arguments, message="cpu_milli")
    assert text.count("\n") == 1
    assert "-5" in text


@pytest.mark.long
@pytest.mark.usefixtures("undrawn")
@pytest.mark.parametrize("command", [["compare", "-p", "best-fit", "--seeds", "2"], ["schedule", "-p", "best-fit"]])
def test_no_scheduled_pod_writes_the_result_and_exits_with_status_2(
    command: list[str], inputs: list[str], tmp_path: Path
) -> None:
    vast = tmp_path / "vast.csv"
    vast.write_text("pod,cpu_milli,memory_bytes\nvast-0,100000000,1\nvast-1,100000000,1\n")
    out = tmp_path / "out"
    result = run(*command, *inputs[:2], "--workload", str(vast), "--out", str(out))
    assert result.exit_code == 2
    assert out.exists()
    stderr = " ".join(result.stderr.split())
    assert "error: none of the 2 pods could be scheduled. For example, vast-" in stderr
    assert ": 0/12 nodes are available: 12 Insufficient cpu." in stderr


@pytest.mark.long
def test_unwritable_folder_is_reported_before_the_run(inputs, tmp_path, monkeypatch):
    (tmp_path / "file").write_text("mine")
    monkeypatch.setattr(
        import_module("k8slab.experiments.scheduling.compare"), "compare", lambda *_, **__: pytest.fail("ran")
    )
    arguments = ["compare", *inputs, "--out", str(tmp_path / "file")]
    assert_fails(*arguments, message="cannot write into the folder")
    assert (tmp_path / "file").read_text() == "mine"


@pytest.mark.long
@pytest.mark.usefixtures("undrawn")
def test_earlier_report_is_replaced_only_by_a_new_result(inputs: list[str], tmp_path: Path) -> None:
    (tmp_path / "report.html").write_text("<footer>Generated by k8slab 0.16.0</footer>")
    assert_fails("compare", *inputs, "--policy", "none", "--out", str(tmp_path), message="unknown policy")
    assert (tmp_path / "report.html").exists()  # nothing has been run yet
    run("compare", *inputs, "-p", "best-fit", "--seeds", "1", "--out", str(tmp_path))
    assert "best-fit" in (tmp_path / "report.html").read_text(encoding="utf-8")


@pytest.mark.long
def test_ctrl_c_saves_finished_runs(inputs: list[str], tmp_path: Path) -> None:
    policies = ["-p", "first-fit", "-p", "best-fit"]
    command = start_process("compare", *inputs, *policies, "--seeds", "2000", "--out", str(tmp_path))
    runs = tmp_path / "runs.csv"
    deadline = time.monotonic() + 240  # a first run compiles
    # Wait until some runs are on disk.
    while not (runs.exists() and runs.read_text().count("\n") > 6):
        assert command.poll() is None, command.communicate()
        assert time.monotonic() < deadline
        time.sleep(0.05)
    command.send_signal(signal.SIGINT)
    _, err = command.communicate(timeout=240)  # saving the finished runs takes time
    assert command.returncode == 2
    assert "Traceback" not in err
    assert "error: interrupted after" in err
    assert "finished runs are saved in" in err
    saved = pd.read_csv(tmp_path / "runs.csv")
    check_frame("comparison.frame", saved)
    assert f"after {len(saved)} of 4000 runs" in err
    assert sorted(path.name for path in tmp_path.iterdir()) == sorted(set(FILES) - {"report.html"})


# --- the other commands


@pytest.mark.long
def test_schedule_writes_the_placement_as_csv(inputs: list[str], tmp_path: Path) -> None:
    placement = k8slab.schedule(k8slab.Cluster.load(inputs[1]), k8slab.Workload.load(inputs[3]), "best-fit")
    printed = run("schedule", *inputs, "-p", "best-fit")
    frame = placement.to_frame().assign(reason=placement.reasons())
    assert printed.stdout == frame.to_csv(index=False, lineterminator="\n")
    assert f"best-fit placed {placement.placed} of 240 pods on 12 nodes" in printed.stderr
    written = run("schedule", *inputs, "-p", "best-fit", "--out", str(tmp_path / "placement.csv"))
    assert written.stdout == ""
    assert (tmp_path / "placement.csv").read_text() == printed.stdout


@pytest.mark.long
def test_schedule_shuffles_like_compare(inputs: list[str]) -> None:
    printed = run("schedule", *inputs, "-p", "best-fit", "--order", "shuffled", "--seed", "3")
    frame = pd.read_csv(io.StringIO(printed.stdout))
    cluster, workload = k8slab.Cluster.load(inputs[1]), k8slab.Workload.load(inputs[3])
    result = k8slab.compare(cluster, workload, "best-fit", [3], progress=False)
    assert np.array_equal(frame["node_row"], result.placement("best-fit", 3).node_rows)


@pytest.mark.long
def test_policies_lists_every_policy() -> None:
    result = run("policies")
    for name in (*k8slab.policy_names(), *k8slab.policies.gpu_policy_names()):
        assert name in result.stdout


@pytest.mark.long
@pytest.mark.parametrize("arguments", [["--help"], ["compare", "--help"], ["schedule", "-h"], ["policies", "--help"]])
def test_help_fits_80_columns(arguments: list[str]) -> None:
    result = run(*arguments)
    assert result.exit_code == 0
    assert "Usage:" in result.stdout
    assert all(len(line) <= 80 for line in result.stdout.splitlines())


@pytest.mark.long
def test_help_names_every_command_that_uses_a_real_cluster() -> None:
    claim = " ".join(run("--help").stdout.split()).partition("use a real cluster:")[2].partition("Start here")[0]
    assert all(command in claim for command in ("snapshot", "scheduler --bind", "what-if --server-dry-run"))


@pytest.mark.long
def test_help_lists_each_command_once_with_research_first() -> None:
    text = run("--help").stdout
    listed = re.findall(r"^\W+(?:k8slab )?(\S+)(?: --help)?  ", text, re.MULTILINE)
    assert [listed.count(name) for name in ("compare", "simulate", "sweep", "replay", "warmup")] == [1] * 5
    assert text.index("Research") < text.index(" raft ") < text.index("Your cluster")


@pytest.mark.long
def test_no_command_shows_the_help() -> None:
    assert "compare" in run().output


def test_version_names_package_and_python() -> None:
    assert run("--version").stdout.startswith(f"k8slab {k8slab.__version__} python 3.")


@pytest.mark.long
def test_help_imports_no_heavy_dependencies() -> None:
    code = (
        "import sys; sys.argv = ['k8slab', '--help']\n"
        "from k8slab.cli import main\n"
        "try: main()\n"
        "except SystemExit: pass\n"
        "assert not {'numba', 'pandas', 'matplotlib', 'scipy'} & set(sys.modules), 'heavy'"
    )
    subprocess.run([sys.executable, "-c", code], check=True, stdout=subprocess.DEVNULL, timeout=240)


@pytest.mark.long
def test_closed_stdout_is_not_an_error_and_warnings_omit_the_source(inputs: list[str], tmp_path: Path) -> None:
    pods = tmp_path / "pods.csv"
    rows = "".join(f"p{n},1,1000,a\n" for n in range(200))
    pods.write_text("pod,cpu_milli,memory_bytes,team\n" + rows, encoding="utf-8")
    command = start_process("schedule", *inputs[:2], "--workload", str(pods), "-p", "best-fit")
    assert command.stdout is not None
    command.stdout.close()
    assert command.stderr is not None
    stderr = command.stderr.read()
    assert stderr.startswith("warning: pods.csv: skipped 1 column: team")
    assert "UserWarning" not in stderr
    assert "Traceback" not in stderr
    assert command.wait() == 0
    command.stderr.close()


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.skipif(not Path("/dev/full").exists(), reason="needs a device that is always full")
@pytest.mark.parametrize("command", ["schedule", "policies"])
def test_unwritable_stdout_gives_one_error(inputs: list[str], command: str) -> None:
    arguments = [command, *(inputs if command == "schedule" else [])]
    code = "import sys; sys.argv[0] = 'k8slab'; from k8slab.cli import main; main()"
    with Path("/dev/full").open("w") as full:
        done = subprocess.run([sys.executable, "-c", code, *arguments], stdout=full, stderr=subprocess.PIPE, text=True)
    assert done.returncode == 2
    assert done.stderr.splitlines()[-1] == "error: cannot write to stdout: No space left on device"
    assert "Traceback" not in done.stderr
    assert "Exception ignored" not in done.stderr


def test_empty_workload_folder_is_rejected(inputs: list[str], tmp_path: Path) -> None:
    assert_fails("schedule", *inputs[:2], "--workload", str(tmp_path), message="no pods to place in it")


@pytest.mark.long
def test_ctrl_c_during_rendering_reports_the_saved_runs(
    inputs: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def interrupted(*_: object, **__: object) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr("k8slab.cli.compare.render", interrupted)
    result = run("compare", *inputs, "-p", "best-fit", "-p", "first-fit", "--seeds", "2", "--out", str(tmp_path))
    assert result.exit_code == 2
    assert "all 4 runs are saved in" in result.stderr
    assert sorted(path.name for path in tmp_path.iterdir()) == [name for name in FILES if name != "report.html"]


@pytest.mark.long
def test_ctrl_c_during_import_gives_one_error() -> None:
    code = (
        "import sys\n"
        "class Interrupting:\n"
        "    def find_spec(self, name, *_):\n"
        "        if name == 'typer': raise KeyboardInterrupt\n"
        "sys.meta_path.insert(0, Interrupting())\n"
        "from k8slab.__main__ import main\n"
        "main()\n"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True)
    assert (done.returncode, done.stdout, done.stderr) == (2, "", "error: interrupted\n")


@pytest.mark.long
def test_command_runs_as_a_module() -> None:
    done = subprocess.run([sys.executable, "-m", "k8slab", "policies"], capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    assert "best-fit" in done.stdout
