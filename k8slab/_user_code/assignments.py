"""Set the user's values: to undo what a run has changed, or to repeat what the user changed between its steps."""

from array import array
from collections import deque
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from types import CellType, FunctionType, SimpleNamespace
from typing import Any, Final, NamedTuple

import numpy as np

from k8slab._user_code.algorithm import Algorithm
from k8slab._user_code.closures import copy_or_share
from k8slab._user_code.fingerprint import SCALARS, hash_of, is_pandas, slot_names, wrapped_function
from k8slab._user_code.global_draws import PythonGenerator
from k8slab._user_code.run_code import content_hash
from k8slab._user_code.source_code import assigned_names, loaded_values
from k8slab._user_code.user_values import Variable, is_users, variables_of

# The memory for the changes of one run. An item of a collection counts as this many bytes.
_MAX_BYTES: Final = 2**28
_ITEM_BYTES: Final = 64


def overwrite(target: Any, source: Any, originals: Mapping[int, Any] = frozendict()) -> bool:
    """Give an object the contents of a copy, in place, and return whether that is possible.

    originals : by the id of a part of the copy, the value to use instead
    """
    if target is source:  # It could not be copied.
        return True
    if isinstance(target, FunctionType):
        values = loaded_values(source)
        for name in assigned_names(target) & values.keys():
            _assign(target, name, originals.get(id(values[name]), values[name]))
        return True
    has_attributes = is_users(target) or isinstance(target, SimpleNamespace)
    if has_attributes:
        _overwrite_attributes(target, source, originals)
    return _overwrite_contents(target, source, originals) or has_attributes


def _overwrite_attributes(target: Any, source: Any, originals: Mapping[int, Any]) -> None:
    if hasattr(target, "__dict__"):
        _overwrite_contents(vars(target), vars(source), originals)
    for name in slot_names(type(target)):
        if hasattr(source, name):
            part = getattr(source, name)
            object.__setattr__(target, name, originals.get(id(part), part))
        elif hasattr(target, name):
            object.__delattr__(target, name)


def _overwrite_contents(target: Any, source: Any, originals: Mapping[int, Any]) -> bool:
    def own(part: Any) -> Any:
        return originals.get(id(part), part)

    match target:
        case np.ndarray() if target.shape == source.shape and target.dtype == source.dtype and target.flags.writeable:
            target[...] = source
        case np.random.Generator():
            target.bit_generator.state = source.bit_generator.state
        case np.random.RandomState():
            target.set_state(source.get_state(legacy=False))
        case PythonGenerator():
            target.setstate(source.getstate())
        case bytearray() | array():
            target[:] = source
        case list() | deque():
            target.clear()
            target.extend(map(own, source))
        case set():
            target.clear()
            target.update(map(own, source))
        case dict():
            target.clear()
            for key, part in source.items():
                target[own(key)] = own(part)
        case _ if is_pandas(target):
            if not target.equals(source):
                target.__setstate__(source.copy().__getstate__())
        case _:
            return False
    return True


class _Target(NamedTuple):
    """A variable or an attribute, in a way that also finds it in a copy.

    algorithm : the name of the function or object that the user has passed
    path      : the `Variable.path` from there
    """

    algorithm: str
    path: tuple[str, ...]


@dataclass(frozen=True, eq=False)
class Edit:
    """A change that the user made between two steps of a run.

    target      : the place that has the value
    value       : a copy of the new value
    is_in_place : whether the place kept its object, whose other holders then see the change too
    """

    label: str
    target: _Target
    value: Any
    is_in_place: bool

    def apply_to(self, items: Iterable[Any]) -> None:
        """Repeat the change in private copies. Those of other algorithms stay as they are."""
        value = copy_or_share(self.value, {})
        named = [item for item in items if Algorithm(item).name == self.target.algorithm]
        for variable in (found for item in named for found in variables_of(item) if found.path == self.target.path):
            is_done = self.is_in_place and overwrite(variable.value, value)
            if not is_done:
                _assign(variable.owner, variable.path[-1], value)

    def __str__(self) -> str:
        checksum = hash_of([content_hash(self.value)])[:8]  # The content hash of a text is that text.
        return f"change {self.label} to the value with the checksum {checksum}"

    def __deepcopy__(self, memo: dict[int, Any]) -> Edit:
        return self


