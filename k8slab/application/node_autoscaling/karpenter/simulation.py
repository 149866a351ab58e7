"""Simulated scheduling: where pods would go on the nodes that are there, on those that come, and on new ones."""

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
# As kernels.node_autoscaling.node_claims has them, which isn't loaded before it is needed.
DELETE, REPLACE, NO_ROOM, TOO_MANY, NOT_YET, TOO_DEAR = range(1, 7)
# Where a pod would go that isn't for a node that is there.
NOWHERE, COMING, ON_CLAIM = -1, -2, -3


@dataclass(frozen=True, eq=False)
class Claim:
    """A node that should be launched. options : bool[G], what it may be; pods : int64[n] rows it is for"""

    options: Mask
    pods: Ints


@dataclass(frozen=True, eq=False)
class Trial:
    """What came of a simulated scheduling.

    pods   : int64[P]  rows in the order they were tried       duty : int8[P]
    node   : int64[P]  where each would go: a node row, or COMING, ON_CLAIM, NOWHERE
    claims : new nodes
    """

    pods: Ints
    duty: Duty
    node: Ints
    claims: tuple[Claim, ...]


@dataclass(frozen=True, eq=False)
class Scene:
    """Pods, nodes and options at one instant, as the kernels want them. Good until the next one is made.

    rows : int64[P]  of the pods          place : int64[N]  where each node row stands among `nodes`
    slow : whether any of the pods looks at other pods, or prefers something
    """

    rows: Ints
    pods: Pods
    nodes: Nodes
    place: Ints
    options: Options
    slow: bool

    def allowed(self, pod_class: int) -> Mask:
        """bool[M]: which nodes a class may use, as they are described."""
        nodes = self.nodes
        there = nodes.on_node[pod_class, nodes.row[: nodes.ready]]
        return np.concatenate([there, nodes.on_new[pod_class, nodes.coming]])


class TrialScheduler:
    """Makes scenes and tries pods on them.

    pools  : in the order they are asked; marked : gives bool[N], nodes that are on their way out
    policy : whose filters are asked where pods look at others, or prefer something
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
        # Of each class, its turn among pods: by cpu, then memory, largest first.
        self._turn: Ints = np.zeros(0, dtype=np.int64)

    @property
    def request(self) -> Ints:
        """int64[C, R]: of the classes that scenes speak of."""
        return self._fits.request

    def class_of(self, pods: Ints) -> Codes32:
        """int32[n]"""
        return self._fits.class_of(pods)

    def on_option(self, pod_class: int) -> Mask:
        """bool[G]: which options a class may use, as they are described."""
        return np.asarray(self._fits.on_template[pod_class])

    # -- scenes -------------------------------------------------------------------------------

    def scene(self, pods: Ints, duty: Duty, usable: Mask) -> Scene:
        """Pods to be placed now. usable : bool[G], options that can be had"""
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
        """int64[C]: by cpu, then memory, largest first; within a turn who came first."""
        request = self.request
        if len(self._turn) < len(request):
            _, turn = np.unique(-request[:, self._keys], axis=0, return_inverse=True)
            self._turn = turn.reshape(-1).astype(np.int64)
        return self._turn

    def _remaining(self) -> Ints:
        """int64[K, R]: what each pool's limits leave, with nodes that come counted in, and without those that go."""
        if not self._is_limited:
            return self._limits
        offerings, sizes = self._offerings, self._fleet.sizes()
        going = self._provider.group_of()[self._marked() & self._state.node_alive]
        sizes = sizes - np.bincount(going[going >= 0], minlength=len(sizes))
        used = np.zeros_like(self._limits)
        np.add.at(used, offerings.pool, sizes[:, None] * offerings.capacity)
        return np.where(self._limits < UNLIMITED, self._limits - used, UNLIMITED)

    def is_over_limits(self, options: Mask) -> bool:
        """Whether the pool of these has more than it may have already."""
        return self._is_limited and bool((self._remaining()[self._offerings.pool[np.argmax(options)]] < 0).any())

    def _relieved(self, scene: Scene, closed: Sequence[int]) -> Scene:
        """The same where these nodes count against no limit."""
        if not self._is_limited or not len(closed):
            return scene
        offerings, remaining = self._offerings, scene.options.remaining.copy()
        option = self._provider.group_of()[scene.nodes.row[list(closed)]]
        option = option[option >= 0]
        np.add.at(remaining, offerings.pool[option], offerings.capacity[option])
        return replace(scene, options=scene.options._replace(remaining=remaining))

    # -- trying --------------------------------------------------------------------------------

    def place(self, scene: Scene) -> Trial:
        """Where all of them would go; those without a place are left out."""
        found = self._run(scene, np.arange(len(scene.rows)), (), strict=False, most=len(scene.rows))
        assert found is not None
        return found

    def without(self, scene: Scene, nodes: Ints, pods: Ints) -> Trial | None:
        """Where the pods of these nodes would go together with all that must be placed in any case, on one new node at
        the most; None if they wouldn't. pods : int64[n], places among the scene's"""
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
        """The first candidate, from `begin` on, without which all would do; their number if none is. Fills `moves`."""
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
    """One candidate after another, for the kernel `first_move`; see there for the columns."""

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
        """home : int64[P] ascending, the candidate that each pod is on, -1 for those to be placed in any case"""
        head = np.bincount(home + 1, minlength=len(node_rows) + 1).cumsum()
        base = int(head[0])
        return cls(
            scene.place[node_rows], price, option, head - base, np.arange(base, len(home)),
            scene.pods.turn[:base].argsort(),
            np.zeros(len(node_rows), dtype=np.int8), np.full(len(home), -1, dtype=np.int64),
            np.zeros((2, len(scene.options.pool)), dtype=np.bool_),
        )  # fmt: skip
