"""Read every form of usage that a plan takes, and group its samples by the workloads of a dump."""

import os
import warnings
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Any, Final, NamedTuple

import numpy as np
import pandas as pd

from k8slab.datasets.kubernetes.requests import pod_total
from k8slab.datasets.tables.usage_samples import UsageSamples, read_usage_table
from k8slab.domain.arrays import Floats, Ints
from k8slab.domain.cluster.api_parsing import describe_type
from k8slab.domain.cluster.resources import CPU, MEMORY
from k8slab.domain.notices import Notice
from k8slab.errors import InputError, InputWarning
from k8slab.files.data_frames import as_pandas
from k8slab.operations.plans.sizing.assumed_usage import sampled
from k8slab.operations.plans.sizing.patches import resources_by_container
from k8slab.operations.plans.sizing.rule import RESOURCES
from k8slab.operations.what_if.baseline import Baseline
from k8slab.simulation.adoption.pod_owners import workloads_of_pods
from k8slab.simulation.adoption.workloads import AdoptedWorkload
from k8slab.simulation.workloads.random_usage import RandomUsage
from k8slab.simulation.workloads.recorded_usage import RecordedUsage
from k8slab.simulation.workloads.usage import Usage
from k8slab.simulation.workloads.usage_input import TRACE, WORKLOADS, checked_usage
from k8slab.simulation.workloads.usage_tracks import SampleTimes, samples_of

WHOLE_POD: Final = ""
_MAX_TIMES: Final = 50_000
# The times of a series that has a single sample without a time.
_NO_TIME: Final = np.zeros(1, dtype=np.int64)


class Series(NamedTuple):
    """The samples of one resource in one container, or in a whole pod.

    pod    : the name in the source. That of a workload stands for each of its pods
    pods   : the number of pods that use this much
    values : float64[T]  in cores or bytes. NaN while the container is not running
    """

    workload: str
    pod: str
    pods: int
    container: str
    resource: str
    at_ns: Ints
    values: Floats


