"""Objects that the user has reviewed pass although they are not evaluated, but they are still simulated."""

import json

import pytest
from typer.testing import CliRunner

import k8slab
from k8slab.cli import app
from k8slab.errors import InputError
from tests.support.kubernetes.cluster_objects import manifest, node, pod_spec, running

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
OBJECTS = [node("a"), *running("Deployment", "web", ["a"])]


def scaler(name):
    return {"apiVersion": "keda.sh/v1alpha1", "kind": "ScaledObject", "metadata": {"name": name, "namespace": "shop"}}


def queued(name, cpu="1"):
    workload = manifest("Deployment", name, pod_spec(cpu))
    workload["spec"]["template"]["metadata"]["annotations"] = {"yunikorn.apache.org/queue": "a"}
    return workload


@pytest.fixture(scope="module")
def cluster():
    return k8slab.ClusterWhatIf(OBJECTS)


@pytest.mark.parametrize(
    ("accept", "names", "verdict"),
    [
        ("ScaledObject", "ab", "safe"),
        ("scaledobject.keda.sh", "ab", "safe"),
        (["ScaledObject/a", "ScaledObject/shop/b"], "ab", "safe"),
        ("ScaledObject/a", "a", "not evaluated"),
        ("ScaledObject/default/a", "", "not evaluated"),
        ("ScaledObject.example.com", "", "not evaluated"),
    ],
)
def test_only_the_named_objects_are_accepted(cluster, accept, names, verdict):
    answer = cluster.apply([scaler("a"), scaler("b")], accept=accept)
    assert answer.verdict == verdict
    assert answer.accepted == tuple(f"ScaledObject shop/{name}" for name in names)
    assert sum(notice.count for notice in answer.unevaluated) == 2 - len(names)


def test_entry_that_matches_nothing_is_named(cluster):
    answer = cluster.apply(scaler("a"), accept=["ScaledObject", "ScaledObjects"])
    assert answer.ok
    assert "--accept ScaledObjects matches no applied object. Did you mean ScaledObject?" in answer.text
    assert "--accept ScaledObject " not in answer.text


@pytest.mark.long
def test_notice_about_pods_is_accepted_with_their_workload(cluster):
    answer = cluster.apply([queued("first"), queued("second")], accept="Deployment/first")
    (notice,) = answer.unevaluated
    assert ("first" in notice.message, "second" in notice.message) == (False, True)
    assert cluster.apply([queued("first"), queued("second")], accept="Deployment").ok


@pytest.mark.long
def test_findings_and_refusals_of_an_accepted_object_still_fail(cluster):
    assert cluster.apply(queued("large", cpu="9"), accept="Deployment").verdict == "unsafe"
    refused = manifest("Deployment", "bad", pod_spec("2", limits={"cpu": "1"}))
    assert cluster.apply(refused, accept="Deployment").verdict == "unsafe"


def test_invalid_entry_and_accept_without_manifests_are_errors(cluster):
    with pytest.raises(InputError, match="expected KIND, KIND/NAME"):
        cluster.apply(scaler("a"), accept="ScaledObject/")
    with pytest.raises(InputError, match="also give the manifests"):
        cluster.change(drain="a", accept="ScaledObject")


@pytest.mark.long
def test_command_lists_the_accepted_objects(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "dump.json").write_text(json.dumps(OBJECTS))
    arguments = ["what-if", "dump.json", "--apply", "-", "--accept", "ScaledObject/a", "--json"]
    result = CliRunner().invoke(app, arguments, input=json.dumps(scaler("a")))
    document = json.loads(result.stdout)
    assert (result.exit_code, document["accepted"]) == (0, ["ScaledObject shop/a"])
    assert "Accepted 1 object as reviewed" in document["answer"]


@pytest.mark.parametrize(("accept", "has_hint"), [((), True), ("ScaledObject", False)])
def test_answer_names_the_option_for_a_kind_that_is_not_modeled(cluster, accept, has_hint):
    notes = cluster.apply(scaler("a"), accept=accept)._answer_notes
    assert any("--accept ScaledObject/a" in note for note in notes) == has_hint