class EditRecorder:
    """Turns the user's changes into edits.

    fixed : the ids of the values that private copies share with the items, and that an edit must therefore not change
    """

    def __init__(self, items: list[Any], fixed: Collection[int]) -> None:
        self._free_bytes = _MAX_BYTES
        self._targets: dict[str, list[tuple[_Target, Variable]]] = {}
        unreachable = set()
        for item in items:
            variables = {variable.path: variable for variable in variables_of(item)}
            for path, variable in variables.items():
                if not variable.label or isinstance(variable.owner, list | tuple | dict | frozendict):
                    continue
                owners = [variables[path[:length]].value for length in range(len(path))]
                if _is_settable(variable, owners, fixed):
                    self._targets.setdefault(variable.label, []).append((_Target(Algorithm(item).name, path), variable))
                else:
                    unreachable.add(variable.label)
        unreachable |= _ambiguous([entry for entries in self._targets.values() for entry in entries])
        for label in unreachable:
            self._targets.pop(label, None)
        self._latest = {label: [item.value for _, item in targets] for label, targets in self._targets.items()}

    def record(self, label: str) -> list[Edit] | None:
        """Return the edits that set the variables with this label to their present values, or None if none can."""
        targets = self._targets.get(label)
        if targets is None:
            return None
        values = [_read(variable) for _, variable in targets]
        self._free_bytes -= sum(map(_size, values))
        if self._free_bytes < 0 or any(map(callable, values)):
            return None
        earlier, self._latest[label] = self._latest[label], values
        return [
            Edit(label, target, copy_or_share(value, {}), is_in_place=value is old)
            for (target, _), value, old in zip(targets, values, earlier, strict=True)
        ]


def _ambiguous(targets: list[tuple[_Target, Variable]]) -> set[str]:
    """Return the labels of the variables that share their target with another, as in two objects of one class."""
    holders: dict[_Target, set[int]] = {}
    for target, variable in targets:
        holders.setdefault(target, set()).add(id(_holder(variable.owner, variable.path[-1])))
    return {variable.label for target, variable in targets if len(holders[target]) > 1}


def _holder(owner: Any, name: str) -> Any:
    """Return the object, the closure's cell or the globals that an assignment changes."""
    if not isinstance(owner, FunctionType):
        return owner
    if name in owner.__code__.co_freevars and owner.__closure__:
        return owner.__closure__[owner.__code__.co_freevars.index(name)]
    return owner.__globals__


def _is_settable(variable: Variable, owners: list[Any], fixed: Collection[int]) -> bool:
    """Return whether a private copy has a variable of its own. `owners` lead from the item to the variable."""
    if any(isinstance(owner, type) or id(owner) in fixed or wrapped_function(owner) for owner in owners):
        return False
    if isinstance(variable.owner, FunctionType):
        return variable.path[-1] in loaded_values(variable.owner) and id(variable.value) not in fixed
    return hasattr(variable.owner, variable.path[-1]) and id(variable.value) not in fixed


def _size(value: Any) -> int:
    if isinstance(value, SCALARS) or not hasattr(type(value), "__len__"):
        return _ITEM_BYTES
    return int(getattr(value, "nbytes", 0)) or _ITEM_BYTES * len(value)


def _read(variable: Variable) -> Any:
    owner, name = variable.owner, variable.path[-1]
    return loaded_values(owner).get(name) if isinstance(owner, FunctionType) else getattr(owner, name, None)


def _assign(owner: Any, name: str, value: Any) -> None:
    holder = _holder(owner, name)
    if holder is owner:
        object.__setattr__(owner, name, value)
    elif isinstance(holder, CellType):
        holder.cell_contents = value
    else:
        holder[name] = value
