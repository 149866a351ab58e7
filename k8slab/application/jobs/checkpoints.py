"""The settings of jobs' checkpoints."""

from dataclasses import dataclass, fields
from typing import Literal

from k8slab.errors import InputError
from k8slab.units import duration_ns

# Why a queue policy stops a job. "resize" includes a move to other nodes.
StopReason = Literal["suspend", "restart", "resize"]


@dataclass(frozen=True)
class Checkpoints:
    """How much of its work a job keeps when it stops, and how long it needs to continue.

    Parameters
    ----------
    interval : str or float, optional
        The run time between checkpoints. A job that is preempted, evicted or hit by a fault continues from its last
        checkpoint, so with 0 it loses nothing. Without an interval it starts from zero, unless its queue suspended
        it.
    restart_cost : str or float, default 0
        How long a job holds its nodes without progress after each restart, resize or move.
    start_cost : str or float, default 0
        How long a job holds its nodes without progress after its first start.
    on_preemption : bool, default False
        Whether a job also takes a checkpoint when its queue preempts it.
    cost : str or float, default 0
        How long a job holds its nodes without progress after each interval, while it writes the checkpoint. The
        checkpoint is valid only once it is written. A cost requires an interval above 0.

    Raises
    ------
    InputError
        If an argument is invalid.

    Examples
    --------
    >>> Checkpoints("10m", restart_cost="30s").interval_ns
    600000000000
    """

    interval: str | float | None = None
    restart_cost: str | float = 0
    start_cost: str | float = 0
    on_preemption: bool = False
    cost: str | float = 0

    def __post_init__(self) -> None:
        _ = self.interval_ns, self.costs_ns  # parsing the durations validates them
        if not isinstance(self.on_preemption, bool):
            raise InputError(f"on_preemption is {self.on_preemption!r}; expected True or False")
        if self.cost_ns and not self.interval_ns:
            raise InputError(
                f"the checkpoint cost is {self.cost!r}, but the interval is {self.interval!r}; expected an interval "
                "above 0. For the time to save a preempted job, use the restart cost"
            )

    def __repr__(self) -> str:
        # Saved results identify their settings by this text, and those of earlier releases have no cost.
        shown = [item.name for item in fields(self) if item.name != "cost" or self.cost_ns]
        return f"{type(self).__qualname__}({', '.join(f'{name}={getattr(self, name)!r}' for name in shown)})"

    @property
    def cost_ns(self) -> int:
        """The time to write one checkpoint, in nanoseconds."""
        return duration_ns(self.cost, "checkpoint cost")

    @property
    def interval_ns(self) -> int | None:
        """The interval in nanoseconds, or None."""
        return None if self.interval is None else duration_ns(self.interval, "checkpoint interval")

    @property
    def costs_ns(self) -> tuple[int, int]:
        """The costs of the first start and of a restart, in nanoseconds."""
        return duration_ns(self.start_cost, "start cost"), duration_ns(self.restart_cost, "restart cost")

    def saves_on(self, reason: StopReason) -> bool:
        """Return whether a job keeps all of its work when its queue stops it."""
        return reason == "resize" or self.on_preemption or (reason == "suspend" and self.interval is None)
