"""A question on a restored run, which compares only the touched pods, has the answer of a new run and all pods."""

import pickle
import random
from contextlib import contextmanager
from dataclasses import dataclass, field, replace

import numpy as np
import pandas as pd
import pytest

import k8slab
from benchmarks import generated
from k8slab.datasets.kubernetes import admission
from k8slab.datasets.kubernetes.dump import Dump
from k8slab.operations.what_if import evaluation, outcomes, steady_state
from k8slab.operations.what_if.change import Change
from k8slab.operations.what_if.forks import Forks
from k8slab.operations.what_if.untouched import untouched_rows
from k8slab.policies.plugins import NodeUnschedulable
from k8slab.simulation.runtime.checkpoint import Checkpoint
from tests.support.kubernetes import autoscaled
from tests.support.kubernetes.cluster_objects import budget, live_pod, manifest, node, pod_spec, quota, running
from tests.support.kubernetes.volume_claims import bound_claim
from tests.support.kueue.manifests import group, kueue_object, team

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")

NODES = [f"n{number}" for number in range(5)]
HOST, ZONE = "kubernetes.io/hostname", "topology.kubernetes.io/zone"
GPU = "nvidia.com/gpu"
KUEUE = [kueue_object("ResourceFlavor", "any"), *team("a", group(any=3))]
POOL = {"kind": "NodePool", "metadata": {"name": "main"}, "spec": {"disruption": {"consolidationPolicy": "WhenEmpty"}}}
# The labels of their nodes, and their objects.
AUTOSCALERS = {
    "": ({}, []),
    "karpenter": ({"karpenter.sh/nodepool": "main"}, [POOL]),
    "cluster-autoscaler": ({"eks.amazonaws.com/nodegroup": "main"}, [autoscaled.status({"main": (0, 5, 7)})]),
}


