"""Commands on files as operators have them.

tests/recorded/inputs/cases-3/cases.json gives the arguments and the expected result of each folder. Words are matched
without regard to case, and "a|b" means either.
"""

import csv
import io
import json
import shutil

import pytest
from typer.testing import CliRunner

from k8slab.cli import app
from tests.support.paths import ROOT

FOLDER = ROOT / "tests/recorded/inputs/cases-3"
CASES = {case["id"]: case for case in json.loads((FOLDER / "cases.json").read_text(encoding="utf-8"))}


def missing_words(words, text):
    text = " ".join(text.lower().split())
    return [f"no {word!r}" for word in words if not any(option in text for option in word.lower().split("|"))]


def at_path(value, path):
    for key in path.split("."):
        value = value[key]
    return value


def observed(key, wanted, stdout):
    """Return what the output says, in the form of an expected value."""
    if key == "json":
        return {path: at_path(json.loads(stdout), path) for path in wanted}
    if key == "summary":
        return {name: json.loads(stdout)["summary"][name]["value"] for name in wanted}
    assert key == "placed"
    return sum(bool(row["node"]) for row in csv.DictReader(io.StringIO(stdout)))


def problems(expected, result):
    """Return how the result of a command differs from what is expected."""
    if "any_of" in expected:
        each = [problems(option, result) for option in expected["any_of"]]
        return each[0] if all(each) else []
    status = 2 if "refused" in expected else expected.get("exit", 0)
    if result.exit_code != status:
        return [f"exit status {result.exit_code}, expected {status}"]
    found = []
    for key, wanted in expected.items():
        if key == "stdout":
            found += missing_words(wanted, result.stdout)
        elif key == "refused":
            found += missing_words(wanted, result.stderr)
        elif key != "exit" and (value := observed(key, wanted, result.stdout)) != wanted:
            found.append(f"{key} is {value}, expected {wanted}")
    return found


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.filterwarnings("default::k8slab.errors.InputWarning")
@pytest.mark.parametrize("name", sorted(path.name for path in FOLDER.iterdir() if path.is_dir()))
@pytest.mark.usefixtures("undrawn")
def test_command_gives_the_expected_result(name, tmp_path, monkeypatch):
    monkeypatch.chdir(shutil.copytree(FOLDER / name, tmp_path / "case"))
    result = CliRunner().invoke(app, CASES[name]["args"], catch_exceptions=False)
    assert problems(CASES[name]["expected"], result) == [], result.output
