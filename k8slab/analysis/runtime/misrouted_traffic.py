"""The share of traffic that went to pods that were ready, but did not serve."""

import numpy as np

from k8slab.analysis.runtime.reporter import Metrics, Reporter
from k8slab.simulation.workloads.specs import Deployment, StatefulSet
from k8slab.simulation.workloads.usage import load_integrals
lazy from k8slab.analysis.runtime.record import RunRecord


class MisroutingReporter(Reporter):
    """Reports the misrouted traffic of every run with replicas, so that runs with and without faults compare."""

    def metrics(self, run: RunRecord) -> Metrics:
        if not any(isinstance(part, Deployment | StatefulSet) for part in run.simulation.parts):
            return {}
        if run.world.requests is not None:  # Its calls are not spread as assumed here, and it counts their failures.
            return {}
        return {"misrouted_traffic_percent": (misrouted_percent(run), "percent")}


def misrouted_percent(run: RunRecord) -> float:
    """Return the share for all Deployments and StatefulSets, whose ready pods get equal parts of their traffic.

    A workload's traffic follows its load, and is constant without one. Workloads are weighted by their loads if all
    have one, and otherwise by their initial replicas. Traffic that finds no ready pod is not misrouted.
    """
    world = run.world
    parts = run.simulation.parts
    until_ns = run.until_ns
    if until_ns == run._window.start_ns or (world.parts.health is None and world.parts.store is None):
        return 0.0
    replicas = {part.name: part.replicas for part in parts if isinstance(part, Deployment | StatefulSet)}
    owners = {world.workloads.owner(name): count for name, count in replicas.items()}
    loads = world.usage.loads_by_owner
    all_have_loads = owners.keys() <= loads.keys()
    ready_steps, serving_steps = run.replica_counts
    misrouted = total = 0.0
    for owner, count in owners.items():
        edges_ns = np.concatenate([[0, until_ns], ready_steps[owner].at_ns, serving_steps[owner].at_ns])
        edges_ns = np.unique(run._window.clip(edges_ns))
        endpoints = ready_steps[owner].at(edges_ns[:-1])
        share = (endpoints - serving_steps[owner].at(edges_ns[:-1])) / np.maximum(endpoints, 1)
        traffic = load_integrals(loads[owner], edges_ns) if owner in loads else np.diff(edges_ns).astype(np.float64)
        if not all_have_loads and traffic.any():
            # A workload that was scaled up from zero counts as one replica.
            traffic *= max(count, int(endpoints.any())) / traffic.sum()
        misrouted += float(share @ traffic)
        total += float(traffic.sum())
    return 100 * misrouted / total if total else 0.0
