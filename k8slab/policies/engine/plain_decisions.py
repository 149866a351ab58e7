"""Choose nodes on the stepwise path without recording why, as a new installation does before it has compiled kernels.

`Policy.evaluate_snapshot` runs every plugin for every pod, and keeps each reason and score. Under a plain policy, most
of these results never change: only the free resources and the scores that read them do. `PlainDecisions` calls the same
plugins, but computes the constant results once. Its choices are the same.
"""

from dataclasses import replace
from typing import Any, Final, NamedTuple, Self

import numpy as np

from k8slab.domain.arrays import Floats, Mask
from k8slab.policies import plugins
from k8slab.policies.engine.compiled import KERNEL_INDEX, STATIC_FILTERS, allowed_nodes, is_idle, score_strategies
from k8slab.policies.node_plugins.plugin import NodeScore
from k8slab.policies.plugins.base import Decision, call_optional
from k8slab.policies.plugins.gpu_fit import model_codes
from k8slab.policies.snapshot import SchedulingSnapshot
from k8slab.policies.ties import Ties, best_node
lazy from k8slab.policies.policy import Policy

# Fewer pods do not repay the check of the policy.
_MIN_PODS: Final = 32
# The most kinds of constraints, because each keeps some values for every node.
_MAX_KINDS: Final = 256


class _Constants(NamedTuple):
    """The results that are equal for all pods with the same tolerations, spec and GPU model.

    allowed     : bool[N]  the nodes that pass the static filters
    idle_scores : by position among the scores, the result of one that rates all nodes alike. None if it is skipped
    """

    allowed: Mask
    idle_scores: dict[int, Floats | None]


class PlainDecisions:
    """The decisions for the pods of one snapshot. Use `of` to create it."""

    def __init__(self, policy: Policy, snapshot: SchedulingSnapshot, seed: int, ties: Ties) -> None:
        self._policy = policy
        self._snapshot = snapshot
        self._seed = seed
        self._ties = ties
        (self._fit,) = _changing_filters(policy, snapshot)
        self._on_all_nodes = Decision.on(snapshot, 0)
        pods = snapshot.pods
        codes = pods.tolerations.codes, pods.specs.codes, model_codes(pods)
        self._kind_of_pod = list(zip(*(column.tolist() for column in codes), strict=True))
        self._constants: dict[tuple[int, ...], _Constants] = {}
        # Floating-point addition depends on the order, so use that of `evaluate_snapshot`.
        self._scores = sorted(policy.scores, key=lambda item: type(item[0]) is NodeScore)

    @classmethod
    def of(cls, policy: Policy, snapshot: SchedulingSnapshot, seed: int, ties: Ties) -> Self | None:
        """Return the decisions, or None if each needs the full evaluation."""
        has_more_state = len(snapshot.nominated.pods) or snapshot.devices is not None or snapshot.claims is not None
        if len(snapshot.pods) < _MIN_PODS or has_more_state or not _is_plain(policy, snapshot):
            return None
        decisions = cls(policy, snapshot, seed, ties)
        return decisions if len(set(decisions._kind_of_pod)) <= _MAX_KINDS else None

    def choose(self, pod: int) -> int:
        """Return the pod's node, or -1 if the full evaluation must say why it has none."""
        constants = self._constants_of(pod)
        feasible = constants.allowed.copy()
        decision = replace(self._on_all_nodes, pod=pod, feasible=feasible)
        for rejection in self._fit.refuse(decision):
            feasible &= ~rejection.nodes
        if not feasible.any():
            return -1

        total = np.zeros(len(feasible))
        for position, (score, weight) in enumerate(self._scores):
            is_constant = position in constants.idle_scores
            values = constants.idle_scores[position] if is_constant else _normalized(score, decision)
            if values is not None:
                with np.errstate(over="ignore", invalid="ignore"):
                    total += weight * values
        if not np.isfinite(total).all():
            return -1
        return best_node(total, feasible, self._seed, int(self._snapshot.pods.rows[pod]), self._ties)

    def _constants_of(self, pod: int) -> _Constants:
        kind = self._kind_of_pod[pod]
        if kind not in self._constants:
            decision = replace(self._on_all_nodes, pod=pod)
            idle_scores = {
                position: _normalized(score, decision)
                for position, (score, _) in enumerate(self._scores)
                if _has_no_effect(score, self._snapshot)
            }
            self._constants[kind] = _Constants(allowed_nodes(self._policy, self._snapshot, pod), idle_scores)
        return self._constants[kind]


def _is_plain(policy: Policy, snapshot: SchedulingSnapshot) -> bool:
    """Return whether a placed pod affects later decisions only through the resources that it takes."""
    if not _is_built_in(policy) or len(policy.profiles) > 1 or policy.sampling is not None:
        return False
    if [type(item) for item in _changing_filters(policy, snapshot)] != [plugins.NodeResourcesFit]:
        return False
    return all(
        type(score) in (*KERNEL_INDEX, NodeScore) or _has_no_effect(score, snapshot)
        for score, _ in score_strategies(policy)
    )


def _changing_filters(policy: Policy, snapshot: SchedulingSnapshot) -> list[Any]:
    """Return the filters whose result for a pod can change while the pods are placed."""
    return [item for item in policy.filters if type(item) not in STATIC_FILTERS and not _has_no_effect(item, snapshot)]


def _has_no_effect(plugin: object, snapshot: SchedulingSnapshot) -> bool:
    return _is_built_in(plugin) and is_idle(plugin, snapshot)


def _is_built_in(item: object) -> bool:
    """Return False for an instance of a user's class, which may override any method of its base."""
    return type(item).__module__.startswith("k8slab.")


def _normalized(score: Any, decision: Decision) -> Floats | None:
    """Return a score's values, float64[N], or None if it skips the pod."""
    return None if call_optional(score, "passes_over", decision) else score.normalize(score.raw(decision), decision)
