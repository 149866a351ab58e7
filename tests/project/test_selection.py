"""Markers and recorded times divide the tests between every day, CI and a release."""

import json
import os
import subprocess
import sys

import pytest

from tests.support.paths import ROOT
from tests.support.selection import SECONDS_FILE, WITHOUT_TIME_LIMIT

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


@pytest.mark.parametrize("name", WITHOUT_TIME_LIMIT)
def test_exception_from_the_time_limit_names_tests_that_exist(name):
    path, _, function = name.partition("::")
    assert (ROOT / path).exists()
    assert not function or f"def {function}(" in (ROOT / path).read_text("utf-8")


def marked(folder, sources, seconds):
    """Collect some test files, and return the tests with each marker."""
    for name, text in {**sources, "seconds.json": json.dumps(seconds), "conftest.py": CONFTEST}.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    command = [sys.executable, "-m", "pytest", "--collect-only"]
    subprocess.run(command, cwd=folder, env={**os.environ, "PYTHONPATH": str(ROOT)}, check=True)
    return json.loads((folder / "found.json").read_text())


@pytest.mark.long
def test_slow_tests_are_long_and_further_cases_are_for_a_release(tmp_path):
    seconds = {"test_a.py": {"test_recorded": 0.1}, "test_b.py": {"test_slower": 2, "test_slow": 1}}
    sources = {"test_a.py": MIXED, "test_b.py": "def test_slower(): ...\ndef test_slow(): ...\n"}
    found = marked(tmp_path, sources, seconds)
    further = [f"test_seeds[{seed}]" for seed in range(1, 6)]
    assert found["long"] == ["test_recorded", *further, "test_slower"]
    assert [name in further for name in found["release"]] == [True, True, True, False]
    assert found["missing"] == ["test_a.py::test_omitted"]


@pytest.mark.long
def test_ci_keeps_the_quick_cases_and_one_long_case_of_each_function(tmp_path):
    source = "import pytest\n@pytest.mark.parametrize('n', range(4))\ndef test_{}(n): ...\n"
    files = {"slow": "test_a.py", "mixed": "test_b.py", "kept": "tests/compat/test_c.py"}
    times = {"slow": [0, 3, 1, 2], "mixed": [0, 0.1, 0.2, 1], "kept": [0, 3, 1, 2]}
    seconds = {files[name]: {f"test_{name}[{n}]": time for n, time in enumerate(times[name])} for name in files}
    found = marked(tmp_path, {file: source.format(name) for name, file in files.items()}, seconds)
    assert found["release"] == ["test_slow[1]", "test_slow[3]", "test_mixed[3]"]
