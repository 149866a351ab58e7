"""The plots with which the reporters of k8slab lead. They need only what a saved run keeps, which has no reporters."""

from collections.abc import Callable
from functools import partial

from k8slab.analysis.measures.plots import plot_power, plot_response_times, plot_traffic
from k8slab.analysis.runtime.plots.autoscaling_plots import plot_supply_and_demand
from k8slab.analysis.runtime.plots.time_axis import draw_over_time
from k8slab.analysis.runtime.result_names import DISPLACED
lazy from k8slab.analysis.runtime.record import RunRecord


def measure_plot(run: RunRecord, topic: str, metric: str) -> Callable[..., object] | None:
    """Return a function of `ax` that draws the topic of a reporter's metric, or None if the run lacks its frame."""
    frames = run.built_frames
    # Of several reporters of one kind, the metric begins with the name of its own, which is also that of the frame.
    own = max((name for name in frames if metric.removeprefix(DISPLACED).startswith(f"{name}_")), key=len, default="")

    def has(name: str, *columns: str) -> bool:
        return name in frames and set(columns) <= set(frames[name])

    if topic == "traffic" and has("traffic", "source", "destination", "between_zones_bytes"):
        return partial(plot_traffic, frames["traffic"])
    if topic == "energy" and has("power", "power_kw"):
        return partial(draw_over_time, run, partial(plot_power, frames["power"]))
    if topic == "response time" and has(own, "p99_ms", "failed_percent"):
        return partial(draw_over_time, run, partial(plot_response_times, frames[own], run._response_goals_ms.get(own)))
    if topic.endswith("provisioning") and has(own, "demand", "supply"):
        return partial(draw_over_time, run, partial(plot_supply_and_demand, frames[own]))
    return None
