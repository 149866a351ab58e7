"""Hash the code of a user plugin, so that a manifest can detect whether the plugin has changed."""

from __future__ import annotations

import ast
import dis
import functools
import hashlib
import inspect
import sys
import sysconfig
import textwrap
import tokenize
import types
from collections.abc import Iterable, Iterator, Mapping
from itertools import pairwise
from pathlib import Path
from typing import Any, Final

import numpy as np

from k8slab._compat import released_name

_STANDARD_LIBRARY: Final = Path(sysconfig.get_path("stdlib"))
_LOADS: Final = ("LOAD_GLOBAL", "LOAD_NAME")


def is_user_module(name: str | None) -> bool:
    """Return whether a module is the user's own code, and not k8slab, an installed package or the standard library."""
    if name is None or name == "__main__" or name not in sys.modules:
        return True
    file = getattr(sys.modules[name], "__dict__", {}).get("__file__")
    if not isinstance(file, str) or not file.endswith(".py") or name.partition(".")[0] == "k8slab":
        return False
    if "site-packages" in file or "dist-packages" in file:
        return False
    return not Path(file).is_relative_to(_STANDARD_LIBRARY)


def code_hash(plugin: object) -> str:
    """Return the SHA-256 of a function, or of an object's methods, and of the values that they reference.

    Comments, formatting, annotations, docstrings and decorators are ignored. Defaults, closures, globals and instance
    attributes are included: numbers, strings, arrays and collections by value, functions of the same module by their
    code, and everything else by name. The hash is independent of the Python version, unless the source is unavailable,
    as after `exec`. In that case the bytecode is hashed.
    """
    digest = hashlib.sha256()
    for part in _code_of(_unwrapped(plugin), set()):
        digest.update(part.encode() + b"\0")
    return digest.hexdigest()


def lambda_safe_hash(function: object) -> str:
    """Return `code_hash`, mixed with the bytecode of a lambda, whose source line may hold other lambdas too."""
    if not isinstance(function, types.FunctionType) or function.__name__ != "<lambda>":
        return code_hash(function)
    return hashlib.sha256((code_hash(function) + _byte_code(function.__code__)).encode()).hexdigest()


def _unwrapped(value: Any) -> Any:
    """Return the function behind k8slab.kernel, numba's njit or functools.wraps."""
    return inspect.unwrap(getattr(value, "py_func", value))


def _code_of(plugin: Any, seen: set[int]) -> Iterator[str]:
    if isinstance(plugin, functools.partial):
        yield from _value_parts((plugin.args, plugin.keywords), plugin.func.__module__, seen)
        plugin = _unwrapped(plugin.func)
    if isinstance(plugin, types.FunctionType):
        yield from _function_parts(plugin, seen)
        return
    kind = type(plugin)
    yield from _value_parts(getattr(plugin, "__dict__", {}), kind.__module__, seen)
    for owner in kind.__mro__:
        for name, member in sorted(vars(owner).items()):
            function = _unwrapped(getattr(member, "fget", member))
            if isinstance(function, types.FunctionType) and function.__module__ == kind.__module__:
                yield name
                yield from _function_parts(function, seen)


def _function_parts(function: types.FunctionType, seen: set[int]) -> Iterator[str]:
    if id(function) in seen:
        yield f"again {function.__name__}"
        return
    seen.add(id(function))
    yield _normalized_source(function)
    yield from _value_parts((function.__defaults__, function.__kwdefaults__), function.__module__, seen)
    for name, value in sorted(referenced_values(function).items()):
        yield name
        yield from _value_parts(value, function.__module__, seen)


def referenced_values(function: types.FunctionType) -> dict[str, Any]:
    """Return the globals and closure variables that a function and its nested functions read."""
    names = {name for code in code_objects(function.__code__) for name in code.co_names}
    referenced = {name: function.__globals__[name] for name in names if name in function.__globals__}
    cells = zip(function.__code__.co_freevars, function.__closure__ or (), strict=True)
    return referenced | {name: cell.cell_contents for name, cell in cells if _is_filled(cell)}


def loaded_values(function: types.FunctionType) -> dict[str, Any]:
    """Like `referenced_values`, without the globals that only have the name of an attribute that the function reads."""
    codes = code_objects(function.__code__)
    names = {step.argval for code in codes for step in dis.get_instructions(code) if step.opname in _LOADS}
    names.update(function.__code__.co_freevars)
    return {name: value for name, value in referenced_values(function).items() if name in names}


def values_read(function: types.FunctionType) -> dict[str, Any]:
    """Return the globals and closure variables that a function reads, and what it reads from the user's modules."""
    names = sorted({name for code in code_objects(function.__code__) for name in code.co_names})
    references = loaded_values(function)
    modules = [(name, value) for name, value in references.items() if isinstance(value, types.ModuleType)]
    visited = set()
    while modules:
        prefix, module = modules.pop()
        if module not in visited and is_user_module(module.__name__):
            visited.add(module)
            members = {f"{prefix}.{name}": vars(module)[name] for name in names if name in vars(module)}
            modules += [(name, value) for name, value in members.items() if isinstance(value, types.ModuleType)]
            references |= members
    return references


