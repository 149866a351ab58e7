"""Encode inter-pod constraints and preferences once for all scheduling simulations on the same input."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple

import numpy as np
import numpy.typing as npt

from k8slab.application.node_autoscaling.karpenter.pools import Offerings
from k8slab.application.node_autoscaling.karpenter.preferences import Description, Preferences, matching
from k8slab.domain.arrays import Ints
from k8slab.domain.columns import Codes, NodeColumns, PodColumns
from k8slab.domain.node_autoscaling.node_template import NodeTemplate, columns_of, named, with_templates
from k8slab.policies.engine.compiled import grouped
from k8slab.policies.engine.scan import Related
from k8slab.policies.policy import Policy
from k8slab.policies.snapshot import Snapshot

if TYPE_CHECKING:
    from k8slab.kernels.node_autoscaling.node_claims_inter_pod import Counts, Hosts, Wishes
    from k8slab.kernels.scheduling.inter_pod import Relations



class Company(NamedTuple):
    """The arguments of the `node_claims_inter_pod` kernel that depend only on the simulation input."""

    wishes: Wishes
    hosts: Hosts
    relations: Relations
    counts: Counts


def alike(pods: PodColumns) -> tuple[npt.NDArray[np.int32], Ints]:
    """Group pods with equal namespace, labels, spec and tolerations.

    Returns the kind of each pod, int32[P], and one representative of each kind, int64[K].
    """
    said: list[Codes[Any]] = [pods.namespaces, pods.specs, pods.tolerations, *pods.labels.values()]
    return grouped(np.column_stack([column.codes for column in said]).astype(np.int64))


def company_of(
    policy: Policy,
    nodes: NodeColumns,
    coming: list[NodeTemplate],
    of_node: Ints,
    options: list[NodeTemplate],
    domains: tuple[Ints, list[NodeTemplate]],
    offerings: Offerings,
    kind: npt.NDArray[np.int32],
    pods: Preferences,
) -> Company:
    """Build the tables for a policy whose only filters are host ports, topology spread and pod affinity.

    nodes    : existing nodes
    upcoming : upcoming nodes, which follow them
    of_node  : int64[M]  index of each simulated node among both
    options  : template of each launch option
    domains  : the topology domain of each option, int64[G], and an empty node for each domain
    kind     : int32[P]  kind of each simulated pod
    pods     : one pod of each kind
    """
    from k8slab.kernels.node_autoscaling.node_claims_inter_pod import Hosts

    domain, empty = domains
    spare = [named(one, f"spare-{number}-{k}") for k in range(2) for number, one in enumerate(empty)]
    first = len(nodes) + len(coming)
    snapshot = policy.snapshot(with_templates(nodes, [*coming, *spare]), pods.columns)
    related = Related(policy, snapshot, np.arange(len(pods.columns)))
    relations = related.relations()
    hosts = Hosts(
        of_node, np.arange(first, first + len(empty)), np.arange(first + len(empty), first + len(spare)), domain,
        np.argsort(offerings.price, kind="stable"), _lost(snapshot),
    )  # fmt: skip
    wishes = _wishes(snapshot, columns_of(options, nodes.schema), related.keys(), kind, pods, first)
    return Company(wishes, hosts, relations, _counts(snapshot, len(relations.rows)))


def _wishes(
    snapshot: Snapshot, options: NodeColumns, key: Ints, kind: npt.NDArray[np.int32], pods: Preferences, first: int
) -> Wishes:
    """Encode the relaxation steps. `key` is int64[2, .], and `first` is the first empty host."""
    from k8slab.kernels.node_autoscaling.node_claims_inter_pod import Wishes

    wanted: dict[Description, int] = {}
    step, voice, voices, label = [0], [0], list[int](), list[int]()
    for one in range(pods.count):
        for rows, node in pods.steps(one):
            voices += rows
            voice.append(len(voices))
            label.append(wanted.setdefault(node, len(wanted)))
        step.append(len(label))
    own = len(voices) + np.arange(pods.count)
    voices += range(pods.count)
    return Wishes(
        kind, np.array(step), np.array(voice), np.ascontiguousarray(key[:, voices].T), own,
        np.array([pods.wants_others(one) for one in range(pods.count)], dtype=np.bool_), np.array(label),
        # Empty hosts always match: their labels and taints are checked per option.
        np.array([matching(one, snapshot.nodes) | (np.arange(len(snapshot.nodes)) >= first) for one in wanted]),
        np.array([matching(one, options) for one in wanted]),
    )  # fmt: skip


def _counts(snapshot: Snapshot, rows: int) -> Counts:
    from k8slab.kernels.node_autoscaling.node_claims_inter_pod import Counts

    none: Ints = np.zeros(0, dtype=np.int64)
    amounts = [np.append(0, counter.amounts) for counter in snapshot.counters]
    hosts = [
        np.bincount(1 + counter.domain[counter.domain >= 0], minlength=len(counter.amounts) + 1)
        for counter in snapshot.counters
    ]
    return Counts(
        np.concatenate([none, *amounts]), np.array([part.sum() for part in amounts], dtype=np.int64),
        snapshot.ports.copy(), np.concatenate([none, *hosts]), np.zeros(rows, dtype=np.int64),
    )  # fmt: skip


def _lost(snapshot: Snapshot) -> Ints:
    """Return the contribution of each host's pods to each counter, int64[T, H]."""
    lost = np.zeros((len(snapshot.counters), len(snapshot.nodes)), dtype=np.int64)
    for row, counter in zip(lost, snapshot.counters, strict=True):
        np.add.at(row, snapshot.placed.node_rows, counter.gain[snapshot.bound.kin])
    return lost
