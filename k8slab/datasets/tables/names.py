"""Give each node or pod of a table a unique name."""

from collections import Counter
from collections.abc import Iterator
from itertools import count, filterfalse, islice


def qualify_names(names: list[str], namespaces: list[str | None]) -> list[str]:
    """Prefix the namespace to each name that occurs in more than one namespace.

    >>> qualify_names(["web", "web", "db"], ["shop", None, "shop"])
    ['shop/web', 'default/web', 'db']
    """
    pairs = [(namespace or "default", name) for namespace, name in zip(namespaces, names, strict=True)]
    uses = Counter(name for _, name in set(pairs))
    return [f"{namespace}/{name}" if uses[name] > 1 else name for namespace, name in pairs]


def number_names(names: list[str], counts: list[int]) -> list[str]:
    """Return the names of rows that stand for several objects. Rows with the same name share one numbering.

    >>> number_names(["web", "db", "web-1", "web"], [2, 1, 1, 1])
    ['web-0', 'web-2', 'db', 'web-1', 'web-3']
    """
    uses = Counter(names)
    single = {name for name, copies in zip(names, counts, strict=True) if copies == uses[name] == 1}

    def sequence(name: str) -> Iterator[str]:
        return filterfalse(single.__contains__, (f"{name}-{number}" for number in count()))

    sequences = {name: sequence(name) for name in uses.keys() - single}
    numbered: list[str] = []
    for name, copies in zip(names, counts, strict=True):
        numbered += [name] if name in single else islice(sequences[name], copies)
    return numbered
