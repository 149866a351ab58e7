"""Provision nodes for a batch of pods, and report the pods that no instance type can run."""

from __future__ import annotations

from collections import Counter

import numpy as np

from k8slab.application.node_autoscaling.karpenter.candidates import CandidateFinder
from k8slab.application.node_autoscaling.karpenter.launching import Launcher
from k8slab.application.node_autoscaling.karpenter.pools import Offerings
from k8slab.application.node_autoscaling.karpenter.reporting import Teller
from k8slab.application.node_autoscaling.karpenter.simulation import LEAVING, NOWHERE, PENDING, TrialScheduler
from k8slab.application.node_autoscaling.node_provider import NodeProviderPort
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.ports import ClusterStatePort

_DESCRIBED = "didn't match the pod's tolerations or affinity"
_UNAVAILABLE = "can't be had now"
_LIMITS = "would exceed the pool's limits"


class Provisioner:
    """Launches nodes for pending pods.

    batch_max_ns : maximum batch duration; a nominated node is protected for twice as long, and for at least 10 s
    """

    def __init__(
        self,
        state: ClusterStatePort,
        provider: NodeProviderPort,
        trials: TrialScheduler,
        launcher: Launcher,
        finder: CandidateFinder,
        teller: Teller,
        offerings: Offerings,
        most_ns: int,
    ) -> None:
        self._state = state
        self._provider = provider
        self._trials = trials
        self._launcher = launcher
        self._finder = finder
        self._teller = teller
        self._offerings = offerings
        self._most_ns = most_ns
        self._last: tuple[int, bytes, bytes] = (-1, b"", b"")
        self._promised: Ints = np.zeros(0, dtype=np.int64)

    def provision(self, waiting: Ints, leaving: Ints, now_ns: int) -> None:
        """Simulate scheduling for these pods, launch the NodeClaims, and report the pods that do not fit."""
        if not len(waiting) + len(leaving):
            return
        usable = self._launcher.usable(now_ns)
        key = (self._state.version, self._provider.upcoming().tobytes(), usable.tobytes())
        if key != self._last:
            # An unchanged input would give the same plan.
            self._last = key
            self._plan(waiting, leaving, usable, now_ns)
        # In the best case, the nomination lasts until the nodes launched for the last batch are ready.
        self._finder.nominate(self._promised, now_ns + max(2 * self._most_ns, 10 * 10**9))

    def _plan(self, waiting: Ints, leaving: Ints, usable: Mask, now_ns: int) -> None:
        duty = np.repeat(np.array([PENDING, LEAVING], dtype=np.int8), (len(waiting), len(leaving)))
        scene = self._trials.scene(np.concatenate([waiting, leaving]), duty, usable)
        trial = self._trials.place(scene)
        self._promised = np.unique(trial.node[trial.node >= 0])
        for claim in trial.claims:
            option, launched, refused = self._launcher.launch(claim.options, now_ns)
            self._teller.refused(refused, now_ns)
            if launched is None:
                self._teller.none_left(claim, now_ns)
            else:
                told = f"the cheapest that can be had of {self._offerings.told(claim.options)}"
                self._teller.launched(option, len(claim.pods), told, now_ns)
        self._tell_unhelped(trial.pods[(trial.node == NOWHERE) & (trial.duty == PENDING)], usable, now_ns)

    def _tell_unhelped(self, pods: Ints, usable: Mask, now_ns: int) -> None:
        if not len(pods):
            return
        classes = self._trials.class_of(pods)
        for pod_class in np.unique(classes).tolist():
            self._teller.unhelped(pods[classes == pod_class], self._why_not(pod_class, usable), now_ns)

    def _why_not(self, pod_class: int, usable: Mask) -> str:
        """Summarize why the launch options reject a pod class, as in "3 Insufficient cpu"."""
        request, room = self._trials.request[pod_class], self._offerings.room
        described = self._trials.on_option(pod_class)
        counts: Counter[str] = Counter()
        for option in range(len(usable)):
            short = np.flatnonzero((request > 0) & (request > room[option]))
            if not described[option]:
                counts[_DESCRIBED] += 1
            elif len(short):
                counts[f"Insufficient {self._state.schema.names[int(short[0])]}"] += 1
            else:
                counts[_LIMITS if usable[option] else _UNAVAILABLE] += 1
        ranked = sorted(counts.items(), key=lambda one: (-one[1], one[0]))
        return f"no instance type would do: {', '.join(f'{count} {why}' for why, count in ranked)}"
