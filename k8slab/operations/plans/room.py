"""Find the fewest moves after which some pending pods fit.

The search runs on the packing model (see `model`). A pod's home is the node on which it runs now, and a pending pod has
none. To place a pod, the search takes other pods, its victims, off a node, and places each victim in the same way. A
node is open if it may take pods.
"""

import math
from collections.abc import Iterator
from typing import Final, NamedTuple

import numpy as np

from k8slab.domain.arrays import Ints, Mask
from k8slab.experiments.progress import progress_bar
from k8slab.kernels.plans.packing import EFFORT, admitting_nodes, fewest_victims, move, select_victims
from k8slab.operations.plans.effort import Effort
from k8slab.operations.plans.model import Problem


class Width(NamedTuple):
    """How many nodes the search tries for a pod, and how many sets of victims on each."""

    nodes: int
    victim_sets: int


# A new pod displaces victims, and each victim may displace others once. The second level searches less widely.
_SEARCH_WIDTH: Final = (Width(nodes=64, victim_sets=12), Width(nodes=6, victim_sets=3))
# The searches for all pods together may take this many times `Effort.limit`.
_EFFORT_FACTOR: Final = 4
# After every two orders of victims, the noise on their sizes grows by this much.
_NOISE_STEP: Final = 0.2
# What a call from Python costs, in units of effort.
_CALL_EFFORT: Final = 2000


class Move(NamedTuple):
    """A pod of the model, and its new node."""

    pod: int
    node: int


