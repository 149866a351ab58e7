"""The conformance runner on a toy suite, and the kube-scheduler suite against the reference and the recordings."""

import copy
import gzip
import json
import re
import subprocess
import sys
from collections.abc import Callable, Iterable, Iterator
from html.parser import HTMLParser
from pathlib import Path
from typing import Any

import pytest
from typer.testing import CliRunner, Result

from k8slab.analysis.frames import check_frame
from k8slab.cli import app
from k8slab.conformance.kube_scheduler import KubeScheduler, run_scenario
from k8slab.conformance.report import render
from k8slab.conformance.runner import (
    Case,
    Conformance,
    Difference,
    Outcome,
    case_files,
    conform,
    records,
    suite,
    suite_names,
)
from k8slab.errors import InputError, Interrupted, OutputError, UnknownName
from tests.reference.kube.scenario import differences, expectation
from tests.support.scheduling.recorded_scenarios import CATEGORIES, RECORDED

ZONE, HOSTNAME = "topology.kubernetes.io/zone", "kubernetes.io/hostname"
Json = dict[str, Any]


@pytest.mark.long
@pytest.mark.compiled
@pytest.mark.parametrize("category", CATEGORIES)
def test_all_recorded_scenarios_pass(category: str) -> None:
    result = conform("kube-scheduler", [RECORDED / f"{category}.jsonl.gz"], progress=False)
    assert result.ok, "\n".join(f"{case}: {difference}" for case, difference in result.differences(20))
    assert list(result.categories()) == [category]


@pytest.mark.long
@pytest.mark.compiled
def test_informational_fields_match_the_recordings() -> None:
    with gzip.open(RECORDED / "edge.jsonl.gz", "rt", encoding="utf-8") as file:
        scenarios = [json.loads(line) for line in file]
    for scenario in scenarios:
        expected, told = scenario["expect"], run_scenario(scenario)
        assert told["nodeOrder"] == expected["nodeOrder"], scenario["id"]
        assert told["preFilter"] == expected["preFilter"], scenario["id"]


# -- The runner, on a toy suite --------------------------------------------------


class SumSuite:
    """A suite whose cases are {"id", "terms", "expect"}. A non-numeric term raises."""

    name = "sums"
    noun = "sum"
    source = "a pocket calculator"
    rule = "The sum is equal."
    counting = "Every sum counts for the adder."
    facts = {"sums": ("sums",)}  # noqa: RUF012

    def cases(self, paths: Iterable[Path]) -> Iterator[Case]:
        for where, given in records(paths):
            if "expect" not in given:
                raise InputError(f"{where}: no 'expect' in it")
            yield Case(given.get("category", "plain"), given["id"], given, where)

    def run_case(self, case: Case) -> Outcome:
        if case.given["terms"] == "Ctrl-C":
            raise KeyboardInterrupt
        got, wanted = sum(case.given["terms"]), case.given["expect"]
        wrong = () if got == wanted else (Difference("sum", str(wanted), str(got), plugin="adder"),)
        counted = {("adder", "sums"): 1}
        return Outcome(not wrong, {"sum": got}, wrong, counted, counted if not wrong else {})


def sums(*terms: Any, **more: Any) -> Json:
    return {"id": "-".join(map(str, terms)), "terms": list(terms), "expect": sum(terms), **more}


def write(path: Path, *cases: Any) -> Path:
    lines = "".join((case if isinstance(case, str) else json.dumps(case)) + "\n" for case in cases)
    data = lines.encode()
    path.write_bytes(gzip.compress(data, mtime=0) if path.suffix == ".gz" else data)
    return path


def run_sums(*paths: Path) -> Conformance:
    return conform(SumSuite(), paths, progress=False)


