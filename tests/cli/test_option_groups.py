"""Commands that take their options in groups."""

from dataclasses import dataclass
from typing import Annotated

import typer
from typer.testing import CliRunner

from k8slab.cli.option_groups import with_option_groups


@dataclass(frozen=True)
class Size:
    nodes: Annotated[int, typer.Option("--nodes")] = 1
    pods: Annotated[int, typer.Option("--pods")] = 2
    derived: str = "no option"


def test_group_gets_its_options_and_the_help_lists_them_in_place():
    calls = []
    app = typer.Typer()

    @app.command()
    @with_option_groups
    def command(name: str, size: Size, seed: int = 0):
        calls.append((name, size, seed))

    assert CliRunner().invoke(app, ["web", "--pods", "5", "--seed", "3"]).exit_code == 0
    assert calls == [("web", Size(nodes=1, pods=5), 3)]
    words = CliRunner().invoke(app, ["--help"]).stdout.split()
    assert [word for word in words if word.startswith("--")][:3] == ["--nodes", "--pods", "--seed"]
