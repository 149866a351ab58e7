"""Find the recorded loads, usage and metrics among the inputs of a run."""

from __future__ import annotations

from collections.abc import Iterator

from k8slab.application.custom_controllers.protocol import read_settings
from k8slab.simulation.pod_autoscaling.recorded_metric import RecordedMetric, as_metric_source
from k8slab.simulation.runtime.settings import RunInputs, built_in_autoscalers, custom_controllers
from k8slab.simulation.workloads.recorded_load import RecordedLoad
from k8slab.simulation.workloads.recorded_usage import RecordedUsage
from k8slab.simulation.workloads.specs import Deployment, StatefulSet

Recording = RecordedLoad | RecordedUsage | RecordedMetric


def recordings_of(inputs: RunInputs) -> Iterator[tuple[str, Recording]]:
    """Yield each recording that a run uses, with its name for messages."""
    loads = {part.name: part.load for part in inputs.parts if isinstance(part, Deployment | StatefulSet)}
    found: list[tuple[str, object]] = [("the usage", inputs.usage)]
    found += [(f"the load of {name!r}", load) for name, load in {**loads, **inputs.loads}.items()]
    for autoscaler in built_in_autoscalers(inputs):
        found += [(f"the metric {metric.name!r}", metric.source) for metric in getattr(autoscaler, "metrics", ())]
    for controller in custom_controllers(inputs):
        sources = read_settings(controller).metric_sources
        found += [(f"the metric {name!r}", as_metric_source(source, name)) for name, source in sources.items()]
    return ((name, item) for name, item in found if isinstance(item, Recording))
