"""Find the workloads of a dump that measured pods belong to, or belonged to."""

from collections.abc import Iterable, Mapping, Sequence

import numpy as np

from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.pods import is_finished, owner_of
from k8slab.domain.cluster.resources import CPU
from k8slab.simulation.adoption.workloads import AdoptedWorkload
from k8slab.simulation.workloads.pod_names import PodOwner, match_pods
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


def with_given_usage(usage: object, resource: str, dump: Dump, workloads: Sequence[AdoptedWorkload]) -> set[str]:
    """Return the `part.name` of each workload whose usage of a resource comes from the argument `usage`."""
    if not isinstance(usage, RecordedUsage):
        given = usage if isinstance(usage, Mapping) else {item.part.name: usage for item in workloads}
        # Only measurements replace the load of an autoscaled workload. A fraction of the CPU request does not.
        return {name for name, item in given.items() if resource != CPU and hasattr(item, resource)}
    if resource not in usage._tracks or usage.subject == "job":
        return set()
    # A series has samples if the next series starts at a later row.
    names = {usage.names[number] for number in np.flatnonzero(np.diff(usage._tracks[resource].first)).tolist()}
    if usage.subject == "pod":
        return set(workloads_of_pods(names, dump, workloads).values())
    return {item.part.name for item in workloads if item.part.name in names or item.controller.name in names}
