"""Evaluation of CEL device selectors with cel-python, in the environment that Kubernetes defines for them."""

import re
import sys
import threading
from collections.abc import Callable
from dataclasses import dataclass
from fractions import Fraction
from functools import cache, lru_cache
from typing import Any, Final

lazy import celpy

from k8slab.domain.claims.objects import Attribute, Device
from k8slab.domain.notices import Notice, emit_warnings
from k8slab.extras import require
from k8slab.units import parse_quantity

# cel-python returns a new program through an attribute of the environment, which another thread could overwrite.
_LIBRARY_LOCK: Final = threading.Lock()
_SEMVER: Final = re.compile(r"(0|[1-9]\d*)\.(0|[1-9]\d*)\.(0|[1-9]\d*)(?:-([0-9A-Za-z.-]+))?(?:\+[0-9A-Za-z.-]+)?")
# With these macros, operators and computed indices, an expression can read attributes that it does not name.
_READS_ANY_ATTRIBUTE: Final = re.compile(r"\b(all|exists|exists_one|map|filter|size)\s*\(|\+|\{|\[\s*[A-Za-z(]")


@dataclass(frozen=True, order=True)
class _Quantity:
    value: Fraction


@dataclass(frozen=True, order=True)
class _Version:
    """A semantic version, ordered by precedence. Each pre-release identifier is (is text, number, text)."""

    core: tuple[int, int, int]
    is_release: bool
    pre_release: tuple[tuple[bool, int, str], ...]

    @classmethod
    def parse(cls, text: str) -> _Version:
        match = _SEMVER.fullmatch(text)
        if match is None:
            raise ValueError(f"{text} is not a semantic version")
        parts = match[4].split(".") if match[4] else []
        identifiers = tuple((False, int(part), "") if part.isdecimal() else (True, 0, part) for part in parts)
        return cls((int(match[1]), int(match[2]), int(match[3])), not parts, identifiers)


class _Domains(dict[Any, Any]):
    """Attributes by domain. Indexing with an unknown domain gives an empty map, but `in` is False for that domain."""

    def __missing__(self, domain: str) -> Any:
        return _library().celtypes.MapType()


def selects_device(expression: str, driver: str, device: Device) -> bool:
    """Return whether a CEL expression selects a device. An evaluation that fails selects nothing, with a warning.

    Raises InputError if cel-python is not installed.
    """
    attributes = device.attributes
    # Devices differ in serial numbers and addresses that few selectors read. Without them, most share a result.
    if not _READS_ANY_ATTRIBUTE.search(expression):
        attributes = tuple(dict.fromkeys(_if_named(item, expression) for item in attributes))
    result = _evaluate(expression, driver, attributes, device.shared)
    if isinstance(result, str):
        message = f"The device selector {expression!r} fails for devices of {driver}, so it selects none of them"
        emit_warnings([Notice("device-selector", f"{message}: {result}.")])
    return result is True


def _if_named(item: Attribute, expression: str) -> Attribute:
    """Return an attribute if the expression names it, and otherwise a stand-in that keeps only its domain."""
    domain, _, name = item.name.rpartition("/")
    return item if name in expression else _stand_in(domain, item.kind == "quantity")


@cache
def _stand_in(domain: str, is_capacity: bool) -> Attribute:
    return Attribute(f"{domain}/-", "quantity" if is_capacity else "string", "0")


@lru_cache(maxsize=65_536)
def _evaluate(expression: str, driver: str, attributes: tuple[Attribute, ...], shared: bool) -> bool | str:
    """Return the result of an expression, or the reason why it has none."""
    celpy = _library()
    try:
        with _LIBRARY_LOCK:
            result = _program(expression).evaluate({"device": _device_value(driver, attributes, shared)})
    except celpy.CELParseError as error:
        return f"unsupported syntax in line {error.line}, column {error.column}"
    except (celpy.CELEvalError, ValueError, TypeError) as error:
        # Keep the cause, and drop the library's listing of all variables.
        return str(error.args[0]).partition(" (in activation")[0]
    return bool(result) if isinstance(result, bool | celpy.celtypes.BoolType) else "its result is not a boolean"


@cache
def _library() -> Any:
    require("celpy", "dra", "Allocating devices to a pod's resource claims")
    return celpy


