"""Decide which of the notices that a change causes rule out an ok answer.

Besides unknown kinds and unmodeled fields, these parts of a change are not evaluated: a webhook or an admission policy
whose rules match a modeled kind; a VerticalPodAutoscaler in a mode other than Off; a NodePool, unless Karpenter is
simulated and replaces all nodes that no longer match it; a new ScaledObject with a trigger other than cpu and memory,
or whose workload already has an autoscaler; new replicas for a workload that KEDA scales; an update of a running custom
workload other than an Argo Rollout; and a new PriorityClass that is the global default. The other modules of this
package describe further cases.
"""

from collections.abc import Iterable
from typing import Final

from k8slab.datasets.kubernetes.notice_kinds import Effect, effect_of
from k8slab.domain.notices import Notice

_EVALUATED: Final = frozenset({Effect.CAVEAT, Effect.ASSUMPTION, Effect.ROUTINE, Effect.IN_ANSWER, Effect.NOTE})


def unevaluated(notices: Iterable[Notice]) -> list[Notice]:
    """Return the notices that mean that a part of the change is refused or was not evaluated."""
    return [notice for notice in notices if effect_of(notice.code) not in _EVALUATED]


def is_refusal(notice: Notice) -> bool:
    """Return whether a notice says that the change is known to fail."""
    return effect_of(notice.code) is Effect.REFUSAL


def is_in_answer(notice: Notice) -> bool:
    """Return whether a notice only repeats what the answer says."""
    return effect_of(notice.code) in (Effect.IN_ANSWER, Effect.NOTE)
