"""Measure the CPU that the pods of a replay lack because their nodes are full."""

import numpy as np
import pandas as pd

from k8slab.domain.arrays import Floats
from k8slab.domain.cluster.resources import CPU
from k8slab.simulation.overcommit.delivered import capacity_for_pods
from k8slab.simulation.runtime.world import World


class CpuShortage:
    """The highest share of its CPU demand that any pod did not get, at the times of `sample`.

    Demand above a CPU limit does not count, because new requests leave the limits as they are.
    """

    def __init__(self, world: World) -> None:
        self._world = world
        self._cpu = world.state.schema.index(CPU)
        self._percent: Floats = np.zeros(0)

    def sample(self) -> None:
        """Look at the usage that has lasted until now, to which the HPAs have had time to react."""
        world = self._world
        state = self._world.state
        if world.delivered is None:
            return
        at_ns = world.clock.now() - 1
        pods = np.flatnonzero(state.pod_node >= 0)
        nodes = state.pod_node[pods]
        wanted = world.delivered.cpu_within_limits(pods, at_ns)
        is_short = np.bincount(nodes, wanted, state.node_count) > capacity_for_pods(state, self._cpu)
        is_affected = is_short[nodes] & (wanted > 0)
        if is_affected.any():
            pods = pods[is_affected]
            got = world.delivered.by_resource(pods, [self._cpu], at_ns)[0]
            self._percent = self._by_pod()
            self._percent[pods] = np.maximum(self._percent[pods], 100 * (1 - got / wanted[is_affected]))

    def by_subject(self, subjects: np.ndarray) -> pd.Series:
        """Return the highest percentage of each subject, given the subject of every pod."""
        return pd.Series(self._by_pod()).groupby(subjects).max()

    def _by_pod(self) -> Floats:
        return np.pad(self._percent, (0, self._world.state.pod_count - len(self._percent)))
