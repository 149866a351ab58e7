"""The decorators `node_score` and `node_filter`, and the plugins that they return."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, ClassVar, Self, overload

import numpy as np

from k8slab.domain.arrays import Floats, Mask
from k8slab.domain.devices import has_device_resources
from k8slab.errors import PluginError, UnknownName
from k8slab.policies.node_plugins.compiler import Callback, callback_for, input_rows
from k8slab.policies.node_plugins.function import NodeFunction
from k8slab.policies.node_plugins.inputs import GPU_FREE, Field, Layout
from k8slab.policies.plugins import Decision, Rejection
from k8slab.policies.snapshot import SchedulingSnapshot
from k8slab.policies.source_code import code_hash
from k8slab.policies.user import NodeInput, _check_weight


@dataclass(frozen=True, eq=False, repr=False)
class NodePlugin:
    """A function of one node and one pod, with values for its parameters."""

    source: NodeFunction
    parameters: Mapping[str, float]

    _decorator: ClassVar[str]

    @property
    def name(self) -> str:
        """The plugin's name; by default that of the function."""
        return self.source.name

    @property
    def title(self) -> str:
        """The name, followed by the parameters that differ from their defaults."""
        defaults = self.source.defaults
        changed = [f"{key}={value:.12g}" for key, value in self.parameters.items() if value != defaults[key]]
        return f"{self.name}({', '.join(changed)})" if changed else self.name

    @property
    def reads_gpus(self) -> bool:
        """Whether the function reads the free share of each GPU."""
        return GPU_FREE in self.source.node.names

    def __repr__(self) -> str:
        return f"<k8slab.{self._decorator} {self.title}>"

    def __call__(self, node: Any, pod: Any) -> Any:
        """Run the function as plain Python on any objects with the attributes that it reads, as in a unit test."""
        return self.source.function(node, pod, **self.parameters)

    def with_parameters(self, **parameters: float) -> Self:
        """Return a copy with other parameter values. It shares the compiled code.

        Parameters
        ----------
        **parameters : float
            Values for the function's parameters after `node` and `pod`.

        Returns
        -------
        NodeScore or NodeFilter

        Raises
        ------
        UnknownName
            If the function has no such parameter.
        PluginError
            If a value is not a finite number.
        """
        for key in parameters:
            if key not in self.parameters:
                raise UnknownName(f"parameter of plugin {self.name!r}", key, self.parameters)
        checked = {key: self.source.check_parameter(key, value) for key, value in parameters.items()}
        return replace(self, parameters={**self.parameters, **checked})

    def arguments(self) -> dict[str, Any]:
        """Return the declared inputs, the parameters and a hash of the code, for manifests."""
        inputs = {name: item.describe for name, item in self.source.declared.items()}
        return {"inputs": inputs, "parameters": dict(self.parameters), "code_sha256": code_hash(self.source.function)}

    def callback(self, node: Mapping[str, Field], pod: Mapping[str, Field]) -> Callback:
        """Return the compiled function for these attributes."""
        return callback_for(self.source, node, pod)

    def _evaluate(self, decision: Decision, checked: Mask) -> Floats:
        """Return the result, float64[N], on each node. Raises PluginError unless it is finite on the `checked` ones."""
        snapshot, resources = decision.snapshot, len(decision.schema)
        layout, callback, values = snapshot.cached(self, lambda: self._prepare(snapshot))
        nodes = decision.at(values).copy()
        nodes[resources : 2 * resources] = decision.nodes.requested
        gpus = np.zeros((len(decision.nodes), 0))
        if self.reads_gpus and snapshot.devices is not None:
            gpus = snapshot.devices.free[decision.rows] / np.maximum(snapshot.devices.size[decision.rows, None], 1)
        pod = layout.pod_values(decision.pods, slice(decision.pod, decision.pod + 1))
        rows = input_rows(layout.node_fields[0], layout.pod_fields[0])
        result: Floats = callback.over_nodes(nodes, gpus, pod, rows, [snapshot.nodes.time_s, *self.parameters.values()])
        for node in np.flatnonzero(checked & ~np.isfinite(result))[:1].tolist():
            raise PluginError(
                f"plugin {self.name!r} {self._failure(result[node])} for pod {decision.pods.names[decision.pod]!r} on "
                f"node {decision.nodes.names[node]!r}\n{self.source.location()}\n"
                "Check for a division by zero, a missing array value, an infinite duration or an index out of range."
            )
        return result

    def _failure(self, result: float) -> str:
        return "returned NaN or raised an exception" if np.isnan(result) else f"returned {result}"

    def _prepare(self, snapshot: SchedulingSnapshot) -> tuple[Layout, Callback, Floats]:
        layout = Layout([self.source], snapshot.pods)
        check_devices(layout, snapshot)
        return layout, self.callback(layout.node_fields[0], layout.pod_fields[0]), layout.node_values(snapshot.nodes)


def check_devices(layout: Layout, snapshot: SchedulingSnapshot) -> None:
    """Raise PluginError if a plugin reads the GPUs of a snapshot that does not track them."""
    if layout.reads_gpus and snapshot.devices is None and has_device_resources(snapshot.nodes.schema.names):
        raise PluginError(f"a plugin reads node.{GPU_FREE}, which needs the filter GpuDeviceFit; keep it in the policy")


