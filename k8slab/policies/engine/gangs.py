"""Gangs in a batch: each gets its minimum count of pods or nothing.

The compiled paths cannot take back a decision. Their result stands up to the first gang that breaks this rule, and the
stepwise path continues from there.
"""

from collections.abc import Callable
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Final

import numpy as np

from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.cluster.columns import NodeColumns, PodColumns
from k8slab.kernels._numba.tiers import require_kernels
from k8slab.policies.engine.stepwise import PlacementRun, feasibility_classes
from k8slab.policies.node_plugins.plugin import NodePlugin
from k8slab.policies.random_plugins import custom_plugins
from k8slab.policies.results import Decisions, Evaluation, Path
from k8slab.policies.snapshot import ResidentPod
lazy from k8slab.policies.policy import Policy

_UNDONE: Final = "The pods of a gang may have to be withdrawn, which only NumPy can do."


@dataclass(frozen=True, eq=False)
class Gangs:
    """The gangs of P pods. A pod that can be placed alone is a gang of its own.

    number : int64[P]  the gang of each pod, as the workload row of its first pod
    needed : int64[P]  how many of that gang's pods must be placed together
    """

    number: Ints
    needed: Ints

    def take(self, pods: Ints) -> Gangs:
        """Return the gangs of these pods, in this order."""
        return Gangs(self.number[pods], self.needed[pods])

    def together(self) -> Ints:
        """Return the order in which each gang's other pods directly follow its first."""
        _, first, gang = np.unique(self.number, return_index=True, return_inverse=True)
        return np.argsort(first[gang], kind="stable")

    def placed(self, node_rows: Ints) -> Ints:
        """Return int64[P]: the number of pods of each pod's gang that have a node."""
        counts = np.bincount(self.number[node_rows >= 0], minlength=int(self.number.max()) + 1)
        return counts[self.number]

    def are_split(self, node_rows: Ints) -> Mask:
        """Return bool[P]: whether a pod's gang has some pods on nodes, but too few."""
        placed = self.placed(node_rows)
        return (placed > 0) & (placed < self.needed)


def place_gangs(
    policy: Policy,
    nodes: NodeColumns,
    pods: PodColumns,
    gangs: Gangs,
    place_batch: Callable[..., Decisions],
    *,
    seed: int,
    path: Path | None,
    progress: Callable[[int], None],
    departures: Ints | None,
) -> Decisions:
    """Place pods whose gangs are contiguous. `place_batch(progress=...)` places them regardless of gangs."""
    # A plugin in plain Python may have state, so it must see each pod only once.
    has_python = any(not isinstance(plugin, NodePlugin) for plugin in custom_plugins(policy))
    first = None
    if path not in (None, "stepwise") or not has_python:
        first = place_batch(progress=lambda _: progress(0))
        if not gangs.are_split(first.node_rows).any() and not _preempts_with_gangs(first, gangs):
            progress(len(pods))
            return first
    policy = policy.for_pods(pods).for_nodes(nodes)
    run = GangRun(policy, policy.snapshot(nodes, pods), seed, policy.ties, departures, gangs=gangs)
    start = 0
    if first is not None and departures is None and not first.evictions and not first.lost_nominations:
        start = int(gangs.are_split(first.node_rows).argmax())
        run.chosen[:start] = first.node_rows[:start]
        if run.starts is not None and first.starts is not None:
            run.starts[:] = first.starts
        run.catch_up(start)
    run.place_from(start, progress)
    return replace(run.decisions("stepwise"), path_reason=_UNDONE)


def _preempts_with_gangs(decisions: Decisions, gangs: Gangs) -> bool:
    """Return whether a pod of a gang has preempted, or has been preempted."""
    preemptors = [eviction.by for eviction in decisions.evictions]
    victims = [eviction.row for eviction in decisions.evictions if not eviction.bound]
    return bool((gangs.needed[preemptors + victims] > 1).any())


@dataclass(eq=False)
class GangRun(PlacementRun):
    """A stepwise run in which gangs do not preempt, and a gang that preemption leaves too small is evicted whole."""

    gangs: Gangs = field(kw_only=True)

    @cached_property
    def _bounds(self) -> Ints:
        """The first pod of each gang, and then the number of pods."""
        return np.flatnonzero(np.diff(self.gangs.number, prepend=-1, append=-1))

    def members(self, pod: int) -> range:
        """Return the pods of a pod's gang."""
        position = int(np.searchsorted(self._bounds, pod, side="right"))
        return range(self._bounds[position - 1], self._bounds[position])

    def place_from(self, start: int, report: Callable[[int], None]) -> None:
        """Place the gangs from the one that begins with this pod."""
        require_kernels()  # A plugin may have state, so the run cannot start again.
        classes = feasibility_classes(self, start)
        # The gangs that found no room since the last placement, as their minimum count and their pods' classes.
        unschedulable: set[tuple[int, ...]] = set()
        while start < len(classes):
            members = self.members(start)
            key = (int(self.gangs.needed[start]), *classes[start : members.stop].tolist())
            if key not in unschedulable and self._place_gang(members):
                unschedulable.clear()
            else:
                unschedulable.add(key)
            start = members.stop
            report(start)

    def _place_gang(self, members: range) -> bool:
        """Place the pods of a gang, and withdraw them if they are too few. Return whether they stay."""
        needed = int(self.gangs.needed[members.start])
        spare = len(members) - needed
        nominated = self.nominated(members)
        for pod in members:
            self.apply_departures(pod)
            if spare >= 0:
                self.place(pod)
                spare -= int(self.chosen[pod] < 0)
        if spare < 0:
            self.withdraw(members, nominated)
        return spare >= 0

    def nominated(self, members: range) -> list[int]:
        """Return the pods of a gang that have a nominated node, if they may have to be withdrawn."""
        return [pod for pod in members if self.gangs.needed[pod] > 1 and self.snapshot.nominated_node(pod) >= 0]

    def withdraw(self, members: range, nominated: list[int]) -> None:
        """Take the pods of a gang off their nodes. `nominated` is that method's result from before their placement."""
        for pod in self._running(members, members[-1]):
            self.snapshot.forget(pod, int(self.chosen[pod]))
        # A pod's nomination ended when it got a node.
        self.lost_nominations += [pod for pod in nominated if self.chosen[pod] >= 0]
        self.chosen[members.start : members.stop] = -1

    def _running(self, members: range, arrival: int) -> list[int]:
        """Return the pods of a gang that are on a node at an arrival."""
        placed = [pod for pod in members if self.chosen[pod] >= 0]
        return [pod for pod in placed if self.departures is None or not 0 <= self.departures[pod] <= arrival]

    def _may_preempt(self, pod: int) -> bool:
        return bool(self.gangs.needed[pod] == 1) and super()._may_preempt(pod)

    def _preempt(self, pod: int, evaluation: Evaluation) -> int:
        earlier = len(self.evictions)
        node_row = super()._preempt(pod, evaluation)
        for victim in [eviction.row for eviction in self.evictions[earlier:] if not eviction.bound]:
            members = self.members(victim)
            if np.count_nonzero(self.chosen[members] >= 0) < self.gangs.needed[victim]:
                for peer in self._running(members, pod):
                    peer_node = int(self.chosen[peer])
                    self._evict(ResidentPod(self.snapshot.incoming, peer), peer_node, pod)
                    self.snapshot.clear_lower_nominations(peer_node, int(self.snapshot.pods.priority[pod]))
        return node_row
