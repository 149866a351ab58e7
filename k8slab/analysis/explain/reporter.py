"""The frames and report sections that explain a run."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from k8slab.analysis.explain.stays import pod_intervals_frame
from k8slab.analysis.runtime.reporter import Frames, Reporter

if TYPE_CHECKING:
    from k8slab.analysis.runtime.record import RunRecord


class ExplanationReporter(Reporter):
    """Reports the stays of pods on nodes."""

    def frames(self, run: RunRecord) -> Frames:
        return {"pod_intervals": partial(pod_intervals_frame, run)}
