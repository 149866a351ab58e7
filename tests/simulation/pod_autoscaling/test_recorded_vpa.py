"""Whole runs, compared with recordings of the VerticalPodAutoscaler."""

import pytest

from tests.support.simulation.vpa_recordings import CASES, MAX_MINUTES_IN_TESTS, replay


@pytest.mark.long
@pytest.mark.parametrize("name", [name for name, case in CASES.items() if case["minutes"] <= MAX_MINUTES_IN_TESTS])
def test_updates_targets_and_bounds_equal_the_recording(name):
    assert replay(CASES[name]) == CASES[name]["recorded"]
