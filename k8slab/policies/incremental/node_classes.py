"""What may be said of a node by itself: nodes that are described alike needn't be asked about again."""

from __future__ import annotations

from typing import Any, Final

import numpy as np

from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.columns import NodeColumns, PodColumns
from k8slab.policies import plugins
from k8slab.policies.engine.compiled import allowed_nodes, is_idle, is_static
from k8slab.policies.plugins.base import Decision, asks
from k8slab.policies.policy import Policy
from k8slab.policies.snapshot import Snapshot

# What of a node these say to a pod without a spec are its state and taints.
_BLIND: Final = (plugins.NodeUnschedulable, plugins.NodeName, plugins.TaintToleration, plugins.NodeResourcesFit)


def is_blind(policy: Policy, pods: PodColumns) -> bool:
    """Whether of a node's description only its state and taints matter to such pods."""
    static = [item for profile in policy.profiles for item in profile.filters if is_static(item)]
    affinity = [item for item in static if type(item) is plugins.NodeAffinity]
    known = all(type(item) in _BLIND or item in affinity for item in static)
    asks = any(item.added_required is not None for item in affinity)
    return known and not asks and not len(pods.specs.values)


def description(nodes: NodeColumns, row: int, blind: bool) -> Any:
    """A key that is equal for nodes of which static filters say the same."""
    words = nodes.state.item(row), nodes.alive.item(row), nodes.taints.codes.item(row), nodes.images.codes.item(row)
    if blind:
        return words
    labels = tuple(int(column.codes[row]) for column in nodes.labels.values())
    return words, labels, nodes.allocatable[:, row].tobytes()


def verdicts(policy: Policy, snapshot: Snapshot, pods: Ints) -> tuple[Mask, Ints, Mask]:
    """What is said of each node by itself to each of these pods of a snapshot.

    bool[N, n]  whether the filters that look at descriptions allow it
    int64[N, n] what the scores that compare nodes add to it, below 0 for less than to one of which nothing is said
    bool[n]     whether these scores have to compare nodes for a pod; 0 is added then
    """
    allowed = np.zeros((len(snapshot.nodes), len(pods)), dtype=np.bool_)
    liked, compares = np.zeros(allowed.shape, dtype=np.int64), np.zeros(len(pods), dtype=np.bool_)
    scores = [(score, weight) for score, weight in policy.scores if not is_idle(score, snapshot)]
    for column, pod in enumerate(pods.tolist()):
        allowed[:, column] = allowed_nodes(policy, snapshot, pod)
        decision = Decision.on(snapshot, pod)
        for score, weight in scores:
            if hasattr(score, "by_itself"):
                part = score.by_itself(decision)
                compares[column] |= part is None
                liked[:, column] += 0 if part is None else (weight * part).astype(np.int64)
    liked[:, compares] = 0
    return allowed, liked, compares


def heeds_others(policy: Policy, snapshot: Snapshot) -> Mask:
    """bool[P]: to which of the pods to schedule others may ever matter."""
    items = [item for item in (*policy.filters, *(score for score, _ in policy.scores)) if not is_idle(item, snapshot)]
    items = [item for item in items if hasattr(item, "heeds_others")]
    heeds = np.zeros(len(snapshot.pods), dtype=np.bool_)
    for pod in range(len(heeds)) if items else ():
        decision = Decision.on(snapshot, pod)
        heeds[pod] = any(asks(item, "heeds_others", decision) for item in items)
    return heeds


def labels_asked(policy: Policy, nodes: NodeColumns, pods: PodColumns) -> tuple[str, ...] | None:
    """The labels by which anybody tells pods apart; None where nobody does, by namespace neither."""
    snapshot = Snapshot(nodes, pods)
    items = (*policy.filters, *(score for score, _ in policy.scores))
    asking = [item for item in dict.fromkeys(items) if hasattr(item, "label_keys") and not is_idle(item, snapshot)]
    return tuple(sorted({key for item in asking for key in item.label_keys(snapshot)})) if asking else None
