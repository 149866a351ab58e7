"""Notice that periodic checks were held up, as by a stopped process, a suspended machine or a call that hung."""

import logging
from typing import Final

from k8slab.domain.instants import SECOND_NS
from k8slab.domain.ports import TimePort

# A busy machine delays a thread by less. With a short period, such delays would restart the timeouts forever.
_LEAST_PAUSE_S: Final = 1.0


class PauseDetector:
    """Measures the time between the checks of the nodes, while `expects_checks` is set.

    Ask it where the nodes are judged, and not where a step begins, because a pause can start in between.
    """

    def __init__(self, clock: TimePort, period_s: float) -> None:
        self._clock = clock
        self._period_s = period_s
        self.restart(expects_checks=False)

    def restart(self, *, expects_checks: bool) -> None:
        """Measure from now."""
        self._last_ns = self._clock.now()
        self.expects_checks = expects_checks

    def record_check(self) -> bool:
        """Record a check, and return whether a whole one was missed before it."""
        before_ns, self._last_ns = self._last_ns, self._clock.now()
        elapsed_s = (self._last_ns - before_ns) / SECOND_NS
        is_overdue = self.expects_checks and elapsed_s > max(2 * self._period_s, _LEAST_PAUSE_S)
        if is_overdue:
            logging.getLogger("k8slab").warning("no node was checked for %.0f s; timeouts are extended", elapsed_s)
        return is_overdue
