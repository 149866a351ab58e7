"""Markers and recorded times divide the tests between every day, CI and a release."""

import json
import os
import subprocess
import sys

import pytest

from tests.support.paths import ROOT
from tests.support.selection import SECONDS_FILE

CONFTEST = """
import json, pathlib
from tests.support import selection

def pytest_collection_modifyitems(items):
    selection.SECONDS_FILE = pathlib.Path("seconds.json")
    selection.mark_tests(items)
    found = {mark: [item.name for item in items if item.get_closest_marker(mark)] for mark in ("long", "release")}
    pathlib.Path("found.json").write_text(json.dumps(found | {"missing": selection.missing_from_ci(items)}))
"""
MIXED = """
import pytest

def test_quick(): ...
def test_recorded(): ...

@pytest.mark.mostly_long
@pytest.mark.ci_cases(2)
@pytest.mark.parametrize("seed", range(6))
def test_seeds(seed): ...

@pytest.mark.release
def test_omitted(): ...
"""


def test_recorded_times_belong_to_files_that_exist():
    assert [file for file in json.loads(SECONDS_FILE.read_bytes()) if not (ROOT / file).exists()] == []


@pytest.mark.long
def test_slow_tests_are_long_and_further_cases_are_for_a_release(tmp_path):
    seconds = {"test_a.py": {"test_recorded": 0.1}, "test_b.py": {"test_slower": 2, "test_slow": 1}}
    (tmp_path / "seconds.json").write_text(json.dumps(seconds))
    (tmp_path / "conftest.py").write_text(CONFTEST)
    (tmp_path / "test_a.py").write_text(MIXED)
    (tmp_path / "test_b.py").write_text("def test_slower(): ...\ndef test_slow(): ...\n")
    command = [sys.executable, "-m", "pytest", "--collect-only"]
    subprocess.run(command, cwd=tmp_path, env={**os.environ, "PYTHONPATH": str(ROOT)}, check=True)
    found = json.loads((tmp_path / "found.json").read_text())
    further = [f"test_seeds[{seed}]" for seed in range(1, 6)]
    assert found["long"] == ["test_recorded", *further, "test_slower"]
    assert [name in further for name in found["release"]] == [True, True, True, False]
    assert found["missing"] == ["test_a.py::test_omitted"]
