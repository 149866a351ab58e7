"""The notices that limit an answer without ruling out that it is ok. The text of an answer repeats them."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from k8slab.datasets.kubernetes.dump import Dump
from k8slab.domain.notices import Notice
from k8slab.units import counted, joined

NO_BUDGETS: Final = Notice("no-budgets", "The dump has no PodDisruptionBudget, so none limits the drain.")
ONE_ORDER: Final = Notice("one-order", "Only one order of placing the pods was simulated; another seed tries another.")
_CODES: Final = (
    NO_BUDGETS.code,
    ONE_ORDER.code,
    "insights-archive",
    "newer-kubernetes",
    "resized-replacement",
    "security-context",
    "node-autoscaler",
    "pod-autoscaler",
)
_NODE_POOL_LABEL: Final = "karpenter.sh/nodepool"
_MAX_NAMED: Final = 3


def among(notices: Iterable[Notice]) -> list[Notice]:
    """Return the notices that are caveats."""
    return [notice for notice in notices if notice.code in _CODES]


def node_autoscaler(dump: Dump) -> list[Notice]:
    """Return the caveat for pods that do not fit, if the dump shows that Karpenter runs."""
    pools = {pool.name for pool in dump.of("NodePool")}
    pools |= {node.labels[_NODE_POOL_LABEL] for node in dump.of("Node") if _NODE_POOL_LABEL in node.labels}
    if not pools:
        return []
    message = (
        f"Karpenter is left out, and {_named(sorted(pools), 'NodePool')} may launch nodes for pods that do not fit. "
        "`k8slab simulate` includes it."
    )
    return [Notice("node-autoscaler", message, len(pools))]


def applied_autoscalers(before: Dump, after: Dump) -> list[Notice]:
    """Return the caveat for the HorizontalPodAutoscalers that a change adds."""
    kind = "HorizontalPodAutoscaler"
    names = [obj.full_name for obj in after.of(kind) if before.get(kind, obj.full_name) is None]
    if not names:
        return []
    message = f"Of {_named(names, kind)}, only the replica bounds are evaluated; load can add pods up to maxReplicas."
    return [Notice("pod-autoscaler", message, len(names))]


def _named(names: list[str], kind: str) -> str:
    if len(names) > _MAX_NAMED:
        return counted(len(names), kind)
    return f"{kind}{'s' if len(names) > 1 else ''} {joined(names)}"
