"""Name the nearest valid name in the error for a wrong keyword, attribute or metric.

Public functions and classes get this when their module exports them; see `_lazy`. Results get it from `SuggestsNames`.
They are changed in place, so their identities, signatures and pickles stay the same.
"""

from __future__ import annotations

import sys
import threading
from abc import ABCMeta
from collections.abc import Callable, Iterable
from functools import cache, update_wrapper, wraps
from opcode import opmap
from types import FrameType, FunctionType
from typing import TYPE_CHECKING, Any, Final, Protocol, TypeVar

from k8slab._advice import advice, synonym

if TYPE_CHECKING:
    from inspect import Parameter

Value = TypeVar("Value")

# Keywords, attributes and metrics are listed up to this number, because their users have no other list at hand.
MANY_NAMES: Final = 150
# The modules whose classes users call directly. All public methods of these classes check their keywords. Other classes
# check only in constructors, class methods and static methods, because their methods run for each event or each pod,
# where the 0.2 µs of a wrapper would count.
_INTERACTIVE: Final = (
    "k8slab.datasets.", "k8slab.experiments.", "k8slab.operations.", "k8slab.facade", "k8slab.policies.policy",
    "k8slab.simulation.raft.lab", "k8slab.simulation.node_autoscaling.instance_catalogue",
)  # fmt: skip
# k8slab creates an instance of these classes for each decision or event, so not even their constructors are wrapped.
_PER_EVENT: Final = frozenset({
    "ActiveJob", "Attempt", "Capacity", "ClusterEvent", "Decision", "Decisions", "Evaluation", "Narrowing",
    "NodeGroupStatus", "NodeStatus", "Operation", "PodStatus", "QueuedJob", "Rejection", "WorkloadStatus",
})  # fmt: skip
# Users often take these properties for methods.
_CALLED_BY_MISTAKE: Final = ("metrics", "text", "summary")
# The attribute that marks a function as wrapped, so that it is not wrapped twice.
_IS_CHECKED: Final = "__k8slab_checks_keywords__"
# Held while a function or a class is changed in place.
_CHANGING: Final = threading.RLock()


def suggestion(
    name: object, known: Iterable[str], most_listed: int = 30, *, likely: str | None = None, owner: str = ""
) -> str:
    """Return the end of a sentence about an unknown name: the `likely` or nearest name, and all if they are few.

    Advice for this name of the class, function or module `owner` replaces the nearest name.
    """
    import difflib

    options = sorted(set(known))
    folded = {option.casefold(): option for option in options}
    matches = difflib.get_close_matches(str(name).casefold(), folded, n=1, cutoff=0.5)
    # An `owner` has identifiers. The names of nodes or columns are the user's, and have no synonyms.
    if likely is None and owner:
        likely = synonym(str(name), options)
    if likely is None and matches:
        likely = folded[matches[0]]
    guess = "." if likely is None else f"; did you mean {likely!r}?"
    guess = advice(owner, str(name)) or guess
    return guess + (f" Known: {', '.join(options)}." if 0 < len(options) <= most_listed else "")


def caller_level() -> int:
    """Return the `stacklevel` at which a warning of the calling function points at the first line outside k8slab."""
    level = 1
    frame = sys._getframe(1)
    while frame.f_back and frame.f_globals.get("__name__", "").partition(".")[0] in ("k8slab", "contextlib"):
        level += 1
        frame = frame.f_back
    return level


class MetricDict(dict[str, Value]):
    """Metrics by name. The KeyError for an unknown name suggests a known one."""

    def __init__(self, entries: Any = (), /) -> None:
        super().__init__(entries)
        _dump_as_plain_dict()

    def __missing__(self, name: str) -> Value:
        raise KeyError(f"unknown metric {name!r}{suggestion(name, self, MANY_NAMES)}")


@cache
def _dump_as_plain_dict() -> None:
    """Released metrics were plain dicts, and PyYAML refuses or tags a subclass that it does not know."""
    import yaml  # type: ignore[import-untyped, unused-ignore]

    for name in {"Dumper", "SafeDumper", "CDumper", "CSafeDumper"} & vars(yaml).keys():
        getattr(yaml, name).add_representer(MetricDict, yaml.SafeDumper.represent_dict)


