"""Lets a command take related options as one dataclass. Typer itself needs one parameter for each option."""

import functools
from collections.abc import Callable
from dataclasses import fields, is_dataclass
from inspect import Parameter, Signature, signature
from typing import Annotated, Any, get_origin


def with_option_groups(command: Callable[..., None]) -> Callable[..., None]:
    """Return a command in which each parameter that is a dataclass is replaced by the options among its fields.

    An option is a field with `Annotated` and a default. The help lists the options in the order of the fields.
    """
    parameters = signature(command).parameters
    groups: dict[str, Any] = {
        name: item.annotation for name, item in parameters.items() if is_dataclass(item.annotation)
    }

    @functools.wraps(command, assigned=("__module__", "__name__", "__qualname__", "__doc__"))
    def run(**values: Any) -> None:
        for name, group in groups.items():
            values[name] = group(**{option.name: values.pop(option.name) for option in _options_of(group)})
        command(**values)

    flat: list[Parameter] = []
    for name, item in parameters.items():
        flat += _options_of(groups[name]) if name in groups else [item.replace(kind=Parameter.KEYWORD_ONLY)]
    vars(run)["__signature__"] = Signature(flat)
    return run


def _options_of(group: Any) -> list[Parameter]:
    return [
        Parameter(field.name, Parameter.KEYWORD_ONLY, default=field.default, annotation=field.type)
        for field in fields(group)
        if get_origin(field.type) is Annotated
    ]
