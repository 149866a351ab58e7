"""Share the start of a run between the changes that only drain or lose nodes."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final, NamedTuple

from k8slab.application.disruption.budgets import Budget
from k8slab.application.workloads.spec import WorkloadSpec
from k8slab.datasets.cluster import Cluster
from k8slab.domain.claims.index import ClaimIndex
from k8slab.domain.claims.objects import ClaimObjects, Volume, VolumeClaim
from k8slab.domain.cluster.api_objects import ApiObjects
from k8slab.domain.cluster.columns import Names
from k8slab.domain.cluster.pod_spec import Image, NodeTerm, PodSpec, PodTerm, Requirement
from k8slab.domain.cluster.selectors import SelectorIndex
from k8slab.operations.what_if.replacements import prepare_for_replacements
from k8slab.operations.what_if.steady_state import Start
from k8slab.simulation.runtime.checkpoint import Checkpoint, UnsupportedObject
from k8slab.simulation.workloads.imported import Imported

# The descriptions from which runs are built. They are most of the objects of a run.
INPUTS: Final = (
    Cluster, Imported, WorkloadSpec, PodSpec, PodTerm, NodeTerm, Requirement, Image, Budget, ApiObjects, ClaimObjects,
    ClaimIndex, Volume, VolumeClaim, Names, SelectorIndex,
)  # fmt: skip


class _Saved(NamedTuple):
    start: Start
    checkpoint: Checkpoint


class Forks:
    """The starts of the runs of one adoption, policy and seed, by order of placement.

    The first run in an order is not recorded, because most questions need no second one.
    """

    def __init__(self) -> None:
        # The orders of placement that have had a run.
        self._used: set[int] = set()
        # By order, the recorded run, unless it is lent at the moment.
        self._idle: dict[int, _Saved] = {}
        # Cleared once a run has proved impossible to record, as with a user's plugin.
        self._is_supported = True

    @contextmanager
    def lend(self, order: int, build: Callable[[], Start]) -> Iterator[Start]:
        """Lend a run that equals the result of `build`. Nothing may refer to its world after the block.

        If the recorded run is in use, or if runs cannot be recorded, a new one is built.
        """
        saved = self._idle.pop(order, None)
        if saved is not None:
            start = saved.start
            saved.checkpoint.restore()
        else:
            start = build()
            if order in self._used:
                saved = self._save(start)
            self._used.add(order)
        yield start
        if saved is not None:
            self._idle[order] = saved

    def _save(self, start: Start) -> _Saved | None:
        if not self._is_supported:
            return None
        prepare_for_replacements(start.world)
        try:
            return _Saved(start, Checkpoint(start, INPUTS))
        except UnsupportedObject:
            self._is_supported = False
            return None
