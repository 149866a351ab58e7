"""What the moments of one cause show about the waiting pods, and about the nodes that they could use."""

from collections import Counter
from functools import cached_property
from typing import Final, NamedTuple

import numpy as np
import pandas as pd

from k8slab.analysis.explain.causes import Cause
from k8slab.analysis.explain.fit import Demand, Fit
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.cluster.columns import PodColumns
from k8slab.domain.cluster.job_columns import TOPOLOGY_KEY
from k8slab.domain.cluster.resources import is_gpu
from k8slab.domain.cluster.taints import any_untolerated
from k8slab.simulation.changes.constraints import Constraint, relaxed_spec
from k8slab.simulation.changes.nodes import STATE_TAINTS
lazy from k8slab.analysis.explain.diagnosis import Diagnosis

_EXAMPLES: Final = 20
# A set of nodes, a setting or a queue gets a remedy if it accounts for this much of its cause.
_MIN_FRACTION: Final = 0.2


class Example(NamedTuple):
    """A waiting pod at one time. The masks cover the N nodes with which the run started.

    row          : the row of the pod in the run
    pod          : the columns of this one pod
    matching     : bool[N]  the nodes that the pod's selectors and tolerations allow
    large_enough : bool[N]  the nodes that could hold the pod if they were empty
    is_at_limit  : whether the node autoscaler had reached one of its limits
    is_overtaken : whether a pod that arrived later had started
    """

    row: int
    pod: PodColumns
    matching: Mask
    large_enough: Mask
    is_at_limit: bool
    is_overtaken: bool


