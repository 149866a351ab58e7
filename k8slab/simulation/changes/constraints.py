"""Changes to the constraints and priorities of the pods of a simulation."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from enum import StrEnum
from typing import Any, Final

import numpy as np

from k8slab.application.runtime.labels import WORKLOAD
from k8slab.datasets import Workload
from k8slab.domain.arrays import Mask
from k8slab.domain.cluster.api_parsing import expect_list
from k8slab.domain.cluster.columns import Codes, Toleration
from k8slab.domain.cluster.job_columns import TOPOLOGY_KEY
from k8slab.domain.cluster.pod_spec import PodSpec
from k8slab.domain.copying import without_keys
from k8slab.domain.kueue.config import PRIORITY_LABEL
from k8slab.errors import UnknownName
from k8slab.simulation.workloads.imported import Imported
from k8slab.simulation.workloads.specs import DaemonSet, Part, PodStream
from k8slab.simulation.workloads.updates import WorkloadUpdate
lazy from k8slab.simulation.runtime.settings import RunInputs

# A Deployment, StatefulSet or Job.
Template = Any

_REQUIRED: Final = "requiredDuringSchedulingIgnoredDuringExecution"


class Constraint(StrEnum):
    """A kind of rule that keeps a pod off nodes."""

    NODE_SELECTOR = "node selector"
    NODE_AFFINITY = "node affinity"
    POD_AFFINITY = "pod affinity"
    POD_ANTI_AFFINITY = "pod anti-affinity"
    SPREAD = "topology spread"
    HOST_PORTS = "host ports"
    GATES = "scheduling gates"
    GANG_TOPOLOGY = "gang topology"


_AFFINITY_KEYS: Final = {
    Constraint.NODE_AFFINITY: "nodeAffinity",
    Constraint.POD_AFFINITY: "podAffinity",
    Constraint.POD_ANTI_AFFINITY: "podAntiAffinity",
}


def without_constraint(simulation: RunInputs, constraint: str, workloads: Sequence[str] = ()) -> dict[str, Any]:
    """Remove one kind of hard constraint from pods. Preferences remain.

    Parameters
    ----------
    simulation : Simulation
        The simulation to change.
    constraint : str
        "node selector", "node affinity", "pod affinity", "pod anti-affinity", "topology spread", "host ports",
        "scheduling gates" or "gang topology". Topology spread becomes ScheduleAnyway.
    workloads : sequence of str, optional
        The Deployments, StatefulSets and Jobs to change. By default, all pods except DaemonSet pods.

    Returns
    -------
    dict
        The arguments `workload` and `cluster`, whose running pods change too, and any `updates`.
    """
    if constraint not in list(Constraint):
        raise UnknownName("constraint", constraint, [kind.value for kind in Constraint])
    kind = Constraint(constraint)
    # Gang topology is the only constraint that is a label of the pod. The key "" matches no label.
    label = TOPOLOGY_KEY if kind is Constraint.GANG_TOPOLOGY else ""

    def change_pods(pods: Workload, chosen: Mask) -> Workload:
        specs = _mapped(pods.specs, chosen, lambda spec: relaxed_spec(spec, kind))
        return _without_label(replace(pods, specs=specs), chosen, label)

    def change_template(part: Template) -> Template:
        part = replace(part, labels={key: value for key, value in part.labels.items() if key != label})
        if isinstance(part, Imported):
            return replace(part, constraints=relaxed_spec(part.constraints, kind))
        return replace(part, spec=_relaxed_manifest(part.spec, kind))

    def change_update(update: WorkloadUpdate) -> WorkloadUpdate:
        labels = update.labels and without_keys(update.labels, [label])
        changed = replace(update, labels=labels, spec=update.spec and _relaxed_manifest(update.spec, kind))
        # The rollout takes place even if the constraint was the only change.
        return update if changed == update else replace(changed, restart=True)

    return _changed(simulation, workloads, change_pods, change_template, change_update)


def tolerate(simulation: RunInputs, key: str, workloads: Sequence[str] = ()) -> dict[str, Any]:
    """Let pods tolerate a taint, with any value and effect.

    Parameters
    ----------
    simulation : Simulation
        The simulation to change.
    key : str
        The key of the taint.
    workloads : sequence of str, optional
        The Deployments, StatefulSets and Jobs to change. By default, all pods except DaemonSet pods.

    Returns
    -------
    dict
        The arguments `workload` and `cluster`, whose running pods change too, and any `updates`.
    """
    added = Toleration(key, "Exists")

    def change_pods(pods: Workload, chosen: Mask) -> Workload:
        return replace(pods, tolerations=_mapped(pods.tolerations, chosen, lambda own: (*own, added)))

    def change_template(part: Template) -> Template:
        return part if part.tolerations is None else replace(part, tolerations=(*part.tolerations, key))

    return _changed(simulation, workloads, change_pods, change_template, change_template)


def equal_priorities(simulation: RunInputs) -> dict[str, Any]:
    """Give all pods except DaemonSet pods the priority 0, and no priority class of Kueue.

    Parameters
    ----------
    simulation : Simulation
        The simulation to change.

    Returns
    -------
    dict
        The arguments `workload` and `cluster`, whose running pods change too, and any `updates`.
    """

    def change_pods(pods: Workload, chosen: Mask) -> Workload:
        return _without_label(replace(pods, priority=np.where(chosen, 0, pods.priority)), chosen, PRIORITY_LABEL)

    def change_update(update: WorkloadUpdate) -> WorkloadUpdate:
        return replace(update, priority=0, restart=True) if update.priority else update

    return _changed(simulation, (), change_pods, lambda part: replace(part, priority=0), change_update)


def relaxed_spec(spec: PodSpec, kind: Constraint) -> PodSpec:
    """Return a spec without one kind of hard constraint."""
    changes: dict[Constraint, dict[str, Any]] = {
        Constraint.NODE_SELECTOR: {"node_selector": ()},
        Constraint.NODE_AFFINITY: {"node_required": None},
        Constraint.POD_AFFINITY: {"affinity": ()},
        Constraint.POD_ANTI_AFFINITY: {"anti_affinity": ()},
        Constraint.SPREAD: {"spread": tuple(replace(rule, hard=False) for rule in spec.spread)},
        Constraint.HOST_PORTS: {"ports": ()},
        Constraint.GATES: {"gates": ()},
    }
    return replace(spec, **changes.get(kind, {}))


def _relaxed_manifest(spec: Mapping[str, Any], kind: Constraint) -> dict[str, Any]:
    """Like `relaxed_spec`, for the fields of a manifest."""
    relaxed = dict(spec)
    if kind is Constraint.NODE_SELECTOR:
        relaxed.pop("nodeSelector", None)
    if kind is Constraint.SPREAD and spec.get("topologySpreadConstraints"):
        # Only a hard constraint may have minDomains.
        relaxed["topologySpreadConstraints"] = [
            {**without_keys(rule, ["minDomains"]), "whenUnsatisfiable": "ScheduleAnyway"}
            for rule in spec["topologySpreadConstraints"]
        ]
    affinity = spec.get("affinity") or {}
    if (key := _AFFINITY_KEYS.get(kind)) and affinity.get(key):
        relaxed["affinity"] = {**affinity, key: without_keys(affinity[key], [_REQUIRED])}
    return relaxed


def _without_label(pods: Workload, chosen: Mask, key: str) -> Workload:
    if key not in pods.labels:
        return pods
    column = pods.labels[key]
    if chosen.all():
        return replace(pods, labels=without_keys(pods.labels, [key]))
    return replace(pods, labels={**pods.labels, key: Codes(np.where(chosen, -1, column.codes), column.values)})


def _mapped[V](column: Codes[V], chosen: Mask, change: Callable[[V], V]) -> Codes[V]:
    """Apply a function to the values of the rows in `chosen`. A row without a value (code -1) stays without one."""
    # This table has the original values, then the changed values, and last None, which the code -1 selects.
    table = Codes.of([*column.values, *map(change, column.values), None])
    is_changed = chosen & (column.codes >= 0)
    index_in_table = np.where(is_changed, column.codes + len(column.values), column.codes)
    return table.take(index_in_table)


def _changed(
    simulation: RunInputs,
    workloads: Sequence[str],
    change_pods: Callable[[Workload, Mask], Workload],
    change_template: Callable[[Template], Template],
    change_update: Callable[[WorkloadUpdate], WorkloadUpdate],
) -> dict[str, Any]:
    """Change the templates of some workloads, their updates, and the pods that the input lists for them."""
    names = expect_list(workloads, "workloads", "workload names", str)
    known = [part.name for part in simulation.parts if not isinstance(part, Workload | PodStream | DaemonSet)]
    daemon_sets = [part.name for part in simulation.parts if isinstance(part, DaemonSet)]
    for name in names:
        if name not in known:
            raise UnknownName("workload", name, known)

    def change_listed(pods: Workload) -> Workload:
        """Change the rows of a table of pods that belong to the chosen workloads."""
        owners = pods.labels.get(WORKLOAD) or Codes.none(len(pods))
        owner_by_code = (*owners.values, None)  # The last entry is for code -1, a pod without a workload.
        if names:
            is_chosen_by_code = [owner in names for owner in owner_by_code]
        else:
            is_chosen_by_code = [owner not in daemon_sets for owner in owner_by_code]
        return change_pods(pods, np.array(is_chosen_by_code)[owners.codes])

    def change_part(part: Part) -> Part:
        if isinstance(part, Workload):
            return change_listed(part)
        if isinstance(part, PodStream):
            return replace(part, pods=change_listed(part.pods))
        changed: Part = change_template(part) if part.name in (names or known) else part
        return changed

    cluster = simulation.cluster
    if cluster.bound is not None:
        cluster = replace(cluster, bound=change_listed(cluster.bound))
    if cluster.nominated is not None:
        cluster = replace(cluster, nominated=change_listed(cluster.nominated))
    arguments = {"workload": [change_part(part) for part in simulation.parts], "cluster": cluster}
    if simulation.updates:
        chosen = names or known
        arguments["updates"] = [change_update(item) if item.workload in chosen else item for item in simulation.updates]
    return arguments
