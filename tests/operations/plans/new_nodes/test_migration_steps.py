"""The parts of a move to new nodes: the order of the drain, the manual moves, and the spare nodes."""

from collections import Counter
from dataclasses import replace

import numpy as np
import pytest

from k8slab.operations.plans.answers.disruptions import Disruptions
from k8slab.operations.plans.commands.rehearsal import Rehearsal
from k8slab.operations.plans.commands.simulated_cluster import Harm
from k8slab.operations.plans.effort import Effort
from k8slab.operations.plans.new_nodes.cron_job_nodes import CronJobRoom, Simulated
from k8slab.operations.plans.new_nodes.migration import Migration
from k8slab.operations.plans.new_nodes.offers import Offers
from k8slab.operations.plans.new_nodes.spare_nodes import NodeKind
from k8slab.operations.plans.settled import Settled
from tests.support.kubernetes.cluster_objects import budget
from tests.support.kubernetes.packed import app, case_of, catalogue_of, job, pod_spec, what_if
from tests.support.kubernetes.plan_answers import moves, new_nodes, replacement

pytestmark = [pytest.mark.filterwarnings("ignore::UserWarning"), pytest.mark.usefixtures("one_order")]
FIRST = NodeKind("a", 0, 0.1, allowance=9)
SECOND = NodeKind("b", 1, 0.2, allowance=1)


def migration_of(cluster, plan, *kinds):
    """Return the migration to nodes of these kinds, which copy nodes of the cluster."""
    by_name = {f"new-node-{number}": kind for number, kind in enumerate(kinds)}
    table = new_nodes(*((name, f"like-{kind.model}", kind.price_per_hour) for name, kind in by_name.items()))
    effort = Effort(0.001, 0, progress=False)
    return Migration(cluster, replace(plan, nodes=table), cluster.baseline.dump, by_name, table, effort)


@pytest.fixture(scope="module")
def migration():
    """The plan replaces a and b. The largest pod is db on b, by its memory, and it goes to the second new node."""
    case = case_of(
        "xxx",
        app("web", 2000, "a"),
        app("shell", 500, "bc", bare=True),
        app("db", 100, "b", size=[100, 8000]),
    )
    strict = budget("db", maxUnavailable=0) | {"status": {"disruptionsAllowed": 0}}
    cluster = Settled(what_if(case, strict, *job("aa", backoffLimit=1))._baseline())
    rows = [("default/web-0", "a", "new-node-0", ""), ("default/shell-0", "b", "new-node-0", "")]
    plan = replacement(replaced=["a", "b"], moves=moves(*rows, ("default/db-0", "b", "new-node-1", "")))
    return migration_of(cluster, plan, FIRST, SECOND)


def test_old_nodes_are_ordered_by_their_largest_pod_and_get_its_kind(migration):
    assert list(migration._kind_for_old_node.items()) == [("b", SECOND), ("a", FIRST)]


def test_pods_that_a_drain_refuses_or_fails_are_moved_by_hand_on_the_replaced_nodes(migration):
    expected = {"default/db-0", "default/shell-0", "default/train-0", "default/train-1"}
    assert set(migration._pods_to_move_by_hand()) == expected


def test_only_a_lack_of_room_adds_spare_nodes_and_only_within_the_limits(migration):
    crowded = [Harm("", node, lacks_room=True) for node in "bac"]
    assert migration._nodes_to_relieve(crowded, [], count=1) == [SECOND]
    assert migration._nodes_to_relieve(crowded, [], count=3) == [SECOND, FIRST, FIRST]
    assert migration._nodes_to_relieve(crowded, [SECOND], count=2) == [FIRST, FIRST]
    assert migration._nodes_to_relieve([Harm("", "a")], [], count=1) == []


def test_spare_nodes_are_numbered_after_those_of_the_plan(migration):
    frame = migration._plan_with(replacement(), [SECOND, FIRST]).spare
    assert frame["node"].to_dict() == {0: "new-node-2", 1: "new-node-3"}
    assert frame["instance_type"].tolist() == ["like-b", "like-a"]
    assert list(frame) == list(replacement().nodes)


