"""What a workload's controller reports about it."""

from enum import StrEnum
from typing import NamedTuple


class Condition(StrEnum):
    """A change in a workload's conditions. For those that are also events, the value is the event's reason."""

    FAILED_CREATE = "FailedCreate"
    CREATE_RESUMED = "CreateResumed"
    DEADLINE_EXCEEDED = "ProgressDeadlineExceeded"
    PROGRESS_RESUMED = "ProgressResumed"
    ROLLOUT_COMPLETE = "RolloutComplete"


class ConditionChange(NamedTuple):
    """One change for the workload with the index `owner`."""

    time_ns: int
    owner: int
    condition: Condition
    detail: str
