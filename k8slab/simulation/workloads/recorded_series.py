"""Match measured usage to the pods of a run.

A "series" is the usage of one name over time, and is identified by its number; -1 means none. A `Track` holds all
series of one resource. The names in a `RecordedUsage` are those of pods, jobs or workloads, which is its `subject`. An
"owner" is the index of a workload in the run.

Usage by pod needs more than a lookup, because the measured pods and the pods of the run differ. So further series are
"derived" for each workload: the mean of its measured pods, which new pods follow, and for each existing pod whose
samples cover only part of the time, a series that continues them. `workload_usage` computes these series.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from functools import partial
from typing import Final, NamedTuple

import numpy as np

from k8slab.domain.arrays import Floats, Ints
from k8slab.domain.cluster.columns import Codes, PodColumns
from k8slab.domain.cluster.job_columns import GANG, JOB
from k8slab.domain.cluster.resources import CPU, GPU, is_gpu
from k8slab.errors import InputError
from k8slab.simulation.workloads.imported import Imported, running_quantity
from k8slab.simulation.workloads.pod_names import PodOwner, match_pods
from k8slab.simulation.workloads.specs import DaemonSet, Deployment, Job, Part, StatefulSet
from k8slab.simulation.workloads.usage_series import NO_CONTAINERS, Assignment, Containers, Track
from k8slab.simulation.workloads.usage_tracks import Samples, SampleTimes, as_track, samples_of
from k8slab.simulation.workloads.workload_usage import ONLY_MEAN, MeasuredLoad, Segment, WorkloadUsage
lazy from k8slab.simulation.runtime.world import World
lazy from k8slab.simulation.workloads.recorded_usage import RecordedUsage

_KINDS: Final = {Deployment: "Deployment", StatefulSet: "StatefulSet", DaemonSet: "DaemonSet", Job: "Job"}
_Controlled = Deployment | StatefulSet | DaemonSet | Job


class _Derived(NamedTuple):
    """A series that is spliced from the series of a workload's pods.

    owner    : the workload
    segments : by resource, the segments that the series consists of
    """

    owner: int
    segments: Mapping[str, Sequence[Segment]]


class RecordedSeries:
    """A `RecordedUsage` in one run. Implements `SeriesSource`.

    The first series are the recorded ones, in the order of `usage.names`. With usage by pod, the derived series follow.

    members    : the series of the recorded pods of each workload
    multiplied : the workloads whose load is their usage per pod times their replicas at the start

    Call `add_workloads` first, then `share_cpu`, and only then `assign`.
    """

    period_ns = 0

    def __init__(self, usage: RecordedUsage) -> None:
        self.usage = usage
        self.tracks = usage._tracks
        self.follows_age = usage._follows_age
        self.origin = usage._origin
        self._numbers = {name: number for number, name in enumerate(usage.names)}
        self.members: dict[int, list[int]] = {}
        self.multiplied: list[str] = []
        # `_derive` fills the next four attributes. By owner and resource, the usage of the workload's measured pods.
        self._workloads: dict[int, dict[str, WorkloadUsage]] = {}
        # The derived series, in the order of their numbers.
        self._derived: list[_Derived] = []
        # The number of the derived series for each owner's new pods, and for existing pods by their full names.
        self._mean_series: dict[int, int] = {}
        self._pod_series: dict[str, int] = {}

    @property
    def end_ns(self) -> int:
        """The time until which there are samples, assuming that the last sample lasts as long as the previous one."""
        times = [track.at_ns for track in self.usage._tracks.values()]
        last_ns = max(int(at_ns.max()) for at_ns in times)
        first_ns = min(int(at_ns.min()) for at_ns in times)
        previous_ns = max(int(at_ns.max(where=at_ns < last_ns, initial=first_ns)) for at_ns in times)
        return last_ns + (last_ns - previous_ns)

    def containers(self, series: int, resource: str) -> Containers:
        """Return the containers of a series, or `NO_CONTAINERS`."""
        containers_of = partial(self.usage._containers, resource=resource)
        if series < len(self.usage.names):
            return containers_of(series)
        owner, segments = self._derived[series - len(self.usage.names)]
        if resource not in segments:
            return NO_CONTAINERS
        return self._workloads[owner][resource].containers(segments[resource], containers_of)

    def add_workloads(self, world: World, parts: Sequence[Part]) -> None:
        """Find the workloads of the recorded pods, and derive their series. Call this once, before `assign`."""
        controlled = {world.workloads.owner(part.name): part for part in parts if isinstance(part, _Controlled)}
        if self.usage.names == ("",):
            self._numbers = {self._only_pod(world, list(controlled.values())): 0}
        if self.usage.subject != "pod" or not controlled:
            return
        rows = np.arange(world.state.pod_count)
        pods = world.state.pod_columns(rows)
        names = _full_names(pods)
        owners = world.state.pod_owner.tolist()
        self.members = self._members(controlled, dict(zip(names, owners, strict=True)))

        # By owner, the existing pods that may get a history of their own, each with its recorded series or -1.
        present: defaultdict[int, dict[str, int]] = defaultdict(dict)
        numbers = self._find(pods.names, pods).tolist()
        for name, owner, number, node in zip(names, owners, numbers, world.state.pod_node.tolist(), strict=True):
            # A pod without samples counts only if it is bound. A pending pod would take the history of an earlier pod
            # without ever using it.
            if number in self.members.get(owner, ()) or (number < 0 and node >= 0):
                present[owner][name] = number
        samplings = {name: self.usage._sampling(name) for name in self.tracks}
        for owner, members in self.members.items():
            self._derive(owner, members, present[owner], samplings)
        if self._derived:
            self.tracks = {resource: self._with_derived(resource, track) for resource, track in self.tracks.items()}

    def _only_pod(self, world: World, controlled: Sequence[_Controlled]) -> str:
        """Return the name of the run's only pod, or of its workload. Raises InputError if there are others."""
        bare = np.flatnonzero(world.state.pod_owner < 0)
        replicas = sum(world.workloads.spec(world.workloads.owner(part.name)).replicas for part in controlled)
        if len(bare) + len(controlled) != 1 or replicas > 1:
            remedy = "Add the column pod or workload, or name one with columns={'pod': HEADING}"
            raise InputError(f"{self.origin}: usage without a name applies only to a run with one pod. {remedy}")
        return controlled[0].name if controlled else world.state.pod_name(int(bare[0]))

    def _members(self, controlled: Mapping[int, _Controlled], existing: Mapping[str, int]) -> dict[int, list[int]]:
        """Return the recorded series of each owner's pods. `existing` has the owner of each pod of the run, or -1."""
        # `match_pods` takes text as the key of a workload, so the owners are converted to text and back.
        owners = [item for owner, part in controlled.items() for item in _pod_owners(str(owner), part)]
        known = {name: str(owner) if owner >= 0 else None for name, owner in existing.items()}
        members: defaultdict[int, list[int]] = defaultdict(list)
        for name, key in match_pods(self.usage.names, owners, known).items():
            members[int(key)].append(self._numbers[name])
        for owner, part in controlled.items():
            if self.usage._names_workloads and (number := self._number(part.name, part.namespace)) >= 0:
                members[owner].append(number)
        return {
            owner: numbers
            for owner, numbers in members.items()
            if not _singles_out(controlled[owner], [self.usage.names[number] for number in numbers])
        }

    def _derive(
        self, owner: int, members: list[int], present: dict[str, int], samplings: dict[str, SampleTimes]
    ) -> None:
        """Add the series of a workload's new pods, and of its present pods whose own samples are not enough."""
        recorded_count = len(self.usage.names)
        usages = self._workloads[owner] = {
            resource: WorkloadUsage(track, members, samplings[resource])
            for resource, track in self.tracks.items()
            if any(track.first[number + 1] > track.first[number] for number in members)
        }
        self._mean_series[owner] = recorded_count + len(self._derived)
        self._derived.append(_Derived(owner, dict.fromkeys(usages, ONLY_MEAN)))
        if self.follows_age:
            return  # Ages do not tell which pod came after which.
        histories = {resource: usage.histories(list(present.values())) for resource, usage in usages.items()}
        for position, (name, number) in enumerate(present.items()):
            segments = {resource: found[position] for resource, found in histories.items()}
            sources = {segment.source for found in segments.values() for segment in found}
            # A pod that follows only its own recorded series needs no derived series.
            if number < 0 or sources != {number}:
                self._pod_series[name] = recorded_count + len(self._derived)
                self._derived.append(_Derived(owner, segments))

    def _with_derived(self, resource: str, track: Track) -> Track:
        """Return the recorded series of a resource followed by the derived series, which may be empty."""
        series = [samples_of(track, number) for number in range(len(self.usage.names))]
        for owner, segments in self._derived:
            if resource in segments:
                series.append(self._workloads[owner][resource].samples(segments[resource]))
            else:
                series.append(Samples(track.at_ns[:0], track.value[:0]))
        return as_track(series, track.is_fraction)

    def share_cpu(self, world: World, parts: Sequence[Part], assumed: Collection[str], scaled: Collection[str]) -> None:
        """Make the measured CPU of autoscaled workloads a load, so that more replicas each use less.

        assumed : the workloads whose load was assumed from the status of an autoscaler. Measurements replace that load
        scaled  : the targets of horizontal autoscalers. A target that has another load keeps it
        """
        if CPU not in self.tracks:
            return
        loads = {}
        for part in parts:
            if not isinstance(part, Deployment | StatefulSet):
                continue
            owner = world.workloads.owner(part.name)
            has_load = owner in world.usage.loads_by_owner
            needs_load = part.name in scaled and not has_load and self.usage.subject == "pod"
            if part.name not in assumed and not needs_load:
                continue
            cores = self._total_cores(owner, part)
            if cores is None:
                continue
            if self.follows_age and len(cores.at_ns) > 1:
                # A load cannot depend on the age of a pod, so each pod follows the samples.
                world.usage.clear_load(owner)
                continue
            loads[owner] = MeasuredLoad(cores)
            if self.usage.subject == "workload":
                self.multiplied.append(part.name)
        world.usage.set_loads(loads)

    def has_cpu(self, owner: int, part: Deployment | StatefulSet) -> bool:
        """Return whether the CPU of a workload or of any of its pods was measured."""
        if CPU not in self.tracks:
            return False
        return self._total_cores(owner, part) is not None

    def _total_cores(self, owner: int, part: Deployment | StatefulSet) -> Samples | None:
        """Return the CPU that all pods of a workload use, or None if that was not measured."""
        track = self.tracks[CPU]
        scale = float(running_quantity(part, CPU)) if track.is_fraction else 1.0
        measured_pods = self._workloads.get(owner, {}).get(CPU)
        if measured_pods is not None and not self.follows_age:
            return measured_pods.total._replace(value=measured_pods.total.value * scale)

        # In the other cases, only the usage of one pod is known, and it is multiplied by the replicas.
        if measured_pods is not None:
            per_pod = measured_pods.mean  # Ages do not tell which of the recorded pods ran together.
        elif self.usage.subject == "workload" and (number := self._number(part.name, part.namespace)) >= 0:
            per_pod = samples_of(track, number)
        else:
            return None
        return per_pod._replace(value=per_pod.value * scale * part.replicas) if len(per_pod.at_ns) else None

    def assign(self, world: World, pod_rows: Ints) -> Assignment:
        """Find the series of each pod by its own name, or by the name of its job or workload."""
        pods = world.state.pod_columns(pod_rows)
        if self.usage.subject == "pod":
            owners = world.state.pod_owner[pod_rows].tolist()
            return Assignment(self._series_of_pods(pods, owners), np.zeros_like(pod_rows), {})
        if self.usage.subject == "workload":
            # A pod without a workload stands for itself, unless a workload has its name.
            taken = {name.rpartition("/")[2] for name in world.workloads.names}
            listed = zip(_workloads(world, pod_rows), pods.names, strict=True)
            names = [workload or (None if pod.rpartition("/")[2] in taken else pod) for workload, pod in listed]
            return Assignment(self._find(names, pods), np.zeros_like(pod_rows), {})
        return self._assign_by_job(world, pod_rows, pods)

    def _assign_by_job(self, world: World, pod_rows: Ints, pods: PodColumns) -> Assignment:
        """Find each pod's job: its Job workload, or else its job label, its gang or its own name."""
        owners = world.state.pod_owner[pod_rows]
        specs = {owner: world.workloads.spec(owner) for owner in np.unique(owners[owners >= 0]).tolist()}
        jobs = {owner: spec for owner, spec in specs.items() if spec.kind == "Job"}
        listed = zip(owners.tolist(), _labels(pods, JOB), _labels(pods, GANG), pods.names, strict=True)
        names = [jobs[owner].name if owner in jobs else job or gang or name for owner, job, gang, name in listed]
        series = self._find(names, pods)

        # A job's usage is a total, unless it is a fraction of the requests. Its pods share the total by their requests,
        # and the pods of a Job workload share it equally among those that run at once.
        weights = {}
        for row, name in enumerate(world.state.schema.names):
            track = self.tracks.get(GPU if is_gpu(name) else name)
            if track is not None and not track.is_fraction:
                weights[row] = _shares(series, world.state.pod_request[pod_rows, row])
                for owner, spec in jobs.items():
                    weights[row][owners == owner] = 1 / max(spec.replicas, 1)
        return Assignment(series, np.zeros_like(pod_rows), weights)

    def _series_of_pods(self, pods: PodColumns, owners: Sequence[int]) -> Ints:
        """Return each pod's series: its derived one, or else its recorded one, or else the mean of its workload."""
        series = self._find(pods.names, pods)
        if not self._mean_series:
            return series
        for position, (name, owner) in enumerate(zip(_full_names(pods), owners, strict=True)):
            fallback = series[position] if series[position] >= 0 else self._mean_series.get(owner, -1)
            series[position] = self._pod_series.get(name, fallback)
        return series

    def _find(self, names: Iterable[str | None], pods: PodColumns) -> Ints:
        listed = zip(names, _texts(pods.namespaces), strict=True)
        return np.array([self._number(name, namespace) if name else -1 for name, namespace in listed], dtype=np.int64)

    def _number(self, name: str, namespace: str | None) -> int:
        """Return the series of a name, which the source may have with its namespace or without it, or -1."""
        bare = name.removeprefix(f"{namespace}/")
        return self._numbers.get(f"{namespace}/{bare}", self._numbers.get(bare, -1))


