"""The check of the metrics that a user names in a call."""

from __future__ import annotations

import inspect
from collections.abc import Collection
from functools import wraps
from typing import Any, Final, cast

from k8slab._aliases import Function
from k8slab._suggestions import caller_level

_PARAMETERS: Final = ("metric", "metrics", "x", "y")


def names_metrics(method: Function) -> Function:
    """Let a method of an experiment, or of its `plot`, warn if the user has overwritten a metric that it is given."""
    positional = list(inspect.signature(method).parameters)[1:]

    @wraps(method)
    def call(self: Any, *args: Any, **keywords: Any) -> Any:
        if caller_level() == 2:  # Default texts and plots also call these methods, with metrics of their own choice.
            result = self if hasattr(type(self), "trials") else self._result
            for value in map(dict(zip(positional, args, strict=False), **keywords).get, _PARAMETERS):
                if isinstance(value, Collection):
                    result.__k8slab_warn_if_overwritten__([value] if isinstance(value, str) else list(value))
        return method(self, *args, **keywords)

    return cast(Function, call)
