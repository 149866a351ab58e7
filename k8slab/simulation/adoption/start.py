"""Give the pods and nodes of a dump their observed condition at the start of a run."""

from collections import defaultdict

import numpy as np

from k8slab.application.health.node_health import NodeHealthMonitor
from k8slab.application.health.node_lifecycle import NodeLifecycleController
from k8slab.domain.arrays import Ints, Mask
from k8slab.domain.cluster.columns import NEVER, PodColumns
from k8slab.domain.health.node_lifecycle.taint_eviction import EvictionTimer
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.models import NODE_STATES, NodeState
from k8slab.simulation.disruption.evictor import ensure_evictor
from k8slab.simulation.runtime.world import World
from k8slab.simulation.workloads.imported import EVICTED_IN, GONE_IN, NOT_READY, READY_IN


def continue_dump(world: World) -> None:
    """Start the containers of running pods, so that Jobs finish and faults apply. Call this after all builders.

    Pods that were not ready stay so, pods without a controller are not recreated, and nodes that were unreachable
    cannot finish the termination of their pods.
    """
    state = world.state
    evictor, _ = ensure_evictor(world)
    world.workloads.terminate = evictor.delete
    rows = np.flatnonzero(state.pod_node >= 0)
    pods = state.pod_columns(rows)
    world.kubelets.started(rows, np.zeros(len(rows), dtype=np.int64))
    _set_startup_times(world)
    if NOT_READY in pods.labels:
        state.set_ready(rows[pods.labels[NOT_READY].equals("true")], NEVER)
    is_bare = np.array([*(spec.owner is None for spec in pods.specs.values), True])[pods.specs.codes]
    evictor.never_requeue(rows[is_bare])
    for node in np.flatnonzero(state.node_state == NODE_STATES.index(NodeState.UNKNOWN)).tolist():
        evictor.lose(node)


def _set_startup_times(world: World) -> None:
    """Give existing pods the startup time of their workload, which applies when they are bound or restarted."""
    state = world.state
    workloads = world.workloads
    for owner in range(len(workloads.names)):
        if startup_ns := workloads.spec(owner).startup_ns:
            rows = workloads.pods(owner)
            state.set_startup(rows, startup_ns)
            # Readers of the journal would otherwise add the startup time to the binding at time 0.
            state.set_ready(rows[state.pod_node[rows] >= 0], 0)


def has_incident(world: World) -> bool:
    """Return whether the node lifecycle controller has work from the start: an unhealthy node, or a taint eviction."""
    bound = world.cluster.bound
    return bool(_unhealthy_nodes(world).any()) or (bound is not None and EVICTED_IN in bound.labels)


def resume_timers(world: World) -> None:
    """Continue the startups, terminations and evictions that were under way. Call this after `continue_dump`."""
    state = world.state
    rows = np.flatnonzero(state.pod_node >= 0)
    pods = state.pod_columns(rows)
    evictor, _ = ensure_evictor(world)
    if deadlines := _times_ns(pods, rows, GONE_IN):
        evictor.restore_deadlines({**evictor.deadlines(), **{row: [at_ns] for row, at_ns in deadlines.items()}})
    unhealthy = _unhealthy_nodes(world)
    monitor = world.find_controller(NodeHealthMonitor)
    starting: defaultdict[int, list[int]] = defaultdict(list)
    for row, at_ns in _times_ns(pods, rows, READY_IN).items():
        starting[at_ns].append(row)
    for at_ns, listed in starting.items():
        group = np.array(listed, dtype=np.int64)
        waits_for_node = unhealthy[state.pod_node[group]]
        state.set_ready(group[~waits_for_node], at_ns)
        if monitor is not None:
            monitor.defer_readiness(group[waits_for_node], at_ns)
    lifecycle = world.find_controller(NodeLifecycleController)
    if lifecycle is not None:
        evictions = _times_ns(pods, rows, EVICTED_IN)
        lifecycle.restore_timers({row: EvictionTimer(0, at_ns) for row, at_ns in evictions.items()})
        for node in np.flatnonzero(unhealthy).tolist():
            lifecycle.changed(node, 0)  # It may still wait for its taint.


def _unhealthy_nodes(world: World) -> Mask:
    codes = [NODE_STATES.index(state) for state in (NodeState.UNKNOWN, NodeState.NOT_READY)]
    return np.isin(world.state.node_state, codes)


def _times_ns(pods: PodColumns, rows: Ints, label: str) -> dict[int, int]:
    """Return the time in a label, by the row of each pod that has it."""
    column = pods.labels.get(label)
    if column is None:
        return {}
    labeled = np.flatnonzero(column.codes >= 0).tolist()
    return {int(rows[index]): min(int(column[index] or 0) * SECOND_NS, NEVER) for index in labeled}
