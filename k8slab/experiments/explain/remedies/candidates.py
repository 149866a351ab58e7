"""Choose the changes to test from the causes of waiting.

The input, `checked`, has one row for each moment at which a wait was checked. Its column `cause` has the cause, `also`
has a second obstacle or "", and `weight_ns` has the waiting time that the moment stands for.
"""

from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

import pandas as pd

from k8slab.analysis.explain.causes import Cause
from k8slab.experiments.explain.remedies import options
from k8slab.experiments.explain.remedies.change import Change
from k8slab.experiments.explain.remedies.evidence import Evidence
lazy from k8slab.analysis.explain.diagnosis import Diagnosis

# A cause with a smaller share of the wait is not worth a run.
MIN_SHARE_PERCENT: Final = 2.0
# The functions that propose the remedies of each cause. Each counts half as much as the one before it.
_OPTIONS: Final[dict[Cause, Sequence[Callable[[Evidence], list[options.Steps]]]]] = {
    Cause.FULL: (
        options.more_capacity,
        options.packing,
        options.shortest_first,
        options.backfilling,
        options.no_outages,
    ),
    Cause.FRAGMENTED: (options.packing, options.more_capacity, options.backfilling),
    Cause.TOO_LARGE: (options.larger_nodes, options.more_capacity),
    Cause.NO_MATCHING_NODE: (options.more_eligible_nodes,),
    Cause.EXCLUDED: (options.more_eligible_nodes, options.more_capacity),
    Cause.CONSTRAINTS: (options.fewer_constraints, options.more_capacity),
    Cause.TOPOLOGY: (options.no_topology, options.packing, options.more_capacity, options.backfilling),
    Cause.GATE: (options.no_gates,),
    Cause.UNAVAILABLE: (
        options.no_outages,
        options.more_capacity,
        options.on_demand_fallback,
        options.packing,
        options.spare_nodes,
    ),
    Cause.MEMORY_PRESSURE: (options.higher_memory_requests, options.more_nodes_for_memory),
    Cause.PREEMPTION: (options.no_grace_period, options.more_capacity),
    Cause.SCHEDULER: (options.other_schedulers,),
    Cause.MOVE: (options.no_grace_period,),
    Cause.BOOTING: (options.later_scale_down, options.spare_nodes, options.faster_boot, options.no_outages),
    Cause.SCALE_UP_DELAY: (options.shorter_delay, options.later_scale_down, options.spare_nodes),
    Cause.SCALE_UP_LIMIT: (options.higher_maximum, options.packing, options.on_demand_fallback),
    Cause.LAUNCH_FAILED: (
        options.on_demand_fallback,
        options.reliable_launches,
        options.spare_nodes,
        options.later_scale_down,
        options.no_outages,
    ),
    Cause.PRIORITY_CUTOFF: (options.no_cutoff,),
    Cause.QUOTA: (options.more_quota, options.borrowing, options.capacity_with_quota, options.strict_fifo),
    Cause.QUEUE_ORDER: (options.overtaking, options.more_capacity),
    Cause.RESERVATION: (options.no_reservations, options.more_capacity),
    Cause.OVERTAKEN: (options.arrival_order, options.backfilling, options.more_capacity),
}


class Candidate(NamedTuple):
    """A remedy that has yet to be tested.

    steps         : the change, followed by stronger forms of it
    cause         : the cause that speaks most for it
    share_percent : the share of the wait that has this cause
    weight        : candidates with a higher weight are tested first
    """

    steps: tuple[Change, ...]
    cause: Cause
    share_percent: float
    weight: float


def shares_by_cause(checked: pd.DataFrame) -> dict[Cause, float]:
    """Return the percentage of the wait for which each cause holds, largest first. Two can hold at once."""
    causes = {Cause(value) for column in ("cause", "also") for value in checked[column] if value}
    total_ns = checked["weight_ns"].sum()
    shares = {cause: float(100 * _moments_of(checked, cause)["weight_ns"].sum() / total_ns) for cause in sorted(causes)}
    ranked = sorted(shares.items(), key=lambda item: -item[1])
    return {cause: share for cause, share in ranked if share >= MIN_SHARE_PERCENT}


def candidates_of(diagnosis: Diagnosis, checked: pd.DataFrame, cause: Cause, share_percent: float) -> list[Candidate]:
    """Return the remedies for one cause that apply to the run."""
    evidence = Evidence(diagnosis, cause, _moments_of(checked, cause))
    return [
        Candidate(steps, cause, share_percent, share_percent / 2**rank)
        for rank, propose in enumerate(_OPTIONS.get(cause, ()))
        for steps in propose(evidence)
    ]


def distinct(candidates: Sequence[Candidate]) -> list[Candidate]:
    """Sort by weight, and keep the first of those that make the same change."""
    by_label: dict[str, Candidate] = {}
    for candidate in sorted(candidates, key=lambda item: -item.weight):
        by_label.setdefault(candidate.steps[0].label, candidate)
    return list(by_label.values())


def _moments_of(checked: pd.DataFrame, cause: Cause) -> pd.DataFrame:
    return checked[(checked["cause"] == cause.value) | (checked["also"] == cause.value)]
