"""The what-if guide explains an answer of the command line part by part, so that answer must stay current."""

import shlex

import pytest
from typer.testing import CliRunner

from k8slab.cli import app
from tests.support.documentation import blocks, read, stripped_lines, write_files


@pytest.mark.long
def test_annotated_answer_is_what_the_command_prints(tmp_path, monkeypatch, undrawn):
    examples = blocks(read("docs/guides/what-if.md"))
    (command,) = [block for block in examples if block.language == "console" and block.output]
    monkeypatch.chdir(tmp_path)
    write_files(examples, tmp_path)
    _, *arguments = shlex.split(command.code)
    printed = CliRunner().invoke(app, arguments).stdout
    assert stripped_lines(printed) == stripped_lines(command.output)
