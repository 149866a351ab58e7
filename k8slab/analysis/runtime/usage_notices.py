"""Say where the usage of a run is assumed, and which measurements the run did not use."""

from typing import Final

import numpy as np

from k8slab.analysis.overcommit.usage_doubts import doubtful_usage_notices
from k8slab.analysis.runtime.reporter import Reporter
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import NEVER
from k8slab.domain.cluster.resources import CPU, GPU, MEMORY, is_gpu
from k8slab.domain.notices import Notice
from k8slab.errors import UnknownName
from k8slab.policies.engine.node_plugins import node_plugins_of
from k8slab.policies.node_plugins.inputs import reads_usage
from k8slab.simulation.disruption.descheduling import Descheduler
from k8slab.simulation.workloads.recorded_series import RecordedSeries
from k8slab.simulation.workloads.workload_usage import MeasuredLoad
from k8slab.units import counted, format_duration, joined
lazy from k8slab.analysis.runtime.record import RunRecord

_LABELS: Final = {CPU: "CPU", GPU: "GPU"}
_NAMES_SHOWN: Final = 3


class UsageReporter(Reporter):
    """Reports assumed, unused and doubtful usage as notices. It adds no metrics or frames."""

    def notices(self, run: RunRecord) -> list[Notice]:
        series = run.world.usage.series
        if series is not None and isinstance(series.source, RecordedSeries):
            return doubtful_usage_notices(run) + _record_notices(run, series.source, series.of_pods)
        return _whole_request_notices(run) if run.simulation.usage is None else []


def assumed_usage(run: RunRecord, resource: str, workload: str | None = None, *, is_setting: bool = False) -> str:
    """See `RunRecord.assumed_usage`. If `is_setting`, the sentence does not count the pods, and so suits many runs."""
    world = run.world
    state = run.world.state
    usage = run.world.usage
    if resource not in state.schema.names:
        raise UnknownName("resource", resource, state.schema.names)
    if workload is not None and workload not in world.workloads.names:
        raise UnknownName("workload", workload, world.workloads.names)
    row = state.schema.index(resource)
    pods = np.flatnonzero(run.history.arrived_ns < NEVER)
    if workload is not None:
        pods = pods[state.pod_owner[pods] == world.workloads.owner(workload)]
    if is_gpu(resource):
        pods = pods[state.pod_request[pods, row] > 0]
    assumed = pods
    if resource == CPU:  # The CPU usage of a workload with a load or with calls follows from these.
        assumed = pods[~np.isin(state.pod_owner[pods], list(usage.loads_by_owner)) & ~usage.follows_calls(pods)]
    series = usage.series
    is_generated = False
    if series is not None and isinstance(series.source, RecordedSeries):
        assumed = assumed[~series.covers(assumed, row)]
    else:
        is_generated = series is not None and row in series.resources
    if not len(assumed):
        return ""
    share = "" if len(assumed) == len(pods) else f"{len(assumed):,} of "
    label = _LABELS.get(resource, resource)
    subject = f"The {label} usage of {share}{counted(len(pods), 'pod')}"
    which = "Pods without a load or measurements" if share else "Pods"
    if is_generated:
        return f"{which} had a generated {label} usage." if is_setting else f"{subject} is generated, not measured."
    requested = usage.declared_requests(assumed, row).sum(dtype=np.float64)
    amount = f"{usage.steady(row)[assumed].sum() / requested:.0%} of the requests" if requested else "0"
    if is_setting:
        return f"{which} had a constant {label} usage of {amount}." if requested else ""
    return f"{subject} is assumed, not measured: a constant {amount}."


