"""Each placement path decides as the stepwise path does. The kernels run as Python here, and compiled in long tests."""

from dataclasses import replace

import numpy as np
import pytest

import k8slab
from k8slab import Cluster, Workload, policy
from k8slab.domain.instants import SECOND_NS
from k8slab.experiments.scheduling.placement import build_columns
from k8slab.policies import gpu_policy_names, plugins
from k8slab.policies.engine import dispatch, grouping, tree
from k8slab.policies.incremental import index_state, victims
from tests.support.scheduling.constrained_pods import KUBE, inputs_of, node, placed, pod
from tests.support.scheduling.python_kernels import python_kernels
from tests.support.scheduling.scenarios import HOSTNAME, PREFERRED, REQUIRED, ZONE

DISK = "example.com/disk"
THREE = {"cpu": 2, "memory": 1, DISK: 3}
ON_DEVICES = KUBE.with_filter(plugins.GpuDevices())
both_ties = pytest.mark.parametrize("ties", ["lowest", "random"])


@pytest.fixture(autouse=True)
def _as_python():
    with python_kernels():
        yield


def assert_paths_agree(rule, inputs, *paths, **options):
    expected = placed(rule, *inputs, "stepwise", **options)
    assert (expected.node_rows >= 0).any()
    for path in paths:
        found = placed(rule, *inputs, path, **options)
        assert found.node_rows.tolist() == expected.node_rows.tolist(), path
        assert found.evictions == expected.evictions, path
        assert found.next_start == expected.next_start, path
        np.testing.assert_array_equal(found.devices, expected.devices)
    return expected


def sized_tables(nodes, pods, *, priorities=1, gpus=False):
    """Return nodes of a few sizes, and pods of distinct sizes that fill them at about three pods per node."""
    draw = np.random.default_rng(0)
    node_columns = {
        "node": [f"n{i}" for i in range(nodes)],
        "cpu_milli": draw.choice([4000, 8000], nodes),
        "memory_bytes": draw.choice([5000, 8000], nodes),
        DISK: draw.choice([0, 100], nodes),
        "taints": draw.choice(["", "a=b:NoSchedule"], nodes, p=[0.8, 0.2]),
    }
    pod_columns = {
        "pod": [f"p{i}" for i in range(pods)],
        "cpu_milli": draw.integers(1, 40, pods) * 100,
        "memory_bytes": draw.integers(1, 40, pods) * 100,
        DISK: draw.integers(-6, 7, pods).clip(0) * 10,
        "tolerations": draw.choice(["", "a=b:NoSchedule"], pods),
        "priority": draw.integers(priorities, size=pods),
    }
    if gpus:
        node_columns["gpu"] = draw.choice([0, 1, 2, 4], nodes)
        pod_columns["gpu_milli"] = draw.choice([0, 200, 300, 500, 700, 1000, 2000], pods)
    return Cluster.from_frame(node_columns, units={"memory": "bytes"}), Workload.from_frame(pod_columns)


def sized_inputs(nodes, pods, **options):
    return build_columns(*sized_tables(nodes, pods, **options))


def departures(pods):
    return np.arange(pods) + np.random.default_rng(0).integers(1, pods, pods)


# -- resources -----------------------------------------------------------------------


@pytest.mark.long
@pytest.mark.ci_cases(2)
@pytest.mark.parametrize("name", ["kube-default", "most-allocated", "balanced", "best-fit", "dot-product"])
def test_paths_agree_while_pods_depart(name):
    assert_paths_agree(policy(name), sized_inputs(10, 40), "tree", "scan", ties="lowest", departures=departures(40))


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("name", ["kube-default", "best-fit"])
def test_paths_preempt_the_same_pods(name):
    rule = replace(policy(name), post_filter=KUBE.post_filter)
    assert assert_paths_agree(rule, sized_inputs(10, 70, priorities=4), "tree", "groups", "scan").evictions


@pytest.mark.long
@pytest.mark.ci_cases(2)
@both_ties
@pytest.mark.parametrize(("nodes", "top_level"), [(4200, 4), (200, 1)])
def test_deep_or_wide_tree_finds_the_few_large_nodes(nodes, top_level, ties, monkeypatch):
    monkeypatch.setattr(tree, "_TOP_LEVEL", top_level)
    cpu = np.full(nodes, 10)
    cpu[np.random.default_rng(0).choice(nodes, 20)] = cpu[-3:] = 1000
    cluster = Cluster.of([f"n{i}" for i in range(nodes)], [cpu, cpu, cpu])
    workload = Workload.of([f"p{i}" for i in range(60)], [[500, 300, 1], [200, 500, 1], [5, 5, 1]] * 20)
    assert_paths_agree(KUBE, build_columns(cluster, workload), "tree", ties=ties, departures=departures(60))


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize(
    ("rule", "ties"),
    [
        (KUBE, "lowest"),
        (KUBE, "random"),
        (policy("most-allocated"), "random"),
        (policy("best-fit"), "random"),
        (policy("dot-product"), "lowest"),
        (policy("least-allocated", resources=THREE).with_score(plugins.WorstFit(), 2), "lowest"),
        (policy("requested-to-capacity", resources=THREE, shape=[(10, 9), (40, 0), (90, 10)]), "lowest"),
    ],
    ids=lambda value: getattr(value, "name", value),
)
def test_blocks_find_the_best_node_for_rare_sizes(rule, ties, monkeypatch):
    monkeypatch.setattr(tree, "assign_columns", lambda problem, ties: np.full(problem.classes, -1, np.int32))
    assert_paths_agree(rule, sized_inputs(20, 60), "tree", ties=ties, departures=departures(60))


