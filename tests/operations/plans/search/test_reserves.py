"""The headroom, the room for a loss and the room for CronJobs that a drain must leave."""

from dataclasses import replace

import pytest

from k8slab.operations.plans.reserves import Reserves, Stranded
from k8slab.operations.plans.stranded import _matches, already_stranded
from tests.support.kubernetes.cluster_objects import node
from tests.support.kubernetes.packed import ZONE
from tests.support.kubernetes.settled_clusters import (
    CLOSED,
    after_drain,
    bare_pod,
    cron_job,
    replicas,
    rows_of,
    settled,
    virtual_node,
)
from tests.support.scheduling.packings import ints, mask

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")  # the notices about what a dump lacks
SPARE = {"pool": "spare"}


@pytest.fixture(scope="module")
def cluster():
    """Zone x has a and b, and zone y has c and d. They have 1, 4, 1 and 3.5 cores free. Node e has no zone."""
    zoneless = node("e", taints=CLOSED)
    del zoneless["metadata"]["labels"][ZONE]
    return settled(
        node("a", "x"),
        node("b", "x", labels=SPARE),
        node("c", "y"),
        node("d", "y", labels=SPARE),
        zoneless,
        virtual_node("v"),
        *replicas("web", "ac", "2"),
        *replicas("db", "a", nodeSelector={ZONE: "x"}),
        *replicas("api", "d", "500m", nodeSelector=SPARE),
        bare_pod("shell", "c"),
        bare_pod("waiting", None, "9"),
        cron_job("nightly", "4", nodeSelector=SPARE),
    )


@pytest.fixture(scope="module")
def end(cluster):
    """The drain of d moves api to b."""
    return after_drain(cluster, "d")


@pytest.mark.parametrize(
    ("survive", "domains"), [(None, [-1] * 6), ("node", [0, 1, 2, 3, 4, -1]), ("zone", [1, 1, 2, 2, -1, -1])]
)
def test_virtual_node_and_node_without_a_zone_are_in_no_failure_domain(survive, domains, cluster):
    reserves = Reserves(cluster, survive=survive)
    reserves.require_second_zone()
    assert reserves.domain_of.tolist() == domains


def test_reserves_are_empty_without_headroom_and_survive(cluster):
    assert Reserves(cluster).is_empty
    assert not Reserves(cluster, headroom=0.1).is_empty
    assert not Reserves(cluster, survive="node").is_empty


def test_headroom_is_rounded_up_and_subtracted_from_cpu_and_memory(cluster):
    # 4000 / 64 = 62.5 millicores.
    nodes = Reserves(cluster, headroom=1 / 64).subtracted_from(cluster.nodes)
    first = dict(zip(nodes.schema.names, nodes.allocatable[:, 0].tolist(), strict=True))
    assert (first["cpu"], first["memory"], first["pods"]) == (4000 - 63, 2**34 - 2**28, 110)


@pytest.mark.parametrize(
    ("headroom", "is_open", "is_kept"), [(0.1875, "011001", True), (0.188, "011001", False), (0, "010000", True)]
)
def test_total_headroom_counts_the_open_workers_and_all_pods(headroom, is_open, is_kept, cluster):
    # The pods leave 1.5 of the 8 cores of b and c, which is 18.75%.
    assert Reserves(cluster, headroom).is_kept_in_total(mask(is_open)) == is_kept


def test_only_a_node_that_gets_pods_must_keep_the_headroom(cluster, end):
    # Node b keeps 3.5 of 4 cores, which is 87.5%.
    assert Reserves(cluster, 0.875)._crowded_nodes(end) == []
    (harm,) = Reserves(cluster, 0.876, "node").check(end)
    assert harm.text == "b has less than the headroom free"


def test_pod_that_is_tied_to_a_zone_is_stranded_with_and_without_the_drain(cluster, end):
    reserves = Reserves(cluster, survive="zone")
    assert reserves.stranded_now == [Stranded("default/db-0", "default/db", reserves.domain_of[0])]
    assert reserves.stranded(None) == reserves.stranded(end) == ["default/db-0"]
    assert Reserves(cluster).stranded(end) == []


def test_pod_that_only_the_drain_strands_is_harm(cluster, end):
    reserves = Reserves(cluster, survive="node")
    (harm,) = reserves.check(end)
    assert reserves.stranded_now == []
    assert harm.text.startswith("default/api")
    assert harm.text.endswith("after the loss of a node")
    assert harm.node == "d"


def test_pod_that_is_stranded_already_is_no_harm(cluster):
    assert Reserves(cluster, survive="zone").check(cluster.baseline.steady_state()) == []


@pytest.mark.parametrize(
    ("workload", "drained", "blamed"),
    [("web", [2, 3, 1], "c"), ("db", [4, 2, 3, 1], "d"), ("web", [0, 1], "")],
)
def test_last_drained_node_of_another_zone_is_blamed_unless_the_workload_ran_on_one(workload, drained, blamed, cluster):
    reserves = Reserves(cluster, survive="zone")
    stranded = Stranded("pod", f"default/{workload}", reserves.domain_of[0])
    assert reserves._node_to_blame(stranded, ints(*drained)) == blamed


@pytest.mark.parametrize(("drained", "blamed"), [([3], "d"), ([2, 1, 3], "b"), ([0, 3, 2], "c")])
def test_cron_job_without_room_blames_the_last_drained_node_with_the_most_room(drained, blamed, cluster, end):
    (harm,) = Reserves(cluster).check(replace(end, drained=ints(*drained)))
    assert (harm.node, harm.cron_job) == (blamed, "default/nightly")


def test_already_stranded_pods_are_those_without_a_controller_or_node_and_as_many_as_now(cluster):
    names = [f"default/{name}" for name in ("web-0", "db-0", "db-0", "shell", "waiting", "unknown")]
    assert already_stranded(cluster, names, "zone") == ["default/db-0", "default/shell", "default/waiting"]
    assert already_stranded(cluster, [], "zone") == []


@pytest.mark.parametrize(
    ("entry", "expected"),
    [
        ("already-stranded", [True, True]),
        ("default/db", [True, False]),
        ("default/db-0", [True, False]),
        ("ReplicaSet", [True, False]),
        ("Pod/shell", [False, True]),
        ("Pod/other/shell", [False, False]),
    ],
)
def test_accept_names_a_pod_its_workload_or_their_kind(entry, expected, cluster):
    assert [_matches(entry, cluster.pods[row], cluster) for row in rows_of(cluster, "db-0", "shell")] == expected
