"""The accuracy of `ResponseTime` against a SimPy model of single requests, with a load step and a slow scale-up."""

import pytest

from benchmarks.measuring import report
from benchmarks.sizes import assert_full_size, check_answer, sized
from tests.support.response_times import Case, compare_with_requests

CHECKED = {
    "half a core": Case(0.5, 0.4, 0.85),
    "one core": Case(1, 0.4, 0.85),
    "one core, small step": Case(1, 0.5, 0.7),
    "one core, slow requests": Case(1, 0.4, 0.85, cpu_time_s=0.08),
    "1.2 cores": Case(1.2, 0.3, 0.65),
    "1.5 cores": Case(1.5, 0.4, 0.85),
    "four cores": Case(4, 0.4, 0.85),
    "shared node": Case(2, 0.4, 0.85, limit=8, node_cores=8),
}
# The reporter flags these. Each has a limit that keeps its documented error true.
UNCHECKED = {
    "utilization 0.95": (Case(1, 0.4, 0.95), 0.15),
    "overload": (Case(1, 0.4, 1.3), 0.1),
    "busy shared node": (Case(1, 0.5, 1.5, limit=4, node_cores=4), 0.5),
}


def largest_error(name, case):
    table, unchecked_percent = compare_with_requests(case, range(sized(round(1000 * case.cpu_time_s / case.cores), 1)))
    errors = table["modeled"] / table["simulated"] - 1
    report(name, ", ".join(f"{metric} {error:+.1%}" for metric, error in errors.items()))
    check_answer(table["modeled"].round(2))
    return errors.abs().max(), unchecked_percent


@pytest.mark.parametrize("name", sized(list(CHECKED), ["half a core"]))
def test_model_is_within_10_percent_in_the_checked_range(name):
    error, unchecked_percent = largest_error(name, CHECKED[name])
    assert unchecked_percent == 0
    assert_full_size(error <= 0.1)


@pytest.mark.parametrize("name", sized(list(UNCHECKED), ["overload"]))
def test_model_flags_other_cases(name):
    case, limit = UNCHECKED[name]
    error, unchecked_percent = largest_error(name, case)
    assert unchecked_percent > 10
    assert_full_size(error <= limit)
