"""Which tests run every day, in CI, and before a release. Markers and recorded times decide, and never the clock."""

import json
import zlib
from collections import defaultdict

import pytest

from tests.support.paths import ROOT

# By file and test, the seconds of the tests that are too slow for every day. `.ci/select_tests.py --record` writes it.
SECONDS_FILE = ROOT / "tests" / "seconds.json"
# From this time on, only the quickest long case of a test function runs in CI.
SLOW_CASE_S = 0.3
# Here, each case covers another release, page, kernel, plugin or reported fault, so no time removes it from CI.
WITHOUT_TIME_LIMIT = (
    "tests/compat/",
    "tests/conformance/test_kube_scheduler.py",
    "tests/experiments/test_late_work.py",
    "tests/integration/test_documentation.py",
    "tests/integration/test_edited_code.py",
    "tests/integration/test_notebooks.py",
    "tests/kernels/",
    "tests/policies/incremental/test_least_used.py",
    "tests/policies/test_policies.py",
    "tests/project/",
    "tests/simulation/jobs/test_fast_forward.py::test_loop_runs_with_scores_that_the_index_lacks",
)


def mark_tests(items):
    """Add the markers `long` and `release` that follow from other markers and from the recorded times."""
    for cases in _grouped(items, "[").values():
        _mark_further_cases(cases)
    recorded = json.loads(SECONDS_FILE.read_bytes())
    for file, tests in _grouped(items, "::").items():
        seconds = {test: recorded.get(file, {}).get(test.nodeid.partition("::")[2], 0) for test in tests}
        _mark_slow_tests(tests, seconds)
        for name, cases in _grouped(tests, "[").items():
            if not name.startswith(WITHOUT_TIME_LIMIT):
                _mark_slow_cases(cases, seconds)


def missing_from_ci(items):
    """Return the test functions of which every case is marked `release`."""
    return [name for name, cases in _grouped(items, "[").items() if not _without(cases, "release")]


def _mark_further_cases(cases):
    """Apply the markers `mostly_long` and `ci_cases` of one test function."""
    if cases[0].get_closest_marker("mostly_long"):
        for case in _without(cases, "long")[1:]:
            case.add_marker(pytest.mark.long)
    if limit := cases[0].get_closest_marker("ci_cases"):
        candidates = [case for case in _without(cases, "release") if case.get_closest_marker("long")]
        # The first cases of a grid would all have the same value of its outer parameter.
        candidates.sort(key=lambda case: zlib.crc32(case.name.encode()))
        for case in candidates[limit.args[0] :]:
            case.add_marker(pytest.mark.release)


def _mark_slow_tests(tests, seconds):
    """Mark the tests of one file that have a recorded time as `long`, but keep its quickest test."""
    for test in sorted(_without(tests, "long", "servers"), key=seconds.get)[1:]:
        if seconds[test]:
            test.add_marker(pytest.mark.long)


def _mark_slow_cases(cases, seconds):
    """Mark the slow cases of one test function as `release`. One long case stays, because only those are compiled."""
    candidates = [case for case in _without(cases, "release", "servers") if case.get_closest_marker("long")]
    for case in sorted(candidates, key=seconds.get)[1:]:
        if seconds[case] >= SLOW_CASE_S:
            case.add_marker(pytest.mark.release)


def _without(items, *markers):
    return [item for item in items if not any(map(item.get_closest_marker, markers))]


def _grouped(items, separator):
    """Group tests by the part of their ID before a separator."""
    groups = defaultdict(list)
    for item in items:
        groups[item.nodeid.partition(separator)[0]].append(item)
    return groups
