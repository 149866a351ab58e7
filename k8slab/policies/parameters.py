"""The tunable parameters of per-node plugins and array plugins: their checks, and their form in names and manifests."""

import hashlib
import inspect
from collections.abc import Mapping
from contextlib import suppress
from numbers import Real
from typing import Any

import numpy as np

from k8slab.domain.cluster.columns import to_read
from k8slab.errors import PluginError, UnknownName


def default_of(plugin: str, parameter: inspect.Parameter) -> Any:
    """Return the default of a parameter. Raises PluginError if it has none."""
    if parameter.default is parameter.empty:
        problem = f"plugin {plugin!r}: parameter {parameter.name!r} needs a default, as in {parameter.name}=1.0"
        hint = ". Only array plugins take a generator, before their output, as in def f(rng, score)"
        raise PluginError(problem + hint if parameter.name == "rng" else problem)
    return parameter.default


def checked_value(plugin: str, name: str, value: Any) -> Any:
    """Return a value as a Python number or a read-only copy of an array. Raises PluginError unless it is finite."""
    if isinstance(value, Real | np.bool_) and np.isfinite(float(value)):
        return np.asarray(value).item() if isinstance(value, int | np.integer | np.bool_) else float(value)
    with suppress(ValueError):  # rows of different lengths
        array = np.array(value)
        if array.ndim and array.dtype.kind in "biuf" and np.isfinite(array).all():  # bool, integer or float
            return to_read(array)
    raise PluginError(
        f"plugin {plugin!r}: parameter {name}={value!r} is not a finite number, or an array of finite numbers"
    )


def check_names(plugin: str, given: Mapping[str, Any], known: Mapping[str, Any]) -> None:
    """Raise UnknownName if a plugin lacks one of the given parameters."""
    for name in given:
        if name not in known:
            raise UnknownName(f"parameter of plugin {plugin!r}", name, known)


def title_of(plugin: str, values: Mapping[str, Any], defaults: Mapping[str, Any]) -> str:
    """Return a plugin's name, followed by the parameters that differ from their defaults."""
    changed = [
        f"{key}={described(value) if np.ndim(value) else format(value, '.12g')}"
        for key, value in values.items()
        if not np.array_equal(value, defaults[key])
    ]
    return f"{plugin}({', '.join(changed)})" if changed else plugin


def described(value: Any) -> Any:
    """Return a number, or the shape and hash of an array."""
    if not isinstance(value, np.ndarray):
        return value
    return f"array{list(value.shape)}:{hashlib.sha256(value.tobytes()).hexdigest()[:16]}"
