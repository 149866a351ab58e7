"""CI runs the test command that the README gives, and reports every stage."""

from __future__ import annotations

import json
import os
import re
import runpy
import shutil
import subprocess
import sys

import pytest

from tests.support.paths import ROOT

COMMAND = re.compile(r"<!-- test command -->\s*```\w*\n(.*?)```", re.DOTALL)


def test_readme_command_creates_environment_and_runs_all_tests():
    found = COMMAND.findall((ROOT / "README.md").read_text(encoding="utf-8"))
    assert len(found) == 1, "README.md needs one code block after one <!-- test command -->"
    command = found[0].strip()
    assert re.search(r"-m venv \.venv\b", command)
    assert "'.[test]'" in command
    # No selection, so every test that is not marked long runs.
    assert command.endswith(".venv/bin/python -m pytest")


def test_ci_runs_readme_command():
    script = (ROOT / ".ci" / "run").read_text(encoding="utf-8")
    assert "<!-- test command -->" in script
    assert 'bash -euo pipefail -c "$test_command"' in script


@pytest.fixture
def run_ci(tmp_path):
    """Run `.ci/run` in a project whose README has the given commands."""
    if os.name != "posix" or not shutil.which("git"):
        pytest.skip("needs bash and git")

    def run(*stages, first="true", tests="true"):
        shutil.copytree(ROOT / ".ci", tmp_path / ".ci")
        readme = f"python3 -m venv --help >/dev/null && {first}\n<!-- test command -->\n```\ntrue && {tests}\n```\n"
        (tmp_path / "README.md").write_text(readme, encoding="utf-8")
        subprocess.run(["git", "init", "--quiet"], cwd=tmp_path, check=True)
        # With a Python of its own, the stage `everyday` downloads none.
        environment = {**os.environ, "K8SLAB_NEWEST_PYTHON": sys.base_prefix}
        command = [".ci/run", *stages]
        return subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)

    return run


def results(done):
    return dict(re.findall(r"^(\w+) +\d+  (\w+)$", done.stdout, re.MULTILINE))


@pytest.mark.long
def test_ci_runs_only_the_named_stage(run_ci):
    done = run_ci("everyday", first="false")
    assert results(done) == {"everyday": "passed", "total": "passed"}
    assert done.returncode == 0


@pytest.mark.long
def test_ci_goes_on_after_a_failed_stage_and_then_fails(run_ci):
    done = run_ci("example", "everyday", first="false")
    assert results(done) == {"example": "FAILED", "everyday": "passed", "total": "FAILED"}
    assert done.returncode == 1


@pytest.mark.long
@pytest.mark.parametrize(
    ("command", "result"), [("echo done", "passed"), ("echo Traceback >&2", "FAILED"), ("git --version", "FAILED")]
)
def test_example_may_print_no_traceback_and_use_no_other_program(run_ci, command, result):
    assert results(run_ci("example", first=command))["example"] == result


@pytest.mark.long
def test_everyday_stage_runs_without_ci_and_with_an_empty_kernel_cache(run_ci, tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    check = 'test -z "${CI:-}${NUMBA_CACHE_DIR:-}${K8SLAB_INTERPRET:-}" -a ! -e "$XDG_CACHE_HOME"'
    assert results(run_ci("everyday", tests=check))["everyday"] == "passed"


def test_ci_rejects_an_unknown_stage(run_ci):
    done = run_ci("lnit")
    assert done.returncode == 2
    assert "Unknown stage lnit" in done.stderr


def test_quick_check_refuses_a_base_that_it_cannot_compare_with(run_ci):
    done = run_ci("quick", "no-such-branch")
    assert done.returncode == 2
    assert "Cannot compare with no-such-branch" in done.stderr


@pytest.fixture(scope="module")
def selection():
    return runpy.run_path(str(ROOT / ".ci" / "select_tests.py"))


def touch(root, *names):
    for name in names:
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).touch()


def test_changed_feature_selects_its_tests_in_every_layer(selection, tmp_path):
    of_raft = {"tests/domain/raft/test_log.py", "tests/simulation/raft/lab/test_run.py"}
    touch(tmp_path, *of_raft, "tests/domain/jobs/test_order.py", "tests/domain/test_models.py", "notebooks/01-a.ipynb")

    def select(*changed):
        return selection["affected_tests"](changed, tmp_path)

    assert select("k8slab/kernels/raft/elections.py") == of_raft
    assert select("k8slab/domain/models.py") == {"tests/domain/test_models.py"}
    assert select("tests/domain/jobs/test_order.py") == {"tests/domain/jobs/test_order.py"}
    assert select("notebooks/01-a.ipynb") == {f"{selection['NOTEBOOK_TEST']}[01-a]"}
    assert select("README.md", "tests/test_deleted.py", "notebooks/02-deleted.ipynb") == set()


@pytest.mark.parametrize(
    ("changed", "test"),
    [
        ("kernels/scheduling/group_forest.py", "policies/engine/test_groups.py"),
        ("policies/plugins/node_ports.py", "conformance/test_kube_scheduler.py"),
        ("kernels/utilization.py", "analysis/test_utilization.py"),
        ("coordination/history.py", "integration/test_orchestrator_frames.py"),
        ("domain/raft/core.py", "conformance/test_raft.py"),
    ],
)
def test_change_of_the_core_selects_its_tests_in_other_folders(selection, changed, test):
    seconds = selection["total_seconds"](json.loads(selection["SECONDS_FILE"].read_bytes()))
    affected = selection["affected_tests"]([f"k8slab/{changed}"], ROOT)
    chosen, _ = selection["cheapest"](affected, seconds, selection["BUDGET_S"])
    assert f"tests/{test}" in chosen


@pytest.mark.long
def test_every_package_selects_tests(selection):
    packages = {file.parent.relative_to(ROOT).as_posix() for file in ROOT.glob("k8slab/**/*.py")}
    assert {package for package in packages if not selection["affected_tests"]([f"{package}/a.py"], ROOT)} == set()


@pytest.mark.long
def test_every_pattern_of_the_selection_matches_a_file(selection):
    for source, tests in selection["ALSO"].items():
        for pattern in (f"k8slab/{source}", *(f"tests/{test}" for test in tests)):
            assert any(ROOT.glob(pattern)), pattern


def test_selection_that_is_too_long_keeps_its_cheapest_files(selection):
    seconds = {"a": 90, "b": 10, "c": 30}
    assert selection["cheapest"](["a", "b", "c", "new"], seconds, 60) == (["b", "c", "new"], ["a"])


def test_report_updates_the_times_of_the_slow_tests(selection, tmp_path):
    touch(tmp_path, "tests/test_a.py")
    times = {"slow": 1.5, "now_quick": 0.01}
    cases = "".join(f'<testcase classname="tests.test_a" name="{name}" time="{time}"/>' for name, time in times.items())
    (tmp_path / "report.xml").write_text(f"<testsuites>{cases}</testsuites>")
    earlier = {"tests/test_a.py": {"now_quick": 9, "not_run": 2.5}, "tests/test_deleted.py": {"slow": 1}}
    seconds = selection["recorded_seconds"](tmp_path / "report.xml", tmp_path, earlier)
    assert seconds == {"tests/test_a.py": {"slow": 1.5, "not_run": 2.5}}
    assert selection["total_seconds"](seconds)["tests/test_a.py"] == 4
