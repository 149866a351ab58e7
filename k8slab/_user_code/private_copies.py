"""Copies of functions and objects with all that they read, including global and closure variables."""

from collections.abc import Iterable, Mapping
from contextlib import suppress
from functools import partial
from types import BuiltinFunctionType, CellType, FunctionType, MethodType, ModuleType
from typing import Any, Final

import numpy as np

from k8slab._user_code.closures import copy_around_resources
from k8slab._user_code.compiled_code import CompiledCopy
from k8slab._user_code.fingerprint import SCALARS, is_library_object, is_pandas
from k8slab._user_code.frozen_code import PRIVATE, FunctionCopier
from k8slab._user_code.function_copies import with_globals
from k8slab._user_code.source_code import assigned_names, called_functions, loaded_values, names_in
from k8slab._user_code.user_values import Variable, code_in, is_users, replace_code, variables_of

# A run that is not stepped copies no larger collection or array. A plugin that learns would pay in each episode.
# If the run changes such a value, its start state is lost, and a counterfactual raises StateConflict.
_MAX_ITEMS: Final = 10_000
_MAX_NUMBERS: Final = 1_000_000


def private_copy[T](setting: T) -> T:
    """Return a setting whose code can be called without changing any of the user's objects."""
    if not (items := code_in(setting)):
        return setting
    copier = PrivateCopier(items, fixed_values(items).values())
    result: T = replace_code(setting, lambda item: copier.copy(item) if any(item is own for own in items) else item)
    return result


def fixed_values(items: list[Any], outside: Any = None, *, is_limited: bool = False) -> dict[int, Any]:
    """Return, by id, what private copies of some items must share with the originals.

    These are the objects of libraries and of k8slab, and all that code without a copy reads or assigns. Such code is
    `outside`, and the methods of classes.
    """
    variables = variables_of(items)
    methods = [item.value for item in variables if _is_method(item)]
    uncopied = [item.value for item in variables_of([methods, code_in(outside)]) if len(item.path) > 1]
    functions = [value for value in uncopied if isinstance(value, FunctionType) and is_users(value)]
    fixed = {id(value): value for value in uncopied if not isinstance(value, SCALARS)}
    for variable in variables:
        value = variable.value
        is_foreign = type(value).__module__.startswith("k8slab.") or (is_library_object(value) and not is_users(value))
        if is_foreign or (is_limited and is_large(value)) or _shares_a_name(value, functions):
            fixed[id(value)] = value
    return fixed


def is_large(value: Any) -> bool:
    """Return whether copying a value would take too long for each run."""
    if isinstance(value, np.ndarray) or is_pandas(value):
        return bool(value.size > _MAX_NUMBERS)
    return not isinstance(value, (*SCALARS, type)) and hasattr(type(value), "pop") and len(value) > _MAX_ITEMS


def _is_method(variable: Variable) -> bool:
    return isinstance(variable.owner, type) and not isinstance(variable.value, (*SCALARS, tuple))


def _shares_a_name(value: Any, others: list[FunctionType]) -> bool:
    """Return whether a value is a function that assigns a variable which another reads, or the other way round."""
    if not (others and isinstance(value, FunctionType) and is_users(value)):
        return False
    assigned, loaded = assigned_names(value), loaded_values(value).keys()
    return any(assigned & loaded_values(other).keys() or assigned_names(other) & loaded for other in others)


class PrivateCopier(FunctionCopier):
    """Copies items with all that they read. The copies share with each other what the originals do.

    Classes, compiled code and values that cannot be copied stay shared with the originals.

    fixed : further values that stay shared
    known : by the id of a value, the copy that it already has
    """

    def __init__(self, items: Iterable[Any], fixed: Iterable[Any], known: Mapping[int, Any] = frozendict()) -> None:
        super().__init__()
        self._installed = {function for item in items for function in called_functions(item)}
        self._memo: dict[int, Any] = {id(value): value for value in fixed} | dict(known)
        self._namespaces: dict[int, dict[str, Any]] = {}
        self._cells: dict[int, CellType] = {}

    def copy_of(self, value: Any) -> Any:
        """Return the copy that a value has got so far, or else the value."""
        return self._copies[id(value)][1] if id(value) in self._copies else self._memo.get(id(value), value)

    def _is_copied_function(self, value: Any) -> bool:
        return isinstance(value, FunctionType) and (is_users(value) or value in self._installed)

    def _copy(self, value: Any) -> Any:
        if id(value) in self._memo:
            return self._memo[id(value)]
        if self._is_copied_function(value):
            return self._with_own_variables(value)
        if isinstance(value, MethodType):
            return MethodType(self.copy(value.__func__), self.copy(value.__self__))
        if isinstance(value, BuiltinFunctionType) and not isinstance(value.__self__, ModuleType | type | None):
            return getattr(self.copy(value.__self__), value.__name__)  # such as `log.append`
        if type(value) is partial:
            keywords = {name: self.copy(item) for name, item in value.keywords.items()}
            return partial(self.copy(value.func), *map(self.copy, value.args), **keywords)
        if type(value) is tuple:
            return tuple(map(self.copy, value))
        is_compiled = hasattr(type(value), "__k8slab_frozen__") or CompiledCopy.of(value)
        if is_compiled or isinstance(value, (*SCALARS, type, FunctionType)):
            return value
        parts = variables_of(value, enters_functions=False)
        held = [variable.value for variable in parts if not isinstance(variable.owner, type)]
        self._memo |= {id(item): self.copy(item) for item in held if self._is_copied_function(item)}
        with suppress(Exception):  # as for an iterator
            return copy_around_resources(value, self._memo)
        return value

    def _with_own_variables(self, function: FunctionType) -> FunctionType:
        code = function.__code__
        # The other globals are left out, because they would keep all earlier results of a notebook alive.
        names = {*names_in(code), "__name__", "__package__", "__file__", "__builtins__"} & function.__globals__.keys()
        namespace = self._namespaces.setdefault(id(function.__globals__), {PRIVATE: True})
        namespace |= {name: function.__globals__[name] for name in names - namespace.keys()}
        cells = tuple(self._cells.setdefault(id(cell), CellType()) for cell in function.__closure__ or ())
        copied = with_globals(function, namespace, cells)
        copied.__code__ = code.replace()  # `named_values` tells the two sets of globals apart by their code objects.
        self._copies[id(function)] = function, copied  # first, because it may call itself
        for name, value in loaded_values(function).items():
            if name in code.co_freevars:
                cells[code.co_freevars.index(name)].cell_contents = self.copy(value, names_in(code))
            else:
                namespace[name] = self.copy(value, names_in(code))
        copied.__defaults__ = self.copy(function.__defaults__)
        keywords = function.__kwdefaults__ or {}
        copied.__kwdefaults__ = {name: self.copy(item) for name, item in keywords.items()} or None
        copied.__dict__ = {name: self.copy(item) for name, item in vars(function).items()}
        return copied
