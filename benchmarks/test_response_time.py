"""The accuracy of `ResponseTime` against a simulation of single requests, under a steady load and a load step."""

import pandas as pd
import pytest

from benchmarks.measuring import report
from benchmarks.sizes import assert_full_size, check_answer, sized
from tests.support.response_times import Case, compare_with_requests
from tests.support.steady_requests import draw_cases, modeled, simulated

# The model was developed on the cases of seed 1.
SEED = 2
TIMES = ["mean", "p95", "p99"]
CHECKED = {
    "half a core": Case(0.5, 0.4, 0.85),
    "one core": Case(1, 0.4, 0.85),
    "one core, small step": Case(1, 0.5, 0.7),
    "one core, slow requests": Case(1, 0.4, 0.85, cpu_time_s=0.08),
    "1.2 cores": Case(1.2, 0.3, 0.65),
    "1.5 cores": Case(1.5, 0.4, 0.85),
    "four cores": Case(4, 0.4, 0.85),
    "shared node": Case(2, 0.4, 0.85, limit=8, node_cores=8),
    "log-normal times": Case(0.5, 0.4, 0.7, sigma=1),
    "round robin": Case(1, 0.4, 0.85, balancer="round-robin"),
    "limits that add up to the node": Case(1, 0.5, 0.7, node_cores=3),
}
# The errors that docs/fidelity.md gives: of the three times, and of the share of requests that miss the goal.
CHECKED_ERRORS = (0.1, 0.11)
# The reporter flags these. Each has its own documented errors.
UNCHECKED = {
    "utilization 0.95": (Case(1, 0.4, 0.95), (0.2, 0.11)),
    "overload": (Case(1, 0.4, 1.3), (0.1, 0.11)),
    "busy shared node": (Case(1, 0.5, 1.5, limit=4, node_cores=4), (0.24, 0.46)),
}


def compare_steady(case):
    # With a wide spread, a few requests set the p99.
    requests = 4_000_000 if (case.sigma or 0) > 1.2 else 1_000_000
    model = modeled(case)
    truth = simulated(case, sized(requests, 1000), compiled=sized(True, False))
    throttled = "throttled_periods_percent"
    return {
        "replicas": case.replicas,
        "p99": model["p99"],
        "error": max(abs(model[name] / truth[name] - 1) for name in TIMES),
        "throttled_error": abs(model[throttled] - truth[throttled]),
        "unchecked_percent": model["unchecked_percent"],
    }


def test_steady_load_is_within_25_percent_or_flagged():
    cases = pd.DataFrame(map(compare_steady, draw_cases(sized(80, 1), SEED)))
    is_close = cases["error"] <= 0.25
    is_flagged = cases["unchecked_percent"] > 0
    errors = f"median {cases['error'].median():.1%}, largest {cases['error'].max():.1%}"
    report("within 25 %", f"{is_close.sum()} of {len(cases)}; {errors}")
    report("flagged", f"{is_flagged.sum()}; largest other error {cases.loc[~is_flagged, 'error'].max():.1%}")
    report("throttled periods", f"largest difference {cases['throttled_error'].max():.1f} percentage points")
    check_answer(cases["p99"].round())
    assert_full_size(is_close.groupby(cases["replicas"]).mean().min() >= 0.9)
    assert_full_size((cases.loc[~is_close, "unchecked_percent"] > 50).all())
    assert_full_size(is_flagged.mean() <= 0.2)
    assert_full_size(cases["throttled_error"].max() <= 10)


def check_errors(name, case, limits):
    """Assert the limits on the errors, and return the percentage of requests that the reporter flags."""
    # With 20 runs, the simulated p99 has an error of several percent itself.
    table, unchecked_percent = compare_with_requests(case, range(sized(200, 1)))
    errors = table["modeled"] / table["simulated"] - 1
    report(name, ", ".join(f"{metric} {error:+.1%}" for metric, error in errors.items()))
    check_answer(table["modeled"].round(2))
    time_limit, missed_limit = limits
    assert_full_size(errors[TIMES].abs().max() <= time_limit)
    assert_full_size(abs(errors["missed_percent"]) <= missed_limit)
    return unchecked_percent


@pytest.mark.parametrize("name", sized(list(CHECKED), ["half a core"]))
def test_model_has_its_documented_error_in_the_checked_range(name):
    assert check_errors(name, CHECKED[name], CHECKED_ERRORS) == 0


@pytest.mark.parametrize("name", sized(list(UNCHECKED), ["overload"]))
def test_model_flags_other_cases(name):
    assert check_errors(name, *UNCHECKED[name]) > 10
