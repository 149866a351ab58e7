"""CI runs the test command that the README gives, and reports every stage."""

import os
import re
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
        # With a Python of its own, the script downloads none.
        environment = {**os.environ, "K8SLAB_PYTHON": sys.base_prefix}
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


def test_help_describes_every_release_stage(run_ci):
    script = (ROOT / ".ci" / "run").read_text(encoding="utf-8")
    stages = re.search(r"^release_stages=\((.*)\)", script, re.MULTILINE)[1].split()
    described = re.findall(r"^  ([\w-]+)  ", run_ci("--help").stdout.partition("`release` runs")[2], re.MULTILINE)
    assert described == stages
    assert "stage_models() {\n    install_copy\n" in script, "another stage would see its libraries"


@pytest.mark.long
@pytest.mark.parametrize(
    ("markers", "has_models"),
    [
        ("long and not servers and not release", False),
        pytest.param("release", False, marks=pytest.mark.release),
        pytest.param("not servers", False, marks=pytest.mark.release),
        ("models", True),
    ],
)
def test_only_the_marker_models_selects_programs_that_need_pytorch(markers, has_models):
    command = [sys.executable, "-m", "pytest", "tests/models", "--collect-only", "--verbosity=-1", "-m", markers]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert "deselected" in done.stdout
    assert ("[torch_score_plugin]" in done.stdout) == has_models


def test_ci_rejects_an_unknown_stage(run_ci):
    done = run_ci("lnit")
    assert done.returncode == 2
    assert "Unknown stage lnit" in done.stderr


@pytest.mark.parametrize("path", ["tests/missing", "README.md", "origin/main"])
def test_quick_check_refuses_a_path_without_tests(run_ci, path):
    done = run_ci("quick", path)
    assert done.returncode == 2
    assert f"{path} is no file or folder of tests" in done.stderr
