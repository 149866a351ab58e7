"""k8slab what-if, and k8slab simulate with a dump."""

import html
import json
import lzma

import pytest
from typer.testing import CliRunner

from k8slab.cli import app
from tests.support.kubernetes.cluster_objects import manifest, node, pod_spec, running
from tests.support.paths import ROOT

OBJECTS = [node("a1", "a"), node("b1", "b", cpu="2"), *running("Deployment", "web", ["a1", "a1", "b1"])]


@pytest.fixture(autouse=True)
def dump(tmp_path, monkeypatch, undrawn):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "dump.json").write_text(json.dumps({"kind": "List", "items": OBJECTS}))


def run(*arguments, stdin=None):
    return CliRunner().invoke(app, list(arguments), input=stdin)


@pytest.mark.long
def test_pending_pods_are_printed_with_their_reason_and_give_status_1(tmp_path):
    result = run("what-if", "dump.json", "--drain", "a1")
    assert result.exit_code == 1
    reason = "0/2 nodes are available: 1 Insufficient cpu, 1 node(s) were unschedulable."
    assert result.stdout.startswith("Unsafe. 1 pod stays Pending. 1 pod moves.\n")
    assert f"Cause: {reason}\n      Remedy: 1 more node like a1\n" in result.stdout
    assert "Pods that move" not in result.stdout
    verbose = run("what-if", "dump.json", "--drain", "a1", "--verbose")
    for text in (verbose.stdout, (tmp_path / "what-if.html").read_text()):
        assert all(part in text for part in ("Pods that stay Pending (1)", "Pods that move (1)", reason))


@pytest.mark.long
@pytest.mark.filterwarnings("default::k8slab.errors.InputWarning")
def test_notices_follow_the_verdict_and_routine_ones_stay_apart(tmp_path):
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "key"}}
    (tmp_path / "more.json").write_text(json.dumps(secret))
    result = run("what-if", "dump.json", "more.json", "--drain", "b1")
    assert result.output.startswith("Safe.")
    assert "could change the verdict\n  The dump has no PodDisruptionBudget" in result.stdout
    assert ("Secret" in result.stdout, "Secret" in result.stderr) == (False, True)


