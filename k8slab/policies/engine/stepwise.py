"""The state of a placement run, and the stepwise path, which supports every policy."""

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
    """One batch of pods being placed: the current snapshot and the decisions so far.

    departures : int64[P]  the number of arrivals after which each pod departs, or -1; None if no pod departs
    chosen     : int64[P]  node rows; -1 for pods that are unplaced or were evicted
    evictions  : the evictions, in order
    given_up   : the unschedulable pods that lost their nominated node, in order
    starts     : int64[P]  the position at which each pod's node search started; None without sampling
    gpus       : the GPU devices as a compiled path tracks them; None if only the snapshot does

    Compiled paths record decisions through `chosen` and `record_preemption`. `catch_up` applies them to the snapshot.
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
    # The numbers of pods and evictions that the snapshot reflects.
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
        """(count: int64[P], order: int64[.]): pods order[: count[p]] depart before pod p. Empty without departures."""
        if self.departures is None:
            return np.zeros(0, dtype=np.int64), np.zeros(0, dtype=np.int64)
        who = np.flatnonzero(self.departures >= 0)
        who = who[np.argsort(self.departures[who], kind="stable")]
        return np.searchsorted(self.departures[who], np.arange(len(self.departures)), side="right"), who

    def see_off(self, pod: int) -> None:
        """Remove the pods that depart before `pod` arrives."""
        first, who = self.leaving
        if len(first):
            for gone in who[self._left : first[pod]].tolist():
                if self.chosen[gone] >= 0:
                    self.snapshot.forget(gone, int(self.chosen[gone]))
            self._left = int(first[pod])

    def place(self, pod: int) -> None:
        """Evaluate the next pod, preempt for it if necessary and allowed, and charge it to its node."""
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
        """Return whether the policy and the pod's spec allow it to preempt."""
        spec = self.snapshot.pods.spec(pod)
        profile = self.policy.for_pod(self.snapshot.pods, pod)
        return profile.post_filter is not None and spec.may_preempt and not spec.gates

    def _help(self, pod: int, judged: Evaluation) -> int:
        """Preempt for an unschedulable pod and return its node. On failure, clear its nomination and return -1."""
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
        """The lowest priority among bound pods and pods to schedule."""
        if self._lowest is None:
            priorities = (self.snapshot.placed.pods.priority, self.snapshot.pods.priority)
            self._lowest = min((int(part.min()) for part in priorities if len(part)), default=0)
        return self._lowest

    def _evict(self, victim: Guest, node_row: int, by: int) -> None:
        # Batch placement has no grace period: victims terminate immediately, and the preemptor gets the node.
        eviction = Eviction(victim.row, victim.crowd is self.snapshot.bound, node_row, by)
        take_off(self.snapshot, eviction)
        if not eviction.bound:
            self.chosen[victim.row] = -1
        self.evictions.append(eviction)

    # -- Decisions from compiled paths -----------------------------------------------

    def note(self, pod: int, node_row: int, evictions: list[Eviction]) -> None:
        """Record a preemptor's node and its victims, without updating the snapshot."""
        for eviction in evictions:
            if not eviction.bound:
                self.chosen[eviction.row] = -1
        self.evictions += evictions
        self.chosen[pod] = node_row

    def catch_up(self, pod: int) -> None:
        """Apply to the snapshot, in order, all decisions made before `pod` that it does not reflect yet."""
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
        """Assume the placed pods in [start, stop), and return `stop`. nodes : the node of each pod from `first` on"""
        pods = np.arange(start, stop)
        node_rows = where[start - first : stop - first]
        if (node_rows >= 0).any():
            self.snapshot.assume_all(pods[node_rows >= 0], node_rows[node_rows >= 0])
        return stop

    def decisions(self, path: Path) -> Decisions:
        """Return the result of the run."""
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
    """Remove a victim from a snapshot, and charge its disruption budgets."""
    use_budgets(snapshot, Guest(snapshot.bound if eviction.bound else snapshot.incoming, eviction.row))
    if eviction.bound:
        snapshot.evict(eviction.row)
    else:
        snapshot.forget(eviction.row, eviction.node_row)


def place_stepwise(run: Run, report: Callable[[int], None], start: int = 0) -> Decisions:
    """Place all pods from `start` on in NumPy, one plugin at a time, with no compilation and no rounding."""
    pods, kinds = len(run.snapshot.pods), _kinds(run, start)
    # The classes that were unschedulable since the last successful placement.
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
    """Return int64[P]: classes such that, from `start` on, if one pod is unschedulable then so are the others."""
    policy, pods = run.policy, run.snapshot.pods
    known = {plugins.NodeResourcesFit, plugins.GpuDeviceFit, *STATIC_FILTERS, *OF_OTHER_PODS}
    filters = {type(item) for profile in policy.profiles for item in profile.filters}
    own_rules = policy.sampling is not None or policy.post_filter is not None or filters - known
    if len(pods) - start < 2 or own_rules or run.departures is not None or len(run.snapshot.nominated.pods):
        return np.arange(len(pods))
    return alike(pods).astype(np.int64)
