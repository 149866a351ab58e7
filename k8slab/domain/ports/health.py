"""Ports that report failures and heartbeats."""

from collections.abc import Collection, Sequence
from typing import Protocol

import numpy as np
import numpy.typing as npt

from k8slab.domain.arrays import Ints
from k8slab.domain.models import (
    Node,
    Pod,
)


class HealthSourcePort(Protocol):
    """A source of pod failures and node heartbeats: real reports or a fault model."""

    def failed_pods(self, running: Sequence[Pod], now_ns: int) -> Collection[str]:
        """Report new pod failures. Each failure is reported once.

        Parameters
        ----------
        running : sequence of Pod
            The pods to check.
        now_ns : int
            The current time in nanoseconds.

        Returns
        -------
        collection of str
            The IDs of the pods that have failed.
        """

    def heard_from(self, nodes: Sequence[Node], now_ns: int) -> Collection[str]:
        """Report the nodes that sent a heartbeat since the previous call.

        Parameters
        ----------
        nodes : sequence of Node
            The nodes to check.
        now_ns : int
            The current time in nanoseconds.

        Returns
        -------
        collection of str
            The IDs of the nodes that sent a heartbeat.
        """


class HeartbeatPort(Protocol):
    """Reports when a failure detector starts or stops suspecting a node.

    A simulation computes these transitions analytically; a live system derives them from heartbeats.
    """

    def next_ns(self, now_ns: int) -> int | None:
        """Return the time of the next transition, assuming no new input.

        Parameters
        ----------
        now_ns : int
            The current time in nanoseconds.

        Returns
        -------
        int or None
            The time in nanoseconds, or None if no transition is expected.
        """

    def take(self, now_ns: int) -> tuple[Ints, npt.NDArray[np.bool_]]:
        """Consume the transitions up to a time, in order.

        Parameters
        ----------
        now_ns : int
            The current time in nanoseconds.

        Returns
        -------
        node_rows : int64[C]
            The node of each transition.
        suspected : bool[C]
            Whether the node is suspected after the transition.
        """
