"""The workflows and the critical paths of a run's tables of pods.

Nothing is computed before it is read. In the array shapes, N counts the pods of all tables, and W the workflows.
"""

from collections import defaultdict
from functools import cached_property
from graphlib import TopologicalSorter
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt

from k8slab.datasets._parts import make_unique
from k8slab.datasets.dependencies import job_names
from k8slab.datasets.workload import Workload
from k8slab.domain.arrays import Floats, Ints, Mask
from k8slab.domain.cluster.columns import NEVER, Names
from k8slab.domain.cluster.job_columns import DEPENDS_ON, ESTIMATE_S, NOMINAL_PODS, WORKFLOW
from k8slab.domain.cluster.pod_facts import NO_WORKFLOWS
from k8slab.domain.cluster.state_codes import FINISHED_EVENT, SUCCEEDED
from k8slab.kernels.jobs.aging import WorkLeft
from k8slab.simulation.jobs.trace_pods import TracePods
from k8slab.state.cluster_state import ClusterState


class Groups(NamedTuple):
    """The workflows, in order of submission.

    of_pod     : int64[N]  the workflow of each pod, or -1 if its table has no workflows
    jobs       : int64[W]  the number of jobs, including those that arrive after the end of the run
    is_endless : bool[W]   whether a pod has no end
    """

    of_pod: Ints
    names: Names
    submit_ns: Ints
    jobs: Ints
    is_endless: Mask


def has_workflows(pods: Workload) -> bool:
    """Return whether a pod names its workflow."""
    return WORKFLOW in pods.labels and bool((pods.labels[WORKFLOW].codes >= 0).any())


def _workflows_of_table(table: Workload, jobs: Ints) -> tuple[Ints, list[str]]:
    """Return the number of each pod's workflow, and the name of each. A job that names none is a workflow alone."""
    first_pods = np.unique(jobs, return_index=True)[1]
    column = table.labels[WORKFLOW].take(first_pods)
    keys = np.where(column.codes >= 0, column.codes, len(column.values) + np.arange(len(first_pods)))
    _, first_jobs, of_job = np.unique(keys, return_index=True, return_inverse=True)
    own_names = job_names(table.labels, table.names) if (column.codes < 0).any() else []
    return of_job[jobs], [column[job] or own_names[first_pods[job]] for job in first_jobs.tolist()]


