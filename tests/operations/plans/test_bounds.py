"""A bound that a plan disproves is an error, unless the difference is a rounding error."""

import math

import pytest

from k8slab.errors import K8slabError
from k8slab.operations.plans import bounds
from tests.support.kubernetes.packed import app, case_of, catalogue_of, what_if

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")  # the notices about what a dump lacks


@pytest.mark.parametrize(
    ("bound", "cost", "expected"), [(2, 3, 2), (3 + 1e-6, 3, 3), (1e-6, 0, 0), (1000.001, 1000, 1000)]
)
def test_rounding_error_is_removed(bound, cost, expected):
    assert bounds.checked_bound(bound, cost) == expected


@pytest.mark.parametrize("bound", [3.0001, math.inf, math.nan])
def test_larger_difference_is_an_error(bound):
    with pytest.raises(K8slabError, match="cost 3, which is less than the lower bound"):
        bounds.checked_bound(bound, 3)


@pytest.mark.long
@pytest.mark.parametrize("question", ["consolidate", "cheapest_nodes"])
def test_plan_does_not_hide_a_wrong_bound(question, monkeypatch):
    solve = bounds.solve

    def overestimate(*arguments):
        result = solve(*arguments)
        result.mip_dual_bound = result.fun = 1.5 * result.fun
        return result

    monkeypatch.setattr(bounds, "solve", overestimate)
    # Both nodes stay, which costs 2 against a bound of 3. New nodes cost at most 0.38 against a bound of 0.54.
    case = case_of("xx", app("web", 3000, "a"), app("api", 3000, "b"))
    arguments = [catalogue_of(case)] if question == "cheapest_nodes" else []
    with pytest.raises(K8slabError, match="less than the lower bound"):
        getattr(what_if(case), question)(*arguments, effort=0.01)
