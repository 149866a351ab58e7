"""Scheduled maintenance, which drains nodes at given times and optionally uncordons them later."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

from k8slab.application.disruption.evictor import Evictor
from k8slab.application.runtime.calendar import Rank
from k8slab.domain.cluster.api_parsing import check_field_types
from k8slab.domain.ports import ClusterStatePort
from k8slab.errors import UnknownName
from k8slab.simulation.distributions import Duration
from k8slab.units import duration_ns


@dataclass(frozen=True, kw_only=True)
class Drain:
    """A scheduled node drain, which respects disruption budgets.

    All parameters are keyword-only.

    Parameters
    ----------
    node : str
        Name of the node.
    at : str or float
        When the drain begins, as a duration from the start of the run such as "2h", or in seconds.
    uncordon : str or float, optional
        Time from the beginning of the drain until the node is uncordoned. By default it stays cordoned. This undoes
        only this drain: a cordon of the input, of another drain or of a controller remains.
    reason : str, default "maintenance"
        Reason recorded in the healing events.

    Raises
    ------
    InputError
        If a duration is invalid.
    """

    node: str
    at: Duration
    uncordon: Duration | None = None
    reason: str = "maintenance"

    def __post_init__(self) -> None:
        check_field_types(self, f"drain of {self.node!r}")
        duration_ns(self.at, f"drain of {self.node!r}, at")
        if self.uncordon is not None:
            duration_ns(self.uncordon, f"drain of {self.node!r}, uncordon", least_ns=1)


class _Step(NamedTuple):
    """The start or the end of a drain. At equal times, ends come first."""

    at_ns: int
    starts: bool
    node_row: int
    owner: str
    reason: str


class Drains:
    """Controller that starts each drain, and uncordons its node, at the scheduled times."""

    name = "drains"
    rank: int = Rank.HEALING
    watches_pods = False
    watches_nodes = False

    def __init__(self, drains: Sequence[Drain], evictor: Evictor, state: ClusterStatePort) -> None:
        self._evictor = evictor
        self._state = state
        self._due: list[_Step] = []
        for number, drain in enumerate(drains, 1):
            row = state.node_row(drain.node)
            if row < 0:
                raise UnknownName("node", drain.node, state.node_names, "In health, drains.")
            start = _Step(duration_ns(drain.at), True, row, f"drain {number} ({drain.reason})", drain.reason)
            self._due.append(start)
            if drain.uncordon is not None:
                self._due.append(start._replace(at_ns=start.at_ns + duration_ns(drain.uncordon), starts=False))
        self._due.sort(key=lambda step: (step.at_ns, step.starts, step.node_row))

    def next_ns(self, now_ns: int) -> int | None:
        return self._due[0].at_ns if self._due else None

    def run_once(self, now_ns: int) -> None:
        while self._due and self._due[0].at_ns <= now_ns:
            step = self._due.pop(0)
            if not self._state.node_alive[step.node_row]:
                continue
            if step.starts:
                self._evictor.drain(step.node_row, step.reason, now_ns, owner=step.owner)
            else:
                self._evictor.uncordon(step.node_row, now_ns, step.owner)
