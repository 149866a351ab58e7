"""Which pods of a run form jobs, and how they enter the job table."""

from collections.abc import Sequence
from typing import NamedTuple

import numpy as np

from k8slab.application.jobs.table import JobTable, gang_keys
from k8slab.application.workloads.controller import WorkloadController
from k8slab.datasets.workload import Workload
from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import Codes
from k8slab.domain.cluster.job_columns import GANG, MIN_COUNT_LABEL, forms_jobs
from k8slab.domain.cluster.state_codes import FAILED
from k8slab.domain.ports.state import is_terminating
from k8slab.simulation.jobs.trace_pods import TracePods
from k8slab.simulation.jobs.workflows import Workflows
from k8slab.simulation.workloads.kubelets import Kubelets
from k8slab.state.cluster_state import ClusterState


class BarePods(NamedTuple):
    """The pods of a trace or a stream, sorted by arrival.

    rows, arrival_ns  : int64[n]
    table, table_rows : for a trace, all its pods, and the positions among them of the pods of the run, int64[n]
    manifest_limits   : as in `Workload`
    """

    rows: Ints
    arrival_ns: Ints
    is_trace: bool
    imputed_resources: tuple[str, ...] = ()
    table: Workload | None = None
    table_rows: Ints | None = None
    manifest_limits: Codes[tuple[tuple[str, int], ...]] | None = None


class JobSources:
    """The pods that form jobs: bare pods, those of Job workloads, and those of workloads with a gang label."""

    def __init__(
        self, state: ClusterState, kubelets: Kubelets, workloads: WorkloadController, bare: Sequence[BarePods]
    ) -> None:
        self.state = state
        self.kubelets = kubelets
        self.bare = bare
        self.traces = TracePods(bare)
        self.workflows = Workflows(state, self.traces)
        self._workloads = workloads
        # The job of each gang of workload pods, by namespace and name.
        self._gangs: dict[tuple[str | None, str | None], int] = {}

    def new_table(self, *, with_running_peers: bool = False) -> JobTable:
        """Return a table with the jobs of all bare pods. At time 0, gangs can include the cluster's bound pods."""
        table = JobTable(self.state.schema.names)
        table.workflows = self.workflows
        for bare in self.bare:
            # The pending pods of a dump arrive like a trace, but some belong to workloads.
            is_bare = self.state.pod_owner[bare.rows] < 0
            rows = bare.rows[is_bare]
            arrival_ns = bare.arrival_ns[is_bare]
            if bare.is_trace and with_running_peers and len(peers := self._running_peers(rows, table)):
                rows = np.concatenate([peers, rows])
                arrival_ns = np.concatenate([np.zeros_like(peers), arrival_ns])
            table.add(self.state.pod_columns(rows), arrival_ns, self.kubelets.lifetime(rows), gangs=bare.is_trace)
        return table

    def _running_peers(self, rows: Ints, table: JobTable) -> Ints:
        """Return the bound pods without a workload or a job that belong to a gang of one of the pods `rows`."""
        bound = np.flatnonzero((self.state.pod_node >= 0) & (self.state.pod_owner < 0))
        bound = bound[table.jobs_of(bound) < 0]
        if not len(bound):
            return bound
        pods = self.state.pod_columns(np.concatenate([bound, rows]))
        of_bound, of_new = np.split(gang_keys(pods.labels.get(GANG), pods.namespaces), [len(bound)])
        return np.asarray(bound[(of_bound >= 0) & np.isin(of_bound, of_new)])

    def owned_job_pods(self, rows: Ints) -> Ints:
        """Return those of the pods that belong to a workload and form jobs."""
        specs = map(self._workloads.spec, range(len(self._workloads.names)))
        has_jobs = [forms_jobs(spec.kind, spec.labels) for spec in specs]
        # The last entry is for the owner -1, a pod without a workload.
        return np.asarray(rows[np.array([*has_jobs, False])[self.state.pod_owner[rows]]])

    def register(self, table: JobTable, rows: Ints, arrival_ns: Ints | int) -> Ints:
        """Add those of the new pods that belong to a workload and form jobs, and return their rows."""
        added = self.owned_job_pods(rows)
        at_ns = np.full(len(rows), arrival_ns)[np.isin(rows, added)]
        pods = self.state.pod_columns(added)

        # Handle the pods gang by gang. A negative key groups the pods without a gang, each of which becomes its own
        # job, unless it continues the job of a lost pod.
        keys = gang_keys(pods.labels.get(GANG), pods.namespaces)
        predecessors = np.fromiter(map(self._workloads.jobs.predecessor, added.tolist()), np.int64)
        continues = (keys < 0) & (predecessors >= 0)
        for key in np.unique(keys).tolist():
            (group,) = ((keys == key) & ~continues).nonzero()
            name = None if key < 0 else (pods.namespaces[group[0]], pods.labels[GANG][group[0]])
            if name in self._gangs:
                self._join(table, self._gangs[name], added[group])
                continue
            table.add(pods.take(group), at_ns[group], self.kubelets.lifetime(added[group]), gangs=key >= 0)
            if name is not None:
                self._gangs[name] = table.count - 1
        for old, new in zip(predecessors[continues].tolist(), added[continues].tolist(), strict=True):
            table.replace_pod(old, new)
        return added

    def _join(self, table: JobTable, job: int, rows: Ints) -> None:
        """Add pods to a gang, each in place of a lost one if there is any."""
        state = self.state
        members = table.pods_of(job)
        is_lost = ~state.pod_alive[members] | (state.pod_phase[members] == FAILED) | is_terminating(state, members)
        kept = np.delete(members, np.flatnonzero(is_lost)[: len(rows)])
        pods = state.pod_columns(np.concatenate([kept, rows]))
        table.set_pods(job, pods)
        # Until one of its pods has started, a gang without an explicit minimum needs all its pods.
        has_min_count = MIN_COUNT_LABEL in pods.labels and (pods.labels[MIN_COUNT_LABEL].codes >= 0).any()
        if not has_min_count and (state.pod_last_node[members] < 0).all():
            table.min_count[job] = len(pods)
