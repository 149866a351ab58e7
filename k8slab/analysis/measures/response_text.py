"""What the text of a run says about response times, and about the assumptions behind them."""

from typing import Final

lazy import pandas as pd

from k8slab.analysis.measures.replica_queues import MAX_SETTLING_S, MAX_UTILIZATION, Doubt
from k8slab.analysis.runtime.metric_text import format_in_text

# At these, the p99 of the CPU times is 3 and 33 times their median.
USUAL_SIGMAS: Final = (0.5, 1.5)
DOUBT_TEXTS: Final = {
    Doubt.BACKLOG: "they met a backlog",
    Doubt.HIGH_UTILIZATION: f"their replica was more than {MAX_UTILIZATION:.0%} busy",
    Doubt.BUSY_NODE: "their replica competed with others for a busy node",
    Doubt.SLOW_SETTLING: f"their queue takes over {MAX_SETTLING_S:.0f} s to settle",
    Doubt.JUMP: "their percentiles jump with a small change of the load",
    Doubt.RARE_REQUESTS: "their percentiles depend on a few very long requests",
}


def spread_text(sigma: float | None) -> str:
    """Name the distribution of CPU times."""
    return "exponential CPU times" if sigma is None else f"log-normal CPU times with a sigma of {sigma:g}"


def assumption_sentence(workload: str, total: pd.Series, *, sigma: float | None, balancer: str | None) -> str:
    """Give the p99, the values that were assumed for it, and its range over their usual values."""
    assumed, usual = [], []
    if sigma is None:
        assumed.append(spread_text(None))
        usual.append(f"a sigma of {USUAL_SIGMAS[0]} to {USUAL_SIGMAS[1]}")
    if balancer is None:
        assumed.append("random balancing")
        usual.append("either balancer")
    p99, low, high = (format_in_text(total[f"{name}_ms"], "ms") for name in ("p99", "p99_low", "p99_high"))
    text = f"The p99 response time of {workload} was {p99}"
    if total["unchecked_percent"] >= 1:  # These requests are enough to set the p99.
        text += " (rough)"
    if not assumed:
        return f"{text}."
    return f"{text}, assuming {' and '.join(assumed)}; it is {low} to {high} with {' and '.join(usual)}."
