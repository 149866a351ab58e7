"""The conflicts and the busy time of the schedulers of a run."""

import numpy as np

from k8slab.analysis.runtime.reporter import Metrics, Reporter
from k8slab.analysis.trials.amounts import gap_number
from k8slab.domain.metrics.run_metrics import BUSY, CONFLICTS
from k8slab.kernels.runtime.decision_columns import CONFLICT
lazy from k8slab.analysis.runtime.record import RunRecord


def work_sentence(conflicts: float, busy_percent: float, variant: str = "") -> str:
    """Give the conflicts and the busy share of one run, or of the variant that the words `variant` name."""
    count = gap_number(conflicts, is_whole=True)
    noun = "conflict" if count == "1" else "conflicts"
    return (
        f"The schedulers had {count} binding {noun}{variant}, and were busy {gap_number(busy_percent)} % of the time."
    )


class SchedulerReporter(Reporter):
    """Reports the work of the schedulers, if the run has the setting `schedulers`."""

    def metrics(self, run: RunRecord) -> Metrics:
        if run.simulation.schedulers is None:
            return {}
        conflicts, busy = 0, 0.0
        if (decisions := run.world.scheduler.decisions) is not None:
            log = decisions.log
            # The decision of a batch policy has several pods.
            conflicting = np.array(log.decision)[np.array(log.outcome) == CONFLICT]
            conflicts = int((np.array(log.end_ns)[conflicting] >= run._window.start_ns).sum())
            lengths_ns = run._window.clip(log.end_ns) - run._window.clip(log.start_ns)
            busy = float(lengths_ns.sum(dtype=np.float64)) / decisions.count / run._window.length_ns
        return {CONFLICTS: (conflicts, "count"), BUSY: (100 * busy, "percent")}
