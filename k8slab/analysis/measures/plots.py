"""The plots in the report sections of `ResponseTime`, `Energy` and `Traffic`."""

from typing import Final

import pandas as pd
lazy from matplotlib.axes import Axes

from k8slab.analysis import style
from k8slab.analysis.runtime.plots.time_axis import bin_edges

_BARS: Final = 10
DISTANCES: Final = ("within_nodes", "between_nodes", "between_zones")
GB: Final = 1e9


def plot_response_times(frame: pd.DataFrame, goal_ms: float | None, ax: Axes) -> None:
    """Draw the mean and the percentiles over time, and shade the bins with failed requests."""
    edges, unit = bin_edges(frame)
    for position, name in enumerate(("p99", "p95", "mean")):
        ax.stairs(frame[f"{name}_ms"], edges, baseline=None, color=style.color(position), label=name)
    if goal_ms is not None:  # A run that was saved before 0.19.0 lacks it.
        ax.axhline(goal_ms, color="gray", linestyle="--", label="goal")
    if (has_failed := frame["failed_percent"] > 0).any():
        height = ax.get_xaxis_transform()
        ax.stairs(1.0 * has_failed, edges, fill=True, color="gray", alpha=0.3, transform=height, label="no response")
    ax.set_yscale("log")
    style.finish(ax, "Response times", f"Simulated time ({unit})", "Response time (ms)")
    style.legend(ax)


def plot_utilization(frame: pd.DataFrame, checked_percent: float, ax: Axes) -> None:
    """Draw the load as a share of the CPU that the serving replicas can get."""
    edges, unit = bin_edges(frame)
    ax.stairs(frame["utilization_percent"], edges, baseline=None, color=style.color(0), label="all replicas")
    ax.axhline(checked_percent, color="gray", linestyle="--", label="end of the checked range")
    ax.set_ylim(bottom=0)
    style.finish(ax, "Utilization of the serving replicas", f"Simulated time ({unit})", "Load (% of available CPU)")
    style.legend(ax)


def plot_power(frame: pd.DataFrame, ax: Axes) -> None:
    """Draw the mean power of all nodes over time."""
    edges, unit = bin_edges(frame)
    ax.stairs(frame["power_kw"], edges, baseline=None, color=style.color(0))
    ax.set_ylim(bottom=0)
    style.finish(ax, "Power of all nodes", f"Simulated time ({unit})", "Power (kW)")


def sent_gigabytes(traffic: pd.DataFrame) -> pd.DataFrame:
    """Return the rows of the frame `traffic`, with a column for each distance."""
    return pd.DataFrame({name.replace("_", " "): traffic[f"{name}_bytes"] / GB for name in DISTANCES})


def plot_traffic(traffic: pd.DataFrame, ax: Axes) -> None:
    """Draw the pairs of workloads that sent the most."""
    pairs = traffic["source"] + " to " + traffic["destination"]
    plot_largest(sent_gigabytes(traffic).set_axis(pairs), "Traffic by pair", "Traffic (GB)", ax)


def plot_largest(amounts: pd.DataFrame, title: str, label: str, ax: Axes) -> None:
    """Draw the rows with the largest sums as stacked bars, named by the index."""
    shown = amounts.loc[amounts.sum(axis="columns").nlargest(_BARS).index]
    style.bars(ax, shown)
    note = f"The largest {_BARS} of {len(amounts):,}." if len(amounts) > _BARS else ""
    style.finish_rows(ax, shown.index, title, label, note=style.caveat(ax, note))
    if len(shown.columns) > 1:
        style.legend(ax)