class Evidence:
    """The checked moments at which a cause holds.

    `moments` has one row for each time at which a wait was checked: the `pod`, the time `at_ns`, and the `weight_ns` of
    waiting that the moment stands for. `subject` and `setting` name what held the pod back, such as a queue or a delay.
    The properties examine only a few of these moments, the `examples`.
    """

    def __init__(self, diagnosis: Diagnosis, cause: Cause, moments: pd.DataFrame) -> None:
        self.run = diagnosis.run
        self.simulation = diagnosis.run.simulation
        self._diagnosis = diagnosis
        self._cause = cause
        self._moments = moments

    def frequent(self, column: str) -> list[str]:
        """Return the values of `subject` or `setting` that account for much of the cause, largest first."""
        of_cause = self._moments[self._moments["cause"] == self._cause.value]
        wait_ns = of_cause.groupby(column)["weight_ns"].sum().sort_values(ascending=False, kind="stable")
        return [str(value) for value in wait_ns.index[wait_ns >= _MIN_FRACTION * wait_ns.sum()] if value]

    @cached_property
    def examples(self) -> list[Example]:
        """Moments that each stand for an equal part of the wait, in order of time."""
        cumulative_ns = self._moments["weight_ns"].cumsum().to_numpy()
        # Cut the total wait into equal parts, and take the moment in the middle of each part.
        midpoints_ns = (np.arange(_EXAMPLES) + 0.5) * cumulative_ns[-1] / _EXAMPLES
        chosen = cumulative_ns.searchsorted(midpoints_ns)
        return [self._example(*moment) for moment in self._moments[["pod", "at_ns"]].to_numpy()[chosen].tolist()]

    def _example(self, row: int, at_ns: int) -> Example:
        state = self._diagnosis.state
        count = len(self.simulation.cluster)
        state.seek(at_ns)
        rows = np.array([row])
        pod = state.pod_columns(rows)
        matching = Fit(self._diagnosis.filters, Demand(rows), all_available=True).matching
        large_enough = (state.allocatable >= pod.requests[0][:, None]).all(axis=0)
        scale_ups = self._diagnosis.scale_ups
        is_at_limit = scale_ups is not None and scale_ups.is_at_a_limit()
        history = self.run.history
        is_overtaken = bool(((history.arrived_ns > history.arrived_ns[row]) & (history.bound_ns <= at_ns)).any())
        return Example(row, pod, matching[:count], large_enough[:count], is_at_limit, is_overtaken)

    @cached_property
    def scarce_nodes(self) -> list[Ints]:
        """The sets of nodes that the waiting pods could use, without the nodes of an autoscaler."""
        is_fixed = np.ones(len(self.simulation.cluster), dtype=np.bool_)
        if (cloud := self.run.world.parts.cloud) is not None:
            is_fixed[[lease.node_row for lease in cloud.leases if 0 <= lease.node_row < len(is_fixed)]] = False
        # Count in how many examples each set of usable nodes occurs.
        usable = (np.flatnonzero(example.matching & example.large_enough & is_fixed) for example in self.examples)
        counts = Counter(tuple(rows.tolist()) for rows in usable if len(rows))
        ranked = counts.most_common()
        # The most frequent set is returned however rare it is.
        frequent_others = [(rows, count) for rows, count in ranked[1:] if count >= _MIN_FRACTION * _EXAMPLES]
        return [np.array(rows) for rows, _ in (*ranked[:1], *frequent_others)]

    @property
    def peak_nodes(self) -> dict[str, int]:
        """The nodes of each group that the pods waited for, at the time when these groups together had the most."""
        cloud = self.run.world.parts.cloud
        if cloud is None:
            return {}
        names = [group.name for group in cloud.node_groups]
        awaited = set(self._moments["subject"]).intersection(names) or set(names)
        leases = [lease for lease in cloud.leases if names[lease.group] in awaited and lease.node_row >= 0]
        if not leases:
            return {}
        launched_ns = np.sort([lease.launched_ns for lease in leases])
        ended_ns = np.sort([lease.ended_ns for lease in leases])
        # The number of nodes just after each launch: all launches so far, minus the leases that have ended.
        sizes = np.arange(1, len(leases) + 1) - ended_ns.searchsorted(launched_ns, side="right")
        peak_ns = launched_ns[sizes.argmax()]
        return Counter(names[lease.group] for lease in leases if lease.launched_ns <= peak_ns < lease.ended_ns)

    @property
    def workloads(self) -> list[str]:
        """The workloads of the waiting pods, or none if any of the pods is bare or belongs to a DaemonSet."""
        world = self.run.world
        owners = np.unique(world.state.pod_owner[[example.row for example in self.examples]]).tolist()
        # The owners are sorted, and a pod without a workload has the owner -1.
        if owners[0] < 0 or any(world.workloads.spec(owner).kind == "DaemonSet" for owner in owners):
            return []
        return [world.workloads.names[owner] for owner in owners]

    @property
    def is_about_jobs(self) -> bool:
        """Whether the waiting pods are jobs, which a queue policy can schedule: gangs, or the pods of a trace."""
        rows = [example.row for example in self.examples]
        traces = (bare.rows for bare in self.run.world.jobs.bare if bare.is_trace)
        return self.run.waiting_kind == "job" or any(np.isin(rows, trace).any() for trace in traces)

    @property
    def gpu_resources(self) -> list[str]:
        """The kinds of GPU that the waiting pods request."""
        requested = np.any([example.pod.requests[0] for example in self.examples], axis=0)
        return [
            name
            for name, used in zip(self.run.world.state.schema.names, requested, strict=True)
            if used and is_gpu(name)
        ]

    @property
    def needs_missing_resource(self) -> bool:
        """Whether each waiting pod requests a resource that no node or node group has at all."""
        world = self.run.world
        groups = [] if world.parts.cloud is None else world.parts.cloud.groups
        # One row for each resource, and one column for each node and node group.
        amounts = np.column_stack([world.state.allocatable, *(group.template.capacity for group in groups)])
        is_missing = ~amounts.any(axis=1)
        return all(example.pod.requests[0][is_missing].any() for example in self.examples)

    @property
    def untolerated_taints(self) -> list[str]:
        """The keys of the taints that keep the waiting pods off nodes or node groups, most frequent first."""
        column = self.simulation.cluster.taints
        cloud = self.run.world.parts.cloud
        of_groups = [] if cloud is None else [group.node_taints() for group in cloud.node_groups]
        keys: Counter[str] = Counter()
        # Each untolerated taint counts once for each large enough node and each node group that has it.
        for example in self.examples:
            of_nodes = [column.values[code] for code in column.codes[example.large_enough].tolist()]
            for taints, nodes in Counter([*of_nodes, *of_groups]).items():
                for taint in taints:
                    if taint.hard and any_untolerated([taint], example.pod.tolerations[0] or ()):
                        keys[taint.key] += nodes
        return [key for key, _ in keys.most_common() if key not in STATE_TAINTS]

    def has(self, constraint: Constraint) -> bool:
        """Return whether one of the waiting pods has a constraint."""
        if constraint is Constraint.GANG_TOPOLOGY:
            return any(example.pod.labels_of(0).get(TOPOLOGY_KEY) for example in self.examples)
        return any(relaxed_spec(example.pod.spec(0), constraint) != example.pod.spec(0) for example in self.examples)
