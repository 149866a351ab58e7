"""Say which pods and rules keep the nodes of a plan.

An open node is a node that the plan keeps. See `model` for the classes of pods and the rules between them.
"""

from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from typing import Final, NamedTuple

import numpy as np
import pandas as pd

from k8slab.datasets.kubernetes.pod_index import held_by_finalizers
from k8slab.kernels.plans.packing import Model, Packing
from k8slab.kernels.plans.search import Fleet, first_stranded, new_search
from k8slab.operations.plans.model import Problem
from k8slab.operations.plans.settled import Settled
from k8slab.simulation.node_autoscaling.instance_catalogue import InstanceCatalogue

_APART: Final = "its pods need a node each"
_TIED: Final = "its selectors, tolerations or volumes allow none of the other nodes that stay"
_RULES: Final = "affinity, spread or host ports reject the other nodes that have room"


class Cause(NamedTuple):
    """Why a node stays. `workload` is "" if no single one is responsible."""

    reason: str
    workload: str = ""


UNPRICED_GPU: Final = Cause("the catalog lists its instance type without GPUs, so its price is unknown")
UNPRICED_TYPE: Final = Cause("the catalog has no price for its instance type")


def nodes_left_alone(cluster: Settled, catalogue: InstanceCatalogue | None) -> dict[int, Cause]:
    """Return the nodes that no plan drains, because the saving is unknown or the drain would not finish."""
    causes: dict[int, Cause] = {}
    if catalogue is not None:
        is_unpriced = cluster.workers & np.isnan(cluster.prices(catalogue))
        if not is_unpriced[cluster.workers].all():  # Otherwise, the catalog lists only the types to migrate to.
            causes |= dict.fromkeys(np.flatnonzero(is_unpriced).tolist(), UNPRICED_TYPE)
        causes |= dict.fromkeys(np.flatnonzero(cluster.unpriced_gpus(catalogue)).tolist(), UNPRICED_GPU)
    for pod in held_by_finalizers(cluster.baseline.dump):
        if (node := cluster.state.node_row(pod.spec.text("nodeName"))) >= 0:
            causes[node] = Cause("a finalizer keeps it Terminating, which blocks a drain", pod.full_name)
    return causes


def why_open(problem: Problem, packing: Packing, fleet: Fleet, subject: Callable[[int], str]) -> dict[int, Cause]:
    """Return the cause for each open optional node whose pods do not fit on the other nodes as they are.

    subject : returns the workload of a pod of the model
    """
    model = problem.model
    could_close = packing.is_open & fleet.is_optional
    apart = _nodes_of_pods_kept_apart(problem, packing, subject)
    causes = {node: cause for node, cause in apart.items() if could_close[node]}
    is_unexplained = could_close.copy()
    is_unexplained[list(causes)] = False
    # A failure domain is a set of nodes whose loss the search simulates. Make each unexplained node such a domain, and
    # find a pod that its loss leaves without a node. At first, blame the rules between pods.
    each_alone = fleet._replace(
        failure_domain=np.where(is_unexplained, np.arange(len(is_unexplained)), -1),
        domains=len(is_unexplained),
        is_exempt=np.zeros_like(fleet.is_exempt),
    )
    causes |= {node: Cause(_RULES, subject(pod)) for node, pod in _stranded(model, packing, each_alone).items()}
    # Where the pods do not fit even without the rules between them, those rules are not the cause.
    without_rules = model._replace(rule_start=np.zeros_like(model.rule_start))
    for node, pod in _stranded(without_rules, packing, each_alone).items():
        causes[node] = _why_no_room(problem, packing, pod, subject(pod))
    return causes


def limits_frame(causes: Mapping[int, Cause], names: Sequence[str]) -> pd.DataFrame:
    """Return the `limits` frame of a plan: the causes that keep the most nodes first."""
    nodes: defaultdict[Cause, list[str]] = defaultdict(list)
    for node, cause in sorted(causes.items()):
        nodes[cause].append(names[node])
    rows = [(len(kept), cause.workload, cause.reason, kept[0]) for cause, kept in nodes.items()]
    frame = pd.DataFrame(rows, columns=["nodes", "workload", "reason", "example_node"], dtype=object)
    return frame.astype({"nodes": np.int64}).sort_values("nodes", ascending=False, kind="stable", ignore_index=True)


def _nodes_of_pods_kept_apart(problem: Problem, packing: Packing, subject: Callable[[int], str]) -> dict[int, Cause]:
    """Return the cause for the nodes of each class whose pods need a node each, and have no spare node to move to."""
    model = problem.model
    is_placed = packing.node_of >= 0
    pods_by_class = np.bincount(model.class_of[is_placed], minlength=len(model.request))
    classes = np.flatnonzero(problem.is_apart & (pods_by_class > 1)).tolist()
    causes: dict[int, Cause] = {}
    # If several classes use a node, the largest class comes last and replaces the causes of the others.
    for pod_class in sorted(classes, key=lambda item: pods_by_class[item]):
        allowed = model.allowed[model.mask_of[pod_class]]
        if pods_by_class[pod_class] >= np.count_nonzero(allowed & packing.is_open):
            pods = np.flatnonzero(is_placed & (model.class_of == pod_class))
            causes |= dict.fromkeys(packing.node_of[pods].tolist(), Cause(_APART, subject(int(pods[0]))))
    return causes


def _stranded(model: Model, packing: Packing, fleet: Fleet) -> dict[int, int]:
    """Return by node the first pod that finds no other node. Each node of the fleet is a failure domain."""
    search = new_search(fleet, packing)
    found: dict[int, int] = {}
    no_spare_nodes = np.zeros(0, dtype=np.int64)
    first_domain = 0
    while True:
        pod = first_stranded(model, packing, fleet, search, first_domain, no_spare_nodes)
        if pod < 0:
            return found
        node = int(packing.node_of[pod])
        found[node] = pod
        first_domain = node + 1


def _why_no_room(problem: Problem, packing: Packing, pod: int, workload: str) -> Cause:
    if packing.is_open.sum() == 1:
        return Cause("the pods need at least one node")
    model = problem.model
    pod_class = model.class_of[pod]
    others = packing.is_open & model.allowed[model.mask_of[pod_class]]
    others[packing.node_of[pod]] = False
    if not others.any():
        return Cause(_TIED, workload)
    request = model.request[pod_class]
    lacking = (request > 0) & (request > packing.free[others])
    # Name the resource that the most nodes lack, or else the resource of which the pod needs the largest share.
    scarcest = lacking.sum(axis=0) if lacking.any() else request / np.maximum(packing.free[others].sum(axis=0), 1)
    return Cause(f"the other nodes have too little free {problem.resources[int(scarcest.argmax())]}")
