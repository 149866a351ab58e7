"""A table of lists or dicts that a checkpoint can restore without visiting all of them."""

from collections.abc import Callable
from typing import TypeVar

_K = TypeVar("_K")
_V = TypeVar("_V")


class GrowingTable(dict[_K, _V]):
    """Like a defaultdict, for values that only get new entries at their ends, and only through `table[key]`.

    accessed : by ID, the values that may have grown

    >>> table = GrowingTable(list)
    >>> table["a"].append(1)
    >>> table, list(table.accessed.values())
    ({'a': [1]}, [[1]])
    """

    def __init__(self, factory: Callable[[], _V]) -> None:
        super().__init__()
        self._factory = factory
        self.accessed: dict[int, _V] = {}

    def __getitem__(self, key: _K) -> _V:
        value = self.get(key)
        if value is None:
            value = self[key] = self._factory()
        self.accessed[id(value)] = value
        return value
