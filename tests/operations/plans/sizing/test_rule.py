"""The percentile, the margin and the floor of new requests."""

import numpy as np
import pytest

from k8slab.errors import InputError
from k8slab.operations.plans.sizing.rule import SizingRule, divided


def test_default_is_the_highest_sample_without_rounding_error():
    assert SizingRule.of().request("cpu", np.array([0.2, 2.007])) == 2007
    assert SizingRule.of().request("cpu", np.array([0.0001])) == 1


def test_percentile_and_margin_apply_by_resource():
    rule = SizingRule.of({"cpu": 90}, {"memory": 0.5}, {"cpu": "10m"})
    samples = np.arange(101.0)
    assert (rule.request("cpu", samples), rule.request("memory", samples)) == (90_000, 150)
    assert rule.describe() == (
        "The new requests are percentile 90 of CPU usage (at least 10m), and the highest memory usage plus 50%."
    )


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({"percentile": 0.95}, "such as 95"),
        ({"percentile": 101}, "percentile=101"),
        ({"percentile": {"gpu": 95}}, "gpu"),
        ({"margin": 15}, "such as 0.15"),
        ({"margin": -0.1}, "margin=-0.1"),
        ({"margin": "15%"}, "expected a number"),
        ({"floor": "10m"}, "by resource"),
        ({"floor": {"memory": 64}}, "with a unit"),
        ({"floor": {"cpu": "-1"}}, "0 or more"),
    ],
)
def test_likely_mistake_is_an_error(arguments, message):
    with pytest.raises(InputError, match=message):
        SizingRule.of(**arguments)


@pytest.mark.parametrize("total", [0, 1, 100, 1000, 2**30 + 1])
def test_shares_add_up_to_the_total(total):
    shares = divided(total, {"a": 3, "b": 7, "c": 11}, {"a": 50})
    assert (sum(shares.values()), shares["a"]) == (total, min(total // 7, 50))


def test_bounds_of_the_settings_are_allowed():
    rule = SizingRule.of({"memory": 1.5}, {"cpu": 4}, {"memory": "1Mi"})
    assert rule == SizingRule({"cpu": 100, "memory": 1.5}, {"cpu": 4, "memory": 0}, {"cpu": 0, "memory": 2**20})


@pytest.mark.parametrize("arguments", [{"percentile": 1}, {"floor": {"memory": 1}}, {"floor": {"cpu": "-1m"}}])
def test_value_just_beyond_a_bound_is_an_error(arguments):
    with pytest.raises(InputError, match=next(iter(arguments))):
        SizingRule.of(**arguments)


def test_default_rule_says_that_it_has_no_margin():
    assert "without a margin" in SizingRule.of().describe()


def test_share_that_reaches_its_limit_first_leaves_the_rest_to_the_others():
    # In proportion, b would get 90. Its limit is the higher one, but is reached first.
    assert divided(100, {"a": 1, "b": 9}, {"a": 45, "b": 60}) == {"a": 40, "b": 60}
