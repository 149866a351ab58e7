"""The inputs of plugins that no column of the pods holds: their workloads, their limits and their waiting times."""

from typing import Any, Final

import numpy as np
import numpy.typing as npt

from k8slab.domain.arrays import Floats, Ints
from k8slab.domain.cluster.columns import Codes, PodColumns
from k8slab.domain.cluster.pod_facts import NO_WORKFLOWS
from k8slab.domain.cluster.pod_spec import WORKLOAD
from k8slab.domain.cluster.resources import CPU, MEMORY
from k8slab.domain.notices import warn_of_input
from k8slab.policies.node_plugins.lifetimes import expected_s
from k8slab.policies.selection.classes import number_distinct_rows

WORK_LEFT: Final = "workflow_work_left_s"
_CRITICAL_PATH: Final = "critical_path_s"
WORKFLOW_INPUTS: Final = ("workflow_row", WORK_LEFT, _CRITICAL_PATH)


def absent_workflow_inputs(pods: PodColumns) -> dict[str, str]:
    """Return those of `WORKFLOW_INPUTS` that these pods lack, each with the reason."""
    workflows = None if pods.facts is None else pods.facts.workflows
    if workflows is None:
        return dict.fromkeys(WORKFLOW_INPUTS, "only the pods of a simulation do")
    if workflows.exist:
        return {}
    without_path = {} if workflows.has_parents else {_CRITICAL_PATH: "the run has neither dependencies nor workflows"}
    return {"workflow_row": NO_WORKFLOWS, WORK_LEFT: NO_WORKFLOWS, **without_path}


def workflow_input(pods: PodColumns, name: str) -> npt.NDArray[Any]:
    """Return one of `WORKFLOW_INPUTS` for each pod, as for a `QueuedJob`. Raises AttributeError if it is absent."""
    if reason := absent_workflow_inputs(pods).get(name):
        raise AttributeError(f"these pods have no {name}: {reason}")
    workflows = None if pods.facts is None else pods.facts.workflows
    assert workflows is not None
    if name == "workflow_row":
        return np.asarray(workflows.rows(pods.rows))
    is_path = name == _CRITICAL_PATH
    seconds = workflows.critical_path_s(pods.rows) if is_path else workflows.work_left_s(pods.rows, pods.now_ns)
    return np.where(np.isnan(seconds), expected_s(pods, slice(None)), seconds)


def workload_names(pods: PodColumns) -> npt.NDArray[np.object_]:
    """Return object[P]: the workload of each pod as a simulation names it, or None."""
    labeled, revisions = (pods.labels.get(key) or Codes.none(len(pods)) for key in (WORKLOAD, "pod-template-hash"))

    def name_of(pod: int) -> str | None:
        owner = pods.spec(pod).owner
        if labeled[pod] or owner is None or owner.kind == "Node":
            return labeled[pod]
        # The ReplicaSets of a Deployment are named DEPLOYMENT-HASH.
        return f"{pods.namespaces[pod]}/{owner.name.removesuffix(f'-{revisions[pod]}')}"

    class_of_pod, first = number_distinct_rows([labeled.codes, pods.specs.codes, pods.namespaces.codes])
    return np.array(list(map(name_of, first.tolist())), dtype=object)[class_of_pod]


def waiting_s(pods: PodColumns, rows: Ints | slice) -> Floats:
    """Return float64[n]: the time since some pods last became pending; 0 outside a simulation."""
    return np.zeros(len(pods))[rows] if pods.facts is None else pods.facts.waiting_s(pods.rows[rows], pods.now_ns)


def cpu_limit_milli(pods: PodColumns, rows: Ints | slice) -> Floats:
    """Return float64[n]: the CPU limits of some pods, or infinity."""
    return _limits(pods.take(np.arange(len(pods))[rows]), CPU)


def memory_limit_bytes(pods: PodColumns, rows: Ints | slice) -> Floats:
    """Return float64[n]: the memory limits of some pods, or infinity."""
    return _limits(pods.take(np.arange(len(pods))[rows]), MEMORY)


def _limits(pods: PodColumns, resource: str) -> Floats:
    limits = np.full(len(pods), np.nan) if pods.facts is None else pods.facts.limits(pods, resource)
    for code in np.unique(pods.specs.codes[np.isnan(limits) & (pods.specs.codes >= 0)]).tolist():
        spec = pods.specs.values[code]
        limits[np.isnan(limits) & (pods.specs.codes == code)] = dict(spec.limits).get(resource, 0)
        if spec.images and not spec.limits:
            warn_of_input("A plugin reads limits, but saved tables and live schedulers do not keep those of manifests.")
    return np.where(limits > 0, np.maximum(limits, pods.requests[:, pods.schema.index(resource)]), np.inf)