def _full_names(pods: PodColumns) -> list[str]:
    listed = zip(pods.names, _texts(pods.namespaces), strict=True)
    return [f"{namespace}/{name.removeprefix(f'{namespace}/')}" for name, namespace in listed]


def _pod_owners(key: str, part: _Controlled) -> list[PodOwner]:
    """Return the forms in which a workload names its pods."""
    kind = next(kind for base, kind in _KINDS.items() if isinstance(part, base))
    # A workload of a dump ends in ".KIND" if a workload of another kind has the same name.
    name = part.name.removeprefix(f"{part.namespace}/").removesuffix(f".{kind.lower()}")
    owner = PodOwner(key, kind, part.namespace, name)
    # A run numbers the pods of any workload as a StatefulSet does, and a table may use these names.
    return [owner] if isinstance(part, Imported) else [owner, owner._replace(kind="StatefulSet")]


def _singles_out(part: _Controlled, names: list[str]) -> bool:
    """Return whether the names select only some of a workload's simulated pods. The usage is then for these alone."""
    # A run names the pods that it creates NAME-0, NAME-1 and so on.
    prefix = f"{part.name.rpartition('/')[2]}-"
    are_simulated = all(name.rpartition("/")[2].removeprefix(prefix).isdigit() for name in names)
    if isinstance(part, Imported) or not are_simulated:
        return False
    return not isinstance(part, Deployment | StatefulSet) or len(names) < part.replicas


