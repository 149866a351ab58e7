"""Find whether nodes have room for the next run of each CronJob.

Each run is tried alone and without preemption, because runs that overlap can wait for each other. "Room" is free
capacity on nodes that pass the pod's filters. The open nodes are those that a plan keeps. N nodes, R resources.
"""

from collections import Counter
from collections.abc import Collection, Iterator
from dataclasses import replace
from functools import cached_property
from typing import Final, NamedTuple

import numpy as np

from k8slab.datasets import Workload
from k8slab.datasets.kubernetes.admission import Admission
from k8slab.datasets.kubernetes.columns import pod_columns
from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.pods import PodReader, owner_of
from k8slab.datasets.kubernetes.replicas import desired_job_pods
from k8slab.datasets.kubernetes.templates import template_pod
from k8slab.domain.arrays import Floats, Ints, Mask
from k8slab.domain.cluster.columns import NodeColumns, PodColumns
from k8slab.domain.cluster.resources import PODS
from k8slab.domain.notices import Notice
from k8slab.operations.plans.answers.plan import some
from k8slab.operations.plans.model import read_problem
from k8slab.operations.plans.same_platform import with_same_platform
from k8slab.operations.plans.settled import Settled
from k8slab.operations.plans.verification import Verifier
from k8slab.operations.what_if.outcomes import PENDING, Pod
from k8slab.operations.what_if.steady_state import SteadyState
from k8slab.policies.trials.inputs import filters_only

NO_ROOM: Final = "no-room-for-cron-jobs"


class Run(NamedTuple):
    """The next run of a CronJob.

    pod  : a pod of its template
    pods : how many pods it runs at once, besides those that run now
    """

    name: str
    pod: ApiObject
    pods: int
    is_suspended: bool


