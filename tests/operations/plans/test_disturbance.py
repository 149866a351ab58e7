"""Among drains that save the same, `consolidate` chooses the one that disturbs the least."""

from itertools import combinations, permutations

import numpy as np
import pytest

import k8slab
from k8slab.operations.plans.disturbance import Disturbances, GentleSearch
from k8slab.operations.plans.settled import Settled
from tests.support.kubernetes.packed import app, case_of, catalogue_of, job, objects_of, what_if

# The warnings are the notices about what a dump lacks.
pytestmark = [pytest.mark.filterwarnings("ignore::UserWarning"), pytest.mark.usefixtures("one_order")]


def budget(name):
    spec = {"selector": {"matchLabels": {"app": name}}, "maxUnavailable": 1}
    return {"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": name}, "spec": spec}


def disturbances(case, *more):
    return Disturbances(Settled(what_if(case, *more)._baseline()))


def mask(case, nodes):
    return np.array([node["name"] in nodes for node in case["nodes"]])


def gentlest(case, start, cost, feasible=lambda nodes: nodes):
    search = GentleSearch(disturbances(case), np.array(cost, dtype=float), feasible, lambda: False)
    nodes = search.run(np.flatnonzero(mask(case, start)), np.ones(len(cost), dtype=np.bool_))
    return "".join(sorted(case["nodes"][node]["name"] for node in nodes))


def test_disturbance_counts_outages_restarted_jobs_and_evicted_pods():
    case = case_of("xxx", app("web", 100, "ab"), app("model", 100, "a"), app("api", 100, "bb"))
    found = disturbances(case, *job("bc"), budget("api"))
    assert [found.of(mask(case, nodes)) for nodes in ("a", "b", "ab", "c")] == [
        (1, 0, 2),
        (0, 1, 4),
        (2, 1, 6),
        (0, 1, 1),
    ]


def test_exchange_keeps_the_cost_and_may_change_the_number_of_nodes():
    case = case_of("xxxx", app("model", 100, "a"))
    assert gentlest(case, "a", [0.3, 0.1, 0.2, 0.29]) == "bc"
    assert gentlest(case, "a", [0.3, 0.1, 0.1, 0.29]) == "a"


def test_exchange_of_two_nodes_is_found_if_no_single_one_is_feasible():
    case = case_of("xxxx", app("model", 100, "ab"))
    assert gentlest(case, "ab", [1] * 4, lambda nodes: nodes if set(nodes) == {2, 3} else None) == "cd"


@pytest.mark.long
@pytest.mark.parametrize("busy", "ab")
@pytest.mark.parametrize("is_priced", [False, True])
def test_empty_twin_is_drained(busy, is_priced):
    case = case_of("xx", app("model", 2000, busy))
    plan = what_if(case).consolidate(catalogue_of(case) if is_priced else None, effort=0.1)
    assert plan.drainable == plan.removed == sorted({"a", "b"} - {busy})
    assert plan.moves.empty


@pytest.mark.long
@pytest.mark.ci_cases(2)
@pytest.mark.parametrize("names", list(permutations("abc"))[::2])
def test_more_evictions_are_preferred_to_an_outage_and_to_a_restarted_job(names):
    single, batch, replicated = names
    case = case_of("xxxx", app("model", 2500, single), app("web", 800, [replicated] * 3 + ["d"]))
    case["apps"].append(app("shell", 600, "d", bare=True))
    plan = what_if(case, *job(batch, cpu=2500)).consolidate(effort=0.1)
    assert plan.drainable == [replicated]


@pytest.mark.long
@pytest.mark.compiled
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize(
    ("settings", "count"), [({}, 8), ({"survive": "node"}, 7), ({"survive": "zone"}, 6), ({"headroom": 0.2}, 7)]
)
def test_drain_of_many_equal_nodes_disturbs_the_least(settings, count):
    busy = "bcfhi"
    case = case_of("xy" * 5, *(app(f"app-{node}", 1100, node) for node in busy), app("web", 100, "aabdj"))
    objects = objects_of(case)
    plan = k8slab.ClusterWhatIf(objects[::-1], progress=False).consolidate(effort=0.1, **settings)
    found = disturbances(case)
    options = [set(nodes) for nodes in combinations("abcdefghij", len(plan.drainable))]
    if settings.get("survive") == "zone":
        options = [nodes for nodes in options if len(nodes & set("acegi")) == len(nodes) // 2]
    assert found.of(mask(case, plan.drainable)) == min(found.of(mask(case, nodes)) for nodes in options)
    assert len(plan.drainable) == count
