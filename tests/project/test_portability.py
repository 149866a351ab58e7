"""The tests must start on Windows."""

import re

from tests.support.paths import ROOT

UNIX_IMPORT = re.compile(rb"^(?:import|from) (?:fcntl|grp|pty|pwd|resource|termios|tty)\b", re.MULTILINE)


def test_shared_test_code_imports_no_unix_module_at_the_top():
    files = [ROOT / "tests" / "conftest.py", *(ROOT / "tests" / "support").rglob("*.py")]
    assert [file.name for file in files if UNIX_IMPORT.search(file.read_bytes())] == []
