"""The time and memory of plans on large generated dumps."""

import json
import subprocess
import sys

import pytest

import k8slab
from benchmarks.generated import dump
from benchmarks.measuring import cpu_seconds, report
from benchmarks.test_large_what_if import ASK
from tests.support.paths import ROOT

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")  # the notices about what a dump lacks
LARGE_POD = {
    "kind": "Pod",
    "metadata": {"name": "large"},
    "spec": {"containers": [{"name": "main", "image": "app", "resources": {"requests": {"cpu": "14"}}}]},
}
# Each question, with a condition on its answer.
QUESTIONS = {
    "consolidate()": "answer.ok and len(answer.removed) >= 0.9 * answer.bound and len(answer.drainable) > nodes // 5",
    "cheapest_nodes(k8slab.simulation.InstanceCatalogue.example())": "answer.cost_per_hour <= 1.25 * answer.bound",
    f"make_room({LARGE_POD})": "answer.ok and len(answer.moves) <= answer.bound + 1",
}


@pytest.mark.parametrize("question", QUESTIONS)
def test_plan_for_1000_nodes_against_loading_the_dump(question, tmp_path):
    eval(f"cluster.{question}", {"cluster": k8slab.ClusterWhatIf(dump(30)), "k8slab": k8slab})  # loads the kernels
    path = tmp_path / "dump.json"
    path.write_text(json.dumps({"kind": "List", "items": dump(1000)}))
    cluster, load_s = cpu_seconds(lambda: k8slab.ClusterWhatIf(path), rounds=1)
    answer, plan_s = cpu_seconds(lambda: eval(f"cluster.{question}", {"cluster": cluster, "k8slab": k8slab}), rounds=1)
    name = question.partition("(")[0]
    report(f"{name} for 1,000 nodes, against loading the dump", f"{plan_s:.1f} s; {plan_s / load_s:.1f} times")
    assert eval(QUESTIONS[question], {"answer": answer, "nodes": 1000}), answer.summary
    assert plan_s <= 10 * load_s


@pytest.mark.parametrize("question", QUESTIONS)
def test_plan_for_5000_nodes_needs_less_than_3_gb(question, tmp_path):
    path = tmp_path / "dump.json"
    path.write_text(json.dumps({"kind": "List", "items": dump(5000)}))
    command = [sys.executable, "-c", ASK, path, json.dumps({question: QUESTIONS[question]})]
    lines = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, check=True).stdout.splitlines()
    _, seconds, gigabytes = json.loads(lines[-1])
    report(f"{question.partition('(')[0]} for 5,000 nodes", f"{seconds:.0f} s, {gigabytes:.2f} GB")
    assert gigabytes < 3
