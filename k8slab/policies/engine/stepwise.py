"""A run of pods on a snapshot, one after another: who went where and who had to go; the path that any policy has."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from functools import cached_property
from typing import TYPE_CHECKING

import numpy as np

from k8slab.domain.arrays import Ints
from k8slab.policies import plugins
from k8slab.policies.engine.compiled import OF_OTHER_PODS, STATIC_FILTERS
from k8slab.policies.preemption import use_budgets
from k8slab.policies.results import Decisions, Evaluation, Eviction, Path
from k8slab.policies.snapshot import Guest, Snapshot, alike
from k8slab.policies.ties import Ties

if TYPE_CHECKING:
    from k8slab.kernels.scheduling.gpu_fit import Gpus
    from k8slab.policies.policy import Policy


@dataclass(eq=False)
class Run:
    """Pods on their way: the snapshot as it is now, and what was decided.

    departures : int64[P]  how many pods have arrived when it leaves, -1 if it stays; None if all stay
    chosen    : int64[P]  node rows, -1 for none; a pod that had to go is on none
    evictions : who had to go, in order
    given_up  : pods that fitted nowhere and lost the promise of a node by that, in order
    starts    : int64[P]  where each pod's search among the nodes began; None where all nodes are looked at
    gpus      : the GPU devices as a compiled path tracks them; None if only the snapshot does

    What is decided elsewhere is told by `chosen` and `note`; `catch_up` then brings the snapshot along.
    """

    policy: Policy
    snapshot: Snapshot
    seed: int
    ties: Ties
    departures: Ints | None = None
    chosen: Ints = field(init=False)
    evictions: list[Eviction] = field(default_factory=list)
    given_up: list[int] = field(default_factory=list)
    starts: Ints | None = None
    gpus: Gpus | None = None
    _lowest: int | None = None
    # Up to which pod, and which eviction, the snapshot knows what was decided.
    _known_pods: int = 0
    _known_evictions: int = 0
    _left: int = 0

    def __post_init__(self) -> None:
        self.chosen = np.full(len(self.snapshot.pods), -1, dtype=np.int64)
        self.snapshot.seed = self.seed
        if self.policy.sampling is not None:
            self.starts = np.zeros(len(self.chosen), dtype=np.int64)

    @cached_property
    def leaving(self) -> tuple[Ints, Ints]:
        """int64[P], int64[.]: the pods second[: first[p]] have left before pod p comes; both are empty if all stay."""
        if self.departures is None:
            return np.zeros(0, dtype=np.int64), np.zeros(0, dtype=np.int64)
        who = np.flatnonzero(self.departures >= 0)
        who = who[np.argsort(self.departures[who], kind="stable")]
        return np.searchsorted(self.departures[who], np.arange(len(self.departures)), side="right"), who

    def see_off(self, pod: int) -> None:
        """Let those go that leave before a pod comes."""
        first, who = self.leaving
        if len(first):
            for gone in who[self._left : first[pod]].tolist():
                if self.chosen[gone] >= 0:
                    self.snapshot.forget(gone, int(self.chosen[gone]))
            self._left = int(first[pod])

    def place(self, pod: int) -> None:
        """Judge the next pod, let others go for it where the policy does that, and charge its node."""
        if self.starts is not None:
            self.starts[pod] = self.snapshot.search_start
        judged = self.policy.judge(self.snapshot, pod, seed=self.seed, ties=self.ties)
        self.snapshot.search_start = judged.next_start
        node_row = judged.chosen
        if node_row < 0 and self._may_ask(pod):
            node_row = self._help(pod, judged)
        if node_row >= 0:
            self.chosen[pod] = node_row
            self.snapshot.assume(pod, node_row)
        self._known_pods, self._known_evictions = pod + 1, len(self.evictions)

    def _may_ask(self, pod: int) -> bool:
        """Whether others would go for a pod, if any of them matter less."""
        spec = self.snapshot.pods.spec(pod)
        profile = self.policy.for_pod(self.snapshot.pods, pod)
        return profile.post_filter is not None and spec.may_preempt and not spec.gates

    def _help(self, pod: int, judged: Evaluation) -> int:
        """Let others go for a pod that fits nowhere; gives its node. If there is none, -1, it loses its promise."""
        if self.snapshot.pods.priority[pod] > self.lowest_priority:
            found = self.policy.preempt(self.snapshot, pod, judged, seed=self.seed, ties=self.ties)
            for victim in found.victims:
                self._evict(victim, found.node_row, pod)
            self.snapshot.withdraw(found.node_row, int(self.snapshot.pods.priority[pod]))
            if found.node_row >= 0 or not found.eligible:
                return found.node_row
        if self.snapshot.promised_to(pod) >= 0:
            self.snapshot.end_promises(np.array([pod]))
            self.given_up.append(pod)
        return -1

    @property
    def lowest_priority(self) -> int:
        """The lowest of all pods', bound or to be scheduled."""
        if self._lowest is None:
            priorities = (self.snapshot.placed.pods.priority, self.snapshot.pods.priority)
            self._lowest = min((int(part.min()) for part in priorities if len(part)), default=0)
        return self._lowest

    def _evict(self, victim: Guest, node_row: int, by: int) -> None:
        # The victims' grace passes before the next pod comes: here a preemptor has its node at once.
        eviction = Eviction(victim.row, victim.crowd is self.snapshot.bound, node_row, by)
        take_off(self.snapshot, eviction)
        if not eviction.bound:
            self.chosen[victim.row] = -1
        self.evictions.append(eviction)

    # -- decided elsewhere -----------------------------------------------------------

    def note(self, pod: int, node_row: int, evictions: list[Eviction]) -> None:
        """Others had to go for a pod: it has their node. The snapshot isn't told."""
        for eviction in evictions:
            if not eviction.bound:
                self.chosen[eviction.row] = -1
        self.evictions += evictions
        self.chosen[pod] = node_row

    def catch_up(self, pod: int) -> None:
        """Bring the snapshot to how it is before a pod, after all that was decided without it, in that order."""
        gone = self.evictions[self._known_evictions :]
        where = self.chosen[self._known_pods : pod].copy()
        for eviction in gone:
            if not eviction.bound and eviction.row >= self._known_pods:
                where[eviction.row - self._known_pods] = eviction.node_row
        first = start = self._known_pods
        for eviction in gone:
            start = self._assume(where, first, start, eviction.by)
            take_off(self.snapshot, eviction)
        self._assume(where, first, start, pod)
        if self.starts is not None:
            self.snapshot.search_start = int(self.starts[pod])
        self._known_pods, self._known_evictions = pod, len(self.evictions)

    def _assume(self, where: Ints, first: int, start: int, stop: int) -> int:
        """Assume the pods from `start` to before `stop` that had a node; gives `stop`. where : of pod `first` and on"""
        pods = np.arange(start, stop)
        node_rows = where[start - first : stop - first]
        if (node_rows >= 0).any():
            self.snapshot.assume_all(pods[node_rows >= 0], node_rows[node_rows >= 0])
        return stop

    def decisions(self, path: Path) -> Decisions:
        """What came of it."""
        next_start = self.snapshot.search_start
        return Decisions(
            self.chosen, path, tuple(self.evictions), self._devices(), self.starts, next_start, tuple(self.given_up)
        )

    def _devices(self) -> Ints | None:
        table = self.snapshot.devices
        if table is None or not len(self.chosen):
            return None
        held = table.incoming.amounts if self.gpus is None else self.gpus.held
        return np.asarray(held * (self.chosen >= 0)[:, None])