class SuggestsNames:
    # The base of results. It has no docstring, which a subclass without its own would show in help().

    __slots__ = ()

    def __init_subclass__(cls, **options: Any) -> None:
        super().__init_subclass__(**options)
        if cls.__module__.startswith("k8slab."):
            suggest_keywords(cls)

    if not TYPE_CHECKING:  # Type checkers would otherwise accept every attribute.

        def __getattr__(self, name):
            # Python also comes here if a property raises AttributeError. That error is the one to show.
            if name.startswith("_") or any(name in vars(base) for base in type(self).__mro__):
                return object.__getattribute__(self, name)
            known = [other for other in dir(self) if not other.startswith("_")]
            ending = self._member_hint(name) or suggestion(name, known, MANY_NAMES, owner=type(self).__name__)
            raise AttributeError(f"{type(self).__name__!r} object has no attribute {name!r}{ending}")

    def _member_hint(self, name: str) -> str:
        """Return the end of the error's sentence if the result has something of this name elsewhere."""
        return ""


if TYPE_CHECKING:
    _BaseMeta = ABCMeta
else:
    # With the metaclass of protocols, a user's subclass can also derive from a protocol or an ABC.
    _BaseMeta = type(Protocol)


class SuggestsConstructors(_BaseMeta):
    """The metaclass of inputs, for guesses such as `Cluster.from_yaml`."""

    # These classes are not protocols themselves.
    __instancecheck__ = ABCMeta.__instancecheck__
    __subclasscheck__ = ABCMeta.__subclasscheck__

    if not TYPE_CHECKING:  # Type checkers would otherwise accept every attribute.

        def __getattr__(cls, name):
            if name.startswith("_"):
                return type.__getattribute__(cls, name)
            members = {key: member for base in reversed(cls.__mro__) for key, member in vars(base).items()}
            known = [key for key, member in members.items() if isinstance(member, classmethod) and key[0] != "_"]
            ending = suggestion(name, known, owner=cls.__name__)
            raise AttributeError(f"type object {cls.__name__!r} has no attribute {name!r}{ending}")


def suggest_keywords(item: object) -> None:
    """Make a function or a class of k8slab suggest a valid keyword for a wrong one. Other objects are left alone."""
    if not isinstance(item, type | FunctionType) or not item.__module__.startswith("k8slab."):
        return
    with _CHANGING:
        if isinstance(item, type):
            _check_class(item)
        elif not hasattr(item, _IS_CHECKED):
            _check_function(item)


def _check_class(kind: type) -> None:
    """Wrap the constructor and the public methods of a class and its k8slab bases; see `_INTERACTIVE` for which."""
    # A protocol only describes other classes, and is never instantiated.
    if kind.__name__ in _PER_EVENT or getattr(kind, "_is_protocol", False) or issubclass(kind, BaseException):
        return
    is_interactive = issubclass(kind, SuggestsNames) or kind.__module__.startswith(_INTERACTIVE)
    constructor = "__new__" if issubclass(kind, tuple) else "__init__"
    for base in kind.__mro__:
        if not base.__module__.startswith("k8slab.") or getattr(base, "_is_protocol", False):
            continue
        for name, member in list(vars(base).items()):
            if name.startswith("_") and name != constructor:
                continue
            if isinstance(member, classmethod | staticmethod):
                setattr(base, name, type(member)(_checked(member.__func__)))
            elif isinstance(member, FunctionType) and (is_interactive or name == constructor):
                setattr(base, name, _checked(member))
            elif isinstance(member, property) and member.fget and is_interactive and name in _CALLED_BY_MISTAKE:
                setattr(base, name, member.getter(_refusing_calls(member.fget, name)))


def _refusing_calls(getter: Callable[[Any], Any], name: str) -> Callable[[Any], Any]:
    """Wrap a property's getter so that `result.name()` raises an error that says to leave out the parentheses.

    The wrapper inspects the caller's bytecode. Returning a value that raises when it is called would be simpler, but
    pandas calls the callable values that it is given.
    """
    if hasattr(getter, _IS_CHECKED):
        return getter

    @wraps(getter)
    def get(self: Any) -> Any:
        value = getter(self)
        if not callable(value) and _loads_method(sys._getframe(1)):
            raise TypeError(f"{type(self).__name__}.{name} is not a method; write .{name} without parentheses")
        return value

    setattr(get, _IS_CHECKED, True)
    return get


def _loads_method(frame: FrameType) -> bool:
    """Return whether the frame is looking up an attribute in order to call it."""
    operation, argument = frame.f_code.co_code[frame.f_lasti : frame.f_lasti + 2]
    if sys.version_info >= (3, 12):  # The lowest bit of the argument replaced LOAD_METHOD.
        return operation == opmap["LOAD_ATTR"] and bool(argument & 1)
    return operation == opmap["LOAD_METHOD"]


