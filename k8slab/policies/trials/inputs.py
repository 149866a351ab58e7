"""The policy and the node columns for a trial placement."""

from collections.abc import Callable
from dataclasses import replace

import numpy as np

from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.claims.index import DeviceMatcher
from k8slab.domain.claims.ledger import ClaimLedger, LedgerSource
from k8slab.domain.claims.subjects import claiming_pods
from k8slab.domain.cluster.columns import NodeColumns, PlacedPods, PodColumns
from k8slab.domain.cluster.devices import DeviceAllocations
from k8slab.policies.plugins.base import Filter
from k8slab.policies.plugins.pod_topology_spread import PodTopologySpread
from k8slab.policies.policy import Policy


def filters_only(policy: Policy, *, scoring: bool) -> Policy:
    """Return the policy for autoscaler trials: no preemption or sampling, and scores only if `scoring`."""
    return policy.map_profiles(
        lambda profile: replace(
            profile,
            post_filter=None,
            sampling=None,
            scores=profile.scores if scoring else (),
            ties="lowest",
            filters=profile.filters if scoring else tuple(map(_without_soft_defaults, profile.filters)),
        )
    )


def _without_soft_defaults(item: Filter) -> Filter:
    """Drop the default spread constraints that only scores use, so that their pods are not counted."""
    if type(item) is not PodTopologySpread:
        return item
    return PodTopologySpread(tuple(constraint for constraint in item.defaults or () if constraint.hard))


def without_nodes(nodes: NodeColumns, removed: Mask) -> NodeColumns:
    """Return the columns without the nodes in `removed`, bool[N], and without their pods."""
    bound = nodes.bound

    def remaining() -> PlacedPods:
        placed = bound() if bound is not None else PlacedPods.none(nodes.schema)
        kept = np.flatnonzero(~removed[placed.node_rows])
        return _remaining(placed, kept)

    claims = _displacing(nodes, lambda placed: removed[placed.node_rows])
    return replace(nodes, alive=nodes.alive & ~removed, bound=remaining, nominated=None, devices=None, claims=claims)


def without_pods(nodes: NodeColumns, removed: Callable[[PodColumns], Mask]) -> NodeColumns:
    """Return the columns without the bound pods for which `removed` returns True."""
    placed = nodes.bound() if nodes.bound is not None else PlacedPods.none(nodes.schema)
    is_removed = removed(placed.pods)
    requested = nodes.requested.copy()
    np.subtract.at(requested.T, placed.node_rows[is_removed], placed.pods.requests[is_removed])
    kept = np.flatnonzero(~is_removed)
    remaining = _remaining(placed, kept)
    claims = _displacing(nodes, lambda _: is_removed)
    return replace(nodes, requested=requested, bound=lambda: remaining, devices=None, claims=claims)


def _displacing(nodes: NodeColumns, is_displaced: Callable[[PlacedPods], Mask]) -> LedgerSource | None:
    """Return the claims of these nodes after some of their bound pods have left."""
    source = nodes.claims
    bound = nodes.bound
    if source is None or bound is None:
        return source

    def ledger(matcher: DeviceMatcher) -> ClaimLedger:
        result = source(matcher)
        placed = bound()
        result.displace(claiming_pods(placed.pods.take(np.flatnonzero(is_displaced(placed)))).values())
        return result

    return ledger


def _remaining(placed: PlacedPods, rows: Ints) -> PlacedPods:
    """Return these running pods, on the nodes and GPU devices that they hold."""
    devices = None if placed.devices is None else DeviceAllocations(*(column[rows] for column in placed.devices))
    return PlacedPods(placed.pods.take(rows), placed.node_rows[rows], devices)
