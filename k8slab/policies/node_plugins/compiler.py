"""Generates and compiles the callback that runs a user's function over many nodes or many pods.

The callback reads its inputs from the rows that the caller names, so it depends on the attributes that the function
reads, but not on the cluster, the parameters or the other plugins. Callbacks are kept for the life of the process.
"""

from __future__ import annotations

import ctypes
import threading
from collections import namedtuple
from collections.abc import Hashable, Mapping
from typing import Any, Final

import numpy as np

from k8slab.domain.arrays import Floats
from k8slab.errors import PluginError
from k8slab.policies.node_plugins.function import NodeFunction
from k8slab.policies.node_plugins.inputs import Field
from k8slab.policies.source_code import referenced_values

# Both loops are plain counted loops with the function inlined, which LLVM vectorizes.
_SOURCE: Final = """
def callback(nodes, gpus, pods, rows, parameters, out, node_stride, gpu_stride, pod_stride, node, pod, count):
    time_s = parameters[0]
    {setup}
    if node >= 0:
        i = node
        one_node = {node}
        for j in range(count):
            try:
                out[j] = function(one_node, {pod}{parameters})
            except Exception:
                out[j] = nan
    else:
        j = pod
        one_pod = {pod}
        for i in range(count):
            try:
                out[i] = function({node}, one_pod{parameters})
            except Exception:
                out[i] = nan
"""
_RUN: Final = ctypes.CFUNCTYPE(None, *[ctypes.c_void_p] * 6, *[ctypes.c_int64] * 6)
_CALLBACKS: Final[dict[Hashable, Callback]] = {}
_LOCK: Final = threading.Lock()


class Callback:
    """A compiled function.

    address : for `kernels.scheduling.node_plugins`
    result  : what the function returns: "bool" or "number"
    """

    def __init__(self, function: NodeFunction, node: Mapping[str, Field], pod: Mapping[str, Field]) -> None:
        from numba import carray

        from k8slab.kernels._numba.callbacks import compile_callback

        # The cache key has the ids of these values, so they must stay alive.
        self._referenced = referenced_values(function.function)
        # The last field keeps a tuple from being empty.
        kinds: dict[str, Any] = {
            name: namedtuple(name, [*fields, "end_"]) for name, fields in (("Node", node), ("Pod", pod))
        }
        samples = kinds["Node"](*map(_sample, node.values()), 0.0), kinds["Pod"](*map(_sample, pod.values()), 0.0)
        inlined, self.result = _compile_function(function, (*samples, *function.defaults.values()))
        scope = {**kinds, "function": inlined, "carray": carray, "nan": np.nan, "__name__": __name__}
        exec(_callback_source(node, pod, len(function.defaults)), scope)
        self._compiled = compile_callback(scope["callback"])
        self.address: int = self._compiled.address
        self._run = _RUN(self.address)

    def over_nodes(self, nodes: Floats, gpus: Floats, pod: Floats, rows: list[int], parameters: list[float]) -> Floats:
        """Return the result, float64[N], for each node and one pod; NaN where the function raises an exception."""
        out = np.empty(nodes.shape[1])
        arrays = (*map(np.ascontiguousarray, (nodes, gpus, pod)), np.array(rows, np.int64), np.array(parameters), out)
        self._run(*(array.ctypes.data for array in arrays), len(out), gpus.shape[1], pod.shape[1], -1, 0, len(out))
        return out


def callback_for(function: NodeFunction, node: Mapping[str, Field], pod: Mapping[str, Field]) -> Callback:
    """Return a function's callback, which is compiled on first use. Raises PluginError if numba rejects it."""
    # Numba treats globals as constants, so a new value needs a new callback.
    constants = tuple((name, _fingerprint(value)) for name, value in referenced_values(function.function).items())
    shapes = tuple(tuple((name, field.length) for name, field in fields.items()) for fields in (node, pod))
    key = function.function.__code__, frozenset(constants), shapes
    with _LOCK:
        if key not in _CALLBACKS:
            _CALLBACKS[key] = Callback(function, node, pod)
        return _CALLBACKS[key]


def input_rows(node: Mapping[str, Field], pod: Mapping[str, Field]) -> list[int]:
    """Return the `rows` argument of a callback."""
    return [row for field in (*node.values(), *pod.values()) for row in field.rows]


def _fingerprint(value: Any) -> Hashable:
    if isinstance(value, np.ndarray):
        return value.dtype.str, value.shape, hash(value.tobytes())
    return repr(value) if isinstance(value, int | float | str | tuple | np.generic) else id(value)


def _sample(field: Field) -> Any:
    return np.zeros(0) if field.length < 0 else (0.0,) * field.length if field.length else 0.0


def _compile_function(function: NodeFunction, samples: tuple[Any, ...]) -> tuple[Any, str]:
    from k8slab.kernels._numba.callbacks import CompileError, compile_inlined

    try:
        inlined, result = compile_inlined(function.function, samples)
    except CompileError as error:
        own_name = function.function.__code__.co_filename.replace("\\", "/").rpartition("/")[2]
        line = next((line for file, line in error.locations if file.endswith(own_name)), None)
        raise PluginError(
            f"numba cannot compile plugin {function.name!r}: {error.cause}\n{function.location(line)}\n"
            "Use numbers, tuples, math and NumPy, and decorate helper functions with numba.njit. For arbitrary Python, "
            "use k8slab.score_plugin or k8slab.filter_plugin."
        ) from None
    if result not in ("bool", "number"):
        raise PluginError(
            f"plugin {function.name!r} returns {result}; every branch must return a number, or a bool for a filter\n"
            f"{function.location()}"
        )
    return inlined, result


def _callback_source(node: Mapping[str, Field], pod: Mapping[str, Field], parameters: int) -> str:
    setup = [f"p{k} = parameters[{k + 1}]" for k in range(parameters)]
    constructors, slot = [], 0
    for kind, fields, array, at in (("Node", node, "node", "i"), ("Pod", pod, "pod", "j")):
        values = []
        for field in fields.values():
            slots = range(slot, slot + len(field.rows))
            setup += [f"r{k} = rows[{k}] * {array}_stride" for k in slots]
            values.append(field.expression.format(*(f"{array}s[r{k} + {at}]" for k in slots)))
            slot = slots.stop
        constructors.append(f"{kind}({', '.join([*values, '0.0'])})")
    names = "".join(f", p{k}" for k in range(parameters))
    return _SOURCE.format(setup="\n    ".join(setup), node=constructors[0], pod=constructors[1], parameters=names)
