"""The methods by which a run, live or loaded, is asked why something happened."""

import math
from typing import Final, Literal

lazy import pandas as pd

from k8slab._results import NotSaved
from k8slab.analysis.explain.causes import Cause, reason_text
from k8slab.analysis.runtime.record import RunRecord
from k8slab.domain.instants import SECOND_NS
from k8slab.errors import InputError
from k8slab.units import duration_ns, format_duration
from k8slab.validation import is_integer
lazy from k8slab.analysis.explain.diagnosis import Diagnosis
lazy from k8slab.analysis.explain.waits import causes_frame, find_longest
lazy from k8slab.analysis.reports.prose_table import ProseTable
lazy from k8slab.experiments.explain.clusters import PastCluster, cluster_at
lazy from k8slab.experiments.explain.result import RunExplanation
lazy from k8slab.experiments.explain.subjects import explain

_NO_JOURNAL: Final = (
    "a loaded run has frames.pod_intervals, the default wait_causes() and longest_waits(), and explain() for those "
    "longest waits. Other explanations and at() need the live run, so run the simulation again"
)
_NO_CAUSES: Final = "this run was saved without the causes of its waits, as after Ctrl-C. Run the simulation again"


class RunExplanations(RunRecord):
    """The explaining methods of a `Run`."""

    def explain(
        self, name: str | None = None, at: str | float | None = None, *, kind: str | None = None
    ) -> RunExplanation:
        """Say what happened to a pod, job, node or workload, and why.

        For a pod or job, the answer gives the causes of its waits, what ended them, and the scores of its placement.
        For a node, the answer says why the node was launched, kept or removed. For a workload, the answer says what is
        wrong, and shows the arithmetic of the autoscaler.

        Parameters
        ----------
        name : str, optional
            The name, as in the frames. By default, the pod or job with the longest wait.
        at : str or float, optional
            A simulated time to explain, after all events of that time. By default, the whole run.
        kind : {"pod", "job", "workload", "node"}, optional
            What the name refers to. By default, the first of these that has the name.

        Returns
        -------
        RunExplanation
            It displays itself, and `text` is the same as a string.

        Raises
        ------
        UnknownName
            If nothing has that name.
        InputError
            If the time is outside the run or before the pod's arrival, or the run was loaded from a folder.

        Notes
        -----
        The scores of a binding are computed again, and are shown only if they lead to the same node. They are not
        available if the policy samples nodes, or if a queue restricted the nodes and the policy would prefer another
        node. With `at`, the cause of a wait is exact. Without it, the text says if the causes are estimated.

        The answer about a node comes from ``frames.node_scaling``, ``frames.healing``, ``frames.disruptions`` and the
        latest decision of its autoscaler. The replicas of a workload come from the latest row of ``frames.scaling``
        before `at`, or else from the row that set the most replicas.

        Examples
        --------
        >>> import k8slab
        >>> cluster = k8slab.Cluster.from_frame({"node": ["n"], "cpu": [4], "memory": ["8Gi"]})
        >>> table = {"pod": ["a", "b"], "cpu": [3, 2], "memory": "1Gi", "duration_s": [600, 60]}
        >>> pods = k8slab.Workload.from_frame(table)
        >>> k8slab.Simulation(cluster, pods).run("1h").explain("b").cause
        'full'
        """
        if self._is_loaded:
            return self._saved_explanation(name, at, kind)
        return explain(self._past(), None if name is None else str(name), None if at is None else self._time(at), kind)

    def wait_causes(self, kind: str | None = None, *, samples: int | Literal["all"] | None = None) -> pd.DataFrame:
        """Split the total wait by cause, such as a full cluster, a fragmented one, a quota or the queue's order.

        A cause is found by running the scheduler's checks on the state at a moment of a wait.
        docs/reference/explanations.md defines the causes.

        Parameters
        ----------
        kind : {"pod", "job"}, optional
            Whose waits to add up. By default "job" if the run has gangs or a queue policy, and otherwise "pod".
        samples : int or "all", optional
            The most moments to check. If the waits span more changes of the state, the split is an estimate with a
            margin. By default 1,000, and down to 100 in large clusters. "all" is exact, but can take minutes.

        Returns
        -------
        pandas.DataFrame
            One row per cause, largest first: `cause`, `wait_s`, `wait_percent`, `margin_percent` and `meaning`.

        Raises
        ------
        InputError
            If an argument is invalid. A loaded run has only the result for the default arguments.

        Notes
        -----
        As in the metrics, the pods and jobs that arrived during a warm-up are left out. The waits of the other
        jobs add up to `total_wait_s` in ``frames.jobs``, without rejected jobs. Those of the other pods add up
        to `pending_s` in ``frames.pods``. For an estimate, the total wait is cut into `samples` equal parts, and one
        seeded random moment of each part is checked. `margin_percent` is the half-width of a 95 % interval. The total
        is always exact.

        Capacity that had been usable earlier would have run several short pods in turn. If pods have waited for the
        same nodes for three hours without a break, a pod of one hour therefore counts as a third of its request in the
        backlog.

        After an outage, the cause remains "nodes unavailable" while the outage explains at least half of the backlog.
        For example, an outage that cost 100 core-hours remains the cause while the waiting pods need up to 200. A
        deleted node counts as unavailable for the rest of the run, unless it belongs to an autoscaler's node group.

        A pod that a ResourceQuota rejects never exists, so only its job can have a wait. The rejection appears in the
        history that `explain` shows.

        "overtaken" counts as "full" for all but the oldest pod, because another order would only move the wait to other
        pods. "preemption" and "reservation" come before the causes of a node autoscaler, and "nodes unavailable" comes
        before "scale-up limit". While Karpenter avoids its only options after a spot interruption, the cause is "nodes
        unavailable".
        """
        if samples not in (None, "all") and not (is_integer(samples) and int(samples or 0) > 0):
            raise InputError(f"samples is {samples!r}; expected a positive integer, or 'all'")
        if kind in (None, self.waiting_kind) and samples is None and self.wait_tables is not None:
            return ProseTable(self.wait_tables.wait_causes.copy())
        limit = math.inf if samples == "all" else samples
        return ProseTable(causes_frame(self._past(), kind or self.waiting_kind, limit))

    def longest_waits(self, kind: str | None = None) -> pd.DataFrame:
        """Return the ten pods or jobs with the longest total wait, and the main cause of each.

        Those that arrived during a warm-up are left out.

        Parameters
        ----------
        kind : {"pod", "job"}, optional
            As in `wait_causes`.

        Returns
        -------
        pandas.DataFrame
            The columns are `name`, `wait_s`, `cause` and `detail`, and `workflow` if the run has workflows. The cause
            is the most frequent in a few samples.

        Raises
        ------
        InputError
            If `kind` is invalid. A loaded run has only the result for the default.
        """
        if kind in (None, self.waiting_kind) and self.wait_tables is not None:
            return ProseTable(self.wait_tables.longest_waits.copy())
        return ProseTable(find_longest(self._past(), kind or self.waiting_kind).frame)

    def at(self, time: str | float) -> PastCluster:
        """Return the cluster as it was at a time, to draw it with `plot` or to pass it to `schedule`.

        Parameters
        ----------
        time : str or float
            Text such as "14h30m", or a number of seconds. All events of that time have happened.

        Returns
        -------
        Cluster
            The nodes of that time, with their states and taints, and their bound and nominated pods.

        Raises
        ------
        InputError
            If the time is outside the run, or the run was loaded from a folder.

        Notes
        -----
        The cluster has the volumes and resource claims of the run's start. A warning says so if the run had bound pods
        with claims.
        """
        return cluster_at(self._past(), self._time(time))

    def _time(self, time: str | float) -> int:
        """Convert a time to nanoseconds. Raises InputError if it is after the end of the run."""
        at_ns = duration_ns(time, "the time")
        if at_ns > self.until_ns:
            raise InputError(
                f"the time is {format_duration(at_ns)}, but the run ends at {format_duration(self.until_ns)}"
            )
        return at_ns

    def _past(self) -> Diagnosis:
        """Return the earlier states of the run. Raises InputError if it was loaded."""
        if self._is_loaded:
            raise NotSaved(_NO_CAUSES if self.wait_tables is None else _NO_JOURNAL)
        return self.diagnosis

    def _saved_explanation(self, name: str | None, at: str | float | None, kind: str | None) -> RunExplanation:
        """Return the saved cause of one of the longest waits. Raises InputError for all else, which needs the run."""
        rows = self.longest_waits()
        rows = rows if name is None else rows[rows["name"] == str(name)]
        if at is not None or kind not in (None, self.waiting_kind) or not len(rows):
            raise NotSaved(_NO_JOURNAL)
        name, wait_s, cause, detail = rows[["name", "wait_s", "cause", "detail"]].iloc[0]
        answer = (
            f"{self.waiting_kind.capitalize()} {name} waited {format_duration(round(wait_s * SECOND_NS))}, mainly "
            f"because {reason_text(Cause(cause))}."
        )
        note = "The run was loaded from a folder. For the history and the scores, run the simulation again."
        return RunExplanation(self.waiting_kind, str(name), answer, (detail, note), cause=cause)
