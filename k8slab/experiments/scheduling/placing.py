"""Turns the validated inputs of `schedule` or `compare` into a `Placement`.

A policy gives the pods their nodes in one of three ways: it holds a finished assignment, such as a solver's; it has a
batch function that assigns all pods at once; or, as usual, it decides pod by pod.

Pods are numbered in two ways. A workload row is a pod's position in the user's workload, and an arrival index is its
position in the order of placement. Policies work by arrival index, and a `Placement` by workload row. The array
`arrival` has the workload row at each arrival index, or is None if the two orders are the same. `PodColumns.rows` has
the same content, but is never None.

A gang is a group of pods that is placed only if a minimum number of its pods fit.
"""

import time
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

import numpy as np

from k8slab.domain.arrays import Ints
from k8slab.domain.cluster.columns import NodeColumns, PodColumns
from k8slab.errors import InputError
from k8slab.experiments.scheduling.assignment import repeat_assignment
from k8slab.experiments.scheduling.gangs import assign_gangs, gangs_of
from k8slab.experiments.scheduling.orders import is_per_node, reorder_departures
from k8slab.experiments.scheduling.placement import NODES_GIVEN, Placement
from k8slab.kernels._numba.tiers import require_kernels
from k8slab.policies import Path, Policy, Ties
from k8slab.policies.batch import BY_BATCH, PodOrder, batch_of, batch_rng, order_of, pod_by_pod
from k8slab.policies.batch_call import assign
from k8slab.policies.engine.gangs import Gangs, place_gangs
from k8slab.policies.feasibility import GpuModel, effective_policy
from k8slab.policies.given_assignment import GivenAssignment
from k8slab.policies.incremental.service import PlacementService
from k8slab.policies.results import Decisions, Eviction
lazy from k8slab.datasets import Cluster, Workload


def place_columns(
    cluster: Cluster,
    workload: Workload,
    policy: Policy,
    inputs: tuple[NodeColumns, PodColumns],
    *,
    seed: int,
    ties: Ties,
    arrival: Ints | None,
    path: Path | None,
    progress: Callable[[int], None],
    departs_at: Ints | None = None,
    other_pods: int = 0,
    gpu_model: GpuModel = "devices",
) -> Placement:
    """Place a workload. The arguments that are not listed here are those of `schedule`, already validated.

    inputs     : the cluster's nodes, and the workload's pods in arrival order. Concurrent runs may share them
    progress   : called periodically with the number of attempted pods
    departs_at : by workload row, the arrival index before which the pod leaves its node, or -1 if it stays
    other_pods : the pods that the experiment's other runs place, which share the cost of loading the compiled kernels
    """
    # The remaining positional arguments are the arrival order, the nodes by workload row, the path and the seconds.
    # The first two ways run no compiled path, so they report the path "stepwise", and `path_reason` says why.
    new_placement = partial(Placement, cluster, workload, policy, seed, ties, gpu_model=gpu_model)

    # 1. A finished assignment. It is checked against the filters, which also finds an order in which the pods fit.
    if any(isinstance(item, GivenAssignment) for item in policy.filters):
        if departs_at is not None or path not in (None, "stepwise"):
            raise InputError(f"the assignment {policy.name!r} gives all pods a node at once; omit departures and path")
        node_rows, feasible_arrival = repeat_assignment(policy, cluster, workload, arrival, gpu_model)
        # The time is unknown, because that of the check is not the solver's.
        return new_placement(feasible_arrival, node_rows, "stepwise", np.nan, path_reason=NODES_GIVEN)

    nodes, pods = inputs
    gangs = gangs_of(cluster, workload)  # by workload row, or None
    # The policy's filters and scores alone, with the further filters that the inputs need, such as those for GPUs.
    per_pod_policy = effective_policy(pod_by_pod(policy), gpu_model, cluster, workload)
    batch_function = batch_of(policy)
    pod_order = order_of(policy)
    if batch_function or pod_order:
        # A small run may be abandoned and repeated in NumPy if a kernel turns out not to be compiled yet. Rule that
        # out, because the user's function may have state, and must not be called twice.
        require_kernels()

    # 2. A batch function. Its answer is checked in the same way.
    if batch_function:
        if departs_at is not None or path is not None or ties != "lowest":
            raise InputError(f"batch policy {policy.name!r} assigns all pods at once; omit departures, path and ties")
        assign_pods = partial(assign, batch_function, per_pod_policy, nodes, rng=batch_rng(seed))
        if gangs is None:
            nodes_by_arrival, feasible_order, seconds = assign_pods(pods)
        else:
            nodes_by_arrival, feasible_order, seconds = assign_gangs(assign_pods, pods, gangs.take(pods.rows))
        progress(len(pods))
        node_rows, _, _ = in_workload_order(Decisions(nodes_by_arrival, "stepwise"), arrival)
        feasible_arrival = pods.rows[feasible_order]
        return new_placement(feasible_arrival, node_rows, "stepwise", seconds, path_reason=BY_BATCH)

    # 3. Pod by pod. The policy's own order and the gangs can change the arrival order first.
    started_s = time.perf_counter()
    if pod_order:
        if departs_at is not None:
            raise InputError(f"policy {policy.name!r} sorts the pods, so they have no arrival index to depart at")
        pods = _sorted_pods(pods, pod_order, workload)
        arrival = pods.rows
    arrivals = _Arrivals(pods, arrival, departs_at)
    if gangs is not None:
        arrivals = _with_gangs_together(arrivals, gangs)
    pods = arrivals.pods
    departures = arrivals.departures_by_arrival()

    per_pod_policy = per_pod_policy.with_ties(ties)
    service = PlacementService(per_pod_policy, None, seed=seed)
    place_all = partial(service.place_batch, nodes, pods, path=path, departures=departures, other_pods=other_pods)
    if gangs is None:
        decisions = place_all(progress=progress)
    else:
        decisions = place_gangs(
            per_pod_policy,
            nodes,
            pods,
            gangs.take(pods.rows),
            place_all,
            seed=seed,
            path=path,
            progress=progress,
            departures=departures,
        )
    seconds = time.perf_counter() - started_s
    node_rows, evictions, devices = in_workload_order(decisions, arrivals.arrival)
    return new_placement(
        arrivals.arrival,
        node_rows,
        decisions.path,
        seconds,
        evictions=evictions,
        devices=devices,
        starts=decisions.starts,
        departures=arrivals.departs_at,
        lost_nominations=decisions.lost_nominations,
        path_reason=decisions.path_reason,
    )