@pytest.mark.long
def test_fail_on_sets_the_exit_status():
    assert run("what-if", "dump.json", "--lose-any", "node").exit_code == 1
    assert run("what-if", "dump.json", "--lose-any", "node", "--fail-on", "-pending").exit_code == 0


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize(
    ("options", "summary"),
    [
        (["--lose-zone", "b"], {"moved": 1, "pending": 0}),
        (["--drain", "a1,b1", "--add-nodes", "1", "--like", "a1"], {"moved": 3}),
        (["--apply", "-"], {"scheduled": 1}),
        (["--apply", "-", "-n", "shop", "--cordon", "a1"], {"scheduled": 1}),
        (["--drain", "a1,b1", "--one-by-one", "--uncordon", "--add-nodes", "1"], {"moved": 3}),
        (["--taint", "topology.kubernetes.io/zone=b:repair=now:NoExecute"], {"moved": 1}),
        (["--restart", "deploy/web", "--namespace", "default"], {"moved": 3}),
        (["--more-replicas", "web"], {"more_replicas": 3}),
        (["--removable-nodes"], {"removable": 1}),
    ],
)
def test_each_question_has_a_json_answer(options, summary, tmp_path, monkeypatch):
    monkeypatch.setattr("k8slab.operations.what_if.baseline._MAX_ORDERS", 1)
    stdin = json.dumps(manifest("Job", "batch"))
    result = run("what-if", "dump.json", *options, "--json", "-o", "answer.html", stdin=stdin)
    answer = json.loads(result.stdout)
    assert (result.exit_code, answer["ok"], answer["version"]) == (0, True, 1)
    assert answer["summary"].items() >= summary.items()
    # The page has the verdict in a box, and does not repeat it below. Its headline words an outage differently.
    page = html.unescape((tmp_path / "answer.html").read_text())
    for sentence in answer["answer"].removesuffix(".").split(". "):
        assert sentence.lower() in page.lower() or ("outage" in sentence and "except for an outage" in page)


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("options", "message"),
    [
        ([], "no question is given"),
        (["--drain", "a2"], "unknown node 'a2'"),
        (["--lose-any", "rack"], "expected node or zone"),
        (["--drain", "a1", "--fail-on", "pendng"], "unknown finding 'pendng'"),
        (["--drain", "a1", "--catalogue", "types.csv"], "--catalogue requires --with-autoscalers"),
        (["--like", "a1"], "--like requires --add-nodes"),
        (["--one-by-one"], "--one-by-one requires --drain"),
        (["--drain", "a1", "--uncordon"], "--uncordon requires"),
        (["--drain", "a1", "-n", "shop"], "--namespace applies only"),
        (["--taint", "gpu=a100:NoSchedule"], "expected NODES:KEY[=VALUE]:EFFECT"),
        (["--removable-nodes", "--drain", "a1"], "cannot be combined"),
        (["--drain", "b1", "-o", "dump.json"], "dump.json"),
    ],
)
def test_invalid_question_gives_status_2(options, message, tmp_path):
    result = run("what-if", "dump.json", *options)
    assert (result.exit_code, result.stdout) == (2, "")
    assert message in result.stderr
    assert json.loads((tmp_path / "dump.json").read_text())["items"] == OBJECTS


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.filterwarnings("default::k8slab.errors.InputWarning")
@pytest.mark.parametrize(
    ("name", "status", "text"),
    [
        ("budget-without-scale", 1, "allows no eviction, because Job crunch has no scale subresource"),
        ("manifest-without-namespace", 0, "without a namespace to finance"),
        ("custom-workload-passes", 1, "19 pods stay Pending. 11 pods are newly scheduled."),
        ("applied-hpa-ignored", 1, "3 pods stay Pending."),
        ("no-word-on-missing-budgets", 0, "The dump has no PodDisruptionBudget"),
    ],
)
def test_files_as_operators_have_them(name, status, text, tmp_path):
    case = json.loads(lzma.decompress((ROOT / "tests/recorded/inputs/what-if.json.xz").read_bytes()))[name]
    for file, content in case["files"].items():
        (tmp_path / file).write_text(content)
    result = run(*case["args"])
    assert result.exit_code == status
    assert text in " ".join((result.stdout + result.stderr).split())


@pytest.mark.long
@pytest.mark.filterwarnings("default::k8slab.errors.InputWarning")
def test_simulate_launches_the_instance_types_of_a_catalog(tmp_path):
    (tmp_path / "types.csv").write_text("instance_type,cpu,memory,price_per_hour\nhuge,64,256Gi,3\n")
    pool = {"kind": "NodePool", "metadata": {"name": "any"}, "spec": {}}
    (tmp_path / "more.json").write_text(json.dumps([pool, manifest("Deployment", "big", pod_spec("60"))]))
    options = "--until", "20m", "--json", "--catalogue", "types.csv"
    summary = json.loads(run("simulate", "dump.json", "more.json", *options).stdout)["summary"]
    assert (summary["nodes_launched"]["value"], summary["pods_never_placed"]["value"]) == (1, 0)
    assert "types.csv is not used" in run("simulate", "dump.json", *options).stderr


@pytest.mark.long
@pytest.mark.parametrize("source", ["dump.json", "-"])
def test_simulate_continues_a_dump_with_further_manifests(source, tmp_path):
    (tmp_path / "job.yaml").write_text(json.dumps(manifest("Job", "batch")))
    result = run("simulate", source, "job.yaml", "--until", "1h", "--json", stdin=json.dumps(OBJECTS))
    summary = json.loads(result.stdout)["summary"]
    assert (summary["pods_arrived"]["value"], summary["pods_ended"]["value"]) == (4, 1)