@dataclass(frozen=True, eq=False, repr=False)
class NodeScore(NodePlugin):
    """A score plugin from `node_score`."""

    weight: float = 1

    highest = np.inf
    _decorator = "node_score"

    def raw(self, decision: Decision) -> Floats:
        """Return each node's score, float64[N]; 0 for an infeasible node on which it is not finite."""
        score = self._evaluate(decision, decision.feasible)
        return np.where(np.isfinite(score), score, 0.0)

    def normalize(self, raw: Floats, decision: Decision) -> Floats:
        """Return the raw scores, because normalizing would make a node's score depend on other nodes."""
        return raw


@dataclass(frozen=True, eq=False, repr=False)
class NodeFilter(NodePlugin):
    """A filter plugin from `node_filter`."""

    _decorator = "node_filter"

    def callback(self, node: Mapping[str, Field], pod: Mapping[str, Field]) -> Callback:
        """Return the compiled function. Raises PluginError if it does not return a bool."""
        callback = super().callback(node, pod)
        if callback.result != "bool":
            raise PluginError(f"filter {self.name!r} returns a number; expected a bool\n{self.source.location()}")
        return callback

    def refuse(self, decision: Decision) -> Sequence[Rejection]:
        """Return the nodes that the function rejects."""
        has_capacity = (decision.request[:, None] <= decision.free).all(axis=0)
        accepted = self._evaluate(decision, decision.nodes.schedulable & has_capacity)
        return [Rejection(f"refused by {self.name}", accepted != 1.0)]

    def _failure(self, result: float) -> str:
        return "raised an exception"


@overload
def node_score(
    function: Callable[..., Any], *, weight: float = 1, name: str | None = None, **inputs: NodeInput
) -> NodeScore: ...
@overload
def node_score(
    function: None = None, *, weight: float = 1, name: str | None = None, **inputs: NodeInput
) -> Callable[[Callable[..., Any]], NodeScore]: ...
def node_score(
    function: Callable[..., Any] | None = None, *, weight: float = 1, name: str | None = None, **inputs: NodeInput
) -> Any:
    """Decorator that turns a function of one node and one pod into a compiled score plugin.

    The function returns a number. Higher is better, and scores are neither rounded nor normalized. It is compiled by
    numba on first use, and runs about as fast as a built-in score. Every input is a float64.

    - `node.allocatable_X`, `node.requested_X`, `node.free_X` and `node.usage_X` for each resource X, such as
      `cpu_milli`, `memory_bytes` or `nvidia_com_gpu`. Without `_X`, a tuple of all resources except pods.
    - `node.pod_count`, `node.gpu_free` (an array of each GPU's free share), `node.time_s`, and the names in `inputs`.
    - `pod.X` for each resource, the tuple `pod.request`, `pod.priority`, `pod.duration_s`, and the names of the
      workload's arrays.

    Further arguments of the function are parameters. They need defaults, and the plugin's `with_parameters` changes
    them without recompiling. See docs/node-plugins.md.

    Parameters
    ----------
    function : callable, optional
        The function. Omit it to pass options, as in ``@node_score(weight=2)``.
    weight : float, default 1
        The non-negative weight of the score.
    name : str, optional
        The plugin's name. By default the function's name.
    **inputs : NodeInput
        Additional boolean or numeric attributes of `node`, from `label`, `taint` or `array`.

    Returns
    -------
    Score or callable
        The plugin for `Policy.with_score`, or a decorator if `function` is omitted.

    Raises
    ------
    PluginError
        If the function does not take a node and a pod, or a parameter or a declared input is invalid.
    InputError
        If `weight` is invalid.

    Examples
    --------
    >>> @node_score
    ... def headroom(node, pod, reserve=0.1):
    ...     return node.free_cpu_milli - pod.cpu_milli - reserve * node.allocatable_cpu_milli
    >>> headroom.with_parameters(reserve=0.25)
    <k8slab.node_score headroom(reserve=0.25)>
    """
    _check_weight(name or "node score", weight)

    def wrap(wrapped: Callable[..., Any]) -> NodeScore:
        source = NodeFunction(wrapped, name, inputs)
        return NodeScore(source, source.defaults, weight)

    return wrap if function is None else wrap(function)


@overload
def node_filter(function: Callable[..., Any], *, name: str | None = None, **inputs: NodeInput) -> NodeFilter: ...
@overload
def node_filter(
    function: None = None, *, name: str | None = None, **inputs: NodeInput
) -> Callable[[Callable[..., Any]], NodeFilter]: ...
def node_filter(function: Callable[..., Any] | None = None, *, name: str | None = None, **inputs: NodeInput) -> Any:
    """Decorator that turns a function of one node and one pod into a compiled filter plugin.

    The function returns True if the pod may run on the node. Its inputs and parameters are as in `node_score`.

    Parameters
    ----------
    function : callable, optional
        The function. Omit it to pass options, as in ``@node_filter(name="density")``.
    name : str, optional
        The plugin's name. By default the function's name.
    **inputs : NodeInput
        Additional boolean or numeric attributes of `node`, from `label`, `taint` or `array`.

    Returns
    -------
    Filter or callable
        The plugin for `Policy.with_filter`, or a decorator if `function` is omitted.

    Raises
    ------
    PluginError
        If the function does not take a node and a pod, or a parameter or a declared input is invalid.

    Examples
    --------
    >>> @node_filter
    ... def not_crowded(node, pod, limit=20):
    ...     return node.pod_count < limit
    >>> not_crowded.name
    'not_crowded'
    """

    def wrap(wrapped: Callable[..., Any]) -> NodeFilter:
        source = NodeFunction(wrapped, name, inputs)
        return NodeFilter(source, source.defaults)

    return wrap if function is None else wrap(function)
