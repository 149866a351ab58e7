"""Columns of pods that come, wait and end over a stretch of time, without anything compiled."""

from __future__ import annotations

from typing import Final, NamedTuple

import numpy as np
import numpy.typing as npt

from k8slab.kernels.arrays import Ints, Mask

# What is told, of Told.verb.
ADDED, BOUND, ENDED, JOINED = 0, 1, 2, 3


class Pods(NamedTuple):
    """First the n pods that come, by time; then the W that wait. All have n + W rows.

    row         : int64  of the state
    kind        : int64  the class that they are decided by
    lifetime_ns : int64  how long one runs once it is bound, MAX for on and on; 0 for none that comes
    priority    : int64
    may_wait    : bool   nothing follows from its being refused but that it waits
    may_go      : bool   nothing follows from its being bound
    refusals, since_ns, sequence : int64  of those that wait; written
    """

    row: Ints
    kind: Ints
    lifetime_ns: Ints
    priority: Ints
    may_wait: Mask
    may_go: Mask
    refusals: Ints
    since_ns: Ints
    sequence: Ints


class Ends(NamedTuple):
    """Pods that run and end, by time and then by row. at_ns, row, kind, node : int64[D]"""

    at_ns: Ints
    row: Ints
    kind: Ints
    node: Ints


class Joins(NamedTuple):
    """Empty nodes that come, by time; nobody is put there before.

    at_ns, row : int64[J]    the state's row that each will have, ascending
    group      : int64[J]    see Upcoming
    node       : int64[J]    filled by the player, as is
    allowed    : bool[J, C]  may a class use it
    """

    at_ns: Ints
    row: Ints
    group: Ints
    node: Ints
    allowed: Mask


_NONE: Final = np.zeros(0, dtype=np.int64)
NO_JOINS: Final = Joins(_NONE, _NONE, _NONE, _NONE, np.zeros((0, 0), dtype=np.bool_))


class Rules(NamedTuple):
    """How those that were refused wait: application.scheduling.controller.

    spans_ns : int64[S]  the back-off after the k-th refusal, the last for all later ones
    window_ns : back-offs that end in the same window are over together
    backs_off : False for no back-off at all
    late_ns, every_ns : who waits for longer than late_ns is tried at the next multiple of every_ns
    down     : bool[d]   nodes where more follows from a binding, as from one that is down; those beyond d aren't any
    """

    spans_ns: Ints
    window_ns: int
    backs_off: bool
    late_ns: int
    every_ns: int
    down: Mask


class Batches(NamedTuple):
    """A loop that looks at pods that wait in batches: one is opened by a pod that is refused for the first time.

    idle_ns, most_ns : it is closed so long after the last such pod, or the first
    retry_ns         : while somebody waits, the loop opens one itself so long after the last such pod
    times            : int64[2]  when the open one was opened, -1 for none, and when the last such pod came; written.
                       Empty for no such loop
    """

    idle_ns: int
    most_ns: int
    retry_ns: int
    times: Ints


NO_BATCHES: Final = Batches(0, 0, 0, _NONE)


class Upcoming(NamedTuple):
    """Nodes that were asked for and haven't joined, of G groups; pods are of the K classes of whoever asked.

    nodes   : int64[G]
    room    : int64[G, R]   of an empty one
    kind    : int32[>= P]   by the state's row
    request : int64[K, R]
    allowed : bool[K, G]
    """

    nodes: Ints
    room: Ints
    kind: npt.NDArray[np.int32]
    request: Ints
    allowed: Mask


NONE_UPCOMING: Final = Upcoming(
    _NONE, _NONE.reshape(0, 0), _NONE.astype(np.int32), _NONE.reshape(0, 0), NO_JOINS.allowed
)


class Arrears(NamedTuple):
    """Looks that may ask for nodes, one a pod at the most, and are made afterwards: before any of those can join.

    boot_ns : int64[M]     of the next k + 1 nodes that are asked for, none joins sooner after that. No more may be
    others  : how many pods ask at each look beside those that wait
    waited  : int64[2, M]  written: of each such look its instant and the row of who waited, in their order; then as
                           it was
    """

    boot_ns: Ints
    others: int
    waited: Ints


NO_ARREARS: Final = Arrears(_NONE, 0, _NONE.reshape(2, 0))


class Rounds(NamedTuple):
    """A loop that looks around every so often, and finds nothing to do while no node grows idle and all who wait have
    room on `upcoming` nodes, by first fit.

    next_ns, every_ns : when it looks. A course ends before a look that isn't for nothing. Where none ever is, every_ns
                        is 0 and next_ns when it is due, as things are
    before_ns : until then this holds
    most      : float64[N]  by the state's row: idle is a node of which no larger share of any of `shared` is requested,
                            below 0 for one that doesn't matter. One that comes is idle. Empty where no node does matter
    shared    : int64[.]    rows of resources
    batches   : a course ends before one is closed, or opened by the loop itself
    arrears   : a course goes on over these looks as well
    """

    next_ns: int
    every_ns: int
    before_ns: int
    most: npt.NDArray[np.float64]
    shared: Ints
    batches: Batches = NO_BATCHES
    upcoming: Upcoming = NONE_UPCOMING
    arrears: Arrears = NO_ARREARS


NO_ROUNDS: Final = Rounds(2**63 - 1, 0, 2**63 - 1, np.zeros(0), _NONE)


class Told(NamedTuple):
    """What happened, in order. at_ns, pod, node : int64[K], verb : int8[K]; node -1 for ADDED, pod -1 for JOINED"""

    at_ns: Ints
    verb: npt.NDArray[np.int8]
    pod: Ints
    node: Ints


class Course(NamedTuple):
    """What is to be lived through.

    before_ns : all instants before this one
    at_ns     : int64[n], when the first n of `pods` come
    line      : int64[W], those that wait, as places in `pods`, in their order
    sequence  : the number of the next that comes back
    """

    before_ns: int
    at_ns: Ints
    pods: Pods
    ends: Ends
    line: Ints
    sequence: int
    rules: Rules
    joins: Joins
    rounds: Rounds = NO_ROUNDS

    def plain(self) -> tuple[object, ...]:
        """As plain tuples, whose type numba finds five times as fast: of others it reads all names at each call."""
        before_ns, at_ns, pods, ends, line, sequence, rules, joins, rounds = self
        looks = rounds[:-3], rounds.batches[:], rounds.upcoming[:], rounds.arrears[:]
        return before_ns, at_ns, pods[:], ends[:], line, sequence, rules[:], joins[:], looks


class Lived(NamedTuple):
    """What came of it.

    before_ns  : the first instant that wasn't lived through: the course's, or one that has to go step by step
    line       : int64[W]  those that wait now, as places in the course's pods, in their order
    sequence   : the number of the next that comes back
    tried      : how often a pod was tried
    refused_ns, refused : int64[F]  who was refused for the first time (places in pods), and when
    """

    told: Told
    before_ns: int
    line: Ints
    sequence: int
    tried: int
    refused_ns: Ints
    refused: Ints
