"""What `rerun` says about the manifests of other results, and about the score of an earlier release."""

from dataclasses import replace

import pytest

import k8slab
from k8slab.analysis.methods.paragraphs import has_earlier_score
from k8slab.errors import InputError
from tests.support.simulation.allocation_inputs import nodes_of, pods_of

CLUSTER = nodes_of([2, 2])
PODS = pods_of(duration=[100, 50], gpu=1)


def simulated():
    return k8slab.Simulation(CLUSTER, PODS).run("5m", progress=False)


@pytest.mark.parametrize(
    ("make", "call"),
    [
        (lambda: k8slab.replay(PODS, CLUSTER, ["fcfs", "easy"], progress=False), "k8slab.replay"),
        (lambda: k8slab.schedule(CLUSTER, PODS), "k8slab.schedule"),
        (lambda: k8slab.what_if(CLUSTER, PODS, {"packed": {"policy": "best-fit"}}), "k8slab.what_if"),
        (lambda: k8slab.Simulation(CLUSTER, PODS), "k8slab.Simulation"),
        (simulated, "k8slab.Simulation"),
    ],
)
def test_manifest_of_another_result_names_the_call_that_repeats_it(make, call):
    with pytest.raises(InputError, match=rf"To repeat it, call {call}\(.*The manifest records: .*cluster"):
        k8slab.rerun(make().manifest(), CLUSTER, PODS)


@pytest.mark.parametrize(
    ("marks", "call"),
    [({"kind": kind}, kind) for kind in ("sweep", "backtest", "counterfactual")] + [({"study": "fgd"}, "reproduce")],
)
def test_manifest_of_many_runs_names_the_call_that_repeats_it(marks, call):
    with pytest.raises(InputError, match=f"To repeat it, call [a-z8]+.{call}"):
        k8slab.rerun({"versions": {}, **marks}, CLUSTER, PODS)


@pytest.mark.long
def test_rerun_of_the_earlier_least_stranded_says_so():
    earlier = replace(k8slab.policy("least-stranded-0.2"), name="least-stranded")
    manifest = k8slab.compare(CLUSTER, PODS, [earlier], seeds=1, progress=False).manifest()
    again = k8slab.rerun(manifest, CLUSTER, PODS, progress=False)
    for text in (again.text, again.methods()):
        assert "least-stranded used the score of release 0.2.0" in text


@pytest.mark.parametrize(
    ("policy", "name", "is_earlier"),
    [("least-stranded-0.2", "mine", True), ("least-stranded-0.2", None, False), ("least-stranded", None, False)],
)
def test_only_a_name_that_hides_the_earlier_score_needs_a_remark(policy, name, is_earlier):
    assert has_earlier_score(replace(k8slab.policy(policy), name=name or policy)) == is_earlier
