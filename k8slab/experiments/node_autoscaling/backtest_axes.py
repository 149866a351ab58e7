"""The metrics that the plots of a backtest show by default."""

from __future__ import annotations

from typing import TYPE_CHECKING

from k8slab.domain.directions import ZERO

if TYPE_CHECKING:
    from k8slab.experiments.node_autoscaling.backtest import Backtest


def drawbacks(result: Backtest) -> list[str]:
    """Return the outcomes that moved, apart from the cost."""
    return [metric for metric in result._effects if metric != result.cost_metric]


def default_x(result: Backtest) -> str:
    """Return the first metric that was stated or that moved, apart from the cost. Without one, return the wait."""
    metrics = [*result.leading_metrics, *drawbacks(result)]
    return next((metric for metric in metrics if metric != result.cost_metric), "pending_p95")


def elasticity_reporters(result: Backtest) -> list[str]:
    """Return the names of the `Elasticity` reporters whose metrics a backtest has."""
    names = [
        column.removesuffix("_jitter")
        for column in result.trials.metrics
        if result.trials.record(column).direction == ZERO
    ]
    # A user's own reporter may have a metric that ends in "_jitter", but not the other metrics of `Elasticity`.
    return [name for name in names if {f"{name}_under_timeshare", f"{name}_over_accuracy"} <= set(result.built_frame)]
