"""The number of matching pods in each topology domain.

A counter is filled when it is first read, from the pods of the classes that it counts. From then on, it is updated as
such pods are added and removed. Its cost therefore does not depend on the other pods of the cluster.
"""

from collections import Counter, defaultdict
from collections.abc import Mapping
from functools import cached_property

import numpy as np
import numpy.typing as npt

from k8slab.domain.arrays import Ints, Mask
from k8slab.policies.selection.classes import RowsByCode

# By selector class: what one of its pods adds to a counter. Other classes add nothing.
Gains = Mapping[int, int]


class Layout:
    """A mapping from nodes to D topology domains, which many counters share.

    slot : int32[N]  1 + the node's domain; 0 if it has none or is excluded
    size : D
    """

    def __init__(self, domain: npt.NDArray[np.int32], size: int, included: Mask | bool = True) -> None:
        self.slot = np.where(included, domain + 1, 0).astype(np.int32)
        self.size = size

    @cached_property
    def nodes(self) -> Ints:
        """int64[1 + D]: the number of nodes in each slot, with 0 for slot 0."""
        return np.bincount(self.slot[self.slot > 0], minlength=1 + self.size)

    @cached_property
    def has_nodes(self) -> Mask:
        """bool[1 + D]: the slots of the domains that contain a node."""
        return self.nodes > 0


class ClassPlacements:
    """The nodes of the pods of each selector class, and the filled counters that follow them.

    bound : by class, the nodes of the pods that were bound from the start
    """

    def __init__(self, bound: RowsByCode) -> None:
        self.bound = bound
        self._batches: defaultdict[int, list[Ints]] = defaultdict(list)
        # By class, then by node and permanence: the net number of single pods that were added.
        self._moves: defaultdict[int, Counter[tuple[int, bool]]] = defaultdict(Counter)
        # By class: the counts, the slots, the gain and the trial gain of each filled counter.
        self._filled: defaultdict[int, list[tuple[Ints, npt.NDArray[np.int32], int, int]]] = defaultdict(list)

    def __bool__(self) -> bool:
        """Return whether any pod has had a node."""
        return bool(len(self.bound) or self._batches or self._moves)

    def move(self, class_id: int, node_row: int, sign: int, permanent: bool) -> None:
        """Add a pod to a node (sign 1), or remove it (sign -1)."""
        self._moves[class_id][node_row, permanent] += sign
        for counts, slot, gain, trial_gain in self._filled.get(class_id, ()):
            if index := slot[node_row]:
                counts[index] += sign * (gain if permanent else trial_gain)

    def add_all(self, class_ids: npt.NDArray[np.int32], node_rows: Ints) -> None:
        """Add many pods permanently."""
        distinct, codes = np.unique(class_ids, return_inverse=True)
        nodes = RowsByCode(codes, len(distinct), node_rows)
        for code, class_id in enumerate(distinct.tolist()):
            self._batches[class_id].append(nodes[code])
            for counts, slot, gain, _ in self._filled.get(class_id, ()):
                np.add.at(counts, slot[nodes[code]], gain)
                counts[0] = 0

    def tally(self, counter: DomainCounter, slot: npt.NDArray[np.int32], counts: Ints) -> None:
        """Add the pods of a counter to `counts`, each at the slot of its node. Slot 0 stays 0."""
        parts = []
        for class_id, gain in counter.gain.items():
            parts += [self.bound[class_id], *self._batches.get(class_id, ())] * gain
        if parts:
            np.add.at(counts, slot[parts[0] if len(parts) == 1 else np.concatenate(parts)], 1)
        if self._moves:
            for class_id in self._moves.keys() & counter.trial_gain.keys():
                for (node_row, permanent), number in self._moves[class_id].items():
                    gains = counter.gain if permanent else counter.trial_gain
                    counts[slot[node_row]] += number * gains.get(class_id, 0)
        counts[0] = 0

    def follow(self, counter: DomainCounter) -> Ints:
        """Return the counts of a counter, and keep them current."""
        counts, slot = np.zeros(1 + counter.layout.size, dtype=np.int64), counter.layout.slot
        self.tally(counter, slot, counts)
        for class_id, trial_gain in counter.trial_gain.items():
            self._filled[class_id].append((counts, slot, counter.gain.get(class_id, 0), trial_gain))
        return counts


class DomainCounter:
    """The number of matching pods in each domain of a layout.

    trial_gain : the gains of pods that are added or removed within a cycle, as for nominated pods and preemption dry
                 runs, where kube-scheduler checks fewer conditions. It includes every class of `gain`
    """

    def __init__(self, placements: ClassPlacements, layout: Layout, gain: Gains, trial_gain: Gains) -> None:
        self._placements = placements
        self.layout = layout
        self.gain = gain
        self.trial_gain = trial_gain

    @cached_property
    def counts(self) -> Ints:
        """int64[1 + D]: the count in each slot of the layout. Slot 0 stays 0."""
        return self._placements.follow(self)
