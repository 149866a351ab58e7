"""Find the workloads of a dump that measured pods belong to, or belonged to."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING

import numpy as np

from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.pods import is_finished, owner_of
from k8slab.domain.resources import CPU
from k8slab.simulation.adoption.workloads import AdoptedWorkload
from k8slab.simulation.workloads.pod_names import PodOwner, match_pods

if TYPE_CHECKING:
    from k8slab.simulation.workloads.recorded_usage import RecordedUsage


def workloads_of_pods(names: Iterable[str], dump: Dump, workloads: Sequence[AdoptedWorkload]) -> dict[str, str]:
    """Return the `part.name` of the workload of each pod, even if the pod no longer exists.

    Pods without a workload are left out.

    names     : NAMESPACE/NAME or NAME, such as `RecordedUsage.names`
    workloads : `Adoption.workloads`. The pods of a CronJob's earlier Jobs belong to its latest Job in this list
    """
    owners = [
        PodOwner(item.part.name, item.controller.kind, item.controller.namespace, item.controller.name)
        for item in workloads
    ]
    # A finished pod of a controller is matched by its name, like a pod that no longer exists.
    others = (pod for pod in dump.of("Pod") if owner_of(pod) is None or not is_finished(pod))
    known: dict[str, str | None] = {pod.full_name: None for pod in others}
    known |= {pod.full_name: item.part.name for item in workloads for pod in item.pods}
    return match_pods(names, owners, known)


def with_measured_cpu(usage: RecordedUsage, dump: Dump, workloads: Sequence[AdoptedWorkload]) -> set[str]:
    """Return the `part.name` of each workload whose CPU was measured, by pod or by workload."""
    if CPU not in usage._tracks or usage.subject == "job":
        return set()
    # A series has samples if the next series starts at a later row.
    names = {usage.names[number] for number in np.flatnonzero(np.diff(usage._tracks[CPU].first)).tolist()}
    if usage.subject == "pod":
        return set(workloads_of_pods(names, dump, workloads).values())
    return {item.part.name for item in workloads if item.part.name in names or item.controller.name in names}
