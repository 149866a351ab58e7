"""Find the pods that the loss of a node or zone strands even without a plan, and apply `accept` to them.

A pod is stranded if it finds no other node after the loss that the argument `survive` names.
"""

from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from k8slab.domain.notices import Notice
from k8slab.errors import InputError
from k8slab.operations.plans.answers import CheapestNodesPlan, ConsolidationPlan
from k8slab.operations.plans.reserves import Reserves
from k8slab.operations.plans.settled import Settled
from k8slab.operations.what_if.applying.accepted import Pattern
from k8slab.operations.what_if.change import Names, as_names
from k8slab.operations.what_if.outcomes import Pod

ALL: Final = "already-stranded"


def as_accepted(accept: Names, survive: str | None) -> list[str]:
    """Return the entries of `accept`, which commas may separate. Raises InputError for an invalid one."""
    entries = [entry.strip() for text in as_names(accept, "accept") for entry in text.split(",")]
    if entries and survive is None:
        raise InputError("accept requires survive, because it names pods that a lost node or zone strands")
    for entry in entries:
        Pattern.parse(entry)
    return entries


def already_stranded(cluster: Settled, stranded: Sequence[str], survive: str | None) -> list[str]:
    """Return those of a plan's stranded pods that a loss takes down in the present cluster too."""
    if not stranded:
        return []
    # The pods of a workload are interchangeable, so only their number counts.
    remaining = Counter(item.workload for item in Reserves(cluster, survive=survive).stranded_now)
    pods = {pod.name: pod for pod in cluster.pods.values()}
    found = []
    for pod in (pods[name] for name in stranded if name in pods):
        if not pod.workload or not pod.node:  # Nothing recreates it, or it does not run now.
            found.append(pod.name)
        elif remaining[pod.workload] > 0:
            remaining[pod.workload] -= 1
            found.append(pod.name)
    return found


def with_accepted[P: (ConsolidationPlan, CheapestNodesPlan)](plan: P, cluster: Settled, entries: Sequence[str]) -> P:
    """Return the plan in which the already stranded pods that the entries name are accepted."""
    names = set(plan.already_stranded)
    pods = [pod for pod in cluster.pods.values() if pod.name in names]
    accepted: set[str] = set()
    notices: list[Notice] = []
    for entry in entries:
        matching = [pod.name for pod in pods if _matches(entry, pod, cluster)]
        accepted.update(matching)
        if not matching and entry != ALL:
            message = f"--accept {entry} matches no pod that is stranded with or without the plan."
            notices.append(Notice("accepts-nothing", message))
    in_order = tuple(name for name in plan.already_stranded if name in accepted)
    return replace(plan, accepted=in_order, notices=(*plan.notices, *notices))


def _matches(entry: str, pod: Pod, cluster: Settled) -> bool:
    if entry in (ALL, pod.name, pod.workload):
        return True
    owners = [("Pod", pod.name)]
    if (workload := cluster.baseline.adoption.workloads_by_name.get(pod.workload)) is not None:
        owners.append((workload.controller.kind, workload.controller.full_name))
    pattern = Pattern.parse(entry)
    for kind, full_name in owners:
        namespace, _, name = full_name.partition("/")
        if pattern.kind == kind.lower() and pattern.namespace in (None, namespace) and pattern.name in (None, name):
            return True
    return False
