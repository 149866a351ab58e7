"""Programs of the kind that users write in notebooks give the answers of plain Python, or warn."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

FOLDER = Path(__file__).with_name("user_programs")
COUNTS = {file.stem: file.read_text("utf-8").count("\n# %% ") for file in sorted(FOLDER.glob("*.py"))}

pytestmark = [pytest.mark.long, pytest.mark.skipif(not hasattr(os, "fork"), reason="needs os.fork")]


def run_programs(*arguments):
    return subprocess.run([sys.executable, FOLDER / "run.py", *arguments], capture_output=True, text=True, check=False)


@pytest.mark.parametrize("file", [file for file, count in COUNTS.items() if count])
def test_programs_hold(file):
    done = run_programs("-k", f"{file}/")
    assert done.stdout.endswith(f"\n{COUNTS[file]} of {COUNTS[file]} hold\n"), done.stdout + done.stderr


def test_wrong_answer_and_missing_warning_fail(tmp_path):
    calls = {"right": "expect(1, 1)", "wrong": "expect(1, 2)", "silent": "expect(1, 2, or_warning='x')", "empty": ""}
    (tmp_path / "cases.py").write_text("".join(f"# %% {name}\n{call}\n" for name, call in calls.items()))
    done = run_programs(tmp_path)
    assert (done.returncode, done.stdout.splitlines()[-1]) == (1, "1 of 4 hold")
