"""Describe the verified commands that move all pods to new nodes: what they wait for, disrupt and give up."""

from collections import Counter
from dataclasses import replace

from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.domain.cluster.pod_spec import HOSTNAME, ZONE
from k8slab.operations.plans.answers import CheapestNodesPlan
from k8slab.operations.plans.commands.rehearsal import Rehearsal
from k8slab.operations.plans.commands.steps import Matching
from k8slab.operations.plans.given_up import given_up_by_migration, risks
from k8slab.operations.plans.settled import Settled, usage
from k8slab.operations.what_if.baseline import Baseline
from k8slab.simulation.node_autoscaling.instance_types import TYPE_LABEL


def with_drain_results(
    plan: CheapestNodesPlan, cluster: Settled, enlarged: Baseline, rehearsal: Rehearsal
) -> CheapestNodesPlan:
    """Return the plan with the results of its rehearsal. `enlarged` is the cluster with the new nodes."""
    after = Settled(replace(enlarged, steady_states={0: rehearsal.end}), allow=cluster.allow)
    nodes = usage(after.nodes, "after the drain")
    return replace(
        plan,
        notices=(*plan.notices, *(item for item in risks(rehearsal.disruptions) if item.code == "no-requests")),
        disruptions=rehearsal.disruptions,
        timeout_minutes=rehearsal.timeout_minutes,
        given_up=(*risks(rehearsal.disruptions), *given_up_by_migration(cluster, after, rehearsal.end)),
        awaited=_awaited(cluster.baseline.dump, enlarged.dump),
        drained_usage=nodes[~nodes["node"].isin(plan.replaced)],
    )


def _awaited(current: Dump, enlarged: Dump) -> list[Matching]:
    """Return for each type and zone of the new nodes how many nodes must exist."""
    existing = current.of("Node")
    # If the provider does not set a label on the existing nodes, it will not set it on the new ones.
    keys = [key for key in (TYPE_LABEL, ZONE) if any(key in node.labels for node in existing)]
    new = [node for node in enlarged.of("Node") if current.get("Node", node.name) is None]
    counts = Counter(tuple((key, node.labels[key]) for key in keys if key in node.labels) for node in new)
    kinds = []
    for labels, count in sorted(counts.items()):
        matching = [node for node in existing if set(labels) <= node.labels.items()]
        unready = [node.name for node in matching if _is_unready(node)]
        selector = ",".join(f"{key}={value}" for key, value in labels) or HOSTNAME
        fields = ",".join(f"metadata.name!={name}" for name in unready)
        kinds.append(Matching(count + len(matching) - len(unready), selector, fields))
    return kinds


def _is_unready(node: ApiObject) -> bool:
    condition = node.status.first_of_type("conditions", "Ready")
    return condition is not None and str(condition.get("status")) != "True"