def test_results_are_counted_by_category(tmp_path: Path) -> None:
    wrong = {**sums(2, 2), "expect": 5}
    result = run_sums(write(tmp_path / "a.jsonl", sums(1, 2), wrong, sums(3, category="single")))
    assert result.lines() == ["plain: 1/2", "single: 1/1", "2 passed, 1 failed"]
    assert (result.passed, result.failed, result.ok) == (2, 1, False)
    assert [f"{case}: {difference}" for case, difference in result.differences()] == [
        "2-2: adder, sum: expected 5, got 4"
    ]
    assert dict(result.compared) == {("adder", "sums"): 3}
    assert dict(result.equal) == {("adder", "sums"): 2}
    check_frame("conformance.frame", result.frame)
    check_frame("conformance.agreement", result.agreement)
    assert result.frame["passed"].tolist() == [True, False, True]
    assert result.agreement.to_dict("records") == [{"name": "adder", "kind": "sums", "compared": 3, "equal": 2}]
    assert "plain" in result._repr_html_()
    assert repr(result) == "Conformance(sums: 2 passed, 1 failed)"


def test_duplicate_case_counts_once(tmp_path: Path) -> None:
    one = write(tmp_path / "a.jsonl", sums(1, 2), sums(1, 2), {"terms": [1, 2], "id": "1-2", "expect": 3})
    copied = write(tmp_path / "b.jsonl.gz", sums(1, 2))
    assert run_sums(one, one, copied, tmp_path).lines()[-1] == "1 passed, 0 failed"


def test_same_id_with_different_content_is_another_case(tmp_path: Path) -> None:
    altered = {**sums(1, 2), "expect": 4}
    files = write(tmp_path / "a.jsonl", sums(1, 2)), write(tmp_path / "b.jsonl", altered)
    assert run_sums(*files).lines()[-1] == "1 passed, 1 failed"


def test_same_id_in_two_categories_is_two_cases(tmp_path: Path) -> None:
    assert run_sums(write(tmp_path / "a.jsonl", sums(1), sums(1, category="single"))).passed == 2


def test_exception_fails_only_its_case(tmp_path: Path) -> None:
    broken = {"id": "broken", "terms": ["x"], "expect": 0}
    result = run_sums(write(tmp_path / "a.jsonl", broken, sums(1)))
    assert (result.passed, result.failed) == (1, 1)
    ((case, difference),) = result.differences()
    assert case == "broken"
    assert difference.got.startswith("TypeError: ")
    assert re.search(r"\(test_kube_scheduler.py:\d+\)$", difference.got)


def test_files_of_the_same_name_each_have_a_hash(tmp_path: Path) -> None:
    for number, name in enumerate(["old", "new"]):
        (tmp_path / name).mkdir()
        write(tmp_path / name / "a.jsonl", sums(number))
    result = run_sums(tmp_path / "old", tmp_path / "new")
    assert len(set(result.files.values())) == 2


def test_all_case_file_formats_are_read(tmp_path: Path) -> None:
    write(tmp_path / "a.jsonl", sums(1), "", sums(2))
    write(tmp_path / "b.jsonl.gz", sums(3))
    (tmp_path / "c.json").write_text(json.dumps([sums(4), sums(5)]))
    (tmp_path / "d.json.gz").write_bytes(gzip.compress(json.dumps(sums(6)).encode()))
    (tmp_path / "FORMAT.md").write_text("not a case")
    (tmp_path / "inside").mkdir()
    result = run_sums(tmp_path)
    assert [found.id for found in result.results] == list("123456")
    assert list(result.files) == ["a.jsonl", "b.jsonl.gz", "c.json", "d.json.gz"]
    places = [where for where, _ in records(case_files([tmp_path]))]
    assert places == [
        "a.jsonl, line 1",
        "a.jsonl, line 3",
        "b.jsonl.gz, line 1",
        "c.json, item 0",
        "c.json, item 1",
        "d.json.gz",
    ]


