"""Markers divide the tests between every day, CI and a release, and a named test runs."""

import os
import re
import shutil
import subprocess
import sys

import pytest

from tests.support.paths import ROOT

pytestmark = pytest.mark.long

CONFTEST = """
import pytest
from tests.support import selection

@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config, items):
    selection.mark_tests(items)
    print("missing:", selection.missing_from_ci(items))
    selection.select_named_tests(config, items)
"""
MIXED = """
import pytest

def test_quick(): ...

@pytest.mark.long
def test_slow(): ...

@pytest.mark.mostly_long
@pytest.mark.ci_cases(2)
@pytest.mark.parametrize("seed", range(5))
def test_seeds(seed): ...

@pytest.mark.long
@pytest.mark.release
def test_slowest(): ...

@pytest.mark.servers
def test_slow_server(): ...
"""


def collect(folder, *arguments):
    """Return what pytest prints when it collects from two equal files, with the project's options."""
    shutil.copy(ROOT / "pyproject.toml", folder)
    for name, text in {"test_a.py": MIXED, "test_b.py": MIXED, "conftest.py": CONFTEST}.items():
        (folder / name).write_text(text)
    command = [sys.executable, "-m", "pytest", "--collect-only", "-o", "filterwarnings=ignore", *arguments]
    environment = {**os.environ, "PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTEST_ADDOPTS": ""}
    done = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode in (pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED), done.stderr
    return done.stdout


def selected(folder, *arguments):
    return re.findall(r"^test_\w\.py::test_(\S+)$", collect(folder, *arguments), re.MULTILINE)


@pytest.mark.parametrize(
    ("arguments", "names"),
    [
        (["test_a.py"], ["quick", "seeds[0]"]),
        (["test_a.py::test_slow"], ["slow"]),
        (["test_a.py::test_seeds"], [f"seeds[{seed}]" for seed in range(5)]),
        (["test_a.py::test_seeds[3]"], ["seeds[3]"]),
        (["test_a.py", "-k", "slow"], ["slow", "slowest"]),
        (["test_a.py", "-k", "not quick"], ["seeds[0]"]),
        (["test_a.py::test_slow", "test_b.py"], ["slow", "quick", "seeds[0]"]),
        (["test_a.py::test_slow_server"], []),
        (["test_a.py::test_slow", "-m", "not long and not servers"], []),
        (["test_a.py", "-k", "slow", "-m", "release"], ["slowest"]),
    ],
)
def test_named_test_runs_unless_markers_are_given_or_it_needs_servers(tmp_path, arguments, names):
    assert selected(tmp_path, *arguments) == names


def test_further_long_cases_are_for_a_release(tmp_path):
    in_ci = selected(tmp_path, "test_a.py::test_seeds", "-m", "long and not release")
    for_release = selected(tmp_path, "test_a.py::test_seeds", "-m", "release")
    assert len(in_ci) == 2
    assert sorted(in_ci + for_release) == [f"seeds[{seed}]" for seed in range(1, 5)]


def test_function_without_a_case_in_ci_is_found(tmp_path):
    assert "missing: ['test_a.py::test_slowest']" in collect(tmp_path, "test_a.py")