def _whole_request_notices(run: RunRecord) -> list[Notice]:
    """Return a notice if placement reads the usage of a trace's pods, which have no measured usage."""
    plugins = node_plugins_of(run.world.policy)
    readers = [f"the plugin {plugin.name}" for plugin in plugins if reads_usage(plugin.source)]
    if (facts := run.world.state.pod_facts) is not None:
        readers += [f"the plugin {name}" for name in sorted(facts.usage_readers)]
    readers += [str(item) for item in run.simulation.autoscalers if isinstance(item, Descheduler) and item.by_usage]
    count = sum(len(source.rows) for source in run.world.jobs.bare if source.is_trace)
    if not (readers and count):
        return []
    message = (
        f"Assumed for {joined(list(dict.fromkeys(readers)))} that the usage of {counted(count, 'pod')} without "
        "measurements equals their requests. Give their usage with the argument usage, or with --usage."
    )
    return [Notice("assumed-usage", message, count)]


def _record_notices(run: RunRecord, record: RecordedSeries, series_of_pods: Ints) -> list[Notice]:
    """Return notices about the measurements that the run did not use, and about the usage that they do not cover."""
    notices = []
    usage = record.usage
    names = run.world.state.schema.names
    # A series is used if a pod follows it directly, or if it is that of a recorded pod of one of the workloads.
    members = [number for numbers in record.members.values() for number in numbers]
    unmatched = np.setdiff1d(np.arange(len(usage.names)), np.append(series_of_pods, members))
    if len(unmatched):
        shown = ", ".join(repr(usage.names[number]) for number in unmatched[:_NAMES_SHOWN].tolist())
        message = (
            f"{record.origin}: the usage of {len(unmatched):,} of {counted(len(usage.names), usage.subject)} matches "
            f"no pod of this run, such as {shown}"
        )
        notices.append(Notice("unmatched-usage", message, len(unmatched)))
    gpus = [name for name in names if is_gpu(name)]
    if GPU in record.tracks and not gpus:
        notices.append(Notice("unmatched-usage", f"{record.origin}: its GPU usage is not used, as the run has no GPUs"))
    measured = [name for name in (CPU, MEMORY) if name in record.tracks] + (gpus if GPU in record.tracks else [])
    notices += [Notice("assumed-usage", sentence) for name in measured if (sentence := assumed_usage(run, name))]
    notices += _load_notices(run, record, series_of_pods)
    first_ns = min(int(track.at_ns.min()) for track in record.tracks.values())
    if not record.follows_age and first_ns >= run.until_ns:
        message = (
            f"{record.origin}: its samples start after {format_duration(first_ns)}, but the run ends after "
            f"{format_duration(run.until_ns)}, so the first ones hold. For times of day, pass units={{'time': 'clock'}}"
        )
        notices.append(Notice("assumed-usage", message))
    if not record.follows_age and run.until_ns > record.end_ns:
        message = (
            f"{record.origin}: its samples end after {format_duration(max(record.end_ns, 0))} of the run's "
            f"{format_duration(run.until_ns)}. The last ones hold from then on"
        )
        notices.append(Notice("assumed-usage", message))
    return notices


def _load_notices(run: RunRecord, record: RecordedSeries, series_of_pods: Ints) -> list[Notice]:
    """Return notices if a given load replaced measured CPU usage, or if a load assumed a constant replica count."""
    notices = []
    given = [owner for owner, load in run.world.usage.loads_by_owner.items() if not isinstance(load, MeasuredLoad)]
    series = series_of_pods[np.isin(run.world.state.pod_owner, given) & (series_of_pods >= 0)]
    # The differences of `first` are the numbers of samples in each series.
    if CPU in record.tracks and np.diff(record.tracks[CPU].first)[series].any():
        message = f"{record.origin}: the CPU usage of workloads with a load is not used, as their pods share that load"
        notices.append(Notice("unmatched-usage", message))
    if record.multiplied:
        message = (
            f"{record.origin}: assumed that {counted(len(record.multiplied), 'autoscaled workload')}, such as "
            f"{record.multiplied[0]!r}, always had the replicas of the dump, and spread their CPU over the simulated "
            "replicas. Usage by pod gives the real total"
        )
        notices.append(Notice("assumed-usage", message, len(record.multiplied)))
    return notices
