"""The time and memory of what-if questions on large generated dumps. The largest takes about 20 minutes."""

import json
import resource
import time
import warnings
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context
from typing import NamedTuple

import pytest

import k8slab
from benchmarks.generated import dump
from benchmarks.measuring import cpu_seconds, report
from benchmarks.sizes import assert_full_size, check_answer, sized

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")  # the notices about what a dump lacks
NODES = sized(5000, 15)
MOVES = ["pod", "outcome", "to_node"]
NEW_POD = {"kind": "Pod", "metadata": {"name": "new"}, "spec": {"containers": [{"name": "main", "image": "app"}]}}


def ask_every_question(cluster, nodes):
    """Ask each question, assert its answer, and yield it."""
    names = list(cluster.cluster.names)

    answer = cluster.drain("node-1")
    assert answer.ok
    assert answer.summary["moved"] > 5
    yield Asked("drain a node", answer.pods[MOVES])

    answer = cluster.lose_zone("a")
    assert answer.summary["moved"] > 4 * nodes
    assert answer.summary["terminating"] > 0
    yield Asked("lose a zone", answer.pods[MOVES])

    answer = cluster.drain(names[: nodes // 10])
    assert answer.ok
    assert answer.summary["moved"] > nodes
    yield Asked("drain a tenth of the nodes", answer.pods[MOVES])

    drained = names[: sized(50, 3)]
    answer = cluster.drain(drained, one_by_one=True, uncordon=True)
    assert answer.ok
    assert answer.summary["moved"] > 10 * len(drained)
    yield Asked("drain nodes one by one", answer.pods[MOVES])

    answer = cluster.change(cordon="node-1", taint={"node-2": "old:NoExecute"})
    assert answer.ok
    assert answer.summary["moved"] > 5
    yield Asked("cordon and taint", answer.pods[MOVES])

    answer = cluster.add_nodes(3)
    assert answer.summary["scheduled"] == 9
    yield Asked("add nodes", answer.pods[MOVES])

    answer = cluster.restart("app-0")
    assert answer.rollouts["rollout"].tolist() == ["complete"]
    yield Asked("restart a Deployment", answer.pods[MOVES])

    answer = cluster.restart("cni")
    assert answer.ok
    assert answer.summary["moved"] == nodes
    yield Asked("restart a DaemonSet", answer.pods[MOVES])

    answer = cluster.apply(NEW_POD)
    assert answer.summary["scheduled"] == 1
    yield Asked("apply a pod", answer.pods[MOVES])

    answer = cluster.more_replicas("app-0")
    assert answer.count > nodes // 4
    yield Asked("more replicas", answer.count)

    answer = cluster.removable_nodes()
    assert len(answer.removable) > nodes // 2
    yield Asked("removable nodes", list(answer.removable))


class Asked(NamedTuple):
    """A question, and the part of its answer that is recorded at the small size."""

    name: str
    answer: object


class Step(NamedTuple):
    """The CPU time of loading or of a question, and the peak memory of the process until then."""

    name: str
    seconds: float
    gigabytes: float


def load_and_ask(ask, path):
    """Load a dump and run the generator `ask` on it. Return the steps and the answers."""
    warnings.simplefilter("ignore", UserWarning)
    steps = []
    answers = []

    def finish_step(name):
        seconds = time.process_time() - sum(step.seconds for step in steps)
        step = Step(name, seconds, resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * 1024 / 1e9)
        print(f"{step.name:40} {step.seconds:6.1f} s, {step.gigabytes:.2f} GB at most so far", flush=True)
        steps.append(step)

    cluster = k8slab.ClusterWhatIf(path)
    finish_step(f"load {len(cluster.cluster.bound):,} pods")
    for asked in ask(cluster, NODES):
        finish_step(asked.name)
        answers.append(asked.answer)
    return steps, answers


def ask_in_new_process(ask, folder):
    """Run `load_and_ask` on a dump of 5,000 nodes, and return the steps. A failed assertion is raised here."""
    path = folder / "dump.json"
    path.write_text(json.dumps({"kind": "List", "items": dump(NODES)}))
    with ProcessPoolExecutor(1, mp_context=get_context("spawn")) as pool:
        steps, answers = pool.submit(load_and_ask, ask, path).result()
    check_answer(*answers)
    return steps


def test_losing_a_zone_against_loading_the_dump():
    nodes = sized(1000, 30)
    objects = dump(nodes)
    cluster, load_s = cpu_seconds(lambda: k8slab.ClusterWhatIf(objects), rounds=1)
    cluster.lose_zone("b")  # simulates the unchanged cluster, and loads the kernels
    answer, zone_s = cpu_seconds(lambda: cluster.lose_zone("a"), rounds=1)
    assert answer.summary["moved"] > 4 * nodes
    check_answer(answer.pods[MOVES])
    ratio = zone_s / load_s
    report("Lose a zone of 1,000 nodes, against loading the dump", f"{zone_s:.1f} s; {ratio:.2f} times")
    assert_full_size(ratio <= 1.5)


def test_every_question_on_5000_nodes_needs_less_than_3_gb(tmp_path):
    assert_full_size(max(step.gigabytes for step in ask_in_new_process(ask_every_question, tmp_path)) < 3)
