"""The time and memory of what-if questions on large generated dumps. The largest takes about 20 minutes."""

import json
import subprocess
import sys
from typing import NamedTuple

import pytest

import k8slab
from benchmarks.generated import dump
from benchmarks.measuring import cpu_seconds, report
from tests.support.paths import ROOT

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")  # the notices about what a dump lacks
NODES = 5000
# Each question, with a condition on its answer.
QUESTIONS = {
    "drain('node-1')": "answer.ok and answer.summary['moved'] > 5",
    "lose_zone('a')": "answer.summary['moved'] > 4 * nodes and answer.summary['terminating'] > 0",
    "drain(names[: nodes // 10])": "answer.ok and answer.summary['moved'] > nodes",
    "drain(names[:50], one_by_one=True, uncordon=True)": "answer.ok and answer.summary['moved'] > 500",
    "change(cordon='node-1', taint={'node-2': 'old:NoExecute'})": "answer.ok and answer.summary['moved'] > 5",
    "add_nodes(3)": "answer.summary['scheduled'] == 9",
    "restart('app-0')": "answer.rollouts['rollout'].tolist() == ['complete']",
    "restart('cni')": "answer.ok and answer.summary['moved'] == nodes",
    "apply({'kind': 'Pod', 'metadata': {'name': 'new'}, 'spec': {'containers': [{'name': 'main', 'image': 'app'}]}})":
        "answer.summary['scheduled'] == 1",
    "more_replicas('app-0')": "answer.count > nodes // 4",
    "removable_nodes()": "len(answer.removable) > nodes // 2",
}  # fmt: skip
ASK = """
import json, resource, sys, time, warnings
import k8slab
warnings.simplefilter("ignore")
def report(name, start):
    gigabytes = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * 1024 / 1e9
    print(json.dumps([name, time.process_time() - start, gigabytes]), flush=True)
cluster = k8slab.ClusterWhatIf(sys.argv[1])
report(f"load {len(cluster.cluster.bound):,} pods", 0)
names, nodes = list(cluster.cluster.names), len(cluster.cluster)
for question, condition in json.loads(sys.argv[2]).items():
    start = time.process_time()
    answer = eval(f"cluster.{question}")
    assert eval(condition), (question, answer)
    report(question, start)
"""


class Step(NamedTuple):
    """The CPU time of loading or of a question, and the peak memory of the process until then."""

    name: str
    seconds: float
    gigabytes: float


def ask_in_new_process(questions, folder):
    """Load a dump of 5,000 nodes, ask the questions and assert their conditions. Return the steps."""
    path = folder / "dump.json"
    path.write_text(json.dumps({"kind": "List", "items": dump(NODES)}))
    steps = []
    command = [sys.executable, "-c", ASK, path, json.dumps(questions)]
    with subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE) as process:
        for line in process.stdout:
            step = Step(*json.loads(line))
            print(f"{step.name[:60]:60} {step.seconds:6.1f} s, {step.gigabytes:.2f} GB at most so far", flush=True)
            steps.append(step)
    assert (process.returncode, len(steps)) == (0, 1 + len(questions))
    return steps


def test_losing_a_zone_against_loading_the_dump():
    objects = dump(1000)
    cluster, load_s = cpu_seconds(lambda: k8slab.ClusterWhatIf(objects), rounds=1)
    cluster.lose_zone("b")  # simulates the unchanged cluster, and loads the kernels
    answer, zone_s = cpu_seconds(lambda: cluster.lose_zone("a"), rounds=1)
    assert answer.summary["moved"] > 4000
    ratio = zone_s / load_s
    report("Lose a zone of 1,000 nodes, against loading the dump", f"{zone_s:.1f} s; {ratio:.2f} times")
    assert ratio <= 1.5


def test_every_question_on_5000_nodes_needs_less_than_3_gb(tmp_path):
    assert max(step.gigabytes for step in ask_in_new_process(QUESTIONS, tmp_path)) < 3