@pytest.mark.long
@both_ties
def test_blocks_break_ties_among_many_equal_nodes(ties, monkeypatch):
    monkeypatch.setattr(tree, "assign_columns", lambda problem, ties: np.full(problem.classes, -1, np.int32))
    cluster = Cluster.of([f"n{i}" for i in range(140)], np.full((3, 140), 1000))
    sizes = np.random.default_rng(0).integers(1, 7, (330, 3)) * [100, 100, 1]
    workload = Workload.of([f"p{i}" for i in range(330)], sizes)
    assert_paths_agree(KUBE, build_columns(cluster, workload), "tree", ties=ties)


@pytest.mark.long
def test_pod_preempts_for_a_single_unit_of_a_resource():
    full = [node("n0", pods="2"), pod("low", "n0"), pod("middle", "n0", priority=1)]
    inputs = inputs_of(full, pod("high", priority=2), pod("late"))
    decisions = assert_paths_agree(KUBE, inputs, "tree", "groups", "scan")
    assert (decisions.node_rows.tolist(), len(decisions.evictions)) == ([0, -1], 1)


def test_pods_without_requests_are_scored_with_the_default_requests():
    nodes = [node(f"n{i}", cpu="1") for i in range(4)]
    inputs = inputs_of(nodes, *(pod(f"p{i}", containers=[{"name": "c", "image": "app"}]) for i in range(4)))
    assert assert_paths_agree(KUBE, inputs, "groups", "scan").node_rows.tolist() == [0, 1, 2, 3]
    assert assert_paths_agree(KUBE.sampled(50, at_least=2), inputs, "scan").node_rows.tolist() == [0, 2, 1, 3]


@pytest.mark.long
def test_paths_agree_on_shared_gpus():
    assert_paths_agree(ON_DEVICES, sized_inputs(10, 40, gpus=True), "tree", "scan", departures=departures(40))
    assert assert_paths_agree(ON_DEVICES, sized_inputs(10, 60, priorities=3, gpus=True), "tree", "scan").evictions


@pytest.mark.parametrize("name", gpu_policy_names())
def test_scan_chooses_the_same_gpus(name):
    assert_paths_agree(policy(name), sized_inputs(8, 16, gpus=True), "scan")


@pytest.mark.long
@both_ties
def test_sampled_scan_agrees_while_pods_depart(ties):
    rule = ON_DEVICES.sampled(30, at_least=2)
    assert_paths_agree(rule, sized_inputs(10, 40, gpus=True), "scan", ties=ties, departures=departures(40))


# -- users' plugins ------------------------------------------------------------------


@k8slab.node_score
def coarse(node, pod):
    return (pod.cpu_milli - node.free_cpu_milli) // 700 / 3


@k8slab.node_filter
def uncrowded(node, pod):
    return node.pod_count < 2


@k8slab.score_plugin
def roomy(free_cpu_milli, score):
    score[:] = free_cpu_milli / 70


@pytest.mark.long
@both_ties
def test_paths_agree_with_node_plugins(ties):
    rule = KUBE.with_score(coarse, 9).with_filter(uncrowded)
    assert_paths_agree(rule, sized_inputs(10, 30), "tree", "scan", ties=ties, departures=departures(30))


@pytest.mark.long
@both_ties
def test_index_agrees_with_a_score_over_arrays(ties, monkeypatch):
    monkeypatch.setattr(dispatch, "SMALL_PODS", -1)
    rule = KUBE.with_score(roomy, 2)
    nodes, pods = sized_inputs(10, 4)
    inputs = nodes, pods.take(np.arange(40) % 4)
    expected = rule.place(*inputs, ties=ties, path="stepwise")
    assert rule.place(*inputs, ties=ties).node_rows.tolist() == expected.node_rows.tolist()


# -- constraints between pods --------------------------------------------------------


