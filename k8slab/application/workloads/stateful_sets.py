"""Decide which pods of a StatefulSet to create or delete next. Pure functions.

Follows kube-controller-manager's stateful_set_control.go.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from k8slab.domain.columns import NEVER


class Member(NamedTuple):
    """A pod of a StatefulSet. `ready_ns` is the time at which it becomes ready, or NEVER if unknown."""

    row: int
    ready_ns: int
    terminating: bool


class Step(NamedTuple):
    """The next actions for a StatefulSet.

    make     : ordinals of the pods to create
    remove   : rows of the pods to delete
    again_ns : when to reconcile again, or NEVER to wait for a change
    """

    make: tuple[int, ...] = ()
    remove: tuple[int, ...] = ()
    again_ns: int = NEVER


def next_step(members: Mapping[int, Member], replicas: int, now_ns: int, *, parallel: bool = False) -> Step:
    """Return the next actions for a set whose pods, keyed by ordinal, should be 0 to replicas - 1.

    A pod is created once all lower ordinals are ready, so pods are replaced one at a time. A name is reused only after
    its previous pod is gone. When all pods are ready, excess pods are deleted, highest ordinal first. With `parallel`
    (podManagementPolicy Parallel), pods do not wait for each other.

    >>> one = Member(7, 0, False)
    >>> next_step({0: one}, 3, now_ns=5).make, next_step({0: one._replace(ready_ns=9)}, 3, now_ns=5)
    ((1,), Step(make=(), remove=(), again_ns=9))
    """
    excess = sorted((ordinal for ordinal in members if ordinal >= replicas), reverse=True)
    if parallel:
        to_remove = tuple(members[ordinal].row for ordinal in excess if not members[ordinal].terminating)
        return Step(tuple(ordinal for ordinal in range(replicas) if ordinal not in members), to_remove)
    for ordinal in range(replicas):
        if ordinal not in members:
            return Step(make=(ordinal,))
        if members[ordinal].terminating:
            return Step()
        if members[ordinal].ready_ns > now_ns:
            return Step(again_ns=members[ordinal].ready_ns)
    if excess and not members[excess[0]].terminating:
        return Step(remove=(members[excess[0]].row,), again_ns=now_ns)
    return Step()
