"""The state in which a run found the user's functions and objects. Forks and counterfactuals begin with it.

A run uses the user's own objects, and may change them. So it first makes private copies. Those copies are never called:
each repetition gets new copies of them.
"""

from collections.abc import Collection, Iterable, Mapping
from types import FunctionType
from typing import Any, NamedTuple

from k8slab._user_code.assignments import overwrite
from k8slab._user_code.fingerprint import SCALARS
from k8slab._user_code.named_values import name_use, named_values
from k8slab._user_code.private_copies import PrivateCopier, fixed_values
from k8slab._user_code.random_use import has_own_generator, reachable_functions
from k8slab._user_code.source_code import assigned_names, called_functions, loaded_values
from k8slab._user_code.user_values import changeable_values, variables_of


class Restored(NamedTuple):
    """New copies of some items in their state of the start.

    items  : the copies, by the position of their original
    values : by the id of each value of the originals, its version in these copies
    """

    items: dict[int, Any]
    values: dict[int, Any]


class StartState:
    """Private copies of some functions and objects.

    outside    : the run's other code, which gets no copy
    is_limited : whether large values stay shared with the originals
    """

    def __init__(self, items: list[Any], outside: Any = None, *, is_limited: bool = False) -> None:
        self.items = items
        self.fixed = fixed_values(items, outside, is_limited=is_limited) if items else {}
        copier = PrivateCopier(items, self.fixed.values())
        self._copies = list(map(copier.copy, items))
        values = (variable.value for variable in variables_of(items) if not isinstance(variable.value, SCALARS))
        # By id, each value that has a copy, with that copy.
        self._pairs = {id(value): (value, made) for value in values if (made := copier.copy_of(value)) is not value}

    def restored(self, positions: Collection[int]) -> Restored:
        """Return new copies of the items at these positions, and of those that share a value with them."""
        chosen = self.with_partners(positions)
        copier = PrivateCopier([self._copies[position] for position in chosen], self.fixed.values())
        items = {position: copier.copy(self._copies[position]) for position in chosen}
        values = {key: copier.copy_of(made) for key, (_, made) in self._pairs.items()}
        return Restored(items, {key: value for key, value in values.items() if value is not self._pairs[key][1]})

    def with_partners(self, positions: Collection[int]) -> list[int]:
        """Add the items that share a value with one of these, directly or through others."""
        chosen = list(positions)
        for position in chosen:  # It grows.
            others = [other for other in range(len(self.items)) if other not in chosen]
            chosen += [other for other in others if _share(self.items[position], self.items[other])]
        return chosen

    def with_changed_values(self, labels: Collection[str]) -> list[int]:
        """Return the positions of the items that hold or read one of these values. A log in a variable is left out."""
        return [position for position, item in enumerate(self.items) if _depends_on(item, labels)]

    def with_state(self) -> list[int]:
        """Return the positions of the items whose code can change what it reads, even if it has not done so yet."""
        functions = [[*reachable_functions(item), *called_functions(item)] for item in self.items]
        positions = []
        for position, item in enumerate(self.items):
            writers = [function for partner in self.with_partners([position]) for function in functions[partner]]
            if has_own_generator(item) or written_names(item, writers):
                positions.append(position)
        return positions

    def write_back(self, only: Collection[int] | None = None) -> None:
        """Give the user's own values their state of the start again. `only` has the ids of those to change."""
        originals = {id(made): value for value, made in self._pairs.values()}
        for key, (value, made) in self._pairs.items():
            if only is None or key in only:
                overwrite(value, made, originals)


def written_names(item: Any, writers: Iterable[FunctionType]) -> set[str]:
    """Name the variables and attributes that an item reads, and that some functions change or that are iterators."""
    functions = [*reachable_functions(item), *called_functions(item)]
    values = named_values(item).values()
    names = {value.name for value in values}.union(*map(loaded_values, functions))
    written = names & name_use(functions).reads_from(name_use(list(writers)))
    return written | {value.name for value in values if value.is_iterator}


def translated(item: Any, values: Mapping[int, Any], fixed: Iterable[Any]) -> Any:
    """Return a private copy of an item that has these versions of its values, or the item if it has none of them."""
    if not any(id(variable.value) in values for variable in variables_of(item)):
        return item
    return PrivateCopier([item], [*fixed, *fixed_values([item]).values()], values).copy(item)


def _depends_on(item: Any, labels: Collection[str]) -> bool:
    if not labels:
        return False
    # Random generators are no named values.
    held = variables_of(item, enters_functions=has_own_generator(item))
    return any(variable.label in labels for variable in held) or any(label in labels for _, label in named_values(item))


def _share(first: Any, second: Any) -> bool:
    """Return whether both reach a value that can change, or one assigns a variable that the other reads."""
    if _reached(first) & _reached(second):
        return True
    return any(
        assigned_names(one) & loaded_values(other).keys() or assigned_names(other) & loaded_values(one).keys()
        for one in reachable_functions(first)
        for other in reachable_functions(second)
    )


def _reached(item: Any) -> set[int]:
    return {key for key, value in changeable_values(item).items() if not type(value).__module__.startswith("k8slab.")}