@pytest.mark.parametrize(
    ("name", "content", "message"),
    [
        ("a.jsonl", b'{"id": "1"\n', r"a\.jsonl, line 1: not JSON"),
        (
            "a.jsonl",
            b'{"id": "1", "terms": [], "expect": 0}\n\n[]',
            r"a\.jsonl, line 3: found list; expected an object",
        ),
        ("a.jsonl", b'{"id": "1"}\n', r"a\.jsonl, line 1: no 'expect' in it"),
        ("a.jsonl", b"\xff\xfe\n", r"a\.jsonl, line 1: not UTF-8 text"),
        ("a.json", b"[1]", r"a\.json, item 0: found int; expected an object"),
        ("a.json", b"", r"a\.json: not JSON"),
        ("a.jsonl.gz", gzip.compress(b"\n" * 9999, mtime=0)[:-9], "cannot read cases from"),
        ("a.txt", b"", "is not a case file; expected a name ending in"),
    ],
)
def test_invalid_case_error_names_file_and_line(name: str, content: bytes, message: str, tmp_path: Path) -> None:
    (tmp_path / name).write_bytes(content)
    with pytest.raises(InputError, match=message):
        run_sums(write(tmp_path / "good.jsonl", sums(1)), tmp_path / name)


def test_missing_file_is_reported(tmp_path: Path) -> None:
    with pytest.raises(InputError, match=r"none\.jsonl': there is no such file"):
        run_sums(tmp_path / "none.jsonl")


def test_invalid_line_is_reported_before_any_case_runs(tmp_path: Path) -> None:
    judged = []
    with pytest.raises(InputError, match="line 2"):
        conform(SumSuite(), [write(tmp_path / "a.jsonl", sums(1), "{")], on_case=lambda *case: judged.append(case))
    assert not judged


@pytest.mark.long
@pytest.mark.compiled
def test_run_without_cases_fails(tmp_path: Path) -> None:
    for result in (run_sums(), run_sums(tmp_path), run_sums(write(tmp_path / "a.jsonl"))):
        assert result.lines() == ["0 passed, 0 failed"]
        assert not result.ok
        assert "No cases were found" in render(result)


def test_ctrl_c_keeps_finished_cases(tmp_path: Path) -> None:
    stop = {"id": "stop", "terms": "Ctrl-C", "expect": 0}
    with pytest.raises(Interrupted, match="interrupted after 2 of 4 sums") as caught:
        run_sums(write(tmp_path / "a.jsonl", sums(1), sums(2), stop, sums(3)))
    assert caught.value.partial.passed == 2


def test_on_case_receives_each_outcome(tmp_path: Path) -> None:
    told: list[tuple[str, Any]] = []

    def tell(case: Case, outcome: Outcome) -> None:
        told.append((case.id, outcome.actual))

    conform(SumSuite(), [write(tmp_path / "a.jsonl", sums(1), sums(1), sums(2))], on_case=tell, progress=False)
    assert told == [("1", {"sum": 1}), ("2", {"sum": 2})]


def test_suite_is_found_by_name() -> None:
    assert "kube-scheduler" in suite_names()
    for name in suite_names():
        assert suite(name).name == name
    with pytest.raises(UnknownName, match="did you mean 'kube-scheduler'"):
        suite("kube-schedular")


def test_long_value_is_truncated_in_a_difference() -> None:
    text = str(Difference("filter", "x" * 999, "y"))
    assert len(text) < 300
    assert "(999 characters)" in text


# -- The kube-scheduler suite ----------------------------------------------------


def node(name: str, zone: str, cpu: str = "4", **spec: Any) -> Json:
    allocatable = {"cpu": cpu, "memory": "8Gi", "pods": "10"}
    metadata = {"name": name, "labels": {HOSTNAME: name, ZONE: zone}}
    return {"metadata": metadata, "spec": spec, "status": {"allocatable": allocatable}}


def pod(name: str, cpu: str, on: str = "", **spec: Any) -> Json:
    container = {"name": "c", "image": "app:1", "resources": {"requests": {"cpu": cpu, "memory": "1Gi"}}}
    bound = {"nodeName": on} if on else {}
    metadata = {"name": name, "namespace": "shop", "labels": {"app": "web"}}
    return {"metadata": metadata, "spec": {"containers": [container], **bound, **spec}, "status": {}}


def items(*objects: Json) -> Json:
    return {"items": list(objects)}


