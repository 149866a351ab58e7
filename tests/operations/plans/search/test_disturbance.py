"""Worked examples of a drain's disturbance, and of the exchanges that lower it."""

import numpy as np
import pytest

from k8slab.operations.plans.disturbance import Disturbances, Exchange, GentleSearch, _sizes
from tests.support.kubernetes.cluster_objects import budget, node
from tests.support.kubernetes.settled_clusters import replicas, running_job, settled
from tests.support.scheduling.packings import ints, mask

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")  # the notices about what a dump lacks
NODES = "abcdefg"
ALL = mask("1111111")


@pytest.fixture(scope="module")
def disturbances():
    """The nodes disturb less from a to g: an outage, a Job, and then four, three, two, one and no pods."""
    cluster = settled(
        *map(node, NODES),
        *replicas("single", "a"),
        budget("single", maxUnavailable=1),
        *running_job("train", "b"),
        *replicas("web", "ccddde"),
        *replicas("guarded", "cc"),
        budget("guarded", maxUnavailable=1),
        *replicas("loose", "ef"),
        budget("loose", maxUnavailable=2),
    )
    return Disturbances(cluster)


def names(nodes):
    return "".join(NODES[number] for number in nodes)


def search_of(disturbances, tried, cost=(1,) * 7, accepts=lambda drain: True, limit=99):
    """Return a search that appends each drain which it tries to `tried`, and ends after `limit` of them."""

    def feasible(nodes):
        tried.append(names(nodes))
        return nodes if accepts(names(nodes)) else None

    return GentleSearch(disturbances, np.array(cost, dtype=float), feasible, lambda: len(tried) >= limit)


@pytest.mark.parametrize(
    ("drained", "expected"),
    [("1000000", (1, 0, 1)), ("0100000", (0, 1, 1)), ("0010000", (0, 0, 4)), ("0000110", (1, 0, 3))],
)
def test_budget_prevents_an_outage_only_if_it_keeps_a_pod(drained, expected, disturbances):
    assert disturbances.of(mask(drained)) == expected


def test_nodes_rank_by_outages_then_jobs_and_then_pods(disturbances):
    assert disturbances.ranks().tolist() == [6, 5, 4, 3, 2, 1, 0]


def test_busiest_nodes_are_exchanged_for_the_least_busy_at_once(disturbances):
    tried = []
    search = search_of(disturbances, tried, limit=1)
    assert names(search.run(ints(1, 3, 0), mask("1111011"))) == "dgf"
    assert tried == ["dgf"]


def test_infeasible_bulk_is_halved(disturbances):
    tried = []
    search = search_of(disturbances, tried, accepts=lambda drain: "g" not in drain, limit=3)
    assert names(search.run(ints(0, 1), ALL)) == "af"
    assert tried == ["gf", "bg", "af"]


def test_each_drain_is_tried_once_and_only_if_it_disturbs_less(disturbances):
    tried = []
    search = search_of(disturbances, tried, accepts=lambda drain: False)
    assert names(search.run(ints(3), ALL)) == "d"
    assert tried == ["g", "f", "e"]


def test_search_goes_on_after_an_improvement_and_adds_only_optional_nodes(disturbances):
    tried = []
    # The cost of a is that of two other nodes, so no exchange of single nodes comes first.
    search = search_of(disturbances, tried, cost=(2, 1, 1, 1, 1, 1, 1), accepts=lambda drain: drain != "fd")
    assert names(search.run(ints(0), mask("1111010"))) == "fc"
    assert tried == ["fd", "fc"]


def test_single_exchanges_follow_each_other(disturbances):
    tried = []
    search = search_of(disturbances, tried, accepts=lambda drain: drain in ("be", "ed"))
    assert names(search.run(ints(0, 1), ALL)) == "ed"


def test_exhausted_search_tries_nothing(disturbances):
    tried = []
    assert names(search_of(disturbances, tried, limit=0).run(ints(0), ALL)) == "a"
    assert tried == []


def test_smallest_exchanges_come_first_and_keep_the_cost(disturbances):
    search = search_of(disturbances, [], cost=(0.3, 0.1, 9, 9, 0.3, 0.2, 0.1))
    search._adopt(ints(1, 0))
    assert list(search._exchanges(mask("0000111"))) == [
        Exchange((0,), (4,)),
        Exchange((1,), (6,)),
        Exchange((0,), (6, 5)),
        Exchange((0, 1), (6, 4)),
    ]


@pytest.mark.parametrize(
    ("nodes", "sizes"), [(0, []), (2, [1, 2]), (12, [1, 2, 3, 4, 5, 6]), (63, [1, 2]), (2001, [1])]
)
def test_sets_have_up_to_six_nodes_and_number_up_to_2000(nodes, sizes):
    assert _sizes(nodes) == sizes
