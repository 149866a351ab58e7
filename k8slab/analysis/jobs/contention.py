"""Find the runs in which a speed model was missing, could not apply, or distorts the metrics."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import numpy as np

from k8slab.application.jobs.speed import JobSpeeds
from k8slab.domain.columns import NEVER
from k8slab.domain.notices import Notice
from k8slab.domain.resources import CPU
from k8slab.units import counted, joined

if TYPE_CHECKING:
    from k8slab.analysis.runtime.record import RunRecord

_HIGHEST_USUAL_SPEED: Final = 2


def contention_notices(run: RunRecord) -> list[Notice]:
    """Return a notice if a run without a speed model has pods with a run time on a node that lacks CPU."""
    world = run.world
    state = run.world.state
    if world.delivered is not None:  # `OvercommitReporter` knows what such a run's pods got.
        return []
    cpu = state.schema.index(CPU)
    if run.simulation.speed or not (world.usage.exceeds_requests(cpu) or world.policy.may_overfill):
        return []
    # Each change is a pod that arrives on a node (sign 1) or leaves it (sign -1).
    bindings = run.history.bindings()
    # Group the changes by node (column 1). The stable sort keeps each node's changes in the order of time.
    order = np.argsort(bindings[1], kind="stable")
    at_ns, node, pod, sign = (column[order].astype(np.int64) for column in bindings)
    first = np.searchsorted(node, node)  # for each change, the position of its node's first change

    # After each change: the node's CPU usage, and its number of pods with a finite run time. Each is a running sum
    # over all changes, minus the sum before the node's first change.
    changes = sign * world.usage.full(pod, cpu), sign * (world.kubelets.lifetime(pod) < NEVER)
    used, finite = (total[1:] - total[first] for total in (np.append(0, np.cumsum(change)) for change in changes))

    # These values hold until the node's next change, or until the end of the run.
    has_next = np.append(np.diff(node) == 0, False)[: len(node)]
    next_ns = np.where(has_next, np.roll(at_ns, -1), run.until_ns)
    (short,) = ((used > state.allocatable[cpu, node]) & (finite > 0) & (next_ns > at_ns)).nonzero()
    if not len(short):
        return []
    worst = short[np.argmax(used[short] - state.allocatable[cpu, node[short]])]
    count = len(np.unique(node[short]))
    message = (
        f"Pods used more CPU than {counted(count, 'node')} had, such as {used[worst] / 1000:g} cores of "
        f"{state.allocatable[cpu, node[worst]] / 1000:g} on {state.node_name(node.item(worst))}, but ran at full "
        "speed. To slow them down, pass speed=k8slab.simulation.CpuContention()."
    )
    return [Notice("cpu-contention", message, count)]


def unused_speed_notices(run: RunRecord) -> list[Notice]:
    """Return a notice if a speed model or table changed nothing on a pool, where no job has a size or a spread."""
    speeds = getattr(run.world.parts.progress, "speeds", None)
    state = run.world.state
    if not isinstance(speeds, JobSpeeds) or state.node_count != 1 or state.node_name(0) != "pool":
        return []
    unused = [run.simulation.speed[index] for index in speeds.without_effect]
    names = [type(model).__name__ for model in unused if hasattr(model, "is_factor")]
    if not names:
        return []
    message = (
        f"{joined(names)} gave every job the speed 1. A pool is one node, on which a job that is not elastic is one "
        "pod. To model nodes, pass a cluster (--cluster)."
    )
    return [Notice("unused-speed", message, len(names))]


def slowdown_notices(run: RunRecord) -> list[Notice]:
    """Return a notice if jobs of a fixed size ran so fast that their run times in the trace may not be seconds."""
    progress = run.world.parts.progress
    if progress is None or progress.top_speed <= _HIGHEST_USUAL_SPEED or not run.simulation.speed:
        return []
    outcomes = run.frames.job_outcomes
    jobs = run.frames.jobs
    # Only elastic jobs have a nominal size.
    is_fixed = outcomes.table.nominal[outcomes.submitted] == 0
    running_s = jobs["jct_s"] - jobs["total_wait_s"] - jobs["overhead_s"]
    count = int((is_fixed & (jobs["duration_s"] > _HIGHEST_USUAL_SPEED * running_s + 1e-6)).sum())
    if not count:
        return []
    message = (
        f"{counted(count, 'job')} ran at more than {_HIGHEST_USUAL_SPEED} times the speed of the trace. Bounded "
        "slowdown and finish-time fairness divide by the run time in the trace, so they are too low. If that is a "
        "number of steps, convert it to seconds on the fastest nodes, and give the speeds as fractions of theirs."
    )
    return [Notice("slowdown-too-low", message, count)]
