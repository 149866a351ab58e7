"""The kernels on a model that was read from the plugins, against those plugins and against plain Python."""

import random
from unittest.mock import Mock

import numpy as np
import pytest

from k8slab.kernels.plans.packing import admitting_nodes, fewest_victims, move, next_node
from k8slab.operations.plans.model import read_problem
from k8slab.operations.plans.settled import Settled
from k8slab.operations.plans.verification import Verifier
from tests.support.kubernetes.packed import HOST, ZONE, app, case_of, pod_spec, what_if

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")  # the notices about what a dump lacks


def random_spec(rng, name):
    term = {
        "topologyKey": rng.choice([HOST, ZONE]),
        "labelSelector": {"matchLabels": {"app": rng.choice([name, "app0"])}},
    }
    required = {"requiredDuringSchedulingIgnoredDuringExecution": [term]}
    spread = {
        **term,
        "maxSkew": rng.choice([1, 2]),
        "minDomains": rng.choice([1, 4]),
        "whenUnsatisfiable": "DoNotSchedule",
    }
    with_port = pod_spec([300, 100])
    with_port["containers"][0]["ports"] = [{"containerPort": 80, "hostPort": 80}]
    affinities = [{"affinity": {kind: required}} for kind in ("podAffinity", "podAntiAffinity")]
    return rng.choice([*affinities, {"topologySpreadConstraints": [spread]}, with_port, {"nodeSelector": {ZONE: "x"}}])


@pytest.mark.mostly_long
@pytest.mark.compiled
@pytest.mark.parametrize("seed", range(8))
def test_kernels_admit_the_same_nodes_as_the_filters(seed):
    rng = random.Random(seed)
    names = [f"app{number}" for number in range(5)]
    apps = [app(name, rng.choice([300, 700]), rng.sample("abcde", 3), spec=random_spec(rng, name)) for name in names]
    cluster = Settled(what_if(case_of("xxyyz", *apps))._baseline())
    rows = cluster.relocating[2:]
    home = cluster.state.pod_node[rows].astype(np.int64)
    problem = read_problem(cluster.policy, cluster.without(rows), cluster.state.pod_columns(rows), home)
    model = problem.model
    verifier = Verifier(cluster.policy, cluster.without(rows), cluster.state.pod_columns(rows[problem.order]))
    packing = problem.packing(np.full(len(rows), -1), cluster.nodes.alive, seed)
    admitted = np.zeros(5, dtype=np.bool_)
    for pod in rng.choices(range(len(rows)), k=30):
        move(model, packing, pod, -1)
        verifier.assume(pod, -1)
        admitting_nodes(model, packing, pod, admitted)
        assert admitted.tolist() == [verifier.admits(pod, node) for node in range(5)]
        node = rng.choice(np.flatnonzero(admitted).tolist() or [-1])
        move(model, packing, pod, node)
        verifier.assume(pod, node)

    packing = problem.packing(model.home, cluster.nodes.alive, seed)
    cpu = problem.resources.index("cpu")
    request = np.where(np.arange(len(problem.resources)) == cpu, 3500, 0)
    victims = np.zeros(5, dtype=np.int64)
    fewest_victims(model, packing, request, victims)
    for node in range(5):
        sizes = sorted(model.request[model.class_of[model.home == node], cpu], reverse=True)
        enough = (count for count in range(len(sizes) + 1) if packing.free[node, cpu] + sum(sizes[:count]) >= 3500)
        assert victims[node] == next(enough, len(rows) + 1)


@pytest.mark.long
def test_next_node_visits_every_node_once():
    for count in range(1, 200):
        cycle = [0]
        for _ in range(count):
            cycle.append(next_node(cycle[-1], count))
        assert sorted(cycle[1:]) == list(range(count))


@pytest.mark.long
def test_spread_pods_that_are_sorted_by_zone_need_few_rounds_of_verification(monkeypatch):
    selector = {"matchLabels": {"app": "web"}}
    spread = {"topologyKey": ZONE, "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule", "labelSelector": selector}
    case = case_of("xyz", app("web", 10, "a" * 40 + "b" * 40 + "c" * 40, spec={"topologySpreadConstraints": [spread]}))
    cluster = Settled(what_if(case)._baseline())
    rows = cluster.relocating[np.argsort(cluster.state.pod_node[cluster.relocating])]
    verifier = Verifier(cluster.policy, cluster.without(rows), cluster.state.pod_columns(rows))
    admits = Mock(wraps=verifier.admits)
    monkeypatch.setattr(verifier, "admits", admits)
    assert verifier.place(range(120), cluster.state.pod_node[rows], cluster.nodes.alive) == []
    assert admits.call_count < 5 * 120