@pytest.fixture(scope="module")
def full():
    """Two pods of 3 CPUs need two nodes, and the plan has one. The pod of idle requests no CPU."""
    case = case_of("xx", app("web", 3000, "ab"), app("idle", 0, "a"))
    cluster = Settled(what_if(case)._baseline())
    rows = ("default/web-0", "a", "new-node-0", ""), ("default/web-1", "b", "new-node-0", "")
    plan = replacement(replaced=["a", "b"], drain_order=["a", "b"], moves=moves(*rows))
    return cluster, plan, CronJobRoom(cluster, Offers(cluster, catalogue_of(case), 0.0), np.ones(3))


@pytest.mark.long
def test_simulation_adds_the_spare_node_that_a_pending_pod_needs(full):
    cluster, plan, room = full
    found = migration_of(cluster, plan, FIRST)._add_nodes_until_drain_succeeds(plan, [], room, {})
    assert (found.spare["node"].tolist(), found.harm, found.orders) == (["new-node-1"], "", 1)
    assert found.drained_usage["node"].tolist() == ["new-node-0", "new-node-1"]
    assert found.drained_usage["requested_cpu_milli"].tolist() == [3000, 3000]
    assert [notice.code for notice in found.notices] == ["no-requests"]
    assert [kind.at_least for kind in found.awaited] == [4]  # The two old nodes match too.


@pytest.mark.long
def test_harm_remains_if_the_catalog_allows_no_spare_node(full):
    cluster, plan, room = full
    found = migration_of(cluster, plan, FIRST._replace(allowance=0))._add_nodes_until_drain_succeeds(plan, [], room, {})
    assert (found.spare, found.harm) == (None, "default/web-1 stays Pending")


@pytest.mark.long
def test_plan_without_commands_is_not_simulated(full):
    cluster, plan, room = full
    found = migration_of(cluster, replace(plan, keeps_current=True), FIRST).add_spare_nodes(room, {})
    assert (found.orders, found.spare) == (0, None)


NIGHTLY = "default/nightly"
KINDS = {number: NodeKind(name, number, 1, 9) for number, name in enumerate(["small", "medium", "large"])}


@pytest.fixture(scope="module")
def room():
    """A run has two pods of 2 CPUs. The types have 2, 4 and 8 CPUs, and the headroom does not apply to runs."""
    run = {"spec": {"parallelism": 2, "template": {"spec": pod_spec([2000, 100])}}}
    spec = {"schedule": "0 2 * * *", "jobTemplate": run}
    cron_job = {"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "nightly"}, "spec": spec}
    case = case_of("x")
    cluster = Settled(what_if(case, cron_job)._baseline())
    return CronJobRoom(cluster, Offers(cluster, catalogue_of(case), 0.5), np.array([0.1, 0.19, 0.36]))


def simulated(missing, harms=()):
    return Simulated(Rehearsal(1, list(harms), None, Disruptions()), +Counter({NIGHTLY: missing}))


@pytest.mark.long
def test_run_gets_the_cheapest_kind_for_a_whole_a_half_and_a_quarter_of_a_node(room):
    assert room.kinds.tolist() == [1, 2, 2]


@pytest.mark.parametrize(
    ("results", "expected"),
    [
        ([simulated(0)], ["medium"]),
        ([simulated(1), simulated(0)], ["large"]),
        ([simulated(0, [Harm("fails")]), simulated(2), simulated(0)], ["large", "large"]),
        ([simulated(1)] * 3, []),
    ],
)
def test_attempts_go_on_until_one_serves_the_run_without_harm(results, expected, room):
    remaining = list(results)
    found = room.spare_nodes([], simulated(2), KINDS, lambda spare: remaining.pop(0))
    assert ([kind.model for kind in found.nodes], remaining) == (expected, [])
    assert [(notice.count, NIGHTLY in notice.message) for notice in found.notices] == [(len(expected), True)] * bool(
        expected
    )
    assert bool(found.given_up) == (not expected)


def test_attempt_that_the_limits_reduce_to_an_earlier_one_is_not_simulated(room):
    tried = []

    def simulate(spare):
        tried.append([kind.model for kind in spare])
        return simulated(2)

    kinds = {number: kind._replace(allowance=1) for number, kind in KINDS.items()}
    room.spare_nodes([kinds[1]], simulated(2), kinds, simulate)
    assert tried == [["medium", "large"]]
