"""The choice of spare nodes by the estimate of a drain."""

import pytest

from k8slab.operations.plans.new_nodes import spare_nodes
from k8slab.operations.plans.new_nodes.spare_nodes import NodeKind, SpareSearch, within_limits
from k8slab.operations.plans.settled import Settled
from tests.support.kubernetes.packed import app, case_of, what_if

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")  # the notices about what a dump lacks


@pytest.fixture(scope="module")
def cluster():
    """Node a has two pods. Node b has room for one of them, c for both, and d for none."""
    case = case_of("xxxx", app("web", 2000, "aa"))
    case["nodes"][1]["size"] = [2000, 16000]
    case["nodes"][3]["size"] = [1000, 16000]
    return Settled(what_if(case)._baseline())


def spare(cluster, prices, suitable="b", allowance=9):
    kinds = {name: NodeKind(name, ord(name), price, allowance) for name, price in zip("bcd", prices, strict=True)}
    return [kind.model for kind in SpareSearch(cluster, "a", kinds, {"a": kinds[suitable]}, 0).run()]


@pytest.mark.long
@pytest.mark.parametrize(
    ("prices", "pruned", "expected"),
    [((1, 1.9, 0.1), 0, ["c"]), ((1, 2.1, 0.1), 1, ["b", "c"]), ((1, 2.1, 0.1), 2, ["c"])],
)
def test_node_with_the_most_relief_for_its_price_comes_first_and_may_be_dropped_later(
    prices, pruned, expected, cluster, monkeypatch
):
    monkeypatch.setattr(spare_nodes, "_MAX_PRUNED", pruned)
    assert spare(cluster, prices) == expected


@pytest.mark.long
@pytest.mark.parametrize(("few", "expected"), [(2, ["c"]), (1, ["d", "b", "c"])])
def test_large_cluster_starts_with_the_kind_that_suits_the_blamed_node(few, expected, cluster, monkeypatch):
    monkeypatch.setattr(spare_nodes, "_MAX_PRUNED", 0)
    monkeypatch.setattr(spare_nodes, "_FEW_PODS", few)
    assert spare(cluster, (1, 1, 1), suitable="d") == expected


def test_there_are_no_spare_nodes_if_the_catalog_allows_none(cluster):
    assert spare(cluster, (1, 1, 1), allowance=0) == []


def test_limit_of_a_type_counts_the_spare_nodes_of_all_its_kinds():
    east, west, other = NodeKind("east", 0, 1, 2), NodeKind("west", 0, 1, 2), NodeKind("other", 1, 1, 1)
    assert within_limits([east, east, other], [west]) == [east, other]
