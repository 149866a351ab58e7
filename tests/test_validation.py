"""The checks of arguments that several packages share."""

import math

import numpy as np
import pytest

from k8slab.errors import InputError, PluginError
from k8slab.validation import check_positive, check_unique, error_context


def test_first_repeated_name_is_reported_with_the_remedy():
    check_unique(iter("abc"), "faults")
    check_unique([["a"], ["b"]], "faults")
    with pytest.raises(InputError, match=r"^two faults are named 'a'; expected unique names$"):
        check_unique(iter("abba"), "faults")
    with pytest.raises(InputError, match=r"^two namespaces are named 'b'; merge them$"):
        check_unique("abb", "namespaces", "merge them")


@pytest.mark.parametrize("value", [0, -1, math.nan, math.inf, True, "1", None])
def test_only_a_finite_number_above_zero_is_positive(value):
    assert repr(check_positive(np.int64(2), "weight")) == "2.0"
    with pytest.raises(InputError, match="expected a number above 0"):
        check_positive(value, "weight")


def test_context_is_added_only_to_input_errors():
    cause = InputError("no nodes")
    with pytest.raises(InputError, match=r"^pool 'b': no nodes$") as caught, error_context("pool 'b'"):
        raise cause
    assert caught.value.__cause__ is cause
    with pytest.raises(PluginError, match=r"^failed$"), error_context("a.toml"):
        raise PluginError("failed")
