"""The plot of an ablation of PreVote and CheckQuorum."""

from typing import Final

from matplotlib.axes import Axes

from k8slab.analysis import style
from k8slab.analysis.plotting.overlays import shares_axes
lazy from k8slab.experiments.raft.ablation import Ablation

_LEVEL_LABELS: Final = {
    "loss": "Message loss rate (%)",
    "deaf member": "Inbound message loss rate at one member (%)",
    "cut link": "Message loss rate on one link (%)",
    "clock drift": "Maximum clock drift (%)",
}
_METRIC_LABELS: Final = {
    "unserved_percent": ("Time without a usable leader (%)", "Unavailability"),
    "leaders_per_minute": ("Leaders elected per minute", "Leader changes"),
    "candidacies_per_minute": ("Elections started per minute", "Election attempts"),
}


@shares_axes
def ablation_plot(ablation: Ablation, metric: str = "unserved_percent", ax: Axes | None = None) -> Axes:
    """Plot a metric against the fault level, with one line and 95% confidence band per configuration."""
    # This call only checks the name of the metric.
    ablation.value(metric, "both", ablation.built_frame["level_percent"].iloc[0] / 100)
    y, title = _METRIC_LABELS[metric]
    ax = style.new_axes(ax)
    frame = ablation.built_frame[ablation.built_frame["metric"] == metric]
    for position, (name, rows) in enumerate(frame.groupby("switches", sort=False)):
        level = rows["level_percent"]
        ax.plot(
            level,
            rows["mean"],
            linewidth=1.8,
            label=str(name),
            **style.line(position),
            marker=style.MARKERS[position],
            markersize=5,
        )
        style.band(ax, level, rows["low"], rows["high"], position)
    style.start_at_zero(ax.yaxis)
    style.thousands(ax.xaxis)
    style.thousands(ax.yaxis)
    style.legend(ax, "Enabled")
    trials = int(frame["trials"].iloc[0])
    note = f"{ablation.setup.members} members, {trials} trials per point. Bands: 95% confidence interval of the mean."
    x = _LEVEL_LABELS[ablation.condition]
    return style.finish(ax, f"{title} vs. {x.removesuffix(' (%)').lower()}", x, y, note=note)
