"""The source of trials for one policy and one cluster state."""

from collections.abc import Iterator
from contextlib import contextmanager

import numpy as np

from k8slab.domain.arrays import Ints
from k8slab.domain.ports import ClusterStatePort
from k8slab.policies.plugins import ImageLocality
from k8slab.policies.policy import Policy
from k8slab.policies.resident.cache import TableCache
from k8slab.policies.selection.specs import spec_table
from k8slab.policies.trials.reference import SnapshotTrial
from k8slab.policies.trials.trial import Trial
lazy from k8slab.policies.resident.tables import ResidentTables
lazy from k8slab.policies.trials.compiled import CompiledTrial


class TrialPlacement:
    """Opens trials on the current state. Keep it, because its tables follow the journal from one trial to the next.

    policy : a result of `trials.inputs.filters_only`

    >>> from k8slab.policies import policy
    >>> from k8slab.policies.trials.inputs import filters_only
    >>> from k8slab.state import ClusterState
    >>> state = ClusterState()
    >>> nodes = state.add_nodes(["n0", "n1"], [[1000, 4000], [4000, 4000], [5, 5]])
    >>> pods = state.add_pods(["p0", "p1"], [[600, 1000, 1], [600, 1000, 1]])
    >>> with TrialPlacement(filters_only(policy("kube-default"), scoring=False), state).trial(pods) as trial:
    ...     trial.remove_node(1)
    ...     trial.place(pods).tolist()
    [0, -1]
    """

    def __init__(self, policy: Policy, state: ClusterStatePort) -> None:
        self._policy = policy
        self._state = state
        self._cache = TableCache(policy, state)
        self._scores_images = any(type(score) is ImageLocality for score, _ in policy.scores)

    @contextmanager
    def trial(self, pods: Ints) -> Iterator[Trial]:
        """Open a trial that may place these pods. Until it ends, do not change the state or open another."""
        with self._cache.current(self._state.node_columns()) as tables:
            compiled = None if tables is None else self._compiled(tables, pods)
            trial = compiled or SnapshotTrial(self._policy, self._state, pods)
            yield trial
            trial.undo(0)

    def _compiled(self, tables: ResidentTables, pods: Ints) -> Trial | None:
        """Return a trial on the compiled tables, or None if they do not support these pods."""
        # The score of an image depends on the number of nodes, which a trial changes.
        if self._scores_images and any(tables.nodes.images.values):
            return None
        classes, first = np.unique(tables.classes_of(pods), return_index=True)
        samples = self._state.pod_columns(pods[first])
        claiming_specs = spec_table(samples.specs.values).claiming
        if claiming_specs and np.isin(samples.specs.codes, claiming_specs).any():
            return None  # The tables know neither volumes nor resource claims.
        is_prepared = tables.prepare(classes, samples)
        if not is_prepared:
            return None
        return CompiledTrial(self._policy, self._state, tables, classes, samples)