def random_spec(draw, app):
    """Return a pod spec with a few constraints, which select the pod's own app or a random one."""

    def term():
        selected = str(draw.choice([app, app, *"xyz"]))
        return {"topologyKey": str(draw.choice([HOSTNAME, ZONE])), "labelSelector": {"matchLabels": {"app": selected}}}

    def weighted(**fields):
        return [{"weight": int(draw.integers(1, 100)), **fields}]

    affinity = {}
    for kind in ("podAffinity", "podAntiAffinity"):
        choices = [{}, {}, {REQUIRED: [term()]}, {PREFERRED: weighted(podAffinityTerm=term())}]
        affinity[kind] = draw.choice(choices)
    in_zone = {"matchExpressions": [{"key": ZONE, "operator": "In", "values": ["a", "b"]}]}
    choices = [{}, {}, {REQUIRED: {"nodeSelectorTerms": [in_zone]}}, {PREFERRED: weighted(preference=in_zone)}]
    affinity["nodeAffinity"] = draw.choice(choices)
    spread = [
        {**term(), "topologyKey": key, "maxSkew": int(draw.integers(1, 3)), "whenUnsatisfiable": action}
        for key in (HOSTNAME, ZONE)
        for action in ("DoNotSchedule", "ScheduleAnyway")
        if draw.random() < 0.3
    ]
    return {"affinity": affinity, "topologySpreadConstraints": spread}


def constrained_inputs(seed, priorities=1):
    """Return 12 nodes with 6 running pods, and 30 pending pods. The pods belong to three apps."""
    draw = np.random.default_rng(seed)
    nodes = [node(f"n{i}", "abc"[i % 3], cpu=str(draw.choice([1, 2, 4]))) for i in range(12)]
    nodes[4]["spec"] = {"taints": [{"key": "old", "effect": "PreferNoSchedule"}]}
    nodes[5]["status"]["images"] = [{"names": ["app:latest"], "sizeBytes": 2**31}]
    del nodes[7]["metadata"]["labels"][ZONE]
    specs = {app: random_spec(draw, app) for app in "xyz"}
    cpu = {"x": "200m", "y": "500m", "z": "1"}
    pods = []
    for i, app in enumerate(draw.choice(list(specs), 36).tolist()):
        on = f"n{2 * i}" if i < 6 else ""
        pods.append(pod(f"p{i}", on, cpu[app], int(draw.integers(priorities)), **specs[app]))
        pods[-1]["metadata"]["labels"] = {"app": app}
        if app == "x" and seed % 4 == 1:
            del pods[-1]["spec"]["containers"][0]["resources"]["requests"]["memory"]
        if app == "z" and seed % 2:
            pods[-1]["spec"]["containers"][0]["ports"] = [{"containerPort": 80, "hostPort": 80}]
    return inputs_of(nodes + pods[:6], *pods[6:])


@pytest.mark.long
@pytest.mark.ci_cases(8)
@pytest.mark.parametrize("seed", range(18))
def test_paths_agree_on_constraints(seed, monkeypatch):
    # Groups are formed by no topology key, by the zone, or by every key.
    monkeypatch.setattr(grouping, "MAX_GROUP_FRACTION", [0.0, 0.5, 2.0][seed % 3])
    assert_paths_agree(KUBE, constrained_inputs(seed), "groups", "scan", ties="random" if seed < 9 else "lowest")


@pytest.mark.long
@pytest.mark.ci_cases(4)
@pytest.mark.parametrize("seed", range(21, 31, 2))
def test_paths_preempt_the_same_pods_for_constraints(seed):
    assert_paths_agree(KUBE, constrained_inputs(seed, priorities=3), "groups", "scan")


@pytest.mark.parametrize("seed", range(6))
def test_sampled_scan_agrees_on_constraints(seed):
    assert_paths_agree(KUBE.sampled(40, at_least=2), constrained_inputs(seed), "scan", ties="random", search_start=seed)


@k8slab.node_score(peers=k8slab.pod_counts(["x", "y"], by=ZONE, label="app"))
def near_x(node, pod):
    return node.peers[0] - node.peers[1]


@pytest.mark.long
def test_scan_updates_the_pod_counts_of_a_plugin():
    assert_paths_agree(KUBE.with_score(near_x, 50), constrained_inputs(0), "scan")


# -- simulations ---------------------------------------------------------------------


@pytest.mark.long
@pytest.mark.parametrize("name", ["kube-default", "best-fit", "first-fit"])
def test_index_and_victim_search_agree_with_numpy_in_a_simulation(name, monkeypatch):
    cluster, workload = sized_tables(6, 24, priorities=3, gpus=True)
    timed = workload.with_times(np.arange(24) * 5 * SECOND_NS, np.full(24, 90 * SECOND_NS))
    rule = replace(policy(name), post_filter=KUBE.post_filter)
    found = k8slab.Simulation(cluster, timed, policy=rule).run("3m").frames.pods
    monkeypatch.setattr(index_state, "is_node_local", lambda *_: False)
    monkeypatch.setattr(victims, "kernel_supports", lambda _: False)
    assert found.equals(k8slab.Simulation(cluster, timed, policy=rule).run("3m").frames.pods)
    assert found["evictions"].any()