def _texts(column: Codes[str]) -> list[str | None]:
    return list(np.array([*column.values, None], dtype=object)[column.codes].tolist())


def _labels(pods: PodColumns, key: str) -> Sequence[str | None]:
    column = pods.labels.get(key)
    return [None] * len(pods.names) if column is None else _texts(column)


def _workloads(world: World, pod_rows: Ints) -> list[str | None]:
    """Return the name of each pod's workload or stream."""
    names = np.array([*world.workloads.names, None], dtype=object)[world.state.pod_owner[pod_rows]]
    # Only the first batch, which starts at row 0, has the pods of streams. Their names are STREAM-NUMBER.
    if pod_rows[0] == 0:
        for source in world.jobs.bare:
            if not source.is_trace:
                names[source.rows] = world.state.pod_name(int(source.rows[0])).rpartition("-")[0]
    return list(names.tolist())


def _shares(series: Ints, requests: Ints) -> Floats:
    """Return each pod's share of the requests of its series, or an equal share if its pods request nothing."""
    group = series + 1  # np.bincount does not accept the series -1 of the pods without samples.
    requests_of_group = np.bincount(group, weights=requests)[group]
    size_of_group = np.bincount(group)[group]
    by_requests = requests / np.maximum(requests_of_group, 1)
    return np.asarray(np.where(requests_of_group > 0, by_requests, 1 / size_of_group))