@dataclass
class Measurements:
    """The usage of a dump's workloads.

    unused      : the names in the source that belong to no container of a running workload
    unevaluated : why the usage cannot confirm a plan
    history     : the same usage for a replay, if it changes over time
    asked_samples : the number of times that a query has asked for, or 0 for other sources
    cpu_unit    : as in `RecordedUsage`
    """

    series: list[Series] = field(default_factory=list)
    unused: list[str] = field(default_factory=list)
    notices: list[Notice] = field(default_factory=list)
    unevaluated: list[Notice] = field(default_factory=list)
    history: RecordedUsage | None = None
    asked_samples: int = 0
    cpu_unit: str = "implied"

    @cached_property
    def sampling(self) -> dict[str, SampleTimes]:
        """How each resource of the history was sampled."""
        return {key: self.history._sampling(key) for key in self.history._tracks} if self.history else {}

    @cached_property
    def times_ns(self) -> Ints:
        """The times from the first sample of the history to its last, one step apart."""
        assert self.history is not None
        first_ns = min(int(track.at_ns.min()) for track in self.history._tracks.values())
        last_ns = max(int(track.at_ns.max()) for track in self.history._tracks.values())
        step_ns = min(item.step_ns for item in self.sampling.values() if item.step_ns)
        return np.arange(first_ns, last_ns + 1, max(step_ns, (last_ns - first_ns) // _MAX_TIMES))

    @cached_property
    def by_workload(self) -> dict[str, list[Series]]:
        """The series of each workload that has any."""
        grouped = defaultdict(list)
        for item in self.series:
            grouped[item.workload].append(item)
        return dict(grouped)


def running_workloads(baseline: Baseline) -> dict[str, AdoptedWorkload]:
    """Return the workloads that have pods, by name."""
    return {item.part.name: item for item in baseline.adoption.workloads if item.pods}


def measure(baseline: Baseline, source: Any) -> Measurements:
    """Read the argument `requests`. Raises InputError if it is invalid."""
    source = as_pandas(source)
    if isinstance(source, RecordedUsage):
        return _from_recorded(baseline, source)
    if _is_assumed(source):
        frame = sampled(baseline, checked_usage(source, baseline.adoption.parts))
        found = _from_recorded(baseline, _recorded(frame))
        found.notices.append(Notice("assumed-usage", "The usage is assumed, not measured."))
        return found
    if isinstance(source, Mapping):
        return _from_recorded(baseline, _recorded(source))
    if not isinstance(source, str | os.PathLike | pd.DataFrame):
        expected = '"vpa", a file, a data frame, a RecordedUsage, or another value of a simulation\'s usage'
        raise InputError(f"requests is {describe_type(source)}; expected {expected}")
    if isinstance(source, pd.DataFrame) or os.path.isfile(source) or os.path.isdir(source):
        return _from_table(baseline, source)
    # A pipe can be read only once.
    return _from_rows(baseline, read_usage_table(source, prefer="workload"))


def _is_assumed(source: Any) -> bool:
    if isinstance(source, Mapping):
        return bool(source) and all(isinstance(value, Usage) for value in source.values())
    if isinstance(source, str):
        return source in (WORKLOADS, TRACE) and not os.path.isfile(source)
    return isinstance(source, Usage | RandomUsage)


def _recorded(source: Any) -> RecordedUsage:
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", InputWarning)  # The plan has the notices.
        return RecordedUsage(source)


def _from_table(baseline: Baseline, source: Any) -> Measurements:
    """Read a history, or else a table without times, which may have several rows for a name."""
    try:
        usage = _recorded(source)
    except InputError as error:
        try:
            samples = read_usage_table(source, prefer="workload")
        except InputError:
            raise error from None
        if samples.seconds.any() or not _has_plain_rows(samples):
            raise
        return _from_rows(baseline, samples)
    if _changes_over_time(usage) or usage.subject == "job":
        return _from_recorded(baseline, usage)
    samples = read_usage_table(source, prefer="workload")
    return _from_rows(baseline, samples) if _has_plain_rows(samples) else _from_recorded(baseline, usage)


def _has_plain_rows(samples: UsageSamples) -> bool:
    """Return whether each row names a pod or a workload, and has amounts."""
    return not (samples.fractions or samples.names_workloads or samples.subject == "job" or samples.names == [""])


def _changes_over_time(usage: RecordedUsage) -> bool:
    """Return whether any name has more than one sample. `track.first` has the offset of each name's samples."""
    return any(np.diff(track.first).max() > 1 for track in usage._tracks.values())


class _Owners:
    """Finds the workloads that the names in a source stand for, with or without their namespaces."""

    def __init__(self, baseline: Baseline, names: Iterable[str], *, are_pods: bool) -> None:
        self._workloads = running_workloads(baseline)
        self._found: defaultdict[str, set[str]] = defaultdict(set)
        for name, item in self._workloads.items():
            for obj in item.pods if are_pods else [item.controller]:
                self._found[obj.full_name].add(name)
                self._found[obj.name].add(name)
        if are_pods:
            for pod, name in workloads_of_pods(names, baseline.dump, baseline.adoption.workloads).items():
                self._found[pod].add(name)

    def of(self, name: str, where: str) -> AdoptedWorkload | None:
        """Return the workload, if it has pods. Raises InputError if the name is ambiguous."""
        found = self._found[name]
        if len(found) > 1:
            raise InputError(f"{where}: {name!r} could be any of {', '.join(sorted(found))}. Add its namespace")
        return self._workloads.get(next(iter(found), ""))


def _from_rows(baseline: Baseline, samples: UsageSamples) -> Measurements:
    """Take each row of a table as one measurement."""
    if not _has_plain_rows(samples):
        raise InputError(f"{samples.origin}: expected amounts by pod or workload. Pass other usage as a file")
    owners = _Owners(baseline, samples.names, are_pods=samples.subject == "pod")
    found = Measurements(notices=list(samples.notices), cpu_unit=samples.cpu_unit)
    for row, code in enumerate(samples.codes.tolist()):
        name = samples.names[code]
        container = samples.containers[0 if samples.parts is None else samples.parts[row]]
        workload = owners.of(name, samples.cells.locate(row) if samples.cells else samples.origin)
        amounts = {key: values[row] for key, values in samples.amounts.items() if not np.isnan(values[row])}
        resources = [resource for resource in RESOURCES if resource in amounts]
        if workload is None or not (resources and _has_container(workload, container)):
            found.unused.append(f"{name} {container}".strip())
            continue
        pods = 1 if samples.subject == "pod" else len(workload.pods)
        for resource in resources:
            values = np.array([round(amounts[resource], 9)])
            found.series.append(Series(workload.part.name, name, pods, container, resource, _NO_TIME, values))
    return found


def _has_container(workload: AdoptedWorkload, container: str) -> bool:
    return container == WHOLE_POD or container in resources_by_container(workload.pods[0])


def _from_recorded(baseline: Baseline, usage: RecordedUsage) -> Measurements:
    if usage.names == ("",):
        raise InputError("the usage names no pod or workload. Add such a column to its table")
    owners = _Owners(baseline, usage.names, are_pods=usage.subject == "pod")
    workloads = {name: item for name in usage.names if (item := owners.of(name, usage._origin)) is not None}
    found = Measurements(notices=list(usage.notices), asked_samples=usage._asked_samples)
    found.cpu_unit = usage.cpu_unit
    found.unevaluated += [notice for notice in usage.notices if notice.code == "prometheus-warning"]
    if workloads and any(track.is_fraction for track in usage._tracks.values()):
        usage = _with_amounts(usage, workloads)
    unused = [name for name in usage.names if name not in workloads]
    for number, name in enumerate(usage.names):
        if name not in workloads:
            continue
        for series in _series_of(usage, number, workloads[name]):
            if _has_container(workloads[name], series.container):
                found.series.append(series)
            else:
                unused.append(f"{name} {series.container}")
    return replace(found, unused=list(dict.fromkeys(unused)), history=usage if _changes_over_time(usage) else None)


def _with_amounts(usage: RecordedUsage, workloads: Mapping[str, AdoptedWorkload]) -> RecordedUsage:
    """Replace fractions of the current requests with amounts, which do not shrink with the requests."""
    frame = usage.frame
    for resource, heading in ((CPU, "cpu (cores)"), (MEMORY, MEMORY)):
        if f"{resource}_fraction" in frame:
            requests = {name: float(pod_total(item.pods[0]).get(resource, 0)) for name, item in workloads.items()}
            if usage.subject == "job":
                requests = {name: request * len(workloads[name].pods) for name, request in requests.items()}
            frame[heading] = frame.pop(f"{resource}_fraction") * frame[usage.subject].map(requests)
    return _recorded(frame)


def _series_of(usage: RecordedUsage, number: int, workload: AdoptedWorkload) -> Iterator[Series]:
    """Yield the series of one name, as the usage of one pod."""
    pods = 1 if usage.subject == "pod" else len(workload.pods)
    for resource in RESOURCES:
        track = usage._tracks.get(resource)
        if track is None or not len((total := samples_of(track, number)).at_ns):
            continue
        containers = usage._containers(number, resource)
        rows = dict(zip(containers.names, containers.values, strict=True)) or {WHOLE_POD: total.value}
        for container, values in rows.items():
            # The rows of a job are totals.
            per_pod = values / pods if usage.subject == "job" else values
            yield Series(workload.part.name, usage.names[number], pods, container, resource, total.at_ns, per_pod)