def random_template(rng, name):
    term = {"labelSelector": {"matchLabels": {"app": name}}, "topologyKey": HOST}
    spread = {**term, "topologyKey": ZONE, "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}
    rules = [
        {},
        {"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}},
        {"topologySpreadConstraints": [spread]},
        {"limits": {GPU: "1"}},
        {"priority": 1000},
        {"tolerations": [{"operator": "Exists"}]},
    ]
    return pod_spec(rng.choice(["250m", "500m", "1"]), **rng.choice(rules))


def random_dump(rng, autoscaler=""):
    labels, objects = AUTOSCALERS[autoscaler]
    nodes = [autoscaled.node(name, labels, zone="abc"[row % 3]) for row, name in enumerate(NODES)]
    for item in nodes:
        item["status"]["allocatable"][GPU] = "4"
    objects = [*nodes, *objects, *KUEUE, *running("DaemonSet", "agent", NODES, pod_spec("100m"))]
    for number in range(5):
        name = f"app{number}"
        kind = rng.choice(["Deployment", "Deployment", "StatefulSet"])
        objects += running(kind, name, rng.sample([*NODES, None], rng.randint(1, 3)), random_template(rng, name))
        if rng.random() < 0.5:
            objects.append(budget(name, maxUnavailable=rng.choice([0, 1, 1])))
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
    objects += [*bound_claim("data"), *running("Deployment", "db", NODES[:1], pod_spec("250m", volumes=volumes))]
    objects += running("Job", "batch", rng.sample(NODES, 2), pod_spec("250m", restartPolicy="Never"), parallelism=2)
    objects += [live_pod("bare", NODES[1], pod_spec("0")), live_pod("own", NODES[2], pod_spec("0"), ("Custom", "x"))]
    pods = sum(item["kind"] == "Pod" for item in objects)
    return [*objects, quota({"pods": pods + rng.choice([0, 2, 9])})]


def random_removal(rng):
    one_by_one = {"drain": rng.sample(NODES, 3), "one_by_one": True, "uncordon": rng.random() < 0.5}
    drain = {"drain": rng.choice(NODES)}
    loss = {"lose_node": rng.choice(NODES)}
    return rng.choice([drain, loss, drain | loss, {"lose_zone": rng.choice("abc")}, one_by_one])


def random_edit(rng):
    job = manifest("Job", "queued", pod_spec("500m", restartPolicy="Never"), suspend=True)
    job["metadata"]["labels"] = {"kueue.x-k8s.io/queue-name": "a"}
    new = manifest("Deployment", "new", random_template(rng, "new"), replicas=2)
    return rng.choice([{"apply": [job, new]}, {"restart": "db"}, {"add_nodes": 1}])


@contextmanager
def without_shortcuts():
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Forks, "_save", lambda self, start: None)
        patch.setattr(steady_state, "prepare_for_replacements", lambda world: None)
        patch.setattr(outcomes, "untouched_rows", lambda before, after: np.zeros(0, dtype=np.int64))
        yield


@pytest.fixture
def restores(monkeypatch):
    """The checkpoints that have been restored."""
    restored = []
    restore = Checkpoint.restore
    monkeypatch.setattr(Checkpoint, "restore", lambda self: (restored.append(self), restore(self)))
    monkeypatch.setattr("k8slab.operations.what_if.baseline._MAX_ORDERS", 2)
    return restored


def assert_same(answer, expected):
    names = ("pods", "workloads", "nodes", "rollouts") if hasattr(answer, "pods") else ("losses", "findings")
    for name in names:
        pd.testing.assert_frame_equal(getattr(answer, name), getattr(expected, name))
    assert (answer.verdict, answer.notices, answer.unevaluated) == (
        expected.verdict,
        expected.notices,
        expected.unevaluated,
    )
    assert answer.summary == expected.summary
    assert getattr(answer, "pod_outcomes", None) == getattr(expected, "pod_outcomes", None)
    assert getattr(answer, "settled_s", None) == getattr(expected, "settled_s", None)


def check_questions(cluster, changes):
    # All answers are read last, so that one which still refers to the shared run would differ.
    answers = [cluster.change(**change) for change in changes]
    with without_shortcuts():
        cluster._forks = Forks()
        for change, answer in zip(changes, answers, strict=True):
            assert_same(answer, cluster.change(**change))


def check_losses(cluster, unit, **change):
    answer = cluster.lose_any(unit, **change)
    with without_shortcuts():
        cluster._forks = Forks()
        assert_same(answer, cluster.lose_any(unit, **change))


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("seed", [1, pytest.param(2, marks=pytest.mark.long)])
def test_answers_do_not_depend_on_earlier_questions(seed, restores):
    rng = random.Random(seed)
    policy = k8slab.policy("kube-default").with_ties("random")
    cluster = k8slab.ClusterWhatIf(random_dump(rng), policy=policy, seed=seed)
    check_questions(cluster, [*(random_removal(rng) for _ in range(6)), random_edit(rng)])
    assert len(restores) >= 4
    restores.clear()
    check_losses(cluster, "node", **random_edit(rng))
    assert len(restores) >= 3


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("autoscaler", ["karpenter", "cluster-autoscaler"])
def test_losses_with_an_autoscaler_equal_those_of_new_runs(autoscaler, restores):
    cluster = k8slab.ClusterWhatIf(random_dump(random.Random(1), autoscaler))
    check_losses(cluster, "zone", with_autoscalers=True)
    assert restores


@pytest.mark.long
@pytest.mark.compiled
def test_compiled_tables_are_restored(restores):
    cluster = k8slab.ClusterWhatIf(generated.dump(12, load=0.8))
    changes = [{kind: f"node-{row}"} for row in range(2) for kind in ("lose_node", "drain")]
    upgrade = {"drain": [f"node-{row}" for row in range(10)], "one_by_one": True, "uncordon": True}
    check_questions(cluster, [*changes, {"lose_zone": generated.ZONES[0]}, changes[0], upgrade])
    assert len(restores) == 5


def small_cluster(**options):
    objects = [*running("Deployment", "web", "ab"), *running("Deployment", "api", "bc")]
    return k8slab.ClusterWhatIf([*map(node, "abc"), *objects], **options)


@pytest.mark.long
def test_only_the_pods_of_a_drained_node_are_compared():
    baseline = small_cluster()._baseline()
    after = baseline.settle(Change(drain="a"), baseline.dump, baseline.adoption)
    assert untouched_rows(baseline.steady_state(), after).tolist() == [1, 2, 3]
    comparison = outcomes.Comparison(baseline.steady_state(), after)
    assert [pod.node for pod in comparison.pods_before.values()] == ["a"]
    assert [pod.workload for pod in comparison.pods_after.values()] == ["default/web"]


@dataclass(frozen=True)
class OwnFilter(NodeUnschedulable):
    notes: list = field(default_factory=list, compare=False)


@pytest.mark.long
def test_run_with_a_plugin_of_the_user_is_built_anew(restores):
    default = k8slab.policy("kube-default")
    cluster = small_cluster(policy=replace(default, filters=(*default.filters, OwnFilter())))
    assert cluster.lose_any("node").summary["safe"] == 3
    assert not restores


@pytest.mark.long
def test_run_that_is_in_use_is_not_lent_again():
    baseline = small_cluster()._baseline()
    forks = Forks()

    def settled(name):
        return baseline.settled(Change(drain=name), baseline.dump, baseline.adoption, forks, 0)

    for name in "ab":
        with settled(name) as recorded:
            assert not len(recorded.world.state.pods_on(recorded.drained))
    with settled("a") as outer, settled("b") as inner:
        assert outer.world is recorded.world
        assert inner.world is not outer.world
        assert not len(outer.world.state.pods_on(outer.drained))


@pytest.mark.long
def test_large_dump_is_settled_by_loading_and_can_be_pickled(monkeypatch):
    monkeypatch.setattr("k8slab.operations.what_if.questions._LARGE_DUMP", 4)
    cluster = small_cluster()
    assert cluster._baselines[0].settled
    answer = cluster.drain("a")
    assert_same(pickle.loads(pickle.dumps(cluster)).drain("a"), answer)


def test_workloads_are_stored_without_their_conversions():
    cluster = small_cluster()
    part = cluster._adoption.parts[0]
    before = pickle.dumps(part)
    cluster.drain("a")
    assert part.conversions.specs
    assert "conversions" not in vars(pickle.loads(pickle.dumps(part)))
    assert pickle.loads(before) == part


def random_object_edit(rng):
    name = f"app{rng.randrange(5)}"
    claim = bound_claim(rng.choice(["data", "other"]))
    scaled = manifest("Deployment", "db", pod_spec("100m"), replicas=rng.randrange(4))
    adopter = manifest("ReplicaSet", "bare", pod_spec("0"), replicas=2)
    suspended = manifest("Job", "batch", pod_spec("250m", restartPolicy="Never"), suspend=True)
    default_class = {"kind": "PriorityClass", "metadata": {"name": "usual"}, "value": 5, "globalDefault": True}
    applied = [claim, [scaled], [adopter], [suspended], [default_class], [live_pod("added", NODES[0], pod_spec("0"))]]
    return rng.choice(
        [random_edit(rng), {"restart": name}, {"cordon": NODES[0]}, *({"apply": item} for item in applied)]
    )


def comparable(workload):
    """Rollouts compare by identity, and pods that admission has changed are new objects."""
    pods = [pod.content for pod in workload.pods]
    return replace(workload.part, rollout=None), repr(workload.part.rollout), pods, workload.revisions


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("seed", range(3))
def test_adoption_of_an_edit_equals_that_of_a_new_dump(seed, monkeypatch):
    rng = random.Random(seed)
    baseline = k8slab.ClusterWhatIf(random_dump(rng))._baseline()
    changes = [Change(**random_object_edit(rng)) for _ in range(10)]
    reusing = [evaluation.adopt_for_steady_state(item.edited(baseline.dump, ()), baseline.adoption) for item in changes]
    monkeypatch.setattr(Dump, "reused", lambda self, convert, *inputs: convert(*inputs))
    monkeypatch.setattr(admission, "_complete_pods", lambda pods: set())
    for change, adoption in zip(changes, reusing, strict=True):
        expected = evaluation.adopt_for_steady_state(change.edited(baseline.dump, ()))
        assert adoption.cluster.content_hash() == expected.cluster.content_hash()
        assert adoption.cluster.objects == expected.cluster.objects
        assert adoption.cluster.notices == expected.cluster.notices
        assert adoption.cluster.bound.source == expected.cluster.bound.source
        assert list(map(comparable, adoption.workloads)) == list(map(comparable, expected.workloads))