NODES = items(
    node("n1", "a"),
    node("n2", "b", taints=[{"key": "team", "value": "db", "effect": "NoSchedule"}]),
    node("n3", "b", cpu="500m"),
    node("n4", "b", cpu="6"),
)
SPREAD = {
    "topologyKey": ZONE,
    "maxSkew": 1,
    "whenUnsatisfiable": "ScheduleAnyway",
    "labelSelector": {"matchLabels": {"app": "web"}},
}
ONLY_N4 = {
    "nodeAffinity": {
        "requiredDuringSchedulingIgnoredDuringExecution": {
            "nodeSelectorTerms": [
                {"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["n4", "gone"]}]}
            ]
        }
    }
}
BASE: Json = {"nodes": NODES, "pods": items(pod("old", "1", "n1"), pod("low", "3", "n4"))}
SCENARIOS: dict[str, Json] = {
    "scores": {"category": "mixed", "pod": pod("new", "1", topologySpreadConstraints=[SPREAD])},
    "narrowed": {"category": "nodeaffinity", "pod": pod("new", "1", affinity=ONLY_N4)},
    "nowhere": {"category": "mixed", "pod": pod("new", "7")},
    "nominated": {
        "category": "mixed",
        "pod": pod("new", "3"),
        "nominatedPods": items({**pod("next", "2", priority=9), "status": {"nominatedNodeName": "n4"}}),
    },
    "preempts": {
        "category": "preemption",
        "pod": pod("new", "4", priority=10),
        "podDisruptionBudgets": items(
            {"metadata": {"name": "web", "namespace": "shop"}, "spec": {"selector": {"matchLabels": {"app": "web"}}},
             "status": {"disruptionsAllowed": 0}}
        ),
    },
    "needs nobody": {"category": "preemption", "pod": pod("new", "1")},
    "may not preempt": {"category": "preemption", "pod": pod("new", "4", preemptionPolicy="Never", priority=10)},
    "gated": {"category": "gates", "pod": pod("new", "1", schedulingGates=[{"name": "b"}, {"name": "a"}])},
    "open": {"category": "gates", "pod": pod("new", "1")},
    "sequence": {"category": "sequence", "pending": items(pod("p1", "2"), pod("p2", "2"), pod("p3", "7"))},
    "configured": {
        "category": "strategy",
        "pod": pod("new", "1"),
        "pluginConfig": [{"name": "NodeResourcesFit", "args": {"scoringStrategy": {"type": "MostAllocated"}}}],
    },
}  # fmt: skip


def recorded(name: str) -> Json:
    """Return a small scenario with the reference implementation's result as its expectation."""
    scenario = {"id": name, **BASE, **SCENARIOS[name]}
    return {**scenario, "expect": {**expectation(scenario), "nodeOrder": ["n1", "n2", "n3", "n4"]}}


def check_scenario(scenario: Json) -> Outcome:
    return KubeScheduler().run_case(Case(scenario["category"], scenario["id"], scenario))


@pytest.mark.long
@pytest.mark.compiled
@pytest.mark.parametrize("name", SCENARIOS)
def test_small_scenarios_match_the_reference(name: str) -> None:
    scenario = recorded(name)
    assert not list(differences(scenario["expect"], run_scenario(scenario)))
    outcome = check_scenario(scenario)
    assert outcome.passed, outcome.differences
    assert outcome.compared == outcome.equal
    assert sum(outcome.compared.values()) > 0


def test_unvalidated_tag_accepts_an_out_of_range_weight() -> None:
    def preferring(weight: int) -> Json:
        term = {"matchExpressions": [{"key": ZONE, "operator": "In", "values": ["b"]}]}
        preferred = {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": weight, "preference": term}]}
        return {**BASE, "category": "mixed", "pod": pod("new", "1", affinity={"nodeAffinity": preferred})}

    with pytest.raises(InputError, match="weight is 300; expected an integer from 0 to 100"):
        run_scenario(preferring(300))
    affinity = run_scenario({**preferring(300), "tags": ["unvalidated"]})["scores"]["n4"]["plugins"]["NodeAffinity"]
    assert (affinity["raw"], affinity["normalized"]) == (300, 100)
    with pytest.raises(InputError, match="weight is 300"):
        run_scenario(preferring(300))


def test_invalid_names_in_unvalidated_scenarios_match_nothing() -> None:
    taints = [{"key": "gpu", "effect": "NoSchedule"}, {"key": "old", "effect": "Never"}]
    tainted = {**BASE["nodes"]["items"][0], "spec": {"taints": taints}}
    apart = {"topologyKey": "", "labelSelector": {}}
    odd = pod(
        "new",
        "1",
        tolerations=[{"key": "gpu", "operator": "Maybe"}],
        affinity={"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [apart]}},
    )
    scenario = {**BASE, "category": "mixed", "nodes": {"items": [tainted]}, "pod": odd}
    with pytest.raises(InputError, match="expected one of"):
        run_scenario(scenario)
    verdicts = run_scenario({**scenario, "tags": ["unvalidated"]})["filter"]
    assert [verdict["reasons"] for verdict in verdicts.values()] == [["node(s) had untolerated taint {gpu: }"]]


def change(path: str, value: Any) -> Callable[[Json], None]:
    """Return a function that sets the value at a path in `expect`, or deletes it if the value is `...`."""

    def apply(expect: Json) -> None:
        *keys, last = (int(key) if key.isdigit() else key for key in path.split("/"))
        for key in keys:
            expect = expect[key]
        if value is ...:
            del expect[last]
        else:
            assert expect.get(last) != value if isinstance(expect, dict) else expect[last] != value
            expect[last] = value

    return apply


@pytest.mark.parametrize(
    ("name", "path", "value", "told"),
    [
        ("scores", "filter/n2/reasons/0", "node(s) had untolerated taint {team: }", "node n2, TaintToleration, filter"),
        ("scores", "filter/n3/code", "Unschedulable", "node n3, NodeResourcesFit, filter"),
        ("scores", "filter/n1", ..., "node n1, filter: expected nothing"),
        ("scores", "scores/n1/plugins/PodTopologySpread/raw", 77, "node n1, PodTopologySpread, scores/raw"),
        ("scores", "scores/n1/plugins/ImageLocality/normalized", 1, "node n1, ImageLocality, scores/normalized"),
        ("scores", "scores/n4/plugins/TaintToleration/weighted", 299, "node n4, TaintToleration, scores/weighted"),
        ("scores", "scores/n4/plugins/TaintToleration", ..., "node n4, TaintToleration, scores: expected nothing"),
        ("scores", "scores/n4/total", 0, "node n4, scores/total: expected 0"),
        ("scores", "best", ["n3"], 'best: expected ["n3"]'),
        ("scores", "weights/NodeAffinity", 1, "weights/NodeAffinity: expected 1, got 2"),
        ("scores", "skippedScore", [], "skippedScore: expected []"),
        ("scores", "preFilter/code", "Unschedulable", "preFilter/code"),
        ("scores", "message", "0/4 nodes are available: .", "message: expected"),
        ("scores", "unheard-of", 0, "unheard-of: expected 0, got nothing"),
        ("narrowed", "preFilter/nodeNames", ["n4"], 'preFilter/nodeNames: expected ["n4"], got ["gone", "n4"]'),
        ("narrowed", "filter/n1/stage", "Filter", "node n1, NodeAffinity, filter"),
        ("nowhere", "message", "0/4 nodes are available.", "message: expected"),
        ("preempts", "preemption/candidates/n4/victims", [], "node n4, DefaultPreemption, preemption/cand"),
        ("preempts", "preemption/candidates/n4/numPDBViolations", 0, "node n4, DefaultPreemption, preemption/cand"),
        ("preempts", "preemption/nominatedNode", "n4", "DefaultPreemption, preemption/nominatedNode"),
        ("preempts", "preemption/code", "Unschedulable", "DefaultPreemption, preemption/code"),
        ("may not preempt", "preemption/message", "", "DefaultPreemption, preemption/message"),
        ("needs nobody", "preemption/ran", True, "DefaultPreemption, preemption/ran: expected true, got false"),
        ("gated", "preEnqueue/reasons", [], "SchedulingGates, preEnqueue/reasons"),
        ("open", "preEnqueue", ..., "SchedulingGates, preEnqueue: expected nothing"),
        ("sequence", "steps/1/chosen", "n3", "steps/1/chosen"),
        ("sequence", "steps/0/sumTotals", 1, "steps/0/sumTotals"),
        ("sequence", "steps/2", ..., "steps"),
    ],
)
def test_altered_expectation_fails(name: str, path: str, value: Any, told: str) -> None:
    scenario = recorded(name)
    change(path, value)(scenario["expect"])
    outcome = check_scenario(scenario)
    assert not outcome.passed
    (difference,) = outcome.differences
    assert str(difference).startswith(told), difference


def test_comparison_checks_types() -> None:
    for value in (100.0, True, "100"):
        scenario = recorded("scores")
        scenario["expect"]["scores"]["n1"]["plugins"]["TaintToleration"]["normalized"] = value
        assert not check_scenario(scenario).passed, value
    scenario = recorded("scores")
    scenario["expect"]["filter"]["n1"]["feasible"] = 1
    assert not check_scenario(scenario).passed


@pytest.mark.long
@pytest.mark.compiled
def test_informational_fields_are_not_compared() -> None:
    scenario = recorded("scores")
    told = run_scenario({**scenario, "nodes": items(*(NODES["items"][row] for row in (1, 2, 0, 3)))})
    assert told["nodeOrder"] == ["n2", "n1", "n3", "n4"]
    assert {"NodePorts", "VolumeBinding"} < set(told["preFilter"]["skipped"])
    scenario["expect"]["nodeOrder"] = ["n4"]
    scenario["expect"]["preFilter"]["skipped"] = ["NodePorts"]
    assert check_scenario(scenario).passed
    scenario["expect"]["preFilter"]["skipped!"] = []
    assert not check_scenario(scenario).passed


def test_agreement_is_counted_by_plugin() -> None:
    scenario = recorded("scores")
    change("scores/n1/plugins/TaintToleration/raw", 3)(scenario["expect"])
    change("filter/n2/code", "Unschedulable")(scenario["expect"])
    outcome = check_scenario(scenario)
    key = "TaintToleration"
    kinds = ("verdicts", "raw scores", "normalized scores", "weighted scores")
    assert [outcome.compared[key, kind] for kind in kinds] == [1, 2, 2, 2]
    assert [outcome.equal[key, kind] for kind in kinds] == [0, 1, 2, 2]
    assert (outcome.compared["none: feasible", "verdicts"], outcome.compared["", "totals"]) == (2, 2)


def test_exception_fails_the_scenario_and_all_its_comparisons() -> None:
    scenario = recorded("scores")
    scenario["nodes"] = copy.deepcopy(NODES)
    scenario["nodes"]["items"][0]["status"]["allocatable"]["cpu"] = "4 cores"
    outcome = check_scenario(scenario)
    assert not outcome.passed
    assert "QuantityError" in outcome.error
    assert sum(outcome.equal.values()) == 0 < sum(outcome.compared.values())


@pytest.mark.parametrize("missing", ["id", "category", "expect"])
def test_scenario_without_a_required_key_is_rejected(missing: str, tmp_path: Path) -> None:
    scenario = recorded("open")
    del scenario[missing]
    with pytest.raises(InputError, match=rf"a\.jsonl, line 1: missing or invalid '{missing}'"):
        conform("kube-scheduler", [write(tmp_path / "a.jsonl", scenario)], progress=False)


# -- the command -----------------------------------------------------------------


@pytest.fixture
def scenarios(tmp_path: Path) -> Path:
    return write(tmp_path / "small.jsonl.gz", recorded("scores"), recorded("narrowed"), recorded("nowhere"))


@pytest.fixture
def altered(tmp_path: Path) -> Path:
    wrong = recorded("scores")
    change("scores/n1/plugins/TaintToleration/raw", 3)(wrong["expect"])
    change("scores/n1/total", 1)(wrong["expect"])
    change("filter/n2/code", "Unschedulable")(wrong["expect"])
    return write(tmp_path / "altered.jsonl", wrong, recorded("nowhere"))


def run(*arguments: Any) -> Result:
    return CliRunner().invoke(app, ["conform", *map(str, arguments)])


@pytest.mark.long
@pytest.mark.compiled
def test_command_prints_each_category_and_the_total(scenarios: Path) -> None:
    result = run("kube-scheduler", scenarios, scenarios)
    assert result.exit_code == 0, result.output
    assert result.stdout == "mixed: 2/2\nnodeaffinity: 1/1\n3 passed, 0 failed\n"


@pytest.mark.long
@pytest.mark.compiled
def test_failed_case_exits_with_status_1(altered: Path) -> None:
    result = run("kube-scheduler", altered)
    assert result.exit_code == 1
    assert result.stdout == "mixed: 1/2\n1 passed, 1 failed\n"
    assert "3 differences; --show 10 prints" in result.stderr


@pytest.mark.long
@pytest.mark.compiled
def test_show_prints_the_first_differences(altered: Path) -> None:
    lines = run("kube-scheduler", altered, "--show", "2").stdout.splitlines()
    assert lines[0].startswith('scores: node n2, TaintToleration, filter: expected {"code": "Unschedulable"')
    assert lines[1] == "scores: node n1, TaintToleration, scores/raw: expected 3, got 0"
    assert lines[2:] == ["... and 1 more differences", "mixed: 1/2", "1 passed, 1 failed"]


def test_no_cases_exits_with_status_1(tmp_path: Path) -> None:
    result = run("kube-scheduler", tmp_path)
    assert result.exit_code == 1
    assert result.stdout == "0 passed, 0 failed\n"
    assert "no cases were found" in result.stderr


@pytest.mark.long
@pytest.mark.compiled
def test_actual_option_writes_one_line_per_case(altered: Path, tmp_path: Path) -> None:
    broken = recorded("open")
    broken["pod"] = pod("new", "much")
    write(tmp_path / "broken.jsonl", broken)
    out = tmp_path / "new" / "actual.jsonl"
    run("kube-scheduler", altered, tmp_path / "broken.jsonl", "--actual", out)
    first, second, third = map(json.loads, out.read_text().splitlines())
    assert [line["id"] for line in (first, second, third)] == ["scores", "nowhere", "open"]
    assert not list(differences(expectation({"id": "", **BASE, **SCENARIOS["scores"]}), first["actual"]))
    assert set(first) == set(second) == {"id", "actual"}
    assert third["actual"] == {}
    assert "QuantityError" in third["error"]


@pytest.mark.long
@pytest.mark.compiled
def test_report_summarizes_the_comparisons(scenarios: Path, altered: Path, tmp_path: Path) -> None:
    result = run("kube-scheduler", scenarios, "--report", tmp_path / "good.html")
    assert result.exit_code == 0, result.output
    good = text_of((tmp_path / "good.html").read_text(encoding="utf-8"))
    assert "kube-scheduler: 3 of 3 scenarios pass" in good
    assert "All recorded values match" in good
    assert "small.jsonl.gz" in good
    run("kube-scheduler", altered, "--report", tmp_path / "bad.html")
    bad = text_of((tmp_path / "bad.html").read_text(encoding="utf-8"))
    assert "1 of 2 scenarios fail, with 3 differences." in bad
    assert "TaintToleration 1 of 2 1 of 2 2 2 75 %" in bad
    assert "scores scores/raw n1 TaintToleration 3 0" in bad


def text_of(html: str) -> str:
    """Return the text of a page, and check that it loads no external resource."""

    class Page(HTMLParser):
        text = ""

        def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
            assert tag not in ("script", "link", "iframe"), tag
            local = "data:image/svg+xml;base64," if tag == "img" else "#"
            assert all(value.startswith(local) for name, value in attrs if name in ("src", "href"))

        def handle_data(self, data: str) -> None:
            self.text += f" {data}"

    page = Page()
    page.feed(html)
    return " ".join(page.text.split())


@pytest.mark.long
@pytest.mark.compiled
def test_report_is_deterministic_and_escapes_names(tmp_path: Path) -> None:
    hostile = "<script>alert(1)</script>"
    result = run_sums(write(tmp_path / "a.jsonl", {**sums(1), "id": hostile, "category": hostile, "expect": 0}))
    html = render(result)
    assert render(result) == html
    assert hostile in text_of(html)
    assert "1 of 1 sums fail, with 1 difference." in text_of(html)


@pytest.mark.mostly_long
@pytest.mark.compiled
@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["kube-schedular", "x.jsonl"], "did you mean 'kube-scheduler'?"),
        (["kube-scheduler"], "Missing argument 'FILES'"),
        (["kube-scheduler", "none.jsonl"], "none.jsonl': there is no such file"),
        (["kube-scheduler", "README.md"], "is not a case file"),
        (["kube-scheduler", ".", "--show", "-1"], "Invalid value for '--show'"),
        (["kube-scheduler", ".", "--shwo", "1"], "No such option: --shwo"),
    ],
)
def test_invalid_options_exit_with_status_2(arguments: list[str], message: str) -> None:
    result = run(*arguments)
    assert result.exit_code == 2
    assert result.stdout == ""
    assert message in " ".join(result.stderr.replace("│", " ").split()), result.stderr