class Workflows:
    """Implements `WorkflowsPort`. A workflow lies within one table.

    The arrays by state row have one further entry, which `take(mode="clip")` gives to the pods that are created later.
    """

    def __init__(self, state: ClusterState, pods: TracePods) -> None:
        self._state = state
        self._pods = pods
        self.exist = any(map(has_workflows, pods.tables))
        self.has_parents = any(DEPENDS_ON in table.labels for table in pods.tables)
        # `_left_us` reflects this many rows of the journal, which are those up to this version and time.
        self._journal_rows = 0
        self._moment = (-1, -1)

    def rows(self, pod_rows: Ints | int) -> Any:
        return self._workflow_by_row.take(pod_rows, mode="clip")

    def critical_path_s(self, pod_rows: Ints | int) -> Any:
        return self._critical_path_s_by_row.take(pod_rows, mode="clip")

    def work_left_s(self, pod_rows: Ints | int, now_ns: int) -> Any:
        rows = self.rows(pod_rows)
        self._follow(now_ns)
        return self._left_us[rows] / 1e6

    def for_loop(self, now_ns: int) -> WorkLeft:
        """Return the work left at this time, as a copy that a compiled loop updates."""
        self._follow(now_ns)
        return WorkLeft(workflow=self._workflow_by_row, work_us=self._work_us_by_row, left_us=self._left_us.copy())

    def _follow(self, now_ns: int) -> None:
        """Count the pods that have succeeded by a time. An explanation can ask for an earlier time than the last."""
        if self._moment == (self._state.version, now_ns):
            return
        self._moment = self._state.version, now_ns
        journal = self._state.journal.columns(copy=False)
        end = int(journal["time_ns"].searchsorted(now_ns, side="right"))
        span = slice(*sorted((self._journal_rows, end)))
        succeeds = (journal["verb"][span] == FINISHED_EVENT) & (journal["value"][span] == SUCCEEDED)
        pods = journal["pod_row"][span][succeeds]
        change = np.subtract if end > self._journal_rows else np.add
        change.at(self._left_us, self.rows(pods), self._work_us_by_row.take(pods, mode="clip"))
        self._journal_rows = end

    @cached_property
    def groups(self) -> Groups:
        """The workflows. Raises AttributeError if there are none, so that `getattr` on a job gives its default."""
        if not self.exist:
            raise AttributeError(NO_WORKFLOWS)
        # First number the workflows table by table.
        numbers = []
        names: list[str] = []
        for table, jobs in zip(self._pods.tables, self._pods.jobs_by_table, strict=True):
            if has_workflows(table):
                own_numbers, own_names = _workflows_of_table(table, jobs)
                numbers.append(len(names) + own_numbers)
                names += own_names
            else:
                numbers.append(np.full(len(table), -1))
        number = np.concatenate(numbers)
        pods = np.flatnonzero(number >= 0)

        # Sorted by arrival, the first pod of each workflow gives its submit time and its place.
        arrival_ns = self._pods.arrival_ns
        pods = pods[arrival_ns[pods].argsort(kind="stable")]
        first = pods[np.sort(np.unique(number[pods], return_index=True)[1])]
        # The appended entry is for the number -1.
        of_pod = np.append(number[first].argsort(), -1)[number]
        leaders = pods[np.unique(self._pods.jobs[pods], return_index=True)[1]]
        endless = pods[self._pods.duration_ns[pods] == NEVER]
        return Groups(
            of_pod=of_pod,
            names=make_unique(Names(names)).take(number[first]),
            submit_ns=arrival_ns[first],
            jobs=np.bincount(of_pod[leaders], minlength=len(first)),
            is_endless=np.bincount(of_pod[endless], minlength=len(first)) > 0,
        )

    @cached_property
    def _workflow_by_row(self) -> Ints:
        return self._by_state_row(self.groups.of_pod, -1)

    @cached_property
    def _left_us(self) -> Floats:
        """float64[W + 1]: the work of the pods that have not succeeded. The last entry, NaN, is for the row -1."""
        of_pod = self.groups.of_pod
        return np.append(np.bincount(of_pod[of_pod >= 0], self._work_us[of_pod >= 0]), np.nan)

    @cached_property
    def _work_us(self) -> Floats:
        """float64[N]: each pod's estimate. The pods of an elastic job share the work of its size in the trace."""
        nominal = np.nan_to_num(self._pods.array(NOMINAL_PODS))
        sizes = np.bincount(self._pods.jobs)[self._pods.jobs]
        return np.asarray(np.rint(self._estimate_us * np.where(nominal > 0, nominal / sizes, 1.0)))

    @cached_property
    def _work_us_by_row(self) -> Floats:
        return self._by_state_row(np.where(np.isfinite(self._work_us), self._work_us, 0.0), 0.0)

    @cached_property
    def _estimate_us(self) -> Floats:
        """float64[N]. Whole microseconds add up exactly, so that equal sums tie."""
        duration_ns = self._pods.duration_ns
        duration_us = np.where(duration_ns == NEVER, np.inf, duration_ns / 1000)
        estimate_s = self._pods.array(ESTIMATE_S)
        return np.asarray(np.rint(np.where(np.isnan(estimate_s), duration_us, estimate_s * 1e6)))

    @cached_property
    def _critical_path_s_by_row(self) -> Floats:
        stages, parents = self._pods.dependencies
        longest_us = defaultdict[str, float](float)
        for stage, estimate_us in zip(stages, self._estimate_us.tolist(), strict=True):
            longest_us[stage] = max(estimate_us, longest_us[stage])
        # By stage, the longest chain that can start only after it. Children are visited before their parents.
        after_us = defaultdict[str, float](float)
        for stage in reversed(list(TopologicalSorter(parents).static_order())):
            for parent in parents.get(stage, ()):
                after_us[parent] = max(after_us[parent], longest_us[stage] + after_us[stage])
        by_job = np.zeros(len(stages))
        np.maximum.at(by_job, self._pods.jobs, self._estimate_us + [after_us[stage] for stage in stages])
        return self._by_state_row(by_job[self._pods.jobs] / 1e6, np.nan)

    def _by_state_row(self, values: npt.NDArray[Any], missing: float) -> npt.NDArray[Any]:
        """Rearrange one value per pod of the tables by the pods' rows in the state. Other pods get `missing`."""
        rows, positions = self._pods.in_state
        result = np.full(self._state.pod_count + 1, missing, dtype=values.dtype)
        result[rows] = values[positions]
        return result
