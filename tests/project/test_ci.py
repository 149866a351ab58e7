"""CI runs the test command that the README gives."""

from __future__ import annotations

import re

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
