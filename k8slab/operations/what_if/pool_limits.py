"""Name the NodePools whose limits keep Karpenter from launching a node for a pod."""

from collections import defaultdict
from collections.abc import Mapping
from fractions import Fraction

from k8slab.application.node_autoscaling.karpenter.pools import NODE_LIMIT
from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.domain.cluster.columns import PodColumns
from k8slab.domain.cluster.pod_spec import PLAIN
from k8slab.domain.cluster.taints import any_untolerated
from k8slab.operations.what_if.reasons import Reason
from k8slab.simulation.node_autoscaling.karpenter import POOL_LABEL
from k8slab.simulation.node_autoscaling.node_labels import selects_node
from k8slab.simulation.runtime.world import World
from k8slab.units import joined
lazy from k8slab.application.node_autoscaling.karpenter.provisioning import EXCEEDS_LIMITS


def limits_by_pool(dump: Dump) -> dict[str, str]:
    """Return the limits of each NodePool that has any, as they are written."""
    limits = {pool.name: pool.spec.inside("limits").content for pool in dump.of("NodePool")}
    return {name: ", ".join(f"{key}: {value}" for key, value in own.items()) for name, own in limits.items() if own}


def full_pools(dump: Dump) -> dict[str, str]:
    """Return the result of `limits_by_pool` for the pools whose nodes in the dump already reach a limit."""
    limits = limits_by_pool(dump)
    return {pool.name: limits[pool.name] for pool in dump.of("NodePool") if _is_full(pool, dump)}


def _is_full(pool: ApiObject, dump: Dump) -> bool:
    used: defaultdict[str, Fraction] = defaultdict(Fraction)
    for node in dump.of("Node"):
        if node.labels.get(POOL_LABEL) == pool.name:
            used[NODE_LIMIT] += 1
            for name, amount in (node.status.quantities("capacity") or node.status.quantities("allocatable")).items():
                used[name] += amount
    return any(used[name] >= limit > 0 for name, limit in pool.spec.quantities("limits").items())


def rows_beyond_limits(world: World) -> set[int]:
    """Return the pods for which Karpenter's last event says that a launch would exceed a pool's limits."""
    events = world.sink.columns("events")
    failed = events["event"] == "FailedScheduling"
    # The scheduler's events have the same name, and an event has only a text.
    failed &= events["controller"] == "karpenter"
    last = dict(zip(events["pod_row"][failed].tolist(), events["detail"][failed], strict=True))
    return {row for row, text in last.items() if EXCEEDS_LIMITS in text}


def with_pool_limits(reason: Reason, pods: PodColumns, index: int, world: World, limits: Mapping[str, str]) -> Reason:
    """Return the reason of a pod of `rows_beyond_limits`, after the limits of the pools whose nodes it accepts."""
    assert world.parts.cloud is not None
    spec = pods.specs[index] or PLAIN
    tolerations = pods.tolerations[index] or ()
    pools = set()
    for group in world.parts.cloud.groups:
        template = group.template
        is_tolerated = not any_untolerated((taint for taint in template.taints if taint.hard), tolerations)
        if is_tolerated and selects_node(spec, template.labels):
            pools.add(template.labels[POOL_LABEL])
    names = tuple(sorted(pools & limits.keys()))
    if not names:
        return reason
    described = joined(f"NodePool {name} ({limits[name]})" for name in names)
    return reason._replace(text=f"another node would exceed the limits of {described}; {reason.text}", node_pools=names)
