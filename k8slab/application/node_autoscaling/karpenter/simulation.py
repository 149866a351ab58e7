"""Karpenter's scheduling simulation, which places pods on existing nodes, upcoming nodes and new NodeClaims."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace

import numpy as np
import numpy.typing as npt

from k8slab import kernels
from k8slab.application.node_autoscaling.feasibility import Fits
from k8slab.application.node_autoscaling.karpenter.nodes import Fleet
from k8slab.application.node_autoscaling.karpenter.plugin_simulation import (
    LEAVING,
    MANY,
    MOVING,
    PENDING,
    STUCK,
    UPCOMING,
    RelationalTrials,
)
from k8slab.application.node_autoscaling.karpenter.pools import UNLIMITED, Offerings, Pool
from k8slab.application.node_autoscaling.node_provider import NodeProviderPort
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.columns import Codes32
from k8slab.domain.ports import ClusterStatePort
from k8slab.domain.resources import CPU, MEMORY
from k8slab.kernels.node_autoscaling.node_claims_columns import Nodes, Options, Pods
from k8slab.policies.policy import Policy

Duty = npt.NDArray[np.int8]
__all__ = ["LEAVING", "MOVING", "PENDING", "Claim", "Moves", "Scene", "Trial", "TrialScheduler"]
# Copies of the constants in kernels.node_claims, which is not imported until it is needed.
DELETE, REPLACE, NO_ROOM, TOO_MANY, NOT_YET, TOO_DEAR = range(1, 7)
# Targets of a pod that is not placed on an existing node.
NOWHERE, COMING, ON_CLAIM = -1, -2, -3


@dataclass(frozen=True, eq=False)
class Claim:
    """A node to launch, with its launch options, bool[G], and the rows of its pods, int64[n]."""

    options: Mask
    pods: Ints


@dataclass(frozen=True, eq=False)
class Trial:
    """The result of a scheduling simulation.

    pods   : int64[P]  pod rows in scheduling order
    role   : int8[P]   PENDING, DRAINING or MOVING
    node   : int64[P]  each pod's node row, or ON_UPCOMING, ON_CLAIM or UNPLACED
    claims : the nodes to launch
    """

    pods: Ints
    duty: Duty
    node: Ints
    claims: tuple[Claim, ...]


@dataclass(frozen=True, eq=False)
class Scene:
    """The pods, nodes and launch options at one time, as kernel arguments. Valid until the next is built.

    rows       : int64[P]  pod rows
    position   : int64[N]  index of each node row in `nodes`
    relational : whether any pod has inter-pod constraints or preferences
    """

    rows: Ints
    pods: Pods
    nodes: Nodes
    place: Ints
    options: Options
    slow: bool

    def allowed(self, pod_class: int) -> Mask:
        """Return which nodes pass the static filters for a pod class, bool[M]."""
        nodes = self.nodes
        there = nodes.on_node[pod_class, nodes.row[: nodes.ready]]
        return np.concatenate([there, nodes.on_new[pod_class, nodes.coming]])


class TrialScheduler:
    """Builds simulation inputs and runs scheduling simulations on them.

    pools  : in order of precedence
    marked : returns the nodes that are marked for deletion, bool[N]
    policy : supplies the filters for pods with inter-pod constraints or preferences
    """

    def __init__(
        self,
        state: ClusterStatePort,
        provider: NodeProviderPort,
        fleet: Fleet,
        fits: Fits,
        pools: Sequence[Pool],
        offerings: Offerings,
        marked: Callable[[], Mask],
        policy: Policy,
    ) -> None:
        assert fits.relaxing is not None
        self._relational = RelationalTrials(policy, state, provider, offerings, relaxing=fits.relaxing)
        self._state = state
        self._provider = provider
        self._fleet = fleet
        self._fits = fits
        self._offerings = offerings
        none = np.zeros((0, 0), dtype=np.bool_)
        self._options = Options(
            none, offerings.room, offerings.capacity, offerings.pool, offerings.price, np.zeros((0, 0), dtype=np.int64)
        )
        self._marked = marked
        self._limits = np.stack([pool.limits for pool in pools])
        self._is_limited = bool((self._limits < UNLIMITED).any())
        self._keys = [state.schema.index(name) for name in (CPU, MEMORY)]
        # The scheduling rank of each class: by CPU, then by memory, largest first.
        self._turn: Ints = np.zeros(0, dtype=np.int64)

    @property
    def request(self) -> Ints:
        """int64[C, R]: the request of each pod class."""
        return self._fits.request

    def class_of(self, pods: Ints) -> Codes32:
        """Return the class of each of these pods, int32[n]."""
        return self._fits.class_of(pods)

    def on_option(self, pod_class: int) -> Mask:
        """Return which options pass the static filters for a pod class, bool[G]."""
        return np.asarray(self._fits.on_template[pod_class])

    # -- simulation inputs --------------------------------------------------------------------

    def scene(self, pods: Ints, duty: Duty, usable: Mask) -> Scene:
        """Build the input for scheduling these pods now. `usable`, bool[G], marks the available options."""
        state, fits, fleet = self._state, self._fits, self._fleet
        classes = fits.class_of(pods)
        coming = np.repeat(np.arange(len(self._provider.groups)), self._provider.upcoming())
        fleet.sync(len(coming))
        there, last = fleet.by_name, state.node_count
        fleet.free[last : last + len(coming)] = self._offerings.room[coming]
        is_open = np.concatenate([(fits.is_open() & ~self._marked())[there], np.ones(len(coming), dtype=np.bool_)])
        nodes = Nodes(
            np.concatenate([there, np.arange(last, last + len(coming))]), len(there), coming, is_open, fleet.free,
            fits.verdicts(), fits.on_template, fleet.start,
        )  # fmt: skip
        options = self._options._replace(on_option=fits.on_template & usable, remaining=self._remaining())
        asked = Pods(duty, classes, fits.request, (self._turns().take(classes) << 40) + pods)
        slow = fits.any_relational(classes)
        if not slow:
            kernels.node_claims.first_rooms(asked, nodes)
        return Scene(pods, asked, nodes, fleet.place, options, slow)

    def _turns(self) -> Ints:
        """Return each class's rank, int64[C]: by CPU, then by memory, largest first. Pod rows break ties."""
        request = self.request
        if len(self._turn) < len(request):
            _, turn = np.unique(-request[:, self._keys], axis=0, return_inverse=True)
            self._turn = turn.reshape(-1).astype(np.int64)
        return self._turn

    def _remaining(self) -> Ints:
        """Return the unused limits of each pool, int64[K, R]. Upcoming nodes count, and marked nodes do not."""
        if not self._is_limited:
            return self._limits
        offerings, sizes = self._offerings, self._fleet.sizes()
        going = self._provider.group_of()[self._marked() & self._state.node_alive]
        sizes = sizes - np.bincount(going[going >= 0], minlength=len(sizes))
        used = np.zeros_like(self._limits)
        np.add.at(used, offerings.pool, sizes[:, None] * offerings.capacity)
        return np.where(self._limits < UNLIMITED, self._limits - used, UNLIMITED)

    def is_over_limits(self, options: Mask) -> bool:
        """Return whether the pool of these options already exceeds its limits."""
        return self._is_limited and bool((self._remaining()[self._offerings.pool[np.argmax(options)]] < 0).any())

    def _relieved(self, scene: Scene, closed: Sequence[int]) -> Scene:
        """Return a copy of the input in which these nodes do not count against their pools' limits."""
        if not self._is_limited or not len(closed):
            return scene
        offerings, remaining = self._offerings, scene.options.remaining.copy()
        option = self._provider.group_of()[scene.nodes.row[list(closed)]]
        option = option[option >= 0]
        np.add.at(remaining, offerings.pool[option], offerings.capacity[option])
        return replace(scene, options=scene.options._replace(remaining=remaining))

    # -- simulations ---------------------------------------------------------------------------

    def place(self, scene: Scene) -> Trial:
        """Simulate provisioning for all pods. Pods that do not fit stay unplaced."""
        found = self._run(scene, np.arange(len(scene.rows)), (), strict=False, most=len(scene.rows))
        assert found is not None
        return found

    def without(self, scene: Scene, nodes: Ints, pods: Ints) -> Trial | None:
        """Simulate removing `nodes`, with at most one replacement. Return None if the pods do not fit.

        pods : int64[n]  indices into the input's pods: the pods of `nodes`, and those that every simulation includes
        """
        return self._run(scene, pods, scene.place[nodes].tolist(), strict=True, most=1)

    def _run(self, scene: Scene, pods: Ints, closed: Sequence[int], *, strict: bool, most: int) -> Trial | None:
        queue, scene = pods[scene.pods.turn[pods].argsort()], self._relieved(scene, closed)
        if scene.slow:
            claims, target, left = self._by_policy(scene, queue, closed, strict=strict, most=most)
            return None if claims < 0 else self._trial(scene, queue, target, left)
        is_open = scene.nodes.is_open.copy()
        is_open[list(closed)] = False
        target = np.full(len(scene.rows), -1, dtype=np.int64)
        left = np.zeros((most + 1, len(scene.options.pool)), dtype=np.bool_)
        used = np.zeros((most + 1, self.request.shape[1]), dtype=np.int64)
        claims = kernels.node_claims.schedule(
            queue, strict, scene.pods, scene.nodes._replace(is_open=is_open), scene.options, most, target, left, used,
            np.zeros(most + 1, dtype=np.int64),
        )  # fmt: skip
        return None if claims < 0 else self._trial(scene, queue, target, left[:claims])

    def _by_policy(
        self, scene: Scene, queue: Ints, closed: Sequence[int], *, strict: bool, most: int
    ) -> tuple[int, Ints, Mask]:
        return self._relational.run(scene, queue, self._marked(), closed, strict=strict, most=most)

    def _trial(self, scene: Scene, queue: Ints, target: Ints, left: Mask) -> Trial:
        mine, count = target[queue], len(scene.nodes.row)
        node = np.full(len(queue), NOWHERE, dtype=np.int64)
        there = (mine >= 0) & (mine < count)
        node[there] = np.where(mine[there] < scene.nodes.ready, scene.nodes.row[mine[there]], COMING)
        node[mine >= count] = ON_CLAIM
        pods = scene.rows[queue]
        claims = [Claim(left[k].copy(), pods[mine == count + k]) for k in range(len(left))]
        return Trial(pods, scene.pods.duty[queue], node, tuple(claims))

    def first_move(self, scene: Scene, moves: Moves, begin: int) -> int:
        """Return the first consolidatable candidate from `begin` on, or the number of candidates.

        The outcomes are written to `search`.
        """
        if scene.slow:
            return self._first_move_by_policy(scene, moves, begin)
        found: int = kernels.node_claims.first_move(
            begin, moves.nodes, moves.price, moves.option, moves.head, moves.pods, moves.base, scene.pods, scene.nodes,
            scene.options, moves.outcome, moves.target, moves.left,
        )  # fmt: skip
        return found

    def _first_move_by_policy(self, scene: Scene, moves: Moves, begin: int) -> int:
        for n in range(begin, len(moves.nodes)):
            pods = np.concatenate([moves.base, moves.pods[moves.head[n] : moves.head[n + 1]]])
            queue = pods[scene.pods.turn[pods].argsort()]
            closed = [int(moves.nodes[n])]
            claims, _, left = self._by_policy(self._relieved(scene, closed), queue, closed, strict=True, most=1)
            if claims >= 0:
                cheaper = claims == 0 or bool((scene.options.price[left[0]] < moves.price[n]).any())
                moves.outcome[n] = (REPLACE if claims else DELETE) if cheaper else TOO_DEAR
                if cheaper:
                    return n
            else:
                moves.outcome[n] = {STUCK: NO_ROOM, MANY: TOO_MANY, UPCOMING: NOT_YET}[claims]
        return len(moves.nodes)


@dataclass(frozen=True, eq=False)
class Moves:
    """The arrays of a single-node consolidation search. The `node_claims` kernel documents them."""

    nodes: Ints
    price: npt.NDArray[np.float64]
    option: Ints
    head: Ints
    pods: Ints
    base: Ints
    outcome: npt.NDArray[np.int8]
    target: Ints
    left: Mask

    @classmethod
    def of(cls, scene: Scene, node_rows: Ints, price: npt.NDArray[np.float64], option: Ints, home: Ints) -> Moves:
        """Build the arrays for these candidates.

        node_index : int64[P]  each pod's candidate, in ascending order; -1 for pods that every simulation includes
        """
        head = np.bincount(home + 1, minlength=len(node_rows) + 1).cumsum()
        base = int(head[0])
        return cls(
            scene.place[node_rows], price, option, head - base, np.arange(base, len(home)),
            scene.pods.turn[:base].argsort(),
            np.zeros(len(node_rows), dtype=np.int8), np.full(len(home), -1, dtype=np.int64),
            np.zeros((2, len(scene.options.pool)), dtype=np.bool_),
        )  # fmt: skip
