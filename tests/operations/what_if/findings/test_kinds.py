"""Everything that lists the kinds of findings follows from their rows."""

from importlib import import_module

import pytest

from k8slab.cli.what_if import what_if_command
from k8slab.operations.what_if import outcomes
from k8slab.operations.what_if.findings.kinds import DEFAULT_FAILURES, KINDS, ROWS
from k8slab.operations.what_if.findings.table import failing_kinds
from tests.support.documentation import read


@pytest.mark.parametrize("kind", ROWS, ids=KINDS)
def test_kind_can_be_worded_selected_and_looked_up(kind):
    assert "{" not in kind.wording.format(pods="1 pod", nodes="a") + kind.headline.format(names="web")
    assert failing_kinds(kind.option) == (kind.name,)
    assert kind.help in what_if_command.__doc__
    reference = read("docs/reference/what-if.md")
    assert f"| `{kind.name}` | {'Yes' if kind.fails else 'No'} |" in reference
    if kind.module:
        assert kind.headline
        assert callable(import_module(f"k8slab.operations.what_if.{kind.module}").find)


def test_failing_outcomes_are_findings_that_fail():
    assert set(outcomes.FAILURES) <= set(DEFAULT_FAILURES)
    assert outcomes.DELETED in KINDS
