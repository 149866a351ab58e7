"""How long a run waits for its cluster to come to rest, and for a drain."""

from types import SimpleNamespace

import pytest

from k8slab.operations.what_if.steady_state import _run_until_quiet, run_until_drained

SECOND = 10**9
DAY = 86_400 * SECOND


class Run:
    """A world whose state changes at every step until `restless_ns`."""

    def __init__(self, now_ns, restless_ns):
        self.clock = self.calendar = self.state = self
        self.now_ns = now_ns
        self.restless_ns = restless_ns
        self.version = 0

    def now(self):
        return self.now_ns

    def run_until(self, end_ns, report=None):
        self.version += self.now_ns < self.restless_ns
        self.now_ns = end_ns


@pytest.mark.parametrize(
    ("start", "restless", "quiet", "settles", "end"),
    [(0, 0, 1, True, 1), (0, 2, 1, True, 3), (0, 99, 1, False, 3), (0, 99, 0.25, False, 1), (27, 99, 1, False, 29)],
)
def test_run_waits_a_day_or_three_quiet_periods_but_not_beyond_day_29(start, restless, quiet, settles, end):
    run = Run(start * DAY, restless * DAY)
    assert _run_until_quiet(run, None, int(quiet * DAY)) == settles
    assert run.now_ns == end * DAY


@pytest.mark.parametrize(
    ("start_ns", "restless_ns", "end_ns"),
    [
        (0, 0, 665 * SECOND),
        (0, 101 * SECOND, 765 * SECOND),
        (0, 9 * DAY, DAY + 5 * SECOND),
        (29 * DAY - 20 * SECOND, 0, 29 * DAY),
    ],
)
def test_drain_is_given_up_after_11_minutes_without_progress(start_ns, restless_ns, end_ns):
    run = Run(start_ns, restless_ns)
    assert not run_until_drained(run, SimpleNamespace(draining=lambda node: node == 1), [0, 1])
    assert run.now_ns == end_ns
