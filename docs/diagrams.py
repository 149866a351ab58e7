"""Diagrams that explain an idea. Their plotting code would distract from a page's examples, so it is kept here.

`pictures.py` calls the function that `DIAGRAMS` lists for an image, with the variables of the page's examples so far.
"""

from typing import Any

import numpy as np
from matplotlib import pyplot as plt
from matplotlib.axes import Axes

BLUE, ORANGE, GRAY = "#0072B2", "#D55E00", "#555555"


def usage_samples(examples: dict[str, Any]) -> None:
    """Draw the usage of the first run of usage.md: its samples, the values between them, and the hourly means."""
    run = examples["run"]
    by_minute = run.node_usage("1m")["cpu_used_percent"].to_numpy()
    by_hour = run.node_usage("1h")["cpu_used_percent"].to_numpy()
    sample_minutes = examples["measured"]["time"].to_numpy() // 60

    _, ax = plt.subplots(figsize=(7.5, 3))
    ax.plot(sample_minutes, by_minute[sample_minutes], "o", color=ORANGE, clip_on=False, label="Your samples")
    ax.stairs(by_minute, baseline=None, color=ORANGE, linewidth=2, zorder=2, label="Usage in the simulation")
    middles = 60 * np.arange(len(by_hour)) + 30
    ax.bar(middles, by_hour, width=59, color=BLUE, alpha=0.25, label="Mean of each hour")
    for middle, mean in zip(middles, by_hour, strict=True):
        ax.text(middle, 4, f"{mean:g} %", ha="center", color=BLUE)
    ax.set(xlabel="Simulated time (minutes)", ylabel="CPU of the node in use (%)", xlim=(0, len(by_minute)))
    ax.set(xticks=range(0, len(by_minute) + 1, 30), ylim=(0, 60))
    ax.spines[["top", "right"]].set_visible(False)
    ax.legend(frameon=False, loc="upper left")


def controller_timing(examples: dict[str, Any]) -> None:
    """Draw two time lines of samples and calls: one in step, and one with the period that k8slab proposes."""
    figure, (upper, lower) = plt.subplots(2, figsize=(9.5, 4.2), sharex=True, layout="constrained")
    _time_line(upper, period_s=60)
    _time_line(lower, period_s=58.2)
    upper.set_title("Period of 60 s: each call coincides with a sample, so no change waits", loc="left")
    lower.set_title("Period of 58.2 s: the calls drift, so a change waits half a period on average", loc="left")
    lower.set_xlabel("Simulated time (minutes). Each line joins a sample to the first call that sees it.")
    figure.get_layout_engine().set(hspace=0.1)


def _time_line(ax: Axes, period_s: float) -> None:
    samples_s = 60 * np.arange(1, 33)  # With 58.2 s, the calls drift by a whole period over these samples.
    calls_s = period_s * np.ceil(samples_s / period_s)
    ax.plot([samples_s / 60, calls_s / 60], [1, 0], color=GRAY, linewidth=1)
    ax.plot(samples_s / 60, np.ones(len(samples_s)), "o", color=ORANGE)
    ax.plot(calls_s / 60, np.zeros(len(calls_s)), "^", color=BLUE)
    for sample_s, call_s in zip(samples_s[::5], calls_s[::5], strict=True):
        ax.text(sample_s / 60, 1.15, f"waits {call_s - sample_s:.0f} s", ha="center", fontsize=9)
    ax.set_yticks([0, 1], ["Calls", "Samples"])
    ax.set(xlim=(-0.5, 33), ylim=(-0.25, 1.5))
    ax.spines[["top", "right", "left"]].set_visible(False)
    ax.tick_params(left=False)


def trace_resampling(examples: dict[str, Any]) -> None:
    """Draw a week of a trace above three samples of its days."""
    days = np.arange(7)
    random = np.random.default_rng(0)
    traces = {"Your trace": days} | {f"Sample {number}": random.choice(days, len(days)) for number in (1, 2, 3)}
    heights = [0, -1.5, -2.5, -3.5]

    _, ax = plt.subplots(figsize=(7.5, 2.8))
    for height, drawn in zip(heights, traces.values(), strict=True):
        bars = ax.barh(height, 0.96, left=days, color=plt.colormaps["Set2"](drawn))
        ax.bar_label(bars, [f"Day {day + 1}" for day in drawn], label_type="center")
    ax.set_yticks(heights, list(traces))
    ax.set(xlabel="Simulated time (days)", xlim=(0, len(days)))
    ax.spines[["top", "right", "left"]].set_visible(False)
    ax.tick_params(left=False)


DIAGRAMS = {
    "usage-samples.png": usage_samples,
    "controllers-timing.png": controller_timing,
    "traces-resampling.png": trace_resampling,
}
