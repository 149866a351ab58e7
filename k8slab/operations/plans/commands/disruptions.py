"""Find the outages and the restarts in a simulation of a plan's commands, and those of its patches."""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Sequence

import numpy as np

from k8slab.domain.cluster.resources import CPU, MEMORY
from k8slab.operations.plans.answers.disruptions import Disruptions
from k8slab.operations.what_if.findings.readiness import Readiness
from k8slab.operations.what_if.outcomes import Comparison, Outcome, Pod, pods_of
from k8slab.operations.what_if.reasons import Cause
from k8slab.operations.what_if.steady_state import SteadyState
from k8slab.simulation.disruption.evictor import ensure_evictor


def simulated_disruptions(
    before: SteadyState,
    after: SteadyState,
    comparison: Comparison,
    outcomes: Sequence[Outcome],
    evicted: Collection[str],
) -> Disruptions:
    """Return what one simulation does to the workloads. `evicted` has the pods that its steps remove."""
    stopped = [pod for name, pod in comparison.pods_before.items() if name in evicted]
    services = {pod.workload for pod in stopped if not pod.is_batch} - {""}
    untouched = comparison.untouched_pods(services)
    pods_before = [*untouched, *comparison.pods_before.values()]
    old = Readiness(before, pods_before, services)
    pods_after = [*untouched, *comparison.pods_after.values()]
    new = Readiness(after, pods_after, services)
    outages = {name for name in services if old.final[name] and new.outages[name] > old.outages[name]}
    drained = {after.world.state.node_name(row) for row in after.drained.tolist()}
    with_data = [item for item in outcomes if Cause.LOSES_LOCAL_DATA in item.reason.causes]
    # A stopped pod without a workload is not replaced, so it counts as an outage under its own name.
    return Disruptions(
        outages=frozenset(outages | {pod.name for pod in stopped if not pod.workload}),
        unguarded=_unguarded(before, [pod for pod in pods_before if pod.workload in services], drained),
        jobs=frozenset(pod.workload for pod in stopped if pod.is_batch),
        local_data=frozenset(item.workload or item.pod for item in with_data),
        one_node=frozenset((services & _on_several_nodes(pods_before)) - _on_several_nodes(pods_after)),
        unsized=_unsized(after, {item.to_node for item in outcomes if item.to_node}),
    )


def _on_several_nodes(pods: Iterable[Pod]) -> set[str]:
    places = {(pod.workload, pod.node) for pod in pods if pod.node}
    return {name for name, nodes in Counter(workload for workload, _ in places).items() if nodes > 1}


def _unsized(steady: SteadyState, nodes: Collection[str]) -> frozenset[str]:
    """Return the workloads with a pod on these nodes that requests no CPU or no memory, other than DaemonSets."""
    state = steady.world.state
    rows = state.pods_on(np.array([state.node_row(name) for name in nodes], dtype=np.int64))
    requests = state.pod_request[rows][:, [state.schema.index(CPU), state.schema.index(MEMORY)]]
    pods = pods_of(steady, rows[~requests.all(axis=1)]).values()
    return frozenset(pod.workload or pod.name for pod in pods if not pod.is_node_bound)


def _unguarded(before: SteadyState, pods: Sequence[Pod], drained: Collection[str]) -> frozenset[str]:
    """Return the workloads whose ready pods are all on drained nodes, with no disruption budget that keeps one ready.

    The simulation may show no outage for these, because simulated containers start at once. Real ones may still be
    starting when kubectl drains the next node.
    """
    world = before.world
    now_ns = world.clock.now()
    ready: defaultdict[str, list[Pod]] = defaultdict(list)
    for pod in pods:
        if world.state.pod_ready_ns[pod.row] <= now_ns:
            ready[pod.workload].append(pod)
    _, budgets = ensure_evictor(world)

    def is_guarded(members: list[Pod]) -> bool:
        """Return whether some budget allows fewer disruptions than it covers of these pods."""
        covered = budgets.group_by_budget(np.array([pod.row for pod in members], dtype=np.int64))
        return any(budgets.status(number, now_ns).disruptions_allowed < len(own) for number, own in covered.items())

    emptied = [name for name, members in ready.items() if all(pod.node in drained for pod in members)]
    return frozenset(name for name in emptied if not is_guarded(ready[name]))
