"""The options of `k8slab what-if` that ask for a plan."""

import json

import pytest
from typer.testing import CliRunner

from k8slab.cli import app as command
from tests.support.kubernetes.packed import app, case_of, catalogue_of, objects_of

CASE = case_of("xyz", app("web", 1000, "aabbcc"), app("big", 3000, [""]))


@pytest.fixture
def ask(tmp_path, monkeypatch, undrawn):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "dump.json").write_text(json.dumps({"kind": "List", "items": objects_of(CASE)}))
    catalogue_of(CASE).save(tmp_path / "types.csv")
    return lambda line: CliRunner().invoke(command, ["what-if", "dump.json", *line.split()])


@pytest.mark.long
@pytest.mark.compiled
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize(
    ("line", "start"),
    [
        ("--consolidate --catalogue types.csv", "1 of 3 nodes can be drained together, which saves 0.190 per hour"),
        ("--consolidate --headroom 10% --survive zone", "A plain drain can remove none of the 3 nodes."),
        ("--cheapest-nodes types.csv --headroom 10% --survive node --effort 0.2", "Replacing 3 nodes with "),
        ("--make-room big -n default", "There is room for default/big after 1 move."),
    ],
)
@pytest.mark.usefixtures("one_order")
def test_plan_prints_its_answer_first_and_the_same_commands_as_its_json(ask, line, start):
    printed = ask(line)
    assert printed.exit_code == 0, printed.output
    assert printed.stdout.startswith(start)
    document = json.loads(ask(f"{line} --json").stdout)
    assert printed.stdout.startswith("\n".join(document["overview"]))
    assert "\n".join(document["commands"]) in printed.stdout
    assert not any(note in printed.stdout for note in document["notes"])
    assert "--verbose prints the bounds" in printed.stdout


@pytest.mark.long
@pytest.mark.usefixtures("one_order")
def test_verbose_prints_the_bound_and_the_limits(ask):
    printed = ask("--consolidate --verbose --no-report").stdout
    assert "What limits the plan" in printed
    assert "No plan removes more." in printed


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("--consolidate --drain a", "--consolidate cannot be combined with --drain"),
        ("--consolidate --make-room big", "cannot be combined with --make-room"),
        ("--cheapest-nodes types.csv --max-types 0", "--max-types 0: expected 1 or more"),
        ("--consolidate --max-types 2", "--consolidate cannot be combined with --max-types"),
        ("--consolidate --margin 15%", "--margin requires --requests"),
        ("--consolidate --requests u.csv --floor 10m", "--floor 10m: expected a value such as cpu=10m"),
        ("--consolidate --requests u.csv --percentile cpu=high", "--percentile cpu=high: expected"),
        ("--drain a --headroom 10%", "--headroom requires --consolidate or --cheapest-nodes"),
        ("--cheapest-nodes types.csv --headroom 20", "expected a share below 100%"),
    ],
)
def test_options_that_do_not_fit_together_are_an_error(ask, line, message):
    result = ask(line)
    assert result.exit_code == 2
    assert message in result.output
