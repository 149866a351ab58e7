"""Quality metrics for failure detectors, which compare suspicions with actual outages."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING

import numpy as np
import numpy.typing as npt

from k8slab.domain.arrays import Ints
from k8slab.domain.columns import NEVER
from k8slab.domain.health.detectors import FailureDetector, Suspicions
from k8slab.domain.instants import SECOND_NS
from k8slab.simulation.health.fault_times import DOWN, merged
from k8slab.simulation.health.node_timelines import removed_ns

if TYPE_CHECKING:
    from k8slab.simulation.runtime.world import World



@dataclass(frozen=True, eq=False)
class Detection:
    """One detector's suspicions, matched against the actual outages.

    down_*      : int64[F] each  node, start and end of each outage
    suspicions  : the detector's suspicions
    detected_ns : int64[F]  when each outage was first suspected; NEVER if it was missed
    correct     : bool[S]   whether each suspicion overlaps an outage
    """

    down_node: Ints
    down_start_ns: Ints
    down_end_ns: Ints
    suspicions: Suspicions
    found_ns: Ints
    right: npt.NDArray[np.bool_]

    @property
    def delay_s(self) -> npt.NDArray[np.float64]:
        """float64[F]: seconds from the start of each outage to its detection; NaN if it was missed.

        An outage that begins during a false suspicion has a delay of 0.
        """
        delay = (self.found_ns - self.down_start_ns) / SECOND_NS
        return np.where(self.found_ns == NEVER, np.nan, delay)

    def wrong_s(self) -> float:
        """Return the total time for which nodes were suspected while up, in node-seconds."""
        suspected = (self.suspicions.end_ns - self.suspicions.start_ns).sum()
        both = _overlap(self)
        return float((suspected - both) / SECOND_NS)

    def scores(self) -> dict[str, float]:
        """Return counts, precision, recall and statistics of the detection delay.

        precision : fraction of suspicions that were correct; NaN if there were none
        recall    : fraction of outages that were detected; NaN if there were none

        Detection time, mistake count and mistake duration follow Chen, Toueg and Aguilera, "On the quality of service
        of failure detectors" (IEEE Transactions on Computers 51, 2002).
        """
        delay = self.delay_s[~np.isnan(self.delay_s)]
        outages, suspicions = len(self.found_ns), len(self.right)
        found, right = len(delay), int(self.right.sum())
        spread = {
            f"delay_{name}_s": float(of(delay)) if found else np.nan
            for name, of in (
                ("mean", np.mean), ("median", np.median), ("p95", lambda d: np.percentile(d, 95)), ("max", np.max)
            )
        }  # fmt: skip
        return {
            "outages": outages,
            "found": found,
            "suspicions": suspicions,
            "right": right,
            "wrong": suspicions - right,
            "precision": right / suspicions if suspicions else np.nan,
            "recall": found / outages if outages else np.nan,
            **spread,
            "wrong_s": self.wrong_s(),
        }


def detect(world: World, detector: FailureDetector) -> Detection:
    """Evaluate a detector on a run's heartbeats, whether or not the run used it."""
    lives = world.parts["lives"]
    down, until = lives.faults.only(DOWN), np.minimum(removed_ns(world), world.clock.now())
    node, start, end = merged(down.node_row, down.start_ns, np.minimum(down.end_ns, until[down.node_row]))
    lived = start < until[node]
    suspicions = _until(lives.heartbeats.suspicions(detector), until)
    return judge(node[lived], start[lived], end[lived], suspicions)


def judge(down_node: Ints, down_start_ns: Ints, down_end_ns: Ints, suspicions: Suspicions) -> Detection:
    """Match suspicions with outages. Each must be disjoint per node, and sorted by node and time."""
    found = np.full(len(down_node), NEVER)
    right = np.zeros(len(suspicions.node_rows), dtype=np.bool_)
    first = np.searchsorted(suspicions.node_rows, down_node, side="left")
    after = np.searchsorted(suspicions.node_rows, down_node, side="right")
    for outage, (begin, end) in enumerate(zip(first.tolist(), after.tolist(), strict=True)):
        starts, ends = suspicions.start_ns[begin:end], suspicions.end_ns[begin:end]
        both = (starts < down_end_ns[outage]) & (ends > down_start_ns[outage])
        if both.any():
            right[begin:end] |= both
            found[outage] = max(int(starts[both][0]), int(down_start_ns[outage]))
    return Detection(down_node, down_start_ns, down_end_ns, suspicions, found, right)


def all_detectors(world: World) -> Mapping[str, FailureDetector]:
    """Return the run's active detector, under its class name, and the comparison detectors."""
    health = world.parts["health"]
    return {type(health.detector).__name__: health.detector, **health.compare}


def _until(suspicions: Suspicions, until_ns: Ints) -> Suspicions:
    """Clip suspicions to each node's removal or the end of the run, which may have been interrupted."""
    until = until_ns[suspicions.node_rows]
    begun = suspicions.start_ns < until
    ends = np.minimum(suspicions.end_ns, until)[begun]
    return Suspicions(suspicions.node_rows[begun], suspicions.start_ns[begun], ends)


