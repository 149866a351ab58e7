"""The notices that limit an answer without ruling out that it is ok. The text of an answer repeats them."""

from collections.abc import Iterable
from typing import Final

from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.keda import horizontal_autoscalers
from k8slab.datasets.kubernetes.notice_kinds import Effect, effect_of
from k8slab.domain.notices import Notice
from k8slab.operations.what_if.checks.verdict import is_in_answer
from k8slab.operations.what_if.pool_limits import full_pools
from k8slab.simulation.adoption.node_autoscalers.cluster_autoscaler import has_cluster_autoscaler
from k8slab.simulation.adoption.timers import is_unhealthy
from k8slab.units import counted, joined

NO_BUDGETS: Final = Notice("no-budgets", "The dump has no PodDisruptionBudget, so none limits the drain.")
ONE_ORDER: Final = Notice("one-order", "Only one order of placing the pods was simulated; another seed tries another.")
NO_AUTOSCALER: Final = Notice(
    "node-autoscaler", "The dump has no NodePool or cluster-autoscaler that can be simulated, so no autoscaler acts."
)
NO_VALIDATION: Final = Notice("no-validation", "The API server's validation did not run; --server-dry-run includes it.")
UNREADY_NODES: Final = "unready-nodes"
_NODE_POOL_LABEL: Final = "karpenter.sh/nodepool"
_MAX_NAMED: Final = 3


def among(notices: Iterable[Notice]) -> list[Notice]:
    """Return the notices that are caveats."""
    return [notice for notice in notices if effect_of(notice.code) in (Effect.CAVEAT, Effect.INCOMPLETE_DUMP)]


def notes(notices: Iterable[Notice]) -> list[str]:
    """Return the messages that say what was done with the applied objects."""
    return [notice.message for notice in notices if effect_of(notice.code) is Effect.NOTE]


def is_routine(notice: Notice) -> bool:
    """Return whether a notice cannot change a verdict."""
    return effect_of(notice.code) is Effect.ROUTINE or is_in_answer(notice)


def node_autoscaler(dump: Dump) -> list[Notice]:
    """Return the caveat for pods that do not fit, if the dump shows that a node autoscaler runs."""
    pools = {pool.name for pool in dump.of("NodePool")}
    pools |= {node.labels[_NODE_POOL_LABEL] for node in dump.of("Node") if _NODE_POOL_LABEL in node.labels}
    if pools:
        left_out = f"Karpenter is left out, and {_named(sorted(pools), 'NodePool')} may"
    elif has_cluster_autoscaler(dump):
        left_out = "cluster-autoscaler is left out, and it may"
    else:
        return []
    message = f"{left_out} launch nodes for pods that do not fit. --with-autoscalers includes it."
    if full := full_pools(dump):
        reached = [f"{name} ({limits})" for name, limits in full.items()]
        message += f" But the limits of {_named(reached, 'NodePool')} are already reached."
    return [Notice("node-autoscaler", message, max(1, len(pools)))]


def unready_nodes(dump: Dump) -> list[Notice]:
    """Return the caveat for a cluster that is mostly down already, so that a change can do little further harm."""
    count = dump.summary("Node", _count_unready)
    if count <= dump.count("Node") / 2:
        return []
    share = f"{count:,} of {counted(dump.count('Node'), 'node')}"
    return [Notice(UNREADY_NODES, f"In the dump, {share} {'is' if count == 1 else 'are'} already NotReady.", count)]


def _count_unready(nodes: list[ApiObject]) -> int:
    return sum(map(is_unhealthy, nodes))


def outage_by_chance(workloads: list[str]) -> Notice:
    """Return the caveat for workloads that have an outage only in other orders of placement."""
    message = f"In another order of placing the pods, there is an outage of {_named(workloads, 'workload')}."
    return Notice("outage-by-chance", message, len(workloads))


def undrained_nodes(nodes: list[str]) -> list[Notice]:
    """Return the notice for the nodes that a series of drains does not reach."""
    if not nodes:
        return []
    message = f"The drains stop before {_named(nodes, 'node')}, so it is unknown where the pods there would go."
    return [Notice("undrained-nodes", message, len(nodes))]


def absent_volumes(workloads: list[str]) -> list[Notice]:
    """Return the notice for workloads that cannot be placed again, because the dump lacks their volumes."""
    if not workloads:
        return []
    message = f"Where the pods of {_named(workloads, 'workload')} can run is unknown: the dump lacks their volumes."
    return [Notice("absent-volumes", message, len(workloads))]


def applied_autoscalers(before: Dump, after: Dump) -> list[Notice]:
    """Return the caveat for the HorizontalPodAutoscalers that a change adds."""
    if after is before:
        return []
    kind = "HorizontalPodAutoscaler"
    existing = {obj.full_name for obj in horizontal_autoscalers(before)}
    names = [obj.full_name for obj in horizontal_autoscalers(after) if obj.full_name not in existing]
    if not names:
        return []
    message = f"Of {_named(names, kind)}, only the replica bounds are evaluated; load can add pods up to maxReplicas."
    return [Notice("pod-autoscaler", message, len(names))]


def beyond_maximum(scalers: list[str], workloads: list[str]) -> Notice:
    """Return the notice for autoscalers that may want more pods than fit. `workloads` have findings at the maximum."""
    effect = f"pods of {_named(workloads, 'workload')} would not run" if workloads else "it is too large to simulate"
    message = (
        f"The load decides how many more pods {joined(scalers)} {'adds' if len(scalers) == 1 else 'add'} with the new "
        f"targets or requests. At the maximum, {effect}."
    )
    return Notice("beyond-maximum", message, len(scalers))


def _named(names: list[str], kind: str) -> str:
    if len(names) > _MAX_NAMED:
        return counted(len(names), kind)
    return f"{kind}{'s' if len(names) > 1 else ''} {joined(names)}"
