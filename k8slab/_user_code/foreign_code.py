"""Recognize the bytecode of another version of Python, and replace it with code that raises an error.

Python does not check bytecode. Running that of another minor version can crash the interpreter, and so can hashing its
code object or reading `co_code`.
"""

import ast
import inspect
import sys
import warnings
from collections.abc import Iterable, Sequence
from contextvars import ContextVar
from itertools import islice
from types import CodeType, FunctionType
from typing import Any, Final, NamedTuple

from k8slab.errors import PluginError

PYTHON: Final = "{}.{}".format(*sys.version_info)
# Whether a pickle is being opened.
OPENING: Final = ContextVar("opening", default=False)
_REFUSED_FILE: Final = "<code of Python "
# After the instructions for its cells, a function begins with RESUME, and a generator with RETURN_GENERATOR.
_BY_FIRST_OPCODE: Final = {151: "3.11 or 3.12", 75: "3.11 or 3.12", 149: "3.13", 35: "3.13", 34: "3.14"}
# This is RESUME in 3.14 and in 3.15, but only in 3.15 does a cache entry follow it.
_RESUME: Final = 128


class Outline(NamedTuple):
    """The attributes of a code object that mean the same in every version, without their prefix `co_`."""

    name: str
    qualname: str
    argcount: int
    posonlyargcount: int
    kwonlyargcount: int
    flags: int
    varnames: tuple[str, ...]
    freevars: tuple[str, ...]

    @classmethod
    def of(cls, code: CodeType) -> Outline:
        """Return the outline of a code object of any version."""
        return cls(*(getattr(code, f"co_{name}") for name in cls._fields))


def code_from_fields(*fields: Any) -> CodeType:
    """Stand in for CodeType in a pickle that does not state its version. Releases up to 0.17.0 wrote such pickles."""
    argcount, posonlyargcount, kwonlyargcount, _, _, flags, bytecode, _, _, varnames, _, name, qualname, *rest = fields
    *_, freevars, cellvars = rest
    start = 2 * (bool(freevars) + len(cellvars))
    python = _earlier_python(bytecode[start], has_cache=bytecode[start + 2] == 0) or "3.15"
    if python == PYTHON:
        return CodeType(*fields)
    outline = Outline(
        name=name,
        qualname=qualname,
        argcount=argcount,
        posonlyargcount=posonlyargcount,
        kwonlyargcount=kwonlyargcount,
        flags=flags,
        varnames=varnames,
        freevars=freevars,
    )
    return refusing_code(outline, python)


def disarm(function: FunctionType) -> None:
    """Replace a function's code if the user's own cloudpickle has brought it from a Python before 3.15."""
    code: Any = function.__code__
    start = bool(code.co_freevars) + len(code.co_cellvars)
    opcode = code._co_code_adaptive[2 * start]
    # Python has overwritten what follows RESUME. But a cache entry has the same position in the source.
    has_cache = opcode != _RESUME or len(set(islice(code.co_positions(), start, start + 2))) == 1
    if python := _earlier_python(opcode, has_cache=has_cache):
        function.__code__ = refusing_code(Outline.of(code), python)


def _earlier_python(opcode: int, *, has_cache: bool) -> str | None:
    return "3.14" if opcode == _RESUME and not has_cache else _BY_FIRST_OPCODE.get(opcode)


def is_refused(function: FunctionType) -> bool:
    """Return whether calling a function only raises the error that its code suits another version of Python."""
    return function.__code__.co_filename.startswith(_REFUSED_FILE)


def check_runnable(functions: Iterable[FunctionType]) -> None:
    """Raise the error of the first function that `is_refused`."""
    for function in filter(is_refused, functions):
        python = function.__code__.co_filename.removeprefix(_REFUSED_FILE).removesuffix(">")
        raise _error(function.__qualname__, python)


def refuse(qualname: str, python: str, arguments: dict[str, Any]) -> Any:
    """Raise the error of a function that cannot run. Pickles name this function.

    Opening a pickle calls some methods of its classes, so until it is open, these do what `object` or a tuple does.
    """
    method = qualname.rpartition(".")[2]
    if OPENING.get() and arguments:
        owner, *others = arguments.values()
        match method:
            case "__hash__":
                return id(owner)
            case "__eq__":
                return owner is others[0]
            case "__setstate__" if isinstance(others[0], dict):
                return vars(owner).update(others[0])
            case "__new__" | "<lambda>" if isinstance(owner, type) and issubclass(owner, tuple):
                return tuple.__new__(owner, others)
    raise _error(qualname, python)


def _error(qualname: str, python: str) -> PluginError:
    return PluginError(
        f"{qualname!r} cannot run in Python {PYTHON}, because Python {python} pickled it without its source. The data "
        "is intact. To run it, define the function again and pass it anew, or use the Python that wrote the pickle"
    )


def refusing_code(outline: Outline, python: str) -> CodeType:
    """Return code with the same parameters and closure variables, which only calls `refuse`."""
    names = [name if name.isidentifier() else "_" for name in outline.varnames]  # A comprehension takes ".0".
    end = outline.argcount + outline.kwonlyargcount
    others = iter(names[end:])
    parameters = names[: outline.argcount]
    if outline.posonlyargcount:
        parameters.insert(outline.posonlyargcount, "/")
    if outline.flags & inspect.CO_VARARGS:
        parameters.append("*" + next(others))
    elif outline.kwonlyargcount:
        parameters.append("*")
    parameters += names[outline.argcount : end]
    if outline.flags & inspect.CO_VARKEYWORDS:
        parameters.append("**" + next(others))
    free = [name if name.isidentifier() else f"_{at}" for at, name in enumerate(outline.freevars)]
    arguments = ", ".join(f"{name!r}: {name}" for name in names[: outline.argcount])
    # A function accepts new code only of the same kind.
    is_async = outline.flags & (inspect.CO_COROUTINE | inspect.CO_ASYNC_GENERATOR)
    is_generator = outline.flags & (inspect.CO_GENERATOR | inspect.CO_ASYNC_GENERATOR)
    lines = [
        f"{'async ' if is_async else ''}def function({', '.join(parameters)}):",
        f"nonlocal {', '.join(free)}" if free else "pass",
        f"from {__name__} import refuse as __refuse__",
        f"{'yield' if is_generator else 'return'} __refuse__({outline.qualname!r}, {python!r}, {{{arguments}}})",
    ]
    code = compiled_function(ast.parse("\n    ".join(lines)).body[0], free, f"{_REFUSED_FILE}{python}>")
    return code.replace(co_name=outline.name, co_qualname=outline.qualname, co_freevars=outline.freevars)


def compiled_function(definition: ast.stmt, free: Sequence[str], file: str, flags: int = 0) -> CodeType:
    """Compile a `def` or a lambda as a function nested in one that has the variables `free`. Nothing runs."""
    module: Any = ast.parse(f"def outer({', '.join(free)}): pass")
    module.body[0].body = [definition]
    with warnings.catch_warnings(action="ignore", category=SyntaxWarning):
        code: CodeType = compile(module, file, "exec", flags, dont_inherit=True)
    for _level in ("outer", "definition"):  # A lambda in a default comes before the function.
        *_, code = (constant for constant in code.co_consts if isinstance(constant, CodeType))
    return code


def closure_values(function: FunctionType) -> dict[str, Any]:
    """Return the closure variables of a function of any version."""
    cells = zip(function.__code__.co_freevars, function.__closure__ or (), strict=True)
    return {name: cell.cell_contents for name, cell in cells}
