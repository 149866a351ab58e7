"""Measured usage of pods, jobs or workloads, and how it is matched to the pods of a run."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime
from functools import cached_property
from os import PathLike
from typing import TYPE_CHECKING, Any, TypeAlias

import numpy as np

from k8slab.domain.arrays import Floats, Ints
from k8slab.domain.columns import Codes, PodColumns
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.job_columns import GANG, JOB
from k8slab.domain.notices import emit_warnings
from k8slab.domain.resources import GPU, is_gpu
from k8slab.errors import InputError
from k8slab.simulation.workloads.usage_series import NO_CONTAINERS, Assignment, Containers
from k8slab.simulation.workloads.usage_tracks import ContainerRows, samples_of, sort_usage
from k8slab.units import counted, joined

if TYPE_CHECKING:
    import pandas as pd

    from k8slab.simulation.runtime.world import World

UsageSource: TypeAlias = "str | PathLike[str] | pd.DataFrame | Mapping[str, Any]"


class RecordedUsage:
    """The measured usage of pods, jobs or workloads, as a constant or over time.

    Each sample holds until the next one of its name. The first one also holds before its time, and the last one until
    the pod ends. The rows of a workload apply to each of its pods. Those of a job are totals, which its pods share in
    proportion to their requests.

    Parameters
    ----------
    source : path, pandas.DataFrame or mapping
        A table with the column `pod`, `job` or `workload`, any of `cpu`, `memory` and `gpu`, and optionally `time` or
        `age`. It may also be a file in one of the named formats, or a mapping of "cpu", "memory" and "gpu" to the
        answers of Prometheus range queries.
    format : {"table", "opendc", "prometheus", "google-2011", "sacct", "swf"}, optional
        The format of the source. By default it is detected.
    start : str or datetime, optional
        The date at which the run starts, in UTC unless it has a time zone. The default is the source's first date.

    Attributes
    ----------
    subject : {"pod", "job", "workload"}
        What the names in the source stand for.
    names : tuple of str
        These names.
    notices : tuple of Notice
        The parts of the source that were skipped, and what was assumed.

    Raises
    ------
    InputError
        If a column is missing, a cell is invalid, or a name has different values at the same time.

    Examples
    --------
    >>> import pandas as pd
    >>> RecordedUsage(pd.DataFrame({"workload": "web", "time": [0, 3600], "cpu": ["250m", "1"]}))
    <RecordedUsage: cpu of 1 workload in 2 samples, ...>
    """

    # Older pickles have neither.
    _container_rows: Mapping[str, Mapping[int, ContainerRows]] = {}
    _is_dated = False

    def __init__(self, source: UsageSource, *, format: str | None = None, start: str | datetime | None = None) -> None:
        from k8slab.simulation.node_autoscaling.spot_prices import seconds_since_1970
        from k8slab.simulation.workloads.usage_sources import read_usage_samples

        sources = read_usage_samples(source, format)
        common = sources[0]
        self._origin = " and ".join(dict.fromkeys(samples.origin for samples in sources))
        self._sample_count = sum(len(samples.codes) for samples in sources)
        if not self._sample_count:
            raise InputError(f"{self._origin} has no usage that can be read")
        if start is not None and common.clock != "date":
            raise InputError(f"usage: start={start!r} needs dates by pod or workload, which {self._origin} lacks")
        start_s = min(samples.seconds.min() for samples in sources) if common.clock == "date" else 0.0
        start_s = start_s if start is None else seconds_since_1970(start, "usage")
        notices = [notice for samples in sources for notice in samples.notices]
        found = {name: sort_usage(samples, name, start_s) for samples in sources for name in samples.amounts}
        self._tracks = {resource: usage.track for resource, usage in found.items() if len(usage.track.value)}
        if not self._tracks:
            raise InputError(f"{self._origin} has no usage: all its cells of {joined(found)} are empty")
        self._container_rows = {resource: usage.containers for resource, usage in found.items()}
        self._follows_age = common.clock == "age"
        self._is_dated = common.clock == "date"
        self.subject = common.subject
        self.names = tuple(common.names)
        self.notices = (*notices, *(notice for usage in found.values() for notice in usage.notices))
        emit_warnings(self.notices)

    def _containers(self, number: int, resource: str) -> Containers:
        """Return the containers of `names[number]`, in the units of `frame`, or `NO_CONTAINERS`.

        `resource` is "cpu", "memory" or "gpu". For a pod of a run, use `PodSeries.containers`.
        """
        rows = self._container_rows.get(resource, {}).get(number)
        return NO_CONTAINERS if rows is None else rows.beside(samples_of(self._tracks[resource], number))

    @property
    def frame(self) -> pd.DataFrame:
        """The samples as a table that this class reads, in cores, bytes and GPUs, or in fractions of the requests."""
        import pandas as pd

        keys = [self.subject, "age_s" if self._follows_age else "time_s"]
        columns = {}
        for resource, track in self._tracks.items():
            names = np.repeat(np.array(self.names, dtype=object), np.diff(track.first))
            index = pd.MultiIndex.from_arrays([names, track.at_ns / SECOND_NS], names=keys)
            columns[f"{resource}_fraction" if track.is_fraction else resource] = pd.Series(track.value, index)
        return pd.concat(columns, axis="columns").sort_index().reset_index()

    @cached_property
    def _digest(self) -> str:
        digest = hashlib.sha256(repr((self.subject, self.names, self._follows_age)).encode())
        for resource, track in self._tracks.items():
            digest.update(f"{resource} {track.is_fraction}".encode())
            for array in (track.first, track.at_ns, track.value):
                digest.update(array.tobytes())
            for number, rows in self._container_rows.get(resource, {}).items():
                if rows.values is not None:
                    digest.update(repr((number, rows.names)).encode() + rows.values.tobytes())
        return digest.hexdigest()

    def __str__(self) -> str:
        subjects = counted(len(self.names), self.subject)
        return f"{joined(self._tracks)} of {subjects} in {counted(self._sample_count, 'sample')}"

    def __repr__(self) -> str:
        return f"<RecordedUsage: {self}, sha256 {self._digest[:12]}>"

    def __eq__(self, other: object) -> bool:
        return isinstance(other, RecordedUsage) and self._digest == other._digest

    def __hash__(self) -> int:
        return hash(self._digest)

    def __deepcopy__(self, memo: dict[int, Any]) -> RecordedUsage:
        # It is never modified, so the runs of an experiment can share its samples.
        return self


class RecordedSeries:
    """A `RecordedUsage` in one run. Implements `SeriesSource`."""

    period_ns = 0

    def __init__(self, usage: RecordedUsage) -> None:
        self.usage = usage
        self.tracks = usage._tracks
        self.follows_age = usage._follows_age
        self.origin = usage._origin
        self._numbers = {name: number for number, name in enumerate(usage.names)}

    @property
    def end_ns(self) -> int:
        """The time until which there are samples, if the last one lasts as long as the one before it."""
        times_ns = np.unique(np.concatenate([track.at_ns for track in self.tracks.values()]))
        return int(times_ns[-1] + np.diff(times_ns[-2:]).sum())

    def containers(self, series: int, resource: str) -> Containers:
        """Return the containers of a series, or `NO_CONTAINERS`."""
        return self.usage._containers(series, resource)

    def assign(self, world: World, pod_rows: Ints) -> Assignment:
        """Find the series of each pod by its own name, or by that of its job or workload."""
        pods, owners = world.state.pod_columns(pod_rows), world.state.pod_owner[pod_rows]
        if self.usage.subject == "pod":
            return Assignment(self._find(pods.names, pods), np.zeros_like(pod_rows), {})
        if self.usage.subject == "workload":
            return Assignment(self._find(_workloads(world, pod_rows), pods), np.zeros_like(pod_rows), {})
        specs = {owner: world.workloads.spec(owner) for owner in np.unique(owners[owners >= 0]).tolist()}
        jobs = {owner: spec for owner, spec in specs.items() if spec.kind == "Job"}
        listed = zip(owners.tolist(), _labels(pods, JOB), _labels(pods, GANG), pods.names, strict=True)
        names = [jobs[owner].name if owner in jobs else job or gang or name for owner, job, gang, name in listed]
        series = self._find(names, pods)
        weights = {}
        for row, name in enumerate(world.state.schema.names):
            track = self.tracks.get(GPU if is_gpu(name) else name)
            if track is not None and not track.is_fraction:
                weights[row] = _shares(series, world.state.pod_request[pod_rows, row])
                for owner, spec in jobs.items():
                    weights[row][owners == owner] = 1 / max(spec.replicas, 1)
        return Assignment(series, np.zeros_like(pod_rows), weights)

    def _find(self, names: Iterable[str | None], pods: PodColumns) -> Ints:
        """Return the series of each name, which the source may have with the pod's namespace or without it."""
        numbers, namespaces = self._numbers, _texts(pods.namespaces)
        found = []
        for name, namespace in zip(names, namespaces, strict=True):
            bare = (name or "").removeprefix(f"{namespace}/")
            found.append(numbers.get(f"{namespace}/{bare}", numbers.get(bare, -1)) if name else -1)
        return np.array(found, dtype=np.int64)


def _texts(column: Codes[str]) -> list[str | None]:
    return list(np.array([*column.values, None], dtype=object)[column.codes].tolist())


def _labels(pods: PodColumns, key: str) -> Sequence[str | None]:
    column = pods.labels.get(key)
    return [None] * len(pods.names) if column is None else _texts(column)


def _workloads(world: World, pod_rows: Ints) -> list[str | None]:
    """Return the name of each pod's workload or stream."""
    names = np.array([*world.workloads.names, None], dtype=object)[world.state.pod_owner[pod_rows]]
    if pod_rows[0] == 0:
        for source in world.jobs.bare:
            if not source.is_trace:
                names[source.rows] = world.state.pod_name(int(source.rows[0])).rpartition("-")[0]
    return list(names.tolist())


def _shares(series: Ints, requests: Ints) -> Floats:
    """Return each pod's share of the requests of its series, or an equal share if its pods request nothing."""
    totals = np.bincount(series + 1, requests)[series + 1]
    return np.asarray(np.where(totals > 0, requests / np.maximum(totals, 1), 1 / np.bincount(series + 1)[series + 1]))
