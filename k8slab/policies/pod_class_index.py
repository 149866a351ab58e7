"""Number the pods of a state by a key, and keep one pod of each class as its sample."""

from collections.abc import Callable, Sequence
from typing import Any, Final

import numpy as np
import numpy.typing as npt

from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import PodColumns, with_room
from k8slab.policies.engine.compiled import group_equal_rows

NO_CLASS: Final = -1
NO_SAMPLE: Final = -1
# Up to this many pods are looked up one by one, which is faster than grouping them first.
_FEW_PODS: Final = 16

ClassKey = tuple[int, ...]
KeyColumns = Sequence[npt.NDArray[Any]]


class PodClassIndex:
    """The classes of pods with equal keys, numbered in order of appearance.

    Callers evaluate filters on a class's sample and reuse the results for the whole class. So a sample that an update
    moves out of its class is replaced by another pod of the class.

    key_columns  : takes pods, and returns the parts of their keys as columns of integers
    reuses_empty : what happens to a class that loses its last pod. If True, its sample is NO_SAMPLE until a pod with
                   its key appears. If False, the class keeps its former sample, whose results mean nothing, and such a
                   pod starts a new class. That is for callers that go on evaluating all samples in the state

    class_of : int64[>= P]  the class of each pod row, or NO_CLASS. The array is replaced when it grows
    samples  : a pod row for each class
    keys     : the key of each class
    """

    def __init__(self, key_columns: Callable[[PodColumns], KeyColumns], *, reuses_empty: bool = False) -> None:
        self._key_columns = key_columns
        self._reuses_empty = reuses_empty
        self._numbers: dict[ClassKey, int] = {}
        self.class_of: Ints = np.zeros(0, dtype=np.int64)
        self.samples: list[int] = []
        self.keys: list[ClassKey] = []

    def __len__(self) -> int:
        return len(self.samples)

    def make_room(self, pod_count: int) -> None:
        """Make `class_of` cover this many pods. Call it before `classify` when the state has grown."""
        self.class_of = with_room(self.class_of, pod_count, NO_CLASS)

    def classify(self, pods: PodColumns) -> list[int]:
        """Assign pods that are new or have changed to their classes. Return the samples of the new classes."""
        rows = pods.rows
        if not len(rows):
            return []
        known = len(self.samples)
        earlier = self.class_of[rows]
        self.class_of[rows] = self._find_classes(self._key_columns(pods), rows)
        self._replace_samples(earlier)
        return self.samples[known:]

    def forget(self, rows: Ints) -> None:
        """Take pods that have changed out of their classes, until they are classified again."""
        rows = rows[rows < len(self.class_of)]
        earlier = self.class_of[rows]
        self.class_of[rows] = NO_CLASS
        self._replace_samples(earlier)

    def clear(self) -> None:
        """Discard all classes, as is needed when the key changes."""
        self.class_of[:] = NO_CLASS
        self._numbers.clear()
        self.samples.clear()
        self.keys.clear()

    def drop_empty(self) -> None:
        """Discard the classes with NO_SAMPLE, and renumber the others."""
        kept = [number for number, row in enumerate(self.samples) if row != NO_SAMPLE]
        # NO_CLASS indexes the last entry.
        renumbered = np.full(len(self.samples) + 1, NO_CLASS)
        renumbered[kept] = np.arange(len(kept))
        self.class_of = renumbered[self.class_of]
        self.samples = [self.samples[number] for number in kept]
        self.keys = [self.keys[number] for number in kept]
        self._numbers = {key: number for number, key in enumerate(self.keys)}

    def _find_classes(self, columns: KeyColumns, rows: Ints) -> list[int] | Ints:
        if len(rows) <= _FEW_PODS:
            keys = zip(*[column.tolist() for column in columns], strict=True)
            return [self._class_for(key, row) for key, row in zip(keys, rows.tolist(), strict=True)]
        table = np.column_stack(columns).astype(np.int64, copy=False)
        group, first = group_equal_rows(table)
        distinct = zip(table[first].tolist(), rows[first].tolist(), strict=True)
        numbers = [self._class_for(tuple(key), row) for key, row in distinct]
        return np.array(numbers, dtype=np.int64)[group]

    def _class_for(self, key: ClassKey, row: int) -> int:
        """Return the class with this key. A class that is new or empty gets the pod as its sample."""
        number = self._numbers.get(key)
        if number is None:
            number = self._numbers[key] = len(self.samples)
            self.samples.append(row)
            self.keys.append(key)
        elif self.samples[number] == NO_SAMPLE:
            self.samples[number] = row
        return number

    def _replace_samples(self, classes: Ints) -> None:
        """Give another sample to each of these classes whose sample has left it."""
        for number in set(classes.tolist()):
            if number == NO_CLASS or self.class_of.item(self.samples[number]) == number:
                continue
            (members,) = (self.class_of == number).nonzero()
            if len(members):
                # Pods tend to be updated in the order of their rows, so the last one lasts longest.
                self.samples[number] = members.item(-1)
            elif self._reuses_empty:
                self.samples[number] = NO_SAMPLE
            else:
                del self._numbers[self.keys[number]]