class CronJobs:
    """The room that the CronJobs of a cluster have now. A plan keeps that room, unless the CronJob is suspended.

    If all pods of a run fit at once now, a plan must keep room for all of them. If only some fit now, a plan must keep
    room for one pod.
    """

    def __init__(self, cluster: Settled) -> None:
        self._cluster = cluster
        self._suspended: set[str] = set()
        # By CronJob, the indices of its pods in `_pods`.
        self._indices: dict[str, range] = {}
        # The CronJobs whose pods can never run: admission rejects them, or they request a resource that no node has.
        self._unschedulable: list[str] = []
        # The pods of all next runs, and the filters for them. `_read` replaces both if there are any such pods.
        self._pods = PodColumns.none(cluster.nodes.schema)
        self._policy = cluster.policy
        if runs := list(_next_runs(cluster)):
            self._read(runs)

    @cached_property
    def needed(self) -> dict[str, int]:
        """By CronJob that is not suspended, the number of pods for which a plan keeps room."""
        return {name: count for name, count in self._room_now.items() if name not in self._suspended}

    def missing(self, nodes: NodeColumns, is_open: Mask) -> Counter[str]:
        """Return by CronJob, including the suspended ones, how many pods have lost their room on the open nodes."""
        wanted = self._room_now
        return Counter(wanted) - Counter(self._fitting(wanted, nodes, is_open))

    def missing_at(self, end: SteadyState) -> Counter[str]:
        """Return `missing` for the cluster after a drain."""
        if not self._room_now:
            return Counter()
        nodes = replace(end.world.state.node_columns(), nominated=None)
        is_open = nodes.alive.copy()
        is_open[end.drained] = False
        return self.missing(nodes, is_open)

    def required(self, missing: Counter[str]) -> Counter[str]:
        """Return the part of a result of `missing` that a plan must avoid."""
        return Counter({name: count for name, count in missing.items() if name in self.needed})

    def capacity(self, nodes: NodeColumns, share: float = 1.0) -> dict[str, Ints]:
        """Return by CronJob of `needed` the most pods, int64[N], that fit in a share of each node's free resources."""
        if not self.needed:
            return {}
        # Build a problem from one pod of each CronJob, without a home node (-1). The problem reorders its pods, and the
        # argsort inverts that order, so that `class_of` follows `needed`.
        first = np.array([self._indices[name][0] for name in self.needed])
        problem = read_problem(self._policy, nodes, self._pods_for(nodes).take(first), np.full(len(first), -1))
        class_of = problem.model.class_of[np.argsort(problem.order)].tolist()
        room = (problem.room * share).astype(np.int64)
        return {
            name: problem.most_pods(pod_class, room, count)
            for (name, count), pod_class in zip(self.needed.items(), class_of, strict=True)
        }

    @cached_property
    def capacity_now(self) -> dict[str, Ints]:
        """The `capacity` of the cluster's nodes. A drain only lowers it."""
        return self.capacity(self._cluster.nodes)

    def supply(self) -> Floats:
        """Return each node's share, float64[N, Q], of Q demands that the nodes which stay must meet together."""
        shares = [self.capacity_now[name] / count for name, count in self.needed.items()]
        return np.unique(np.reshape(shares, (len(shares), len(self._cluster.nodes))), axis=0).T

    def held_on(self, is_open: Mask, names: Collection[str]) -> Ints:
        """Return the resources, int64[R, N], that hold the run of any one of these CronJobs on the open nodes.

        The nodes with the most room hold them. A run that does not fit on the open nodes holds nothing.
        """
        held = np.zeros_like(self._cluster.nodes.allocatable)
        for name in names:
            capacity = np.where(is_open, self.capacity_now[name], 0)
            if capacity.sum() < self.needed[name]:
                continue
            # Order the nodes by capacity, and then by what they hold already. Fill them in that order: for 5 pods, the
            # capacities 3, 3, 1 give the running totals 3, 5, 5, and so 3, 2 and 0 pods.
            order = np.lexsort((-held.sum(axis=0), -capacity))
            pods = np.diff(np.minimum(np.cumsum(capacity[order]), self.needed[name]), prepend=0)
            request = self._pods.requests[self._indices[name][0]]
            # The runs are tried one at a time, so they can share the held resources.
            held[:, order] = np.maximum(held[:, order], np.outer(request, pods))
        return held

    def may_fit(self, is_open: Mask) -> bool:
        """Return whether the open nodes of the cluster would hold each run, if they got no other pods."""
        return all(self.capacity_now[name][is_open].sum() >= count for name, count in self.needed.items())

    def given_up(self, missing: Collection[str]) -> list[Notice]:
        """Return the notices of a plan after which the CronJobs `missing` lack the room that they have now."""
        found = []
        if active := sorted(set(missing) - self._suspended):
            message = f"The plan leaves no room for the next run of {named(active)}."
            found.append(Notice(NO_ROOM, message, len(active)))
        if suspended := sorted(self._suspended.intersection(missing)):
            message = f"The plan leaves no room for the suspended {named(suspended)}."
            found.append(Notice(NO_ROOM, message, len(suspended)))
        return found

    def caveats(self) -> list[Notice]:
        """Return the notice for the CronJobs that have no room now, other than suspended ones."""
        names = sorted({*self._indices, *self._unschedulable} - {*self._room_now, *self._suspended})
        if not names:
            return []
        message = f"The plan keeps no node for {named(names)}, whose pods fit on no node now either."
        return [Notice("unschedulable-cron-jobs", message, len(names))]

    def _read(self, runs: list[Run]) -> None:
        """Create the pods of the runs, and fill the attributes that describe them."""
        cluster = self._cluster
        schema = cluster.nodes.schema
        admission = Admission(cluster.baseline.dump.copy())
        reader = PodReader(keep_node=True)
        # One pod more than the nodes can hold shows that a run does not fit at once.
        most = int(cluster.nodes.allocatable[schema.index(PODS)].sum()) + 1
        templates = []
        start = 0
        for run in runs:
            if run.is_suspended:
                self._suspended.add(run.name)
            pod = next(admission.admit([run.pod]), None)
            if pod is None or not set(reader.read(pod).request) <= set(schema.names):
                self._unschedulable.append(run.name)
                continue
            count = min(run.pods, most)
            # The space keeps these names distinct from those of real pods.
            templates.append(replace(pod, replica_names=tuple(f"{pod.name} {number}" for number in range(count))))
            self._indices[run.name] = range(start, start + count)
            start += count
        if not templates:
            return
        self._workload = Workload.of(**pod_columns(templates, reader, ""))
        self._pods = self._workload.columns(schema)
        pods = [
            Pod(row, name, "", "", PENDING, is_stateful=False, is_node_bound=False, is_batch=True)
            for row, name in enumerate(self._pods.names)
        ]
        filters = filters_only(cluster.scheduler, scoring=False)
        self._policy = with_same_platform(filters, cluster.origins, pods, self._pods, cluster.allow)

    def _pods_for(self, nodes: NodeColumns) -> PodColumns:
        """Return the pods with the resources of some nodes. New nodes may have resources that the cluster lacks."""
        return self._pods if nodes.schema == self._pods.schema else self._workload.columns(nodes.schema)

    @cached_property
    def _room_now(self) -> dict[str, int]:
        """By CronJob that has room now, the pods to keep room for: all if the whole run fits, and otherwise one."""
        nodes = self._cluster.nodes
        wanted = {name: len(indices) for name, indices in self._indices.items()}
        fitting = self._fitting(wanted, nodes, nodes.alive)
        return {name: count if count == wanted[name] else 1 for name, count in fitting.items() if count}

    def _fitting(self, wanted: dict[str, int], nodes: NodeColumns, is_open: Mask) -> dict[str, int]:
        """Return by CronJob how many of the wanted pods fit on the open nodes."""
        if not wanted:
            return {}
        verifier = Verifier(self._policy, nodes, self._pods_for(nodes))
        return {name: verifier.count_fitting(self._indices[name][:count], is_open) for name, count in wanted.items()}


