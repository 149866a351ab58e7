"""One call of a batch policy's function: its inputs, and the check of its answer."""

import time
from dataclasses import replace
from functools import partial
from typing import Any

import numpy as np

from k8slab import limits
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.cluster.columns import Names, NodeColumns, PlacedPods, PodColumns
from k8slab.errors import InputError, PluginError
from k8slab.policies.assignment import feasible_order, read_assignment
from k8slab.policies.batch import BatchFunction
from k8slab.policies.filtering import FilterResult
from k8slab.policies.node_plugins.views import Nodes, Pods
from k8slab.policies.plugins import Decision
from k8slab.policies.policy import Policy
from k8slab.policies.random_plugins import custom_plugins
from k8slab.policies.room import all_fit, each_fits, needs_only_room
from k8slab.policies.selection.classes import number_distinct_rows
from k8slab.policies.snapshot import NodeTrial, SchedulingSnapshot, SnapshotColumns, filter_classes


def assign(
    function: BatchFunction, policy: Policy, nodes: NodeColumns, pods: PodColumns, rng: np.random.Generator
) -> tuple[Ints, Ints, float]:
    """Call the function once. Return each pod's node or -1, an order that passes the filters, and its seconds.

    The answer is checked as by `Placement.from_assignment`. Raises PluginError if it is not feasible.
    """
    (live,) = nodes.alive.nonzero()
    if not len(live) or not len(pods):
        return np.full(len(pods), -1), np.arange(len(pods)), 0.0
    plugin = function.plugin
    if nodes.nominated is not None:  # The function decides where the pods of the batch go, even if they are nominated.
        others = np.flatnonzero([pods.names.row(name) < 0 for name in nodes.nominated.pods.names])
        kept = PlacedPods(nodes.nominated.pods.take(others), nodes.nominated.node_rows[others])
        nodes = replace(nodes, nominated=kept if len(others) else None)
    # Most functions read only amounts. If the filters do too, the snapshot is built only if the function needs it.
    snapshot = None if needs_only_room(policy, nodes, pods) else policy.snapshot(nodes, pods)
    if snapshot is None:
        columns = SnapshotColumns(nodes, pods)
        view = Nodes(columns, plugin, partial(columns.cached, assign, partial(policy.snapshot, nodes, pods)))
    else:
        view = Nodes(snapshot if nodes.nominated is None else _with_reservations(policy.snapshot(nodes, pods)), plugin)
    inputs: dict[str, Any] = {"nodes": view, "pods": Pods(pods, plugin.declared), "rng": rng}
    if plugin.takes("feasible"):
        limits.FEASIBLE.check(len(pods) * len(live), f"the input `feasible` of batch policy {function.name!r}")
        inputs["feasible"] = each_fits(nodes, pods, live) if snapshot is None else _feasible(policy, snapshot, live)
    started = time.perf_counter()
    answer = plugin.result([inputs[name] for name in plugin.parameters[:-1]])
    seconds = time.perf_counter() - started
    return *checked_answer(function, policy, nodes, pods, answer, needs_only_room=snapshot is None), seconds


def read_answer(node_names: Names, pod_names: Names, answer: Any) -> tuple[Ints, Ints]:
    """Return `read_assignment` of what a function has returned for the nodes that it has seen."""
    if answer is None:
        raise InputError("it returned None; return the node of each pod, or -1 for none")
    return read_assignment(node_names, pod_names, answer)


def checked_answer(
    function: BatchFunction, policy: Policy, nodes: NodeColumns, pods: PodColumns, answer: Any, *, needs_only_room: bool
) -> tuple[Ints, Ints]:
    """Return the first two results of `assign` for an answer."""
    (live,) = nodes.alive.nonzero()
    try:
        rows, order = read_answer(
            nodes.names if len(live) == len(nodes) else nodes.names.take(live), pods.names, answer
        )
        rows = np.where(rows >= 0, live[rows], -1)
        if not (needs_only_room and all_fit(nodes, pods, rows, nodes.requested)):
            order = feasible_order(policy, nodes, pods, rows, order)
    except InputError as error:
        when = f" at {nodes.time_s:g} s" if nodes.time_s else ""
        raise PluginError(f"batch policy {function.name!r}{when}: {error}") from None
    # With the omitted pods last, an explanation shows whether any node had room left for them.
    return rows, order[(rows[order] < 0).argsort(kind="stable")]


def _with_reservations(snapshot: SchedulingSnapshot) -> SchedulingSnapshot:
    """Add to their nodes the nominated pods for which any pod of the batch must leave room."""
    lowest = int(snapshot.pods.priority.argmin())
    for node in snapshot.nominating_nodes(lowest):
        for nominee in snapshot.nominated_to(node, lowest):
            NodeTrial(snapshot, node).add(snapshot.nominated, nominee)
    return snapshot


def _feasible(policy: Policy, snapshot: SchedulingSnapshot, live: Ints) -> Mask:
    """Return bool[P, N]: those of the nodes `live` on which each pod alone passes the filters."""
    pods = snapshot.pods
    are_distinct = custom_plugins(policy) or snapshot.nodes.nominated is not None or snapshot.claims is not None
    class_of_pod, first = number_distinct_rows([np.arange(len(pods)) if are_distinct else filter_classes(pods)])
    decisions = (Decision.on(snapshot, pod) for pod in first.tolist())
    passes = [FilterResult.compute(policy.filters, item).feasible[live] & (not item.spec.gates) for item in decisions]
    return np.array(passes)[class_of_pod]