def called_functions(function: Any) -> list[types.FunctionType]:
    """Return a function and the helpers that it can call: the user's functions, and those that Numba compiles."""
    found: list[types.FunctionType] = []
    pending = [function]
    while pending:
        value = pending.pop()
        plain = value if isinstance(value, types.FunctionType) else _unwrapped(value)
        if not isinstance(plain, types.FunctionType) or plain in found:
            continue
        if value is function or hasattr(value, "py_func") or is_user_module(plain.__module__):
            found.append(plain)
            pending += filter(callable, values_read(plain).values())
    return found


def draws_random_numbers(function: Any) -> bool:
    """Return whether a function or one of its helpers uses the module `random` or `numpy.random`."""
    for called in called_functions(function):
        values = values_read(called)
        if any(map(_is_random_source, [*values.values(), *(called.__defaults__ or ())])):
            return True
        for code in code_objects(called.__code__):
            for first, second in pairwise(dis.get_instructions(code) if "random" in code.co_names else ()):
                if second.argval == "random" and (second.opname == "IMPORT_NAME" or values.get(first.argval) is np):
                    return True
    return False


def _is_random_source(value: Any) -> bool:
    """Return whether a value is a module of random numbers, a generator, or a function of either."""
    if isinstance(value, types.ModuleType):
        module = value.__name__
    elif inspect.isroutine(value):
        module = getattr(value, "__module__", None) or type(getattr(value, "__self__", None)).__module__
    else:
        module = type(value).__module__
    return module == "random" or module.startswith("numpy.random")


def with_variables(function: types.FunctionType, values: Mapping[str, Any]) -> types.FunctionType:
    """Return a copy of a function in which some of its `referenced_values` are replaced."""
    cells = zip(function.__code__.co_freevars, function.__closure__ or (), strict=True)
    closure = tuple(types.CellType(values[name]) if name in values else cell for name, cell in cells)
    replaced_globals = {name: value for name, value in values.items() if name not in function.__code__.co_freevars}
    namespace = function.__globals__ | replaced_globals if replaced_globals else function.__globals__
    result = types.FunctionType(function.__code__, namespace, function.__name__, function.__defaults__, closure)
    result.__kwdefaults__ = function.__kwdefaults__
    result.__qualname__ = function.__qualname__
    vars(result).update(vars(function))
    if replaced_globals and namespace.get(function.__name__) is function:  # for recursive calls
        namespace[function.__name__] = result
    return result


def _is_filled(cell: types.CellType) -> bool:
    try:
        cell.cell_contents  # noqa: B018
    except ValueError:
        return False
    return True


def code_objects(code: types.CodeType) -> Iterator[types.CodeType]:
    """Yield a code object and those of its nested functions."""
    yield code
    for constant in code.co_consts:
        if isinstance(constant, types.CodeType):
            yield from code_objects(constant)


def _normalized_source(function: types.FunctionType) -> str:
    """Return the function's normalized source, or its bytecode if the source is unavailable."""
    try:
        tree = ast.parse(textwrap.dedent(inspect.getsource(function)))
    except (OSError, TypeError, SyntaxError, tokenize.TokenError):  # The file may have changed since its import.
        return "\n".join(map(_byte_code, code_objects(function.__code__)))
    defined = [node for node in ast.walk(tree) if isinstance(node, ast.FunctionDef | ast.Lambda)]
    definition = defined[0] if defined else tree
    if isinstance(definition, ast.FunctionDef):
        definition.decorator_list, definition.returns = [], None
        for argument in ast.walk(definition.args):
            if isinstance(argument, ast.arg):
                argument.annotation = None
        if ast.get_docstring(definition) is not None:
            definition.body = definition.body[1:] or [ast.Pass()]
    return ast.unparse(definition)


def _byte_code(code: types.CodeType) -> str:
    constants = [constant for constant in code.co_consts if not isinstance(constant, types.CodeType)]
    return repr((code.co_code, code.co_names, code.co_varnames, constants))


def _value_parts(value: Any, module: str, seen: set[int]) -> Iterator[str]:
    if value is None or isinstance(value, bool | int | float | complex | str | bytes | np.generic):
        yield repr(value)
    elif isinstance(value, np.ndarray) and value.dtype != object:
        yield f"{value.dtype.str}{value.shape}{hashlib.sha256(np.ascontiguousarray(value).tobytes()).hexdigest()}"
    elif isinstance(value, Mapping):
        yield from _all_parts(sorted(value.items(), key=lambda item: repr(item[0])), module, seen)
    elif isinstance(value, set | frozenset):
        yield from _all_parts(sorted(value, key=repr), module, seen)
    elif isinstance(value, list | tuple):
        yield from _all_parts(value, module, seen)
    elif isinstance(function := _unwrapped(value), types.FunctionType) and function.__module__ == module:
        yield from _function_parts(function, seen)
    elif isinstance(value, types.ModuleType):
        yield released_name(value.__name__)
    else:
        named = value if hasattr(value, "__qualname__") else type(value)
        # Released names keep the hashes in stored manifests valid after a module or class is renamed.
        yield released_name(str(named.__module__), str(named.__qualname__))


def _all_parts(values: Iterable[Any], module: str, seen: set[int]) -> Iterator[str]:
    yield "("
    for value in values:
        yield from _value_parts(value, module, seen)
    yield ")"
