"""A checkpoint, which restores only the changed parts of the resident tables, gives them all their earlier contents."""

import random

import numpy as np
import pytest

from k8slab.domain.cluster.columns import Codes
from k8slab.domain.cluster.pod_spec import HOSTNAME, ZONE, HostPort, Requirement
from k8slab.policies.resident.tables import ResidentTables
from k8slab.simulation.runtime.checkpoint import Checkpoint
from tests.support.scheduling.small_states import add_pod, spread, state_of, term
from tests.support.scheduling.trials import DEFAULT

APPS = ["web", "db", "cache"]


def add_random_pod(rng, state, apps):
    selector = (Requirement("app", "In", (rng.choice(apps),)),)
    key = rng.choice([HOSTNAME, ZONE])
    rules = [{}, {"anti_affinity": (term(key, selector),)}, {"spread": (spread(key, 1, selector),)}]
    rules.append({"ports": (HostPort(rng.choice([80, 81])),)})
    node = rng.choice(np.flatnonzero(state.node_alive).tolist())
    return add_pod(state, node, cpu=10, app=rng.choice(apps), **rng.choice(rules))


def change_randomly(rng, state):
    bound = np.flatnonzero(state.pod_node >= 0)
    pod = np.array([rng.choice(bound.tolist())])
    node = rng.choice(np.flatnonzero(state.node_alive).tolist())
    match rng.randrange(6):
        case 0:
            add_random_pod(rng, state, [*APPS, "new"])
        case 1:
            state.remove_pods(pod)
        case 2:
            state.unbind(pod)
            state.bind(pod, np.array([node]), force=True)
        case 3:
            state.update_node(node, labels={**state.node_labels(node), ZONE: rng.choice("xyz")})
        case 4:
            state.update_pod(int(pod[0]), labels={"app": rng.choice(APPS)})
        case 5:
            names = [f"n{len(state.node_alive)}-{number}" for number in range(rng.choice([1, 1, 8]))]
            allocatable = np.tile([[4000], [2**33], [20]], len(names))
            state.add_nodes(names, allocatable, labels={HOSTNAME: Codes.of(names)})


def follow(tables, state):
    tables.sync(state.node_columns())
    assert tables.prepare_constraints(tables.classes_of(np.flatnonzero(state.pod_alive)))


def contents(tables):
    topology, groups = tables._topology, tables._topology._groups
    indexes = [vars(index)[name] for index in (groups._terms, groups._selectors) for name in ("_by_label", "_unlisted")]
    of_groups = groups.classes, groups.ports, groups._by_label, groups._carriers, groups._selected, indexes
    of_topology = topology._class_numbers, topology._counters, topology._counter_layouts, topology._increments
    return topology.counts.tolist(), repr((of_groups, of_topology, tables._classes._numbers, tables._classes._shapes))


@pytest.mark.mostly_long
@pytest.mark.parametrize("seed", range(4))
def test_tables_are_restored_after_random_changes(seed):
    rng = random.Random(seed)
    state = state_of("xxyyz")
    for _ in range(16):
        add_random_pod(rng, state, APPS)
    tables = ResidentTables(DEFAULT, state, ("app",))
    follow(tables, state)
    expected = contents(tables)
    checkpoint = Checkpoint((state, tables))
    differences = 0
    for _ in range(25):
        for _ in range(rng.randint(1, 3)):
            change_randomly(rng, state)
            follow(tables, state)
        if rng.random() < 0.1:
            tables.remove_node(0)
        differences += contents(tables) != expected
        checkpoint.restore()
        assert contents(tables) == expected
    assert differences > 15
