"""What the module of a kind of finding gets, and what it returns."""

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import NamedTuple

import numpy as np
import pandas as pd

from k8slab.datasets.kubernetes.dump import Dump
from k8slab.domain.arrays import Ints
from k8slab.operations.what_if.applying.manifest_files import Manifest
from k8slab.operations.what_if.outcomes import Comparison, Outcome
from k8slab.operations.what_if.reasons import Reason
from k8slab.operations.what_if.steady_state import SteadyState
from k8slab.simulation.adoption.inputs import Adoption


class Harm(NamedTuple):
    """What is wrong with one workload, pod or Service.

    min_ready : the most pods that stay ready, if the harm takes away pods that the simulation keeps
    """

    name: str
    pods: int
    reason: Reason
    nodes: str = ""
    min_ready: int | None = None


class Side(NamedTuple):
    """The objects, the workloads and the final state of the cluster, either without or with the change."""

    dump: Dump
    adoption: Adoption
    steady: SteadyState

    def rows_in(self, namespaces: Collection[str]) -> Ints:
        """Return the rows of the existing pods of some namespaces."""
        state = self.steady.world.state
        rows = np.flatnonzero(state.pod_alive)
        column = state.pod_columns(rows).namespaces
        # The final True is for code -1, so a pod without a namespace is always included.
        return np.asarray(rows[np.array([*(name in namespaces for name in column.values), True])[column.codes]])


@dataclass(frozen=True)
class SimulatedChange:
    """A change whose simulation has come to rest.

    manifests : the applied objects, also those that change nothing, but not those that a dry run has refused
    rollouts  : as in `ChangeAnswer`
    """

    before: Side
    after: Side
    manifests: Sequence[Manifest]
    comparison: Comparison
    outcomes: Sequence[Outcome]
    rollouts: pd.DataFrame

    @cached_property
    def edited_namespaces(self) -> set[str]:
        """The namespaces in which the change edits an object of a modeled kind."""
        return {obj.namespace for obj in self.after.dump.edited_since(self.before.dump)}
