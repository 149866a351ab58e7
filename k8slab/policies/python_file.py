"""Load a policy that a user has defined in a Python file."""

from __future__ import annotations

import importlib.util
import inspect
import sys
import traceback
from pathlib import Path
from types import FunctionType, ModuleType
from typing import Any

from k8slab.errors import InputError, PluginError, UnknownName
from k8slab.policies import Policy, as_policy, policy


def load_policy(text: str) -> Policy:
    """Return the policy that FILE.py:NAME defines, or else the one that `as_policy` finds.

    The file is executed. NAME is a policy, a function without arguments that returns one, a score plugin (the only
    score, with the standard filters), or a filter plugin (added to kube-default).
    """
    file, _, name = text.rpartition(":")
    if text.endswith((".py", ".py:")):
        raise InputError(f"policy {text!r} lacks the name of an object; expected {text.rstrip(':')}:NAME")
    if not file.endswith(".py"):
        return as_policy(text)
    path = Path(file).expanduser()
    if not path.is_file():
        raise InputError(f"cannot read a policy from {file!r}: there is no such file")
    try:
        module = _import_file(path)
        value = getattr(module, name, None)
        if inspect.isfunction(value) and _takes_no_arguments(value):
            value = value()
    except (Exception, SystemExit) as error:
        frames = traceback.extract_tb(error.__traceback__)
        lines = [frame.lineno for frame in frames if Path(frame.filename) == path.resolve()]
        where = f"{file}, line {lines[-1]}" if lines else file
        raise PluginError(f"{where}: {type(error).__name__}: {error}") from error
    if not hasattr(module, name):
        usable = [key for key, item in vars(module).items() if not key.startswith("_") and not inspect.ismodule(item)]
        raise UnknownName(f"name in {file}", name, usable)
    return _as_policy(value, text)


def _import_file(path: Path) -> ModuleType:
    spec = importlib.util.spec_from_file_location(f"k8slab_user_{path.stem}", path.resolve())
    assert spec is not None
    assert spec.loader is not None
    module = sys.modules[spec.name] = importlib.util.module_from_spec(spec)
    sys.path.append(str(path.resolve().parent))  # The file may import its neighbors.
    spec.loader.exec_module(module)
    return module


def _takes_no_arguments(function: FunctionType) -> bool:
    parameters = inspect.signature(function).parameters.values()
    return all(parameter.default is not parameter.empty for parameter in parameters)


def _as_policy(value: Any, text: str) -> Policy:
    if isinstance(value, Policy):
        return value
    if hasattr(value, "raw"):
        return policy("first-fit").with_score(value)
    if hasattr(value, "refuse"):
        return policy("kube-default").with_filter(value)
    raise InputError(
        f"{text} is of type {type(value).__name__}; expected a k8slab.Policy, a function without arguments that "
        "returns one, or a plugin from @k8slab.node_score or @k8slab.node_filter"
    )