def _overlap(detection: Detection) -> int:
    """Return the total nanoseconds in which nodes were both down and suspected."""
    edges = {
        "suspected": (detection.suspicions.node_rows, detection.suspicions.start_ns, detection.suspicions.end_ns),
        "down": (detection.down_node, detection.down_start_ns, detection.down_end_ns),
    }
    node = np.concatenate([edge[0] for edge in edges.values() for _ in (0, 1)])
    at = np.concatenate([column for edge in edges.values() for column in edge[1:]])
    step = np.concatenate([np.full(len(edge[0]), sign) for edge in edges.values() for sign in (1, -1)])
    order = np.lexsort((step, at, node))
    level = np.cumsum(step[order])
    lasting = np.diff(at[order], append=at[order][-1:])
    # Between a node's last edge and the next node's first the level is 0.
    return int(lasting[level == 2].sum())


@dataclass(frozen=True, eq=False)
class Repairs:
    """Taint-based evictions and their cost.

    evicted_ns  : int64[E]  when each pod was evicted
    pod_rows    : int64[E]
    unnecessary : bool[E]   the node was actually up
    lost_ns     : int64[E]  time until the pod or its replacement was bound and had started up, or until the
                            end of the run
    ran_ns      : int64[E]  how long its container had run, which is work that a Job must repeat
    """

    evicted_ns: Ints
    pod_rows: Ints
    for_nothing: npt.NDArray[np.bool_]
    lost_ns: Ints
    ran_ns: Ints

    def costs(self) -> dict[str, float]:
        """Return the number of evictions and the pod-seconds lost, in total and for unnecessary evictions."""
        nothing = self.for_nothing
        return {
            "moved": len(nothing),
            "moved_for_nothing": int(nothing.sum()),
            "lost_pod_s": float(self.lost_ns.sum() / SECOND_NS),
            "lost_pod_s_for_nothing": float(self.lost_ns[nothing].sum() / SECOND_NS),
            "work_lost_s_for_nothing": float(self.ran_ns[nothing].sum() / SECOND_NS),
        }


def repairs(world: World) -> Repairs:
    """Return all taint-based evictions of a run, in order."""
    told = world.sink.columns("healing")
    by_taint = np.array(
        [a == "evict" and r.startswith("taint ") for a, r in zip(told["action"], told["reason"], strict=True)],
        dtype=np.bool_,
    )
    at, pods, nodes = (told[name][by_taint].astype(np.int64) for name in ("time_ns", "pod_row", "node_row"))
    journal = world.state.journal.columns()
    successor = _successors(world, journal, at, pods)
    ready = _next_ready(world, journal, successor, at)
    return Repairs(at, pods, ~_was_down(world, nodes, at), ready - at, at - _last_start(journal, pods, at))


def _was_down(world: World, nodes: Ints, at_ns: Ints) -> npt.NDArray[np.bool_]:
    node, start, end = world.parts["node_faults"].down
    found = np.zeros(len(nodes), dtype=np.bool_)
    for case, (row, now) in enumerate(zip(nodes.tolist(), at_ns.tolist(), strict=True)):
        mine = node == row
        found[case] = bool(((start[mine] <= now) & (now < end[mine])).any())
    return found


def _successors(world: World, journal: Mapping[str, npt.NDArray[np.int64]], at_ns: Ints, pods: Ints) -> Ints:
    """Return each pod's replacement from the same time step: the pod itself if it is bare, or -1 if none."""
    from k8slab.state import VERBS

    added = journal["verb"] == VERBS.index("POD_ADDED")
    rows, times = journal["pod_row"][added], journal["time_ns"][added]
    owners = world.state.pod_owner
    made: dict[tuple[int, int], list[int]] = {}
    for row, time in zip(rows.tolist(), times.tolist(), strict=True):
        if owners[row] >= 0:
            made.setdefault((time, int(owners[row])), []).append(row)
    found = []
    for time, pod in zip(at_ns.tolist(), pods.tolist(), strict=True):
        owner = int(owners[pod])
        waiting = made.get((time, owner), [])
        found.append(pod if owner < 0 else (waiting.pop(0) if waiting else -1))
    return np.array(found, dtype=np.int64)


def _next_ready(world: World, journal: Mapping[str, npt.NDArray[np.int64]], pods: Ints, at_ns: Ints) -> Ints:
    from k8slab.state import VERBS

    until = world.clock.now()
    bound = journal["verb"] == VERBS.index("BOUND")
    rows, times = journal["pod_row"][bound], journal["time_ns"][bound]
    order = np.lexsort((times, rows))
    rows, times = rows[order], times[order]
    startup = world.state.pod_startup_ns
    found = np.full(len(pods), until)
    for case, (pod, now) in enumerate(zip(pods.tolist(), at_ns.tolist(), strict=True)):
        mine = times[np.searchsorted(rows, pod, side="left") : np.searchsorted(rows, pod, side="right")]
        later = mine[mine >= now]
        if pod >= 0 and len(later):
            found[case] = min(int(later[0] + startup[pod]), until)
    return found


def _last_start(journal: Mapping[str, npt.NDArray[np.int64]], pods: Ints, at_ns: Ints) -> Ints:
    from k8slab.state import VERBS

    bound, again = (journal["verb"] == VERBS.index(verb) for verb in ("BOUND", "RESTARTED"))
    rows = np.concatenate([journal["pod_row"][bound], journal["pod_row"][again]])
    times = np.concatenate([journal["time_ns"][bound], journal["value"][again]])
    order = np.lexsort((times, rows))
    rows, times = rows[order], times[order]
    found = at_ns.copy()
    for case, (pod, now) in enumerate(zip(pods.tolist(), at_ns.tolist(), strict=True)):
        mine = times[np.searchsorted(rows, pod, side="left") : np.searchsorted(rows, pod, side="right")]
        before = mine[mine <= now]
        found[case] = int(before[-1]) if len(before) else now
    return found