def named(names: list[str]) -> str:
    """Return some CronJobs, for a message."""
    return f"{'CronJob' if len(names) == 1 else 'CronJobs'} {some(names)}"


def _next_runs(cluster: Settled) -> Iterator[Run]:
    """Yield the runs that need more room than the running pods of their CronJob hold. A plan moves those pods."""
    dump = cluster.baseline.dump
    jobs = _jobs_by_cron_job(dump)
    cron_jobs = {item.full_name: item for item in dump.cron_jobs()}
    # The running pods by the name of their simulated workload, and that name by the title of each controller.
    running = Counter(cluster.pods[row].workload for row in cluster.relocating.tolist())
    part_of = {item.controller.title: item.part.name for item in cluster.baseline.adoption.workloads}
    for name in sorted({*cron_jobs, *jobs}):
        if name in cron_jobs:
            spec = cron_jobs[name].spec.inside("jobTemplate", "spec")
            source = cron_jobs[name]
        else:  # The dump lacks the CronJob, so its latest Job stands for it.
            source = max(jobs[name], key=lambda job: (job.metadata.text("creationTimestamp"), job.name))
            spec = source.spec
        namespace, _, bare_name = name.partition("/")
        content = {"metadata": {"name": bare_name, "namespace": namespace}, "spec": spec.content}
        job = ApiObject("Job", content, origin=source.origin)
        active = sum(running[part_of[item.title]] for item in jobs.get(name, ()) if item.title in part_of)
        pods = desired_job_pods(job, []) - active
        if pods > 0:
            yield Run(name, template_pod(job), pods, name in cron_jobs and source.spec.flag("suspend"))


def _jobs_by_cron_job(dump: Dump) -> dict[str, list[ApiObject]]:
    jobs: dict[str, list[ApiObject]] = {}
    for job in dump.of("Job"):
        owner = owner_of(job)
        if owner is not None and owner.kind == "CronJob":
            jobs.setdefault(f"{job.namespace}/{owner.name}", []).append(job)
    return jobs
