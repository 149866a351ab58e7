"""Kueue's recorded admissions, through `k8slab conform kueue`."""

import gzip
import json

import pytest
from typer.testing import CliRunner

from k8slab.cli import app
from k8slab.conformance.runner import conform
from tests.support.paths import ROOT

RECORDED = ROOT / "tests" / "recorded" / "kueue"
FAMILIES = ("single-queue", "flavors", "cohort-limits", "preemption", "hierarchy", "fair-sharing")


def recorded(index):
    with gzip.open(RECORDED / "single-queue.jsonl.gz", "rt") as file:
        return json.loads(file.readlines()[index])


@pytest.mark.long
@pytest.mark.ci_cases(5)
@pytest.mark.compiled
@pytest.mark.parametrize("family", FAMILIES)
def test_every_recorded_case_passes(family):
    result = conform("kueue", [RECORDED / f"{family}.jsonl.gz"], progress=False)
    assert (result.differences(), result.passed) == ([], 30)


@pytest.mark.mostly_long
@pytest.mark.parametrize("change", [{"flavors": {}}, {"time": 10**6}, {"workload": "other"}])
def test_changed_recording_fails_and_actual_has_the_true_log(tmp_path, change):
    case, cases, actual = recorded(0), tmp_path / "cases.jsonl", tmp_path / "actual.jsonl"
    cases.write_text(json.dumps({**case, "log": [case["log"][0] | change, *case["log"][1:]]}))
    assert CliRunner().invoke(app, ["conform", "kueue", str(cases), "--actual", str(actual)]).exit_code == 1
    line = json.loads(actual.read_text())
    assert (line["id"], line["actual"]["pending"]) == (case["id"], case["pending"])
    assert {key: value for key, value in case["log"][0].items() if key != "cycle"} in line["actual"]["log"]
