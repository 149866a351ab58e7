"""Encode inter-pod constraints and preferences once for all scheduling simulations on the same input."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple

import numpy as np
import numpy.typing as npt

from k8slab.application.node_autoscaling.karpenter.pools import Offerings
from k8slab.application.node_autoscaling.karpenter.preferences import NodeRequirements, PodPreferences, matching_nodes
from k8slab.domain.arrays import Ints
from k8slab.domain.columns import Codes, NodeColumns, PodColumns
from k8slab.domain.node_autoscaling.node_template import NodeTemplate, template_columns, with_node_name, with_templates
from k8slab.policies.engine.compiled import group_equal_rows
from k8slab.policies.engine.scan import InterPodEncoder
from k8slab.policies.policy import Policy
from k8slab.policies.snapshot import SchedulingSnapshot

if TYPE_CHECKING:
    from k8slab.kernels.node_autoscaling.node_claims_inter_pod import RelaxationSteps, TopologyCounts, TopologyHosts
    from k8slab.kernels.scheduling.inter_pod import InterPodTables


class ConstraintTables(NamedTuple):
    """The arguments of the `node_claims_inter_pod` kernel that depend only on the simulation input."""

    steps: RelaxationSteps
    hosts: TopologyHosts
    relations: InterPodTables
    counts: TopologyCounts


def group_equivalent_pods(pods: PodColumns) -> tuple[npt.NDArray[np.int32], Ints]:
    """Group pods with equal namespace, labels, spec and tolerations.

    Returns the kind of each pod, int32[P], and one representative of each kind, int64[K].
    """
    columns: list[Codes[Any]] = [pods.namespaces, pods.specs, pods.tolerations, *pods.labels.values()]
    return group_equal_rows(np.column_stack([column.codes for column in columns]).astype(np.int64))


def build_inter_pod_tables(
    policy: Policy,
    nodes: NodeColumns,
    upcoming: list[NodeTemplate],
    of_node: Ints,
    options: list[NodeTemplate],
    domains: tuple[Ints, list[NodeTemplate]],
    offerings: Offerings,
    kind: npt.NDArray[np.int32],
    pods: PodPreferences,
    claims: int,
) -> tuple[ConstraintTables, NodeColumns]:
    """Return the tables for a policy's host port, topology spread and pod affinity filters, and the hosts.

    nodes    : existing nodes
    upcoming : upcoming nodes, which follow them
    of_node  : int64[M]  index of each simulated node among both
    options  : template of each launch option
    domains  : the topology domain of each option, int64[G], and an empty node for each domain
    kind     : int32[P]  kind of each simulated pod
    pods     : one pod of each kind
    """
    from k8slab.kernels.node_autoscaling.node_claims_inter_pod import TopologyHosts

    domain, empty = domains
    spare = [
        with_node_name(template, f"spare-{number}-{k}")
        for k in range(1 + claims)
        for number, template in enumerate(empty)
    ]
    first = len(nodes) + len(upcoming)
    snapshot = policy.snapshot(with_templates(nodes, [*upcoming, *spare]), pods.columns)
    related = InterPodEncoder(policy, snapshot, np.arange(len(pods.columns)))
    relations = related.tables()
    hosts = TopologyHosts(
        of_node,
        np.arange(first, first + len(empty)),
        np.arange(first + len(empty), first + len(spare)).reshape(claims, -1),
        domain,
        np.argsort(offerings.price, kind="stable"),
        _host_contributions(snapshot),
    )
    steps = _encode_steps(snapshot, template_columns(options, nodes.schema), related.keys(), kind, pods, first)
    counts = _encode_counts(snapshot, related, len(relations.rows))
    return ConstraintTables(steps, hosts, relations, counts), snapshot.nodes


def _encode_steps(
    snapshot: SchedulingSnapshot,
    options: NodeColumns,
    key: Ints,
    kind: npt.NDArray[np.int32],
    pods: PodPreferences,
    first: int,
) -> RelaxationSteps:
    """Encode the relaxation steps. `key` is int64[2, .], and `first` is the first empty host."""
    from k8slab.kernels.node_autoscaling.node_claims_inter_pod import RelaxationSteps

    requirements: dict[NodeRequirements, int] = {}
    step, variant, variants, label = [0], [0], list[int](), list[int]()
    for item in range(pods.count):
        for rows, node in pods.steps(item):
            variants += rows
            variant.append(len(variants))
            label.append(requirements.setdefault(node, len(requirements)))
        step.append(len(label))
    base_variant = len(variants) + np.arange(pods.count)
    variants += range(pods.count)
    return RelaxationSteps(
        kind,
        np.array(step),
        np.array(variant),
        np.ascontiguousarray(key[:, variants].T),
        base_variant,
        np.array([pods.is_retryable(item) for item in range(pods.count)], dtype=np.bool_),
        np.array(label),
        # Empty hosts always match: their labels and taints are checked per option.
        np.array(
            [matching_nodes(item, snapshot.nodes) | (np.arange(len(snapshot.nodes)) >= first) for item in requirements]
        ),
        np.array([matching_nodes(item, options) for item in requirements]),
    )


def _encode_counts(snapshot: SchedulingSnapshot, encoder: InterPodEncoder, rows: int) -> TopologyCounts:
    from k8slab.kernels.node_autoscaling.node_claims_inter_pod import TopologyCounts

    hosts = np.concatenate([np.zeros(0, dtype=np.int64), *(counter.layout.nodes for counter in snapshot.counters)])
    return TopologyCounts(*encoder.counts(), snapshot.ports.copy(), hosts, np.zeros(rows, dtype=np.int64))


def _host_contributions(snapshot: SchedulingSnapshot) -> Ints:
    """Return the contribution of each host's pods to each counter, int64[T, H]."""
    contribution = np.zeros((len(snapshot.counters), 1 + len(snapshot.nodes)), dtype=np.int64)
    slot = np.arange(1, contribution.shape[1], dtype=np.int32)
    for row, counter in zip(contribution, snapshot.counters, strict=True):
        assert snapshot.placements is not None
        snapshot.placements.tally(counter, slot, row)
    return np.ascontiguousarray(contribution[:, 1:])
