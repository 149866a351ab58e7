"""When a late check of the nodes counts as a pause."""

import pytest

from k8slab.application.health.pauses import PauseDetector
from k8slab.infrastructure import VirtualClock


@pytest.mark.parametrize(
    ("period_s", "elapsed_ms", "is_pause"),
    [(10, 20_000, False), (10, 20_001, True), (0.01, 900, False), (0.01, 1100, True)],
)
def test_pause_needs_a_missed_check_and_more_than_a_second(period_s, elapsed_ms, is_pause):
    clock = VirtualClock()
    pauses = PauseDetector(clock, period_s)
    pauses.restart(expects_checks=True)
    clock.advance(elapsed_ms / 1000)
    assert pauses.record_check() == is_pause
