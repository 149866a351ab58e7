"""The tables that explain a run."""

from functools import partial
from typing import NamedTuple

import pandas as pd

from k8slab.analysis.explain.stays import pod_intervals_frame
from k8slab.analysis.runtime.reporter import Frames, Reporter
lazy from k8slab.analysis.runtime.record import RunRecord


class ExplanationReporter(Reporter):
    """Reports the stays of pods on nodes."""

    def frames(self, run: RunRecord) -> Frames:
        return {"pod_intervals": partial(pod_intervals_frame, run)}


class WaitTables(NamedTuple):
    """What reports show about the waits of a run, and what a saved run keeps. The fields name the saved files."""

    wait_causes: pd.DataFrame
    longest_waits: pd.DataFrame