class RoomSearch:
    """Places the pods that have no home, the largest first, each with as few moves as possible.

    Every pod moves to a node that has room at that time, so that the pods can move one at a time.
    """

    def __init__(self, problem: Problem, alive: Mask, effort: Effort) -> None:
        self._problem = problem
        self._model = problem.model
        self._effort = effort
        self._packing = problem.packing(problem.model.home, alive, effort.seed)
        self._random = np.random.default_rng(effort.seed)
        self._targets = np.flatnonzero(problem.model.home < 0).tolist()
        # The effort at which the search for the current pod should stop. `run` sets it for each pod.
        self._end = 0

    def lower_bound(self) -> float:
        """Return a lower bound on the moves, or infinity if no moves help. Call it before `run`."""
        model = self._model
        bound = 0.0
        classes, counts = np.unique(model.class_of[self._targets], return_counts=True)
        for pod_class, count in zip(classes.tolist(), counts.tolist(), strict=True):
            bound = max(bound, self._fewest_moves(pod_class, count))
        if len(self._targets) == 1 and not self._admitting(self._targets[0]).any():
            return max(bound, 1)
        return bound

    def run(self) -> list[Move] | None:
        """Return the moves in order, with those of the new pods among them, or None if no plan was found."""
        moves: list[Move] = []
        waiting = self._targets
        share = self._effort.limit(len(self._model.home)) * _EFFORT_FACTOR // len(waiting)
        with progress_bar("searching for a plan", len(waiting), show=self._effort.progress) as bar:
            while waiting:
                failed = []
                for pod in waiting:
                    self._end = self._packing.totals[EFFORT] + share
                    if (found := self._insert(pod)) is None:
                        failed.append(pod)
                        continue
                    self._apply(found)
                    moves += found
                    bar.advance()
                if len(failed) == len(waiting):
                    return None
                waiting = failed
        return moves

    def _insert(self, pod: int) -> list[Move] | None:
        """Return the shortest list of moves that was found for a pod. After Ctrl-C, the first one is taken."""
        before = self._packing.node_of.copy()
        is_open = self._packing.is_open.copy()
        best = None
        with self._effort.interruptible():
            for moves in self._ever_shorter(pod, math.inf, 0):
                best = moves
            return best
        # Ctrl-C may have left the packing in the middle of a move, so build it again.
        self._packing = self._problem.packing(before, is_open, self._effort.seed)
        return best or next(self._ever_shorter(pod, math.inf, 0), None)

    def _ever_shorter(self, pod: int, limit: float, depth: int) -> Iterator[list[Move]]:
        """Yield ways to place a pod that has no node, each with fewer other moves than the last and than `limit`."""
        model = self._model
        packing = self._packing
        admitting = np.flatnonzero(self._admitting(pod))
        if len(admitting):
            # No other pod needs to move. Take the node with the least free room.
            yield [Move(pod, int(admitting[(packing.free[admitting] @ model.scale).argmin()]))]
            return
        if depth == len(_SEARCH_WIDTH):
            return
        pod_class = model.class_of[pod]
        # By node, the fewest victims. A count above the number of pods means that no victims are enough.
        needed = np.maximum(self._victims_needed(model.request[pod_class]), 1)
        is_allowed = packing.is_open & model.allowed[model.mask_of[pod_class]]
        usable = np.flatnonzero(is_allowed & (needed <= len(model.home)))
        # Try the nodes that need the fewest victims first, and among them the emptiest.
        free_size = packing.free[usable] @ model.scale
        nodes = usable[np.lexsort((-free_size, needed[usable]))]
        for tried, node in enumerate(nodes.tolist()):
            if needed[node] >= limit or self._should_stop(depth, tried, has_solution=limit < math.inf):
                return
            for victims in self._victim_sets(pod, node, depth):
                if len(victims) >= limit:
                    continue
                moves = self._displace(pod, node, victims, limit, depth)
                if moves:
                    limit = len(moves) - 1  # The move of the pod itself does not count.
                    yield moves

    def _should_stop(self, depth: int, tried_nodes: int, *, has_solution: bool) -> bool:
        """Return whether the search for a pending pod (depth 0) or for a victim has gone far enough."""
        is_effort_spent = bool(self._packing.totals[EFFORT] > self._end) or self._effort.interrupted
        has_tried_full_width = tried_nodes >= _SEARCH_WIDTH[depth].nodes
        if depth > 0:
            return is_effort_spent or has_tried_full_width
        return is_effort_spent and (has_solution or has_tried_full_width)

    def _displace(self, pod: int, node: int, victims: list[int], limit: float, depth: int) -> list[Move] | None:
        """Return the moves that put a pod in the place of others, if those are fewer than `limit`. Nothing changes."""
        undo = self._apply([*(Move(victim, -1) for victim in victims), Move(pod, node)])
        # The victims must not return to this node.
        self._packing.is_open[node] = False
        moves: list[Move] = []
        for index, victim in enumerate(victims):
            # This victim and each later one take one move themselves. The rest of the limit is for displacing others.
            left = limit - len(moves) - (len(victims) - index)
            ways = list(self._ever_shorter(victim, left, depth + 1))
            if not ways:
                moves = []  # This victim has nowhere to go, so the whole attempt fails.
                break
            shortest = ways[-1]
            undo = self._apply(shortest) + undo
            moves += shortest
        self._packing.is_open[node] = True
        self._apply(undo)
        return [*moves, Move(pod, node)] if moves else None

    def _victim_sets(self, pod: int, node: int, depth: int) -> list[list[int]]:
        """Return sets of pods without which a pod fits a node, the smallest first."""
        model = self._model
        packing = self._packing
        # Only pods that have not moved yet can be victims. A pod is stuck if no other node admits it as things are.
        members = np.flatnonzero((packing.node_of == node) & (model.home == node))
        packing.is_open[node] = False
        is_stuck = np.array([not self._admitting(member).any() for member in members.tolist()], dtype=np.bool_)
        packing.is_open[node] = True
        deficit = np.maximum(model.request[model.class_of[pod]] - packing.free[node], 0)
        # By member, the shares of the missing resources that its removal frees, summed over the resources.
        relief = np.minimum(model.request[model.class_of[members]], deficit) @ (1 / np.maximum(deficit, 1))
        found: dict[bytes, list[int]] = {}
        for number in range(_SEARCH_WIDTH[depth].victim_sets):
            # The node keeps pods in this order: the pods that free the least come first. In every second attempt, the
            # stuck pods come before all others.
            noise = self._random.lognormal(sigma=number // 2 * _NOISE_STEP, size=len(members))
            is_preferred = is_stuck & (number % 2 == 0)
            order = members[np.lexsort((-members, relief * noise, ~is_preferred))]
            count = select_victims(model, packing, pod, node, order)
            # The kernel has put the victims at the start of `order`.
            if count > 0:
                victims = np.sort(order[:count])
                # Sets with the same classes of pods are equivalent.
                found.setdefault(model.class_of[victims].tobytes(), victims.tolist())
        return sorted(found.values(), key=len)

    def _apply(self, moves: list[Move]) -> list[Move]:
        """Make moves, and return those that undo them."""
        undo = []
        for pod, node in moves:
            undo.append(Move(pod, int(self._packing.node_of[pod])))
            move(self._model, self._packing, pod, node)
        self._packing.totals[EFFORT] += _CALL_EFFORT * len(moves)
        return undo[::-1]

    def _admitting(self, pod: int) -> Mask:
        admitting = np.zeros_like(self._packing.is_open)
        admitting_nodes(self._model, self._packing, pod, admitting)
        self._packing.totals[EFFORT] += _CALL_EFFORT
        return admitting

    def _victims_needed(self, request: Ints) -> Ints:
        """Return int64[N]: a lower bound on the pods that must leave each node so that a request fits."""
        needed = np.zeros(len(self._packing.is_open), dtype=np.int64)
        exact = np.zeros_like(request)
        exact[self._problem.exact] = request[self._problem.exact]
        fewest_victims(self._model, self._packing, exact, needed)
        return needed

    def _fewest_moves(self, pod_class: int, count: int) -> float:
        """Return the fewest pods that must leave their nodes so that the resources suffice for `count` of a class."""
        problem = self._problem
        most = np.minimum(problem.most_pods(pod_class, problem.room), count)
        needed = [self._victims_needed(copies * self._model.request[pod_class]) for copies in range(1, most.max() + 1)]
        # Dynamic programming over the nodes: fewest[k] is the fewest moves with which the nodes so far take k pods.
        # needed[c - 1][node] is the fewest moves with which one node takes c pods.
        fewest = np.append(0, np.full(count, np.inf))
        for node in np.flatnonzero(most).tolist():
            before = fewest.copy()
            for copies in range(1, most[node] + 1):
                np.minimum(fewest[copies:], before[:-copies] + needed[copies - 1][node], out=fewest[copies:])
        return float(fewest[count])
