"""The time and memory of plans on large generated dumps. The largest can take over 40 minutes."""

import json

import pytest

import k8slab
from benchmarks.figures import publish_relative
from benchmarks.generated import dump
from benchmarks.measuring import cpu_seconds, report
from benchmarks.sizes import SMALL, assert_full_size, check_answer, sized
from benchmarks.test_large_what_if import Asked, ask_in_new_process

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")  # the notices about what a dump lacks
LARGE_POD = {
    "kind": "Pod",
    "metadata": {"name": "large"},
    "spec": {"containers": [{"name": "main", "image": "app", "resources": {"requests": {"cpu": "14"}}}]},
}
NODES = sized(1000, 12)
# The highest cost of `cheapest_nodes` as a multiple of its bound, by the number of nodes.
COST_LIMITS = {1000: 1.015, 5000: 1.03}


def consolidate(cluster, nodes):
    answer = cluster.consolidate()
    assert answer.ok
    assert len(answer.removed) <= answer.bound
    assert_full_size(len(answer.removed) >= 0.99 * answer.bound)
    assert_full_size(len(answer.drainable) > 0.3 * nodes)
    return Asked("consolidate", f"{len(answer.removed)} of {answer.bound}, {len(answer.drainable)} drainable")


def cheapest_nodes(cluster, nodes):
    answer = cluster.cheapest_nodes(k8slab.simulation.InstanceCatalogue.example())
    assert answer.ok
    assert_full_size(len(answer.moves) > 20 * nodes)
    if nodes in COST_LIMITS:
        assert answer.cost_per_hour <= COST_LIMITS[nodes] * answer.bound
    return Asked("cheapest_nodes", f"{answer.cost_per_hour:.3f} for {answer.bound:.3f}")


def make_room(cluster, nodes):
    answer = cluster.make_room(LARGE_POD)
    assert answer.ok
    assert 0 < len(answer.moves) == answer.bound
    return Asked("make_room", len(answer.moves))


PLANS = (consolidate, cheapest_nodes, make_room)


def ask_for_every_plan(cluster, nodes):
    for plan in PLANS:
        yield plan(cluster, nodes)


@pytest.fixture(scope="module")
def dump_path(tmp_path_factory):
    path = tmp_path_factory.mktemp("plans") / "dump.json"
    path.write_text(json.dumps({"kind": "List", "items": dump(NODES)}))
    return path


@pytest.fixture(scope="module")
def _loaded_kernels():
    if not SMALL:
        cluster = k8slab.ClusterWhatIf(dump(12))
        cluster.consolidate()
        cluster.cheapest_nodes(k8slab.simulation.InstanceCatalogue.example())
        cluster.make_room(LARGE_POD)


@pytest.mark.published
@pytest.mark.usefixtures("_loaded_kernels")
@pytest.mark.parametrize("plan", PLANS)
def test_plan_for_1000_nodes_against_loading_the_dump(plan, dump_path):
    cluster, load_s = cpu_seconds(lambda: k8slab.ClusterWhatIf(dump_path), rounds=1)
    asked, plan_s = cpu_seconds(lambda: plan(cluster, NODES), rounds=1)
    check_answer(asked.answer)
    result = f"{asked.answer}; {plan_s:.1f} s; {plan_s / load_s:.1f} times"
    report(f"{asked.name} for 1,000 nodes, against loading the dump", result)
    limit = {consolidate: 25, cheapest_nodes: 15, make_room: 10}[plan]
    publish_relative(f"`{asked.name}` on a generated dump of 1,000 nodes", plan_s, load_s, limit=limit)


def test_plans_for_5000_nodes_need_less_than_3_gb(tmp_path):
    load, *plans = ask_in_new_process(ask_for_every_plan, tmp_path)
    slowest = max(plans, key=lambda step: step.seconds)
    gigabytes = max(step.gigabytes for step in plans)
    limit_s = 10 * load.seconds
    result = f"{slowest.seconds:,.0f} s and {gigabytes:.1f} GB, against limits of {limit_s:,.0f} s and 3 GB"
    report(f"`{slowest.name}`", result)
    assert_full_size(gigabytes < 3)
    assert_full_size(slowest.seconds <= limit_s)
