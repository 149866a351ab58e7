"""What a drain gives up although all pods run: zones, on-demand nodes, and room for the next rollout."""

from dataclasses import replace

import numpy as np
import pytest

from k8slab.operations.plans import given_up as module
from k8slab.operations.plans.answers.disruptions import Disruptions
from k8slab.operations.plans.given_up import given_up, given_up_by_migration, risks
from k8slab.operations.plans.model import read_problem
from tests.support.kubernetes.cluster_objects import node, pod_spec, running
from tests.support.kubernetes.packed import HOST
from tests.support.kubernetes.settled_clusters import (
    CLOSED,
    SPOT,
    after_drain,
    apart,
    bare_pod,
    replicas,
    rows_of,
    running_job,
    settled,
)
from tests.support.scheduling.packings import ints, mask

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")  # the notices about what a dump lacks
MAIN = {"pool": "main"}
ONLY_SPOT = "The plan leaves only spot nodes."


def alone_on_b(kind, name, **fields):
    """Return a workload that has no node for a second pod."""
    return running(kind, name, "b", pod_spec("100m", nodeSelector={HOST: "b"}, **apart(name)), **fields)


@pytest.fixture(scope="module")
def cluster():
    """Zone x has a and the tainted d, and zone y has b and the spot node c."""
    return settled(
        node("a", "x", labels=MAIN),
        node("b", "y", labels=MAIN),
        node("c", "y", labels=SPOT),
        node("d", "x", taints=CLOSED),
        *running("Deployment", "web", "ab", pod_spec("100m", **apart("web"))),
        *running("Deployment", "pair", "ab", pod_spec("100m", nodeSelector=MAIN)),
        *running_job("train", "ab", "100m", **apart("train")),
        *replicas("api", "bc", "100m"),
        *replicas("worker", "c", "100m", nodeSelector=SPOT),
        bare_pod("shell", "c", "100m"),
        *alone_on_b("Deployment", "stuck"),
        *alone_on_b("Deployment", "recreated", strategy={"type": "Recreate"}),
        *alone_on_b("Deployment", "lenient", strategy={"rollingUpdate": {"maxUnavailable": 1}}),
        *alone_on_b("StatefulSet", "db"),
    )


@pytest.fixture(scope="module")
def end(cluster):
    """The drain of a moves a pod of web and of train to c, and a pod of pair to b."""
    return after_drain(cluster, "a")


def problem_with(cluster, *names):
    rows = rows_of(cluster, *names)
    home = cluster.state.pod_node[rows].astype(np.int64)
    problem = read_problem(cluster.policy, cluster.without(rows), cluster.state.pod_columns(rows), home)
    return problem, rows[problem.order]


def messages(notices):
    return [notice.message for notice in notices]


def test_risks_name_the_workloads_without_requests_and_on_one_node():
    unsized, one_node = risks(Disruptions(unsized=frozenset({"web", "api"}), one_node=frozenset({"db"})))
    assert (unsized.code, unsized.count, one_node.code, one_node.count) == ("no-requests", 2, "one-node", 1)
    assert "api and web" in unsized.message
    assert "db on one node" in one_node.message
    assert list(risks(Disruptions())) == []


@pytest.mark.long
def test_only_the_workload_that_loses_a_zone_on_demand_nodes_and_rollout_room_is_named(cluster, end):
    notices = given_up(cluster, *problem_with(cluster, "web-5d9-0"), end)
    assert [notice.code for notice in notices] == ["fewer-zones", "moved-to-spot", "no-room-for-rollouts"]
    assert all(notice.count == 1 and "default/web" in notice.message for notice in notices)
    assert given_up_by_migration(cluster, cluster.at(end), end) == notices


@pytest.mark.long
def test_loss_of_the_whole_cluster_replaces_that_of_single_workloads(cluster, end):
    only_c_stays = replace(end, drained=ints(0, 1, 3))
    notices = given_up(cluster, *problem_with(cluster, "web-5d9-0"), only_c_stays)
    assert messages(notices[:-1]) == ["The plan leaves no worker node in zone x.", ONLY_SPOT]
    assert given_up_by_migration(cluster, cluster.at(end), only_c_stays) == notices


def test_zone_is_lost_with_its_last_worker(cluster):
    (notice,) = module._lost_zones(cluster, mask("0000"))
    assert (notice.count, notice.message.endswith("zones x and y.")) == (2, True)
    assert module._lost_zones(cluster, mask("0011")) == []


@pytest.mark.parametrize(("stays", "count"), [("0011", 2), ("0111", 0), ("0001", 0)])
def test_pods_on_on_demand_nodes_are_named_if_they_may_use_only_spot_nodes_afterward(stays, count, cluster):
    # No pod tolerates d. The pods on c are on a spot node already, and pair may not use c.
    problem, rows = problem_with(cluster, "web-5d9-0", "web-5d9-1", "api-1", "worker-0", "pair-5d9-0")
    notices = module._only_spot_nodes(cluster, problem, rows, mask(stays))
    assert [notice.count for notice in notices] == ([count] if count else [])
    assert all(message.endswith("only spot nodes for default/web.") for message in messages(notices))


def test_only_a_deployment_that_must_surge_needs_room_for_a_rollout(cluster):
    assert list(module._without_room_to_surge(cluster)) == ["default/stuck"]


def test_cluster_of_spot_nodes_loses_no_on_demand_node():
    cluster = settled(node("a", labels=SPOT), node("b", labels=SPOT), *replicas("web", "b"))
    end = replace(cluster.baseline.steady_state(), drained=ints(0))
    assert given_up(cluster, *problem_with(cluster, "web-0"), end) == []
    assert given_up_by_migration(cluster, cluster, end) == []
