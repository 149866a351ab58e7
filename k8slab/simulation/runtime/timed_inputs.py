"""Visit the inputs of a run that can hold recorded times."""

from collections.abc import Callable, Sequence
from typing import Any, cast

from k8slab.application.custom_controllers.protocol import is_controller, read_settings
from k8slab.domain.dates import with_attributes
from k8slab.simulation.pod_autoscaling.horizontal import HorizontalAutoscaler, Metric
from k8slab.simulation.runtime.settings import RunInputs, custom_controllers
from k8slab.simulation.workloads.specs import Deployment, Part, PodStream, StatefulSet
lazy from k8slab.simulation.pod_autoscaling.recorded_metric import as_metric_source

# Takes the name of an input for messages and the input, and returns the input or its replacement.
Visitor = Callable[[str, Any], Any]


def timed_inputs(inputs: RunInputs) -> list[tuple[str, Any]]:
    """Return each input that a run uses and that can hold recorded times, with its name for messages."""
    found = []

    def collect(name: str, item: Any) -> Any:
        found.append((name, item))
        return item

    visited_settings(inputs, collect)
    for controller in custom_controllers(inputs):
        visited_sources(read_settings(controller).metric_sources, collect)
    return found


def visited_settings(inputs: RunInputs, visit: Visitor) -> dict[str, Any]:
    """Return the settings that have such inputs, after replacing each. Custom controllers stay as they are."""
    return {
        "parts": tuple(_visited_part(part, position, inputs, visit) for position, part in enumerate(inputs.parts)),
        "loads": {name: visit(f"the load of {name!r}", load) for name, load in inputs.loads.items()},
        "usage": visit("the usage", inputs.usage),
        "autoscalers": tuple(_visited_autoscaler(item, visit) for item in inputs.autoscalers),
        "reporters": tuple(visit(f"the table of {type(item).__name__}", item) for item in inputs.reporters),
        "spot_prices": visit("the table of spot prices", inputs.spot_prices),
        "faults": tuple(visit(f"the fault {getattr(item, 'name', '')!r}", item) for item in inputs.faults),
        "call_graph": inputs.call_graph and _visited_rates(inputs.call_graph, visit),
    }


def visited_sources(sources: Any, visit: Visitor) -> dict[str, Any]:
    """Return the `metric_sources` of a custom controller, after replacing each."""
    return {name: visit(f"the metric {name!r}", as_metric_source(source, name)) for name, source in sources.items()}


def _visited_part(part: Part, position: int, inputs: RunInputs, visit: Visitor) -> Any:
    if isinstance(part, PodStream):
        return _visited_field(part, "arrivals", f"the stream {part.name!r}", visit)
    if isinstance(part, Deployment | StatefulSet):
        return part if part.name in inputs.loads else _visited_field(part, "load", f"the load of {part.name!r}", visit)
    return visit(f"the trace in workload[{position}]" if len(inputs.parts) > 1 else "the trace", part)


def _visited_autoscaler(autoscaler: Any, visit: Visitor) -> Any:
    if is_controller(autoscaler):
        return autoscaler
    if not isinstance(autoscaler, HorizontalAutoscaler):
        return visit("an autoscaler", autoscaler)
    originals = cast("Sequence[Metric]", autoscaler.metrics)  # The constructor has converted any mappings.
    metrics = tuple(_visited_field(item, "source", f"the metric {item.name!r}", visit) for item in originals)
    is_same = all(new is old for new, old in zip(metrics, originals, strict=True))
    return autoscaler if is_same else with_attributes(autoscaler, metrics=metrics)


def _visited_rates(graph: Any, visit: Visitor) -> Any:
    if not isinstance(graph.rate, dict):
        return _visited_field(graph, "rate", "the rate of requests", visit)
    rates = {kind: visit(f"the rate of {kind!r}", rate) for kind, rate in graph.rate.items()}
    is_same = all(rate is graph.rate[kind] for kind, rate in rates.items())
    return graph if is_same else with_attributes(graph, rate=rates)


def _visited_field(owner: Any, field: str, name: str, visit: Visitor) -> Any:
    value = visit(name, getattr(owner, field))
    return owner if value is getattr(owner, field) else with_attributes(owner, **{field: value})
