"""Find what a drain gives up although all pods run: zones, on-demand nodes, and room for the next rollout."""

from collections import defaultdict
from collections.abc import Iterator
from typing import Final

import numpy as np

from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.cluster.pod_spec import ZONE
from k8slab.domain.notices import Notice
from k8slab.operations.plans.answers.disruptions import Disruptions
from k8slab.operations.plans.answers.plan import some
from k8slab.operations.plans.model import Problem
from k8slab.operations.plans.settled import Settled
from k8slab.operations.what_if.steady_state import SteadyState
from k8slab.policies.filtering import passing_nodes
from k8slab.policies.plugins import Decision

_ONLY_SPOT: Final = Notice("only-spot-nodes", "The plan leaves only spot nodes.")


def risks(disruptions: Disruptions) -> Iterator[Notice]:
    """Yield the risks that any simulation of a plan's commands shows. Every kind of plan states them."""
    if names := sorted(disruptions.unsized):
        yield Notice("no-requests", f"Pods without requests may not fit: {some(names)}.", len(names))
    if names := sorted(disruptions.one_node):
        yield Notice("one-node", f"The plan can put all pods of {some(names)} on one node.", len(names))


def given_up(cluster: Settled, problem: Problem, rows: Ints, end: SteadyState) -> list[Notice]:
    """Return what the drain that leads to `end` gives up. `rows` has the state row of each pod of the model."""
    after = cluster.at(end)
    stays = cluster.nodes.alive.copy()
    stays[end.drained] = False
    return [
        *(_lost_zones(cluster, stays) or _workloads_in_one_zone(cluster, after)),
        *(_only_spot_nodes(cluster, problem, rows, stays) or _workloads_moved_to_spot(cluster, after)),
        *_blocked_rollouts(cluster, after),
    ]


def given_up_by_migration(cluster: Settled, after: Settled, end: SteadyState) -> list[Notice]:
    """Return what a move to new nodes gives up. `after` is the cluster at `end`, which has the old and new nodes."""
    stays = after.nodes.alive.copy()
    stays[end.drained] = False
    had_on_demand = (cluster.workers & ~cluster.spot).any()
    only_spot = [_ONLY_SPOT] if had_on_demand and after.spot[after.workers & stays].all() else []
    return [
        *(_lost_zones(after, stays) or _workloads_in_one_zone(cluster, after)),
        *(only_spot or _workloads_moved_to_spot(cluster, after)),
        *_blocked_rollouts(cluster, after),
    ]


def _lost_zones(cluster: Settled, stays: Mask) -> list[Notice]:
    zones = np.array(cluster.label(ZONE))
    workers = cluster.workers
    lost = sorted(set(zones[workers].tolist()) - set(zones[workers & stays].tolist()) - {""})
    if not lost:
        return []
    message = f"The plan leaves no worker node in {'zone' if len(lost) == 1 else 'zones'} {some(lost)}."
    return [Notice("fewer-zones", message, len(lost))]


def _workloads_in_one_zone(before: Settled, after: Settled) -> list[Notice]:
    """Return the notice for the workloads that span several zones now, and afterward several nodes of one zone."""
    zones_before = np.array(before.label(ZONE))
    zones_after = np.array(after.label(ZONE))
    earlier = _nodes_by_workload(before)
    names = [
        name
        for name, nodes in sorted(_nodes_by_workload(after).items())
        if len(set(nodes)) > 1 and len(set(zones_after[nodes])) == 1 and len(set(zones_before[earlier[name]])) > 1
    ]
    if not names:
        return []
    return [Notice("fewer-zones", f"The plan can put all pods of {some(names)} in one zone.", len(names))]


def _nodes_by_workload(cluster: Settled) -> defaultdict[str, list[int]]:
    """Return the node of each pod of the workloads other than Jobs and DaemonSets."""
    found: defaultdict[str, list[int]] = defaultdict(list)
    for row in cluster.relocating.tolist():
        pod = cluster.pods[row]
        if pod.workload and not pod.is_batch:
            found[pod.workload].append(cluster.state.pod_node.item(row))
    return found


def _only_spot_nodes(cluster: Settled, problem: Problem, rows: Ints, stays: Mask) -> list[Notice]:
    is_spot = cluster.spot

    def loses_on_demand(usable: Mask) -> bool:
        return bool((usable & ~is_spot).any() and (usable & stays).any() and is_spot[usable & stays].all())

    if loses_on_demand(cluster.workers):
        return [_ONLY_SPOT]
    model = problem.model
    # The model puts each pod in a class. Each class has a mask, which is the set of nodes that its pods may use.
    is_mask_affected = np.array([loses_on_demand(allowed) for allowed in model.allowed], dtype=np.bool_)
    mask_of_pod = model.mask_of[model.class_of]
    limited_to_spot = rows[is_mask_affected[mask_of_pod]]
    # A pod that runs on a spot node already, or on no node, loses nothing.
    nodes = cluster.state.pod_node[limited_to_spot]
    affected = limited_to_spot[(nodes >= 0) & ~is_spot[nodes]]
    if not len(affected):
        return []
    message = f"The plan leaves only spot nodes for {cluster.listed(affected.tolist())}."
    return [Notice("only-spot-nodes", message, len(affected))]


def _workloads_moved_to_spot(before: Settled, after: Settled) -> list[Notice]:
    """Return the notice for the workloads that have only on-demand nodes now, and a pod on a spot node afterward."""
    earlier = _nodes_by_workload(before)
    names = [
        name
        for name, nodes in _nodes_by_workload(after).items()
        if earlier[name] and not before.spot[earlier[name]].any() and after.spot[nodes].any()
    ]
    if not names:
        return []
    return [Notice("moved-to-spot", f"The plan can move pods of {some(sorted(names))} to spot nodes.", len(names))]


def _blocked_rollouts(before: Settled, after: Settled) -> list[Notice]:
    blocked = set(_without_room_to_surge(after))
    if blocked:
        blocked -= set(_without_room_to_surge(before))
    if not blocked:
        return []
    message = f"The plan can leave no room for the next rollout of {some(sorted(blocked))}."
    return [Notice("no-room-for-rollouts", message, len(blocked))]


def _without_room_to_surge(cluster: Settled) -> Iterator[str]:
    """Yield the Deployments whose rollout must start with one more pod, if no node admits that pod."""
    workloads = cluster.baseline.steady_state().world.workloads
    owners, first = np.unique(cluster.state.pod_owner[cluster.relocating], return_index=True)
    examples = []
    for owner, row in zip(owners.tolist(), cluster.relocating[first].tolist(), strict=True):
        if owner >= 0 and workloads.spec(owner).kind == "Deployment":
            surge, unavailable = workloads.spec(owner).strategy.limits("Deployment", workloads.replicas(owner))
            if surge and not unavailable:
                examples.append(row)
    pods = cluster.state.pod_columns(np.array(examples, dtype=np.int64))
    snapshot = cluster.policy.snapshot(cluster.nodes, pods)
    for index, row in enumerate(examples):
        if not passing_nodes(cluster.policy.for_pod(pods, index).filters, Decision.on(snapshot, index)).any():
            yield cluster.pods[row].workload
