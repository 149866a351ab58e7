"""A table of lists or dicts that a checkpoint can restore without visiting all of them."""

from collections.abc import Callable


class GrowingTable[K, V](dict[K, V]):
    """Like a defaultdict, for values that only get new entries at their ends, and only through `table[key]`.

    accessed : by ID, the values that may have grown

    >>> table = GrowingTable(list)
    >>> table["a"].append(1)
    >>> table, list(table.accessed.values())
    ({'a': [1]}, [[1]])
    """

    def __init__(self, factory: Callable[[], V]) -> None:
        super().__init__()
        self._factory = factory
        self.accessed: dict[int, V] = {}

    def __getitem__(self, key: K) -> V:
        value = self.get(key)
        if value is None:
            value = self[key] = self._factory()
        self.accessed[id(value)] = value
        return value
