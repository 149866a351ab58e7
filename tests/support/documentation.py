"""Find and run the code blocks of a documentation page."""

import re
from pathlib import Path
from typing import NamedTuple

from matplotlib import pyplot as plt

from tests.support.paths import ROOT

# Its examples need servers, so tests/servers/test_adapters_page.py runs them.
ADAPTERS_PAGE = "docs/guides/adapters.md"
FENCE = re.compile(r"^```(\w*)\n(.*?)^```$", re.DOTALL | re.MULTILINE)
FILE_NAME = re.compile(r"# ([\w-]+\.\w+)\n")


class Block(NamedTuple):
    """A fenced code block. `output` is the text block that directly follows it, if any."""

    language: str
    code: str
    line: int
    output: str | None


def read(page: str) -> str:
    return (ROOT / page).read_text(encoding="utf-8")


def blocks(text: str) -> list[Block]:
    found = []
    for match in FENCE.finditer(text):
        following = FENCE.match(text[match.end() :].lstrip())
        output = following[2] if following and following[1] == "text" else None
        found.append(Block(match[1], match[2], text.count("\n", 0, match.start(2)), output))
    return found


def write_files(examples: list[Block], folder: Path) -> None:
    """Save each block whose first line is a comment with a file name."""
    for block in examples:
        if name := FILE_NAME.match(block.code):
            (folder / name[1]).write_text(block.code, encoding="utf-8")


def stripped_lines(text: str) -> list[str]:
    return [line.rstrip() for line in text.splitlines()]


def run_examples(page: str, examples: list[Block], folder: Path, monkeypatch, capsys) -> None:
    """Run the Python blocks in one namespace, and compare what each prints with the output shown."""
    monkeypatch.chdir(folder)
    monkeypatch.syspath_prepend(folder)
    write_files(examples, folder)
    namespace = {"__name__": "__main__"}
    for block in examples:
        if block.language == "python":
            # The padding makes tracebacks show the line numbers of the page.
            exec(compile("\n" * block.line + block.code, ROOT / page, "exec", dont_inherit=True), namespace)
            plt.close("all")  # as a notebook does after each cell; pyplot warns about many open figures
            printed = capsys.readouterr().out
            if block.output is not None:
                message = f"{page}, line {block.line} printed:\n{printed}"
                assert stripped_lines(printed) == stripped_lines(block.output), message
