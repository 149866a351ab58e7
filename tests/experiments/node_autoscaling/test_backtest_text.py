"""The answer of a backtest, for given metrics."""

import numpy as np
import pandas as pd

from k8slab.analysis.node_autoscaling.backtest_metrics import REQUESTED
from k8slab.experiments.node_autoscaling.backtest_result import Backtest
from tests.support.answers import finding, notes


def test_answer_says_that_no_node_was_ready():
    frame = pd.DataFrame(
        {"autoscaler": ["hpa"], "seed": 0, REQUESTED: np.nan, "pending_p95": 0, "pods_never_placed": 1}
    )
    result = Backtest(frame, ("hpa",), slo_ns=60 * 10**9, until_ns=3600 * 10**9)
    assert (finding(result).metric, finding(result).values) == ("pods_never_placed", [1])
    assert notes(result) == ["No node with CPU was ready."]