def _check_function(function: FunctionType) -> None:
    """Make a function suggest keywords, by changing the function object in place.

    The effect is that of `function = _checked(function)`. That assignment would not reach the modules and pickles that
    already refer to the function object, so the object stays and its code is exchanged. A call then takes this path:

        function (now with the code of `_call_body`) -> the wrapper from `_checked` -> body (with the original code)
    """
    # A closure accepts only code with as many free variables, and `_call_body` has none. Such a function is the wrapper
    # of a decorator, so the function that it wraps is changed instead.
    if function.__closure__:
        suggest_keywords(getattr(function, "__wrapped__", None))
        return
    body = _copy_of(function)
    # `inspect.signature` follows `__wrapped__`, and so still finds the original parameters.
    vars(function).update({"__wrapped__": body, _IS_CHECKED: True})
    # The new code has no closure, so it receives the checked body as the default of a keyword argument.
    function.__kwdefaults__ = {**(body.__kwdefaults__ or {}), "_k8slab_body": _checked(body)}
    function.__code__ = _call_body.__code__.replace(co_name=function.__name__)


def _copy_of(function: FunctionType) -> FunctionType:
    """Return an independent function with the same code, defaults, name and docstring."""
    copy = FunctionType(function.__code__, function.__globals__, argdefs=function.__defaults__)
    copy.__kwdefaults__ = function.__kwdefaults__
    update_wrapper(copy, function)
    del vars(copy)["__wrapped__"]  # `update_wrapper` adds this link to the original, but the copy wraps nothing.
    return copy


def _call_body(*args: Any, _k8slab_body: Callable[..., Any], **keywords: Any) -> Any:
    return _k8slab_body(*args, **keywords)


def _checked(function: Callable[..., Any]) -> Callable[..., Any]:
    """Return a wrapper that adds the valid keywords to the function's TypeError for a wrong keyword."""
    if hasattr(function, _IS_CHECKED):
        return function

    @wraps(function)
    def call(*args: Any, **keywords: Any) -> Any:
        try:
            return function(*args, **keywords)
        except TypeError as error:
            _name_valid_keywords(error, function, args, keywords)
            raise

    setattr(call, _IS_CHECKED, True)
    return call


def _name_valid_keywords(
    error: TypeError, function: Callable[..., Any], args: tuple[Any, ...], keywords: Iterable[str]
) -> None:
    """Reword the error if one of the keywords caused it, or an argument that needs a keyword.

    A function may pass its `**keywords` on to an inner function, which rejects one of them. The error then comes here
    twice. For the inner function, the wrong keyword and the valid keywords are stored on the error, as `keyword` and
    `known_keywords`. For the outer function, they are read from the error.
    """
    import inspect

    parameters = list(inspect.signature(function).parameters.values())
    named = [item.name for item in parameters if item.kind in (item.POSITIONAL_OR_KEYWORD, item.KEYWORD_ONLY)]
    known = [name for name in named if name not in ("self", "cls") and not name.startswith("_")]
    known += getattr(function, "keyword_aliases", ())
    unknown = [name for name in keywords if name not in named and name not in known]
    if any(item.kind is item.VAR_KEYWORD for item in parameters):
        rejected_by_inner = getattr(error, "keyword", None)
        unknown = [name for name in unknown if name == rejected_by_inner]
        known += getattr(error, "known_keywords", ())

    if not unknown:
        _name_keyword_only(error, parameters, positional_count=len(args))
        return

    title = function.__qualname__
    if function.__name__ in ("__init__", "__new__"):  # It may be that of a private base class.
        title = args[0].__name__ if isinstance(args[0], type) else type(args[0]).__name__
    ending = suggestion(unknown[0], known, MANY_NAMES, owner=title) if known else ". It takes no keywords."
    error.args = (f"{title}() got an unexpected keyword argument {unknown[0]!r}{ending}",)
    vars(error).update(keyword=unknown[0], known_keywords=known)


def _name_keyword_only(error: TypeError, parameters: list[Parameter], positional_count: int) -> None:
    """Add the keyword-only parameters to the error if the call had too many positional arguments."""
    if any(item.kind is item.VAR_POSITIONAL for item in parameters):
        return
    positional = [item for item in parameters if item.kind in (item.POSITIONAL_ONLY, item.POSITIONAL_OR_KEYWORD)]
    by_keyword = [item.name for item in parameters if item.kind is item.KEYWORD_ONLY]
    if by_keyword and positional_count > len(positional):
        error.args = (f"{error}. Pass these by keyword: {', '.join(by_keyword)}.",)
