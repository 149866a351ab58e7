"""The outcome of descheduler evictions: where the scheduler placed each replacement pod."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any

import numpy as np
import pandas as pd

from k8slab.analysis.frames import texts
from k8slab.analysis.runtime.reporter import Frames, Metrics, Reporter
from k8slab.domain.instants import SECOND_NS
from k8slab.state import EVENT_TYPES

if TYPE_CHECKING:
    from k8slab.analysis.runtime.record import RunRecord
    from k8slab.simulation.runtime.world import World


class DeschedulingReporter(Reporter):
    """Reports the pods that the descheduler evicted, and those that returned to the same node."""

    def frames(self, run: RunRecord) -> Frames:
        return {"descheduled": partial(moves_frame, run.world)}

    def metrics(self, run: RunRecord) -> Metrics:
        if not run.world.sink.count("descheduling"):
            return {}
        moved_back = run.frames.descheduled["moved_back"]
        return {"pods_descheduled": (len(moved_back), "count"), "pods_moved_back": (int(moved_back.sum()), "count")}


def moves_frame(world: World) -> pd.DataFrame:
    """Return one row per descheduler eviction, with the replacement pod and its node.

    The replacement of a workload's pod is the next pod that the workload created. A standalone pod replaces itself.
    """
    events = world.sink.columns("descheduling")
    replacements, target = _replacements(world, events["pod_row"], events["time_ns"])
    state = world.state
    names = [None if row < 0 else state.node_name(int(row)) for row in target]
    return pd.DataFrame(
        {
            "time_s": events["time_ns"] / SECOND_NS,
            "strategy": events["strategy"],
            "pod": texts(state.pod_name(int(row)) for row in events["pod_row"]),
            "node": texts(state.node_name(int(row)) for row in events["node_row"]),
            "replacement": texts(None if row < 0 else state.pod_name(int(row)) for row in replacements),
            "target": texts(names),
            "moved_back": target == events["node_row"],
        }
    )


def _replacements(world: World, pods: Any, times: Any) -> tuple[np.ndarray, np.ndarray]:
    """Return two int64[n] arrays: the replacement pod and its node, or -1 if there is none yet."""
    state = world.state
    journal = state.journal.columns()
    added, bound = (journal["verb"] == EVENT_TYPES.index(event_type) for event_type in ("POD_ADDED", "BOUND"))
    bindings: dict[int, list[tuple[int, int]]] = {}
    columns = (journal[name][bound] for name in ("time_ns", "pod_row", "node_row"))
    for at, pod, node in zip(*columns, strict=True):
        bindings.setdefault(int(pod), []).append((int(at), int(node)))
    created: dict[int, list[tuple[int, int]]] = {}
    for at, pod in zip(journal["time_ns"][added], journal["pod_row"][added], strict=True):
        owner = int(state.pod_owner[pod])
        if owner >= 0:
            created.setdefault(owner, []).append((int(at), int(pod)))
    taken: set[int] = set()
    replacements, target = np.full(len(pods), -1), np.full(len(pods), -1)
    for index, (row, at) in enumerate(zip(pods.tolist(), times.tolist(), strict=True)):
        owner = int(state.pod_owner[row])
        if owner < 0:
            replacement = row
        else:
            replacement = next((pod for when, pod in created.get(owner, ()) if when >= at and pod not in taken), -1)
            taken.add(replacement)
        replacements[index] = replacement
        target[index] = next((node for when, node in bindings.get(replacement, ()) if when >= at), -1)
    return replacements, target
