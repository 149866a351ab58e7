"""The description of a function, a method or an object that a user passes to any hook."""

from dataclasses import dataclass
from functools import partial
from types import FunctionType, MethodType
from typing import Any

from k8slab._signatures import signature_of
from k8slab._user_code.fingerprint import slot_names
from k8slab._user_code.source_code import loaded_values
from k8slab._user_code.source_hash import code_hash


@dataclass(frozen=True, eq=False)
class Algorithm:
    """A plugin, a batch policy, a queue's function, a speed, a controller, a detector, a reporter or a Raft variant.

    code : a function, a bound method, a partial, an object or a class
    """

    code: Any

    @property
    def name(self) -> str:
        """Its attribute `name`, or else the name of its function or of its class. A lambda has "".

        A method has the name of its object. If another method could serve the same hook, its own name follows.
        """
        inner = self._inner
        owner = self.owner
        stated = getattr(owner, "name", None)
        name = stated if isinstance(stated, str) and stated else getattr(owner, "__name__", type(owner).__name__)
        if isinstance(inner, MethodType) and _has_sibling(inner):
            return f"{name}.{inner.__name__}"
        return "" if name == "<lambda>" else str(name)

    @property
    def owner(self) -> Any:
        """What holds its state: the object of a method, or else the function, the object or the class itself."""
        inner = self._inner
        return inner.__self__ if isinstance(inner, MethodType) else inner

    @property
    def is_built_in(self) -> bool:
        """Whether it is part of k8slab."""
        return str(getattr(self.owner, "__module__", "")).startswith("k8slab.")

    @property
    def sha256(self) -> str:
        """The hash of its code and its settings. See `code_hash`."""
        return code_hash(self.code)

    @property
    def settings(self) -> dict[str, Any]:
        """Its defaults, bound arguments, variables or attributes, apart from private ones. They are not redacted."""
        if isinstance(self.code, partial):
            bound = {f"argument {number}": value for number, value in enumerate(self.code.args, start=1)}
            values = Algorithm(self.code.func).settings | bound | self.code.keywords
        elif isinstance(self.code, FunctionType):
            parameters = signature_of(self.code).parameters.values()
            defaults = {item.name: item.default for item in parameters if item.default is not item.empty}
            values = defaults | dict(sorted(loaded_values(self.code).items()))
        else:
            values = _attributes(self.owner)
        return {name: value for name, value in values.items() if not name.startswith("_")}

    @property
    def _inner(self) -> Any:
        code = self.code
        while isinstance(code, partial):
            code = code.func
        return code


def class_attributes(owner: object) -> dict[str, Any]:
    """Return the attributes of an object's class and of its bases."""
    classes = reversed(type(owner).__mro__)
    return {key: value for kind in classes for key, value in vars(kind).items() if not key.startswith("__")}


def _attributes(owner: object) -> dict[str, Any]:
    """Return the attributes of an object, with its slots and the constants of its class."""
    slots = [key for key in slot_names(type(owner)) if hasattr(owner, key)]
    constants = {key: value for key, value in class_attributes(owner).items() if not hasattr(type(value), "__get__")}
    return {**constants, **{key: getattr(owner, key) for key in slots}, **getattr(owner, "__dict__", {})}


def _has_sibling(method: MethodType) -> bool:
    """Return whether another public method of the same object has the same last positional parameter."""
    members = class_attributes(method.__self__).items()
    others = [item for name, item in members if isinstance(item, FunctionType) and name[0] != "_"]
    if method.__func__ not in others:
        return False
    return [_last_parameter(item) for item in others].count(_last_parameter(method.__func__)) > 1


def _last_parameter(function: Any) -> list[str]:
    parameters = signature_of(function).parameters.values()
    return [item.name for item in parameters if item.kind <= item.POSITIONAL_OR_KEYWORD][-1:]
