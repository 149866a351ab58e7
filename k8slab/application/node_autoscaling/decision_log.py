"""The decisions of cluster-autoscaler that its event tables lack. Explanations of a run read them."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import NamedTuple


class Backoff(NamedTuple):
    """An interval in which no node is launched in a group, given by its index, because a launch has failed."""

    group: int
    start_ns: int
    end_ns: int


@dataclass
class DecisionLog:
    """All entries are in order of time."""

    backoffs: list[Backoff] = field(default_factory=list)