def take_off(snapshot: Snapshot, eviction: Eviction) -> None:
    """Tell a snapshot who had to go; its budgets allow less from now on."""
    use_budgets(snapshot, Guest(snapshot.bound if eviction.bound else snapshot.incoming, eviction.row))
    if eviction.bound:
        snapshot.evict(eviction.row)
    else:
        snapshot.forget(eviction.row, eviction.node_row)


def place_stepwise(run: Run, report: Callable[[int], None], start: int = 0) -> Decisions:
    """Place all pods from `start` on in numpy, plug-in by plug-in: any policy, no compilation, no rounding."""
    pods, kinds = len(run.snapshot.pods), _kinds(run, start)
    # Those that fitted nowhere since the last pod found a node.
    in_vain: set[int] = set()
    for pod in range(start, pods):
        run.see_off(pod)
        if kinds[pod] not in in_vain:
            run.place(pod)
            if run.chosen[pod] >= 0:
                in_vain.clear()
            else:
                in_vain.add(int(kinds[pod]))
        if pod % 100 == 99:
            report(pod + 1)
    report(pods)
    return run.decisions("stepwise")


def _kinds(run: Run, start: int) -> Ints:
    """int64[P]: equal numbers for pods from `start` on of which one fits nowhere if the other doesn't."""
    policy, pods = run.policy, run.snapshot.pods
    known = {plugins.NodeResourcesFit, plugins.GpuDeviceFit, *STATIC_FILTERS, *OF_OTHER_PODS}
    filters = {type(item) for profile in policy.profiles for item in profile.filters}
    own_rules = policy.sampling is not None or policy.post_filter is not None or filters - known
    if len(pods) - start < 2 or own_rules or run.departures is not None or len(run.snapshot.nominated.pods):
        return np.arange(len(pods))
    return alike(pods).astype(np.int64)