@pytest.mark.long
def test_invalid_line_exits_with_status_2(scenarios: Path, tmp_path: Path) -> None:
    result = run("kube-scheduler", scenarios, write(tmp_path / "b.jsonl", "{}"))
    assert result.exit_code == 2
    assert "b.jsonl, line 1: missing or invalid 'id'" in " ".join(result.stderr.split())


@pytest.mark.long
def test_outputs_never_overwrite_the_cases(scenarios: Path) -> None:
    before = scenarios.read_bytes()
    for option in ("--actual", "--report"):
        result = run("kube-scheduler", scenarios.parent, option, scenarios)
        assert result.exit_code == 2
        assert "it is an input" in " ".join(result.stderr.split())
    assert scenarios.read_bytes() == before


def test_unwritable_output_is_reported_before_the_run(
    scenarios: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(KubeScheduler, "run_case", lambda *_: pytest.fail("a case was run"))
    (tmp_path / "file").write_text("mine")
    result = run("kube-scheduler", scenarios, "--actual", tmp_path / "file" / "actual.jsonl")
    assert result.exit_code == 2
    assert "cannot write" in result.stderr


@pytest.mark.long
@pytest.mark.compiled
def test_unwritable_report_raises_output_error(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("mine")
    with pytest.raises(OutputError, match="cannot write"):
        run_sums(write(tmp_path / "a.jsonl", sums(1))).to_html(tmp_path / "file" / "report.html")


@pytest.mark.long
@pytest.mark.compiled
def test_ctrl_c_prints_one_line_and_keeps_finished_output(
    scenarios: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    run_case = KubeScheduler.run_case

    def interrupted(self: KubeScheduler, case: Case) -> Outcome:
        if case.id == "narrowed":
            raise KeyboardInterrupt
        return run_case(self, case)

    monkeypatch.setattr(KubeScheduler, "run_case", interrupted)
    result = run("kube-scheduler", scenarios, "--actual", tmp_path / "actual.jsonl")
    assert result.exit_code == 2
    assert result.stderr == "error: interrupted after 1 of 3 scenarios\n"
    assert [json.loads(line)["id"] for line in (tmp_path / "actual.jsonl").read_text().splitlines()] == ["scores"]


@pytest.mark.long
def test_help_fits_80_columns() -> None:
    result = run("--help")
    assert result.exit_code == 0
    assert "--actual" in result.stdout
    assert all(len(line) <= 80 for line in result.stdout.splitlines())


@pytest.mark.long
@pytest.mark.compiled
def test_runner_imports_no_suite_or_heavy_dependency() -> None:
    code = (
        "import sys, k8slab.conformance.runner\n"
        "loaded = {'numba', 'pandas', 'matplotlib', 'scipy', 'k8slab.conformance.kube_scheduler'}\n"
        "assert not loaded & set(sys.modules), loaded & set(sys.modules)"
    )
    subprocess.run([sys.executable, "-c", code], check=True, timeout=240)
