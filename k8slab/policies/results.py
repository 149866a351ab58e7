"""The results of evaluating one pod and of placing many."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass
from typing import Literal, NamedTuple

import numpy as np
import numpy.typing as npt

from k8slab.domain.arrays import Floats, Mask
from k8slab.policies.filtering import PreFilter, fit_message
from k8slab.policies.plugins import Refusal

Path = Literal["tree", "groups", "scan", "stepwise"]


@dataclass(frozen=True, eq=False)
class Evaluation:
    """What a policy makes of one pod and every node.

    alive      : bool[N]       the nodes that are there at all
    gate       : "" or why the pod isn't to be scheduled yet; no node is feasible then
    prefilter  : what was decided before the filters, None if nothing was
    feasible   : bool[N]
    refused_by : int8[N]       index into `filters` of the first that refused, -1 where none did
    refusals   : (index into `filters`, Refusal) in the order in which they are told
    active     : indices of the filters that had something to check for this pod
    code       : int8[N]       0 feasible, 1 Unschedulable: preemption might help, 2 UnschedulableAndUnresolvable
    took_part  : bool[K]       False for scores that passed this pod over: they count 0
    raw, normalized : float64[K, N]  as the K scores gave them, before and after normalisation
    weights    : float64[K]
    total      : float64[N]    sum of weight * normalized; only feasible nodes count
    chosen     : the node row by the tie rule, -1 if no node is feasible
    promised   : the pod was promised a node that is feasible, which is chosen then whatever the others' totals
    looked_at  : bool[N]       the nodes that a sampling policy came to; the others count as if they weren't feasible;
                 None where all were looked at
    next_start : where a sampling policy's next search starts
    """

    filters: tuple[str, ...]
    scores: tuple[str, ...]
    alive: Mask
    gate: str
    prefilter: PreFilter | None
    feasible: Mask
    refused_by: npt.NDArray[np.int8]
    refusals: tuple[tuple[int, Refusal], ...]
    active: tuple[int, ...]
    code: npt.NDArray[np.int8]
    took_part: Mask
    raw: Floats
    normalized: Floats
    weights: Floats
    total: Floats
    chosen: int
    looked_at: Mask | None = None
    next_start: int = 0
    promised: bool = False

    def reasons(self) -> dict[str, int]:
        """How many nodes each reason holds for, most first; a node counts for each of its first refusing filter's."""
        counts: Counter[str] = Counter()
        if self.prefilter is not None:
            counts[self.prefilter.told] = int((self.prefilter.outside & self.alive).sum())
        for index, refusal in self.refusals:
            counts[refusal.reason] += int((refusal.nodes & (self.refused_by == index)).sum())
        told = [(reason, nodes) for reason, nodes in counts.items() if nodes]
        return dict(sorted(told, key=lambda item: (-item[1], item[0])))

    def message(self) -> str:
        """How many nodes are available and why the others aren't: the text of the scheduler's own event.

        For example "0/15 nodes are available: 12 Too many pods, 3 Insufficient cpu."
        """
        if self.gate:
            return self.gate
        if self.prefilter is not None and self.prefilter.reason:
            return fit_message(0, int(self.alive.sum()), [self.prefilter.reason])
        told = sorted(f"{count} {reason}" for reason, count in self.reasons().items())
        return fit_message(int(self.feasible.sum()), int(self.alive.sum()), told)


class Eviction(NamedTuple):
    """A pod that had to go for a more important one.

    row       : of the pods to schedule, or of those that ran before
    bound     : it ran before
    node_row  : where it was
    by        : index of the pod it made room for
    """

    row: int
    bound: bool
    node_row: int
    by: int


@dataclass(frozen=True, eq=False)
class Decisions:
    """Where the pods go. node_rows : int64[P], -1 for none; path : how it was found; evictions : in their order.

    starts  : int64[P], where each search began by a policy that samples nodes, else None
    next_start : where its next search begins
    devices : int64[P, D], the milli that each pod gets of its node's GPUs; None unless the policy tells them apart
    given_up : pods that fitted nowhere and lost the promise of a node by that, in order
    """

    node_rows: npt.NDArray[np.int64]
    path: Path
    evictions: tuple[Eviction, ...] = ()
    devices: npt.NDArray[np.int64] | None = None
    starts: npt.NDArray[np.int64] | None = None
    next_start: int = 0
    given_up: tuple[int, ...] = ()
