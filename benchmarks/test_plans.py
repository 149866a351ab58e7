"""The time and memory of plans on large generated dumps. The largest takes about 10 minutes."""

import json

import pytest

import k8slab
from benchmarks.generated import dump
from benchmarks.measuring import cpu_seconds, report
from benchmarks.test_large_what_if import ask_in_new_process

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")  # the notices about what a dump lacks
LARGE_POD = {
    "kind": "Pod",
    "metadata": {"name": "large"},
    "spec": {"containers": [{"name": "main", "image": "app", "resources": {"requests": {"cpu": "14"}}}]},
}
# Each question, with a condition on its answer.
QUESTIONS = {
    "consolidate()":
        "answer.ok and len(answer.removed) >= 0.99 * answer.bound and len(answer.drainable) > 0.3 * nodes",
    "cheapest_nodes(k8slab.simulation.InstanceCatalogue.example())":
        "answer.ok and len(answer.moves) > 20 * nodes and answer.cost_per_hour <= 1.03 * answer.bound",
    f"make_room({LARGE_POD})": "answer.ok and 0 < len(answer.moves) == answer.bound",
}  # fmt: skip


@pytest.fixture(scope="module")
def dump_path(tmp_path_factory):
    path = tmp_path_factory.mktemp("plans") / "dump.json"
    path.write_text(json.dumps({"kind": "List", "items": dump(1000)}))
    return path


@pytest.mark.parametrize("question", QUESTIONS, ids=lambda question: question.partition("(")[0])
def test_plan_for_1000_nodes_against_loading_the_dump(question, dump_path):
    eval(f"cluster.{question}", {"cluster": k8slab.ClusterWhatIf(dump(12)), "k8slab": k8slab})  # loads the kernels
    cluster, load_s = cpu_seconds(lambda: k8slab.ClusterWhatIf(dump_path), rounds=1)
    answer, plan_s = cpu_seconds(lambda: eval(f"cluster.{question}", {"cluster": cluster, "k8slab": k8slab}), rounds=1)
    assert eval(QUESTIONS[question], {"answer": answer, "nodes": 1000}), answer.summary
    name = question.partition("(")[0]
    report(f"{name} for 1,000 nodes, against loading the dump", f"{plan_s:.1f} s; {plan_s / load_s:.1f} times")
    assert plan_s <= 10 * load_s


def test_plans_for_5000_nodes_need_less_than_3_gb(tmp_path):
    load, *plans = ask_in_new_process(QUESTIONS, tmp_path)
    assert max(step.gigabytes for step in plans) < 3
    assert max(step.seconds for step in plans) <= 10 * load.seconds
