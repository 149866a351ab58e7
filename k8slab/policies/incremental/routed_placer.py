"""Incremental placement for pods of several scheduler profiles."""

from __future__ import annotations

from k8slab.domain.arrays import Ints
from k8slab.domain.ports import ClusterStatePort
from k8slab.policies.incremental.indexed_placer import IndexedPlacer
from k8slab.policies.incremental.placer import Placer
from k8slab.policies.policy import Policy


class RoutedPlacer:
    """Keeps one score index per profile, and uses a `Placer` for batches that mix profiles.

    The indexes follow the state's journal, so the caller binds or forgets each batch before the next.
    """

    def __init__(self, policy: Policy, state: ClusterStatePort, *, seed: int = 0) -> None:
        self._policy = policy
        self._state = state
        self._mixed = Placer(policy, state, seed=seed)
        # Profiles that sample nodes share a search position, which a single Placer must keep.
        indexed = policy.profiles if policy.sampling is None else ()
        self._by_profile = {
            profile: IndexedPlacer(profile.with_ties(policy.ties), state, seed=seed) for profile in indexed
        }
        self._last: IndexedPlacer | Placer = self._mixed

    def place(self, pod_rows: Ints) -> Ints:
        """Return a node row for each pod, decided in order; -1 where no node fits."""
        profile = self._policy.for_pods(self._state.pod_columns(pod_rows))
        self._last = self._by_profile.get(profile, self._mixed)
        return self._last.place(pod_rows)

    def devices(self, pod_rows: Ints) -> Ints | None:
        """Return the GPU units, int64[n, D], chosen for pods of the last batch; None for the state's default rule."""
        return self._last.devices(pod_rows)

    def forget(self, pod_rows: Ints) -> None:
        """Withdraw the decisions for these pods of the last batch."""
        self._last.forget(pod_rows)
