"""Whole runs, compared with recordings of the VerticalPodAutoscaler."""

import pytest

from tests.support.simulation.vpa_recordings import CASES, replay


@pytest.mark.long
@pytest.mark.parametrize("name", CASES)
@pytest.mark.ci_cases(1)
def test_updates_targets_and_bounds_equal_the_recording(name):
    assert replay(CASES[name]) == CASES[name]["recorded"]