class _Arrivals(NamedTuple):
    """The pods in arrival order, with `arrival` and `departs_at` as in `place_columns`."""

    pods: PodColumns
    arrival: Ints | None
    departs_at: Ints | None

    def departures_by_arrival(self) -> Ints | None:
        """Return `departs_at` by arrival index instead of by workload row."""
        if self.departs_at is None or self.arrival is None:
            return self.departs_at
        return self.departs_at[self.arrival]


def _sorted_pods(pods: PodColumns, pod_order: PodOrder, workload: Workload) -> PodColumns:
    """Sort the pods by a policy's order. DaemonSet and static pods that arrive before all others stay in front."""
    stays_in_front = np.logical_and.accumulate(is_per_node(workload)[pods.rows])  # by arrival index
    sorted_indices = pod_order.sort(pods)
    return pods.take(sorted_indices[np.argsort(~stays_in_front[sorted_indices], kind="stable")])


def _with_gangs_together(arrivals: _Arrivals, gangs: Gangs) -> _Arrivals:
    """Move the other pods of each gang directly behind its first. Each pod still stays for as many arrivals."""
    old_indices = gangs.take(arrivals.pods.rows).together()  # the old arrival index at each new one
    if (np.diff(old_indices) >= 0).all():
        return arrivals
    pods = arrivals.pods.take(old_indices)
    departures_by_old_index = reorder_departures(arrivals.departures_by_arrival(), old_indices)
    if departures_by_old_index is None:
        return _Arrivals(pods, pods.rows, departs_at=None)
    departures_by_new_index = departures_by_old_index[old_indices]
    new_index_of_row = np.argsort(pods.rows)
    return _Arrivals(pods, pods.rows, departures_by_new_index[new_index_of_row])


def in_workload_order(decisions: Decisions, arrival: Ints | None) -> tuple[Ints, tuple[Eviction, ...], Ints | None]:
    """Return the nodes, the evictions and the GPU devices of decisions by workload row instead of by arrival index."""
    node_rows = decisions.node_rows
    evictions = decisions.evictions
    devices = decisions.devices
    if arrival is not None:
        node_rows = np.empty_like(node_rows)
        node_rows[arrival] = decisions.node_rows
        devices = None if devices is None else devices[np.argsort(arrival)]
        # A `bound` victim ran on the cluster before. Its row refers to the cluster's pods, and so stays as it is.
        evictions = tuple(
            eviction if eviction.bound else eviction._replace(row=int(arrival[eviction.row])) for eviction in evictions
        )
    node_rows.setflags(write=False)
    return node_rows, evictions, devices
