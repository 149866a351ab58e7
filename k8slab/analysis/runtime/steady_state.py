"""Whether a run has a steady state to measure: its warm-up leaves something, and its backlog does not keep growing."""

from k8slab.analysis.jobs.job_frames import after_warmup
from k8slab.analysis.runtime.replica_service import replicated_owners
from k8slab.analysis.runtime.reporter import Metrics, Reporter
from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.metrics.run_metrics import BACKLOG_GROWS
from k8slab.domain.notices import Notice
from k8slab.errors import InputError
from k8slab.simulation.runtime.run_length import check_warmup
from k8slab.units import format_duration
lazy from k8slab.analysis.runtime.record import RunRecord


class SteadyStateReporter(Reporter):
    """Reports a growing backlog, and refuses a warm-up that leaves nothing to measure."""

    def metrics(self, run: RunRecord) -> Metrics:
        return {BACKLOG_GROWS: (int(run._falls_behind), "flag")}

    def notices(self, run: RunRecord) -> list[Notice]:
        if not run.simulation._warmup_ns or run.interrupted:
            return []
        if run.reports_jobs:
            after_warmup(run.built_frames.jobs, run.simulation._warmup_ns)
        check_warmup(run.simulation, run.until_ns)
        arrived_ns = run.history.arrived_ns
        if not run._window.covers(arrived_ns).any() and _needs_arrivals(run):
            warmup = format_duration(run._window.start_ns)
            last = format_duration(int(arrived_ns[arrived_ns < NEVER].max(initial=0)))
            raise InputError(f"a warm-up of {warmup} leaves no arrivals: the last is at {last}. Shorten the warm-up")
        return []


def _needs_arrivals(run: RunRecord) -> bool:
    """Return False for a service, which is measured over time. Pods that exist from time 0 are its background."""
    arrived_ns = run.history.arrived_ns[run.world.state.pod_owner < 0]
    return not replicated_owners(run.world) or bool(((arrived_ns > 0) & (arrived_ns < NEVER)).any())