@cache
def _environment() -> Any:
    limit = sys.getrecursionlimit()
    environment = _library().Environment()
    sys.setrecursionlimit(max(limit, sys.getrecursionlimit()))  # the library sets its own, which may be lower
    return environment


@lru_cache(maxsize=1024)
def _program(expression: str) -> Any:
    tree = _environment().compile(expression)
    _expand_bind(tree)
    return _environment().program(tree, functions=_functions())


def _expand_bind(tree: Any) -> None:
    """Rewrite each `cel.bind(name, value, body)`, which cel-python lacks, as `[value].map(name, body)[0]`."""
    # The children of a method call are the receiver, the method's name and, if there are any, the arguments.
    for call in list(tree.find_data("member_dot_arg")):
        if call.children[1] != "bind" or len(call.children) < 3 or len(call.children[2].children) != 3:
            continue
        name, value, body = call.children[2].children
        # Compile a template, and put the three arguments into its syntax tree.
        indexing = next(_environment().compile("[0].map(x, 0)[0]").find_data("member_index"))
        mapping = next(indexing.find_data("member_dot_arg"))
        next(mapping.children[0].find_data("exprlist")).children = [value]
        mapping.children[2].children = [name, body]
        call.data = indexing.data
        call.children = indexing.children


def _device_value(driver: str, attributes: tuple[Attribute, ...], shared: bool) -> Any:
    """Return the variable `device`, whose attributes and capacities are grouped by domain."""
    types = _library().celtypes
    converters = {
        "int": types.IntType,
        "bool": types.BoolType,
        "string": types.StringType,
        "version": _Version.parse,
        "quantity": _quantity,
    }
    groups: dict[str, Any] = {"attributes": _Domains(), "capacity": _Domains()}
    for attribute in attributes:
        domain, _, name = attribute.name.rpartition("/")
        group = groups["capacity" if attribute.kind == "quantity" else "attributes"]
        values = group.setdefault(types.StringType(domain), types.MapType())
        values[types.StringType(name)] = converters[attribute.kind](attribute.value)
    plain_fields = {"driver": types.StringType(driver), "allowMultipleAllocations": types.BoolType(shared)}
    return types.MapType(plain_fields | groups)


def _quantity(text: str) -> _Quantity:
    return _Quantity(parse_quantity(str(text)))


def _parses(parse: Callable[[str], object], text: str) -> bool:
    try:
        parse(text)
    except ValueError:
        return False
    return True


def _amount(operand: _Quantity | int) -> Fraction:
    return operand.value if isinstance(operand, _Quantity) else Fraction(int(operand))


@cache
def _functions() -> dict[str, Callable[..., Any]]:
    """Return Kubernetes' functions for quantities and versions, and the common ones for strings."""
    types = _library().celtypes
    boolean = types.BoolType
    integer = types.IntType
    string = types.StringType
    return {
        "quantity": _quantity,
        "isQuantity": lambda text: boolean(_parses(_quantity, text)),
        "semver": _Version.parse,
        "isSemver": lambda text: boolean(_parses(_Version.parse, text)),
        "compareTo": lambda left, right: integer((left > right) - (left < right)),
        "isGreaterThan": lambda left, right: boolean(left > right),
        "isLessThan": lambda left, right: boolean(left < right),
        "major": lambda version: integer(version.core[0]),
        "minor": lambda version: integer(version.core[1]),
        "patch": lambda version: integer(version.core[2]),
        "add": lambda left, right: _Quantity(left.value + _amount(right)),
        "sub": lambda left, right: _Quantity(left.value - _amount(right)),
        "sign": lambda amount: integer((amount.value > 0) - (amount.value < 0)),
        "isInteger": lambda amount: boolean(amount.value.denominator == 1),
        "asInteger": lambda amount: integer(int(amount.value)),
        "asApproximateFloat": lambda amount: types.DoubleType(float(amount.value)),
        "lowerAscii": lambda text: string(text.lower()),
        "upperAscii": lambda text: string(text.upper()),
        "trim": lambda text: string(text.strip()),
        "indexOf": lambda text, part: integer(text.find(part)),
        "replace": lambda text, old, new: string(text.replace(old, new)),
        "substring": lambda text, start, end=None: string(str(text)[start:end]),
        "split": lambda text, separator: types.ListType(list(map(string, text.split(separator)))),
    }
