"""The incidents that any run can have: failed jobs, blocked drains, false alarms and late detections."""

import math

from k8slab.analysis.runtime.reporter import Metrics, Reporter
from k8slab.analysis.runtime.window import Window
from k8slab.simulation.health.detection import evaluate_detector
lazy from k8slab.analysis.runtime.record import RunRecord
lazy from k8slab.simulation.runtime.world import World


class IncidentReporter(Reporter):
    """Reports the counts for every run, so that they can be compared between runs with and without their cause."""

    def metrics(self, run: RunRecord) -> Metrics:
        work = run.failed_work
        return {
            "failed_jobs": (work.jobs + work.pods, "count"),
            "blocked_drains": (blocked_drains(run.world, run._window.start_ns), "count"),
            "false_alarms": (run._detector_scores.get("wrong", 0), "count"),
        }


class DetectionReporter(Reporter):
    """Reports how fast the active failure detector found the real outages."""

    def metrics(self, run: RunRecord) -> Metrics:
        if run.world.parts.health is None:
            return {}
        scores = run._detector_scores
        return {
            "detection_delay_mean": (scores.get("delay_mean_s", math.nan), "s"),
            "undetected_outages": (scores.get("outages", 0) - scores.get("found", 0), "count"),
        }


def blocked_drains(world: World, start_ns: int = 0) -> int:
    """Count the drains that never evicted all their pods, because a disruption budget rejected an eviction."""
    if not world.sink.count("healing"):
        return 0
    events = world.sink.columns("healing")
    actions = events["action"]
    if not (actions == "refuse").any():
        return 0
    # A drain is identified by the row of its first event. A node has one drain at a time.
    latest_drain: dict[int, int] = {}
    blocked: set[int] = set()
    for row, (action, node) in enumerate(zip(actions.tolist(), events["node_row"].tolist(), strict=True)):
        if action == "drain":
            latest_drain[node] = row
        elif action == "drained" and node in latest_drain:
            blocked.discard(latest_drain.pop(node))
        elif action == "refuse" and node in latest_drain:
            drain = latest_drain[node]
            # The evictions of other controllers, such as the descheduler, have another reason.
            if events["reason"][row] == events["reason"][drain] and events["time_ns"][drain] >= start_ns:
                blocked.add(drain)
    return len(blocked)


def detector_scores(world: World, window: Window) -> dict[str, float]:
    """Return the scores of the active failure detector; empty if there were neither suspicions nor faults of nodes."""
    health = world.parts.health
    lives = world.parts.lives
    if health is None or lives is None:
        return {}
    # Evaluating the detector can take as long as the run, so it is skipped if there is nothing to match.
    if not world.sink.count("health") and not len(lives.faults.node_row):
        return {}
    return evaluate_detector(world, health.detector).since(window.start_ns).scores()
