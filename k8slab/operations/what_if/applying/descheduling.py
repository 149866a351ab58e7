"""What an applied DeschedulerPolicy does: the evictions of its first cycle, and whether later cycles stop evicting."""

from collections import Counter
from dataclasses import dataclass
from functools import cache
from typing import Final

import numpy as np
import pandas as pd

from k8slab.analysis.runtime.descheduling_frames import moves_frame
from k8slab.domain.disruption.descheduler_policy import LIFETIME
from k8slab.experiments.progress import ProgressBar
from k8slab.operations.what_if.steady_state import SteadyState, run_later_cycle
from k8slab.simulation.runtime.world import World
from k8slab.units import counted, joined, named_or_counted

COLUMNS: Final = ("pod", "node", "strategy", "workload", "to_node", "returns", "repeats")
MAX_CYCLES: Final = 10
# A workload counts as evicted for ever if it loses pods in any of this many last cycles.
_LAST_CYCLES: Final = 3


@dataclass(frozen=True)
class LaterCycles:
    """The result of repeating the cycle until it evicts nothing.

    cycles    : the number of the last cycle that evicts; at least 1, or 0 if no later cycle was run
    evictions : the evictions of all cycles after the first
    repeating : the workloads that still lose pods in the last cycles. It is empty if the evictions stop
    is_loop   : whether the pods have returned to an earlier placement, so that the cycles can repeat without end
    """

    cycles: int = 1
    evictions: int = 0
    repeating: tuple[str, ...] = ()
    is_loop: bool = False


def no_evictions() -> pd.DataFrame:
    return _empty_evictions().copy()


@cache
def _empty_evictions() -> pd.DataFrame:
    """Copying this frame takes a tenth of the time of building it."""
    return pd.DataFrame(columns=COLUMNS)


def first_evictions(world: World) -> pd.DataFrame:
    """Return the evictions so far with the nodes of their replacements. `repeats` is False."""
    moves = moves_frame(world)
    return pd.DataFrame(
        {
            "pod": moves["pod"].astype(object),
            "node": moves["node"].astype(object),
            "strategy": moves["strategy"].astype(object),
            "workload": _evicted_workloads(world),
            "to_node": moves["target"].astype(object).fillna(""),
            "returns": moves["moved_back"].astype(bool),
            "repeats": False,
        },
        columns=COLUMNS,
    )


def run_later_cycles(steady: SteadyState, bar: ProgressBar) -> LaterCycles:
    """Continue a run after its first cycle. Each cycle begins when the pods of the one before have settled."""
    world = steady.world
    # The number of evictions after each cycle that evicts.
    totals = [world.sink.count("descheduling")]
    placements = [_placement(world)]
    while len(totals) < MAX_CYCLES and run_later_cycle(steady, bar):
        bar.advance()
        totals.append(world.sink.count("descheduling"))
        placements.append(_placement(world))

    # The evictions have stopped if the loop ended early. Otherwise, look at the evictions of the last cycles.
    evictions = totals[-1] - totals[0]
    if len(totals) < MAX_CYCLES:
        return LaterCycles(cycles=len(totals), evictions=evictions)
    recent = slice(totals[-_LAST_CYCLES - 1], None)
    strategies = list(world.sink.columns("descheduling")["strategy"])[recent]
    # To replace old pods again and again is the purpose of PodLifeTime.
    repeating = {
        name
        for name, strategy in zip(_evicted_workloads(world)[recent], strategies, strict=True)
        if strategy != LIFETIME
    }
    return LaterCycles(MAX_CYCLES, evictions, tuple(sorted(repeating)), placements[-1] in placements[:-1])


def _evicted_workloads(world: World) -> list[str]:
    rows = world.sink.columns("descheduling")["pod_row"]
    owners = world.state.pod_owner[rows].tolist()
    return [world.workloads.names[owner] if owner >= 0 else "" for owner in owners]


def _placement(world: World) -> Counter[tuple[int, int]]:
    """Return the number of pods of each workload on each node."""
    state = world.state
    rows = np.flatnonzero(state.pod_node >= 0)
    return Counter(zip(state.pod_owner[rows].tolist(), state.pod_node[rows].tolist(), strict=True))


def describe(evictions: pd.DataFrame, later: LaterCycles) -> list[str]:
    """Return the sentences of an answer about a policy."""
    if evictions.empty:
        sentences = ["The descheduler's first cycle evicts no pod."]
    else:
        by_strategy = [f"{count:,} by {name}" for name, count in Counter(evictions["strategy"]).items()]
        sentences = [f"The descheduler's first cycle evicts {counted(len(evictions), 'pod')}: {joined(by_strategy)}."]
    returning = evictions.loc[evictions["returns"].astype(bool), "pod"].tolist()
    if len(returning) == 1:
        sentences.append(f"The replacement of {returning[0]} returns to the node that it left.")
    elif returning:
        sentences.append(
            f"The replacements of {named_or_counted(returning, 'pod')} return to the nodes that they left."
        )
    if later.repeating and later.is_loop:
        sentences.append(
            f"Later cycles evict the pods of {named_or_counted(list(later.repeating), 'workload')} for ever."
        )
    elif later.repeating:
        names = named_or_counted(list(later.repeating), "workload")
        sentences.append(f"After {later.cycles} cycles, the pods of {names} are still being evicted.")
    elif later.cycles == MAX_CYCLES:
        sentences.append(f"Later cycles keep evicting pods only by {LIFETIME}.")
    elif later.evictions:
        more = counted(later.evictions, "more pod")
        sentences.append(f"Later cycles evict {more}, and cycle {later.cycles + 1} evicts none.")
    elif len(evictions) and later.cycles:
        sentences.append("The next cycle evicts none.")
    return sentences
