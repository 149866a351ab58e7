"""Files of release 0.2.0 that name least-stranded keep the score of that release."""

import json
import pickle
from dataclasses import replace
from pathlib import Path

import pytest

import k8slab
from k8slab.errors import InputError
from k8slab.experiments.scheduling.output.report_code import example_code

FOLDER = Path(__file__).parent / "least_stranded"
MANIFEST = FOLDER / "manifest.json"
RELEASED_PLACED = [13, 14]


@pytest.fixture
def inputs():
    return k8slab.Cluster.load(FOLDER / "nodes.csv"), k8slab.Workload.load(FOLDER / "pods.csv")


def placed(comparison):
    return comparison.frame["placed"].tolist()


@pytest.mark.long
def test_each_name_selects_its_score(inputs):
    assert placed(k8slab.compare(*inputs, "least-stranded-0.2", 2)) == RELEASED_PLACED
    assert placed(k8slab.compare(*inputs, "least-stranded", 2)) == [15, 15]


@pytest.mark.long
@pytest.mark.parametrize("policies", [[], [k8slab.policy("least-stranded")]], ids=["rebuilt", "passed"])
def test_released_manifest_reruns_with_the_released_score(inputs, policies):
    again = k8slab.rerun(MANIFEST, *inputs, policies=policies)  # another result would give a RuntimeWarning
    assert placed(again) == RELEASED_PLACED
    assert again.manifest()["policies"] == json.loads(MANIFEST.read_text())["policies"]
    assert 'policies = ["least-stranded-0.2"]' in example_code(again, None)


def test_passed_policy_with_other_parameters_is_rejected(inputs):
    policy = k8slab.policy("least-stranded")
    ((score, weight),) = policy.scores
    changed = replace(policy, scores=((score.with_parameters(scarcity=3), weight),))
    with pytest.raises(InputError, match="does not match the manifest"):
        k8slab.rerun(MANIFEST, *inputs, policies=[changed])


@pytest.mark.long
def test_new_manifest_reruns_with_both_scores(inputs):
    result = k8slab.compare(*inputs, ["least-stranded", "least-stranded-0.2"], 2)
    assert placed(k8slab.rerun(result.manifest(), *inputs)) == [15, 15, *RELEASED_PLACED]


@pytest.mark.long
def test_saved_placement_is_explained_with_the_released_score():
    placement = k8slab.load(FOLDER / "placement")
    assert placement.placed == 13
    assert [placement.evaluate(pod).chosen for pod in range(15)] == placement.node_rows.tolist()
    assert placement.policy.scores[0][0].source is k8slab.policy("least-stranded-0.2").scores[0][0].source


@pytest.mark.long
def test_pickled_policy_keeps_the_released_score(inputs):
    policy = pickle.loads((FOLDER / "policy.pickle").read_bytes())
    result = k8slab.compare(*inputs, policy, 2)
    assert placed(result) == RELEASED_PLACED
    assert result.manifest()["policies"] == json.loads(MANIFEST.read_text())["policies"]
