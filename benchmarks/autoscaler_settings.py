"""The autoscalers and the method by which the suite autoscaling-v1 is compared with real loads.

They were fixed before the suite was built and before any of them ran on a trace. Do not adjust them to a result.

The traces are WorldCup98, NASA-HTTP and the Twitter stream of August 2021, as requests per minute. Days without
requests in over 5 % of their minutes are gaps in the recording. Of the other whole days, DAYS evenly spaced ones are
each scaled to a mean of MEAN_CORES, and run with both STARTUPS. A run begins with ready replicas for a utilization of
80 %.

The suite and each trace rank by the interquartile mean of the score. The traces together rank by the geometric mean of
their three values. The published figure is Kendall's tau-b between that ranking and the suite's reporting part.
"""

import math
from collections import deque
from typing import Any, Final

import numpy as np

from k8slab.simulation import HorizontalAutoscaler, ThresholdAutoscaler

DAYS: Final = 4
MEAN_CORES: Final = 20
STARTUPS: Final = ("30s", "5m")
MAX_REPLICAS: Final = 1000


class Predictive:
    """Provides for the current usage or for its linear forecast, whichever is higher."""

    period = "1m"

    def __init__(self, target_percent: int, horizon_s: int) -> None:
        self.target_percent = target_percent
        self.horizon_s = horizon_s
        self.samples: deque[tuple[float, int]] = deque(maxlen=6)

    def reconcile(self, cluster: Any, actions: Any) -> None:
        web = cluster.workload("web")
        if not web.cpu_usage_milli:
            return
        self.samples.append((cluster.time_s, web.cpu_usage_milli))
        slope = np.polyfit(*zip(*self.samples, strict=True), deg=1)[0] if len(self.samples) > 1 else 0.0
        forecast_milli = web.cpu_usage_milli + max(slope, 0.0) * self.horizon_s
        per_pod_milli = web.cpu_request_milli * self.target_percent / 100
        actions.scale("web", min(math.ceil(round(forecast_milli / per_pod_milli, 6)), MAX_REPLICAS))


SETTINGS: Final = {
    "HPA 80": HorizontalAutoscaler("web", 1, MAX_REPLICAS, target=80),
    "HPA 60": HorizontalAutoscaler("web", 1, MAX_REPLICAS, target=60),
    "HPA 70, slow scale-down": HorizontalAutoscaler("web", 1, MAX_REPLICAS, target=70, scale_down={"window": "15m"}),
    "no forecast 70": Predictive(70, horizon_s=0),
    "predictive 80": Predictive(80, horizon_s=360),
    "threshold 70": ThresholdAutoscaler("web", 1, MAX_REPLICAS, target_cpu=70),
}
