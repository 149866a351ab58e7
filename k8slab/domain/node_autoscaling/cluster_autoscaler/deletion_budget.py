"""Limits on the number of nodes that scale-down deletes in parallel.

Follows core/scaledown/budgets. Atomic (all-or-nothing) groups are handled first, and are deleted completely or not
at all. To avoid starvation, one atomic group may exceed the budget as long as some budget remains.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from k8slab.errors import InputError


@dataclass(frozen=True)
class GroupNodes:
    """Nodes of one group, in order."""

    group: str
    nodes: tuple[str, ...]


@dataclass(frozen=True)
class DeletionBudget:
    """The maximum numbers of parallel deletions. Field names match cluster-autoscaler's flags."""

    max_scale_down_parallelism: int = 10
    max_drain_parallelism: int = 1

    def __post_init__(self) -> None:
        if self.max_scale_down_parallelism < 0 or self.max_drain_parallelism < 0:
            raise InputError(f"{self}: expected limits of 0 or more")


@dataclass(frozen=True)
class AtomicGroup:
    """The target size and the number of registered nodes of an all-or-nothing group."""

    target_size: int
    registered: int


@dataclass(frozen=True)
class Deletions:
    """The nodes to delete now, by group: empty nodes and nodes that need a drain."""

    empty: list[GroupNodes]
    drain: list[GroupNodes]


def crop_to_budget(
    budget: DeletionBudget,
    empty: Sequence[GroupNodes],
    drain: Sequence[GroupNodes],
    atomic: Mapping[str, AtomicGroup],
    empty_in_progress: int = 0,
    drain_in_progress: int = 0,
) -> Deletions:
    """Select the nodes to delete now. Each group may appear at most once in `empty` and once in `drain`."""
    remaining = _RemainingBudget(
        budget.max_scale_down_parallelism - empty_in_progress - drain_in_progress,
        budget.max_drain_parallelism - drain_in_progress,
    )
    chosen = Deletions([], [])
    draining = {group.group: group for group in drain if group.group in atomic}
    for group in empty:
        if group.group in atomic and not remaining.take_atomic(
            group, draining.get(group.group), atomic[group.group], chosen
        ):
            break
    # From here on, drained nodes count against both limits.
    remaining.drain = min(remaining.all, remaining.drain)
    with_empty = {group.group for group in empty}
    for group in drain:
        drain_only = group.group in atomic and group.group not in with_empty
        if drain_only and not remaining.take_atomic(None, group, atomic[group.group], chosen):
            break
    remaining.all -= _crop(chosen.empty, [group for group in empty if group.group not in atomic], remaining.all)
    remaining.drain = min(remaining.all, remaining.drain)
    _crop(chosen.drain, [group for group in drain if group.group not in atomic], remaining.drain)
    return chosen


@dataclass
class _RemainingBudget:
    """The remaining budget for all deletions and for drains."""

    all: int
    drain: int
    may_overflow: bool = True

    def take_atomic(
        self, empty: GroupNodes | None, drain: GroupNodes | None, group: AtomicGroup, chosen: Deletions
    ) -> bool:
        """Select the nodes if they make up the whole group. Return False if the budget is exhausted."""
        drained = len(drain.nodes) if drain is not None else 0
        nodes = drained + (len(empty.nodes) if empty is not None else 0)
        if self.all < nodes or self.drain < drained:
            exhausted = self.all <= 0 or (drained > 0 and self.drain <= 0)
            if exhausted or not self.may_overflow:
                return False
        if nodes not in (group.target_size, group.registered):
            return True
        chosen.empty.extend([empty] if empty is not None else [])
        chosen.drain.extend([drain] if drain is not None else [])
        self.all -= nodes
        self.drain -= drained
        self.may_overflow = False
        return True


def _crop(chosen: list[GroupNodes], groups: Sequence[GroupNodes], budget: int) -> int:
    """Append nodes to `chosen` until the budget is used up, and return the number appended."""
    remaining = budget
    for group in groups:
        if remaining < 1:
            break
        taken = group.nodes[:remaining]
        chosen.append(GroupNodes(group.group, taken))
        remaining -= len(taken)
    return budget - remaining
