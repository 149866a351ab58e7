"""Which flavors suit a topology request, and which pod sets are placed together.

Source: pkg/scheduler/flavorassigner/tas_flavorassigner.go.
"""

from collections import Counter
from collections.abc import Sequence

from k8slab.domain.kueue.nodes import UNCONSTRAINED, Group, Misfit, Pods
from k8slab.domain.kueue.quota import Flavors, PodSet, Queue
from k8slab.units import joined


def why_topology_excludes(queue: Queue, pod_set: PodSet, flavor: str) -> str:
    """Return why a pod set cannot use a flavor of its queue because of topologies, as a sentence, or ""."""
    levels = queue.levels[flavor]
    if pod_set.topology is None:
        # A pod set without a request counts as unconstrained only if it has no other kind of flavor to go to.
        if levels and not all(queue.levels.values()):
            return f"Flavor {flavor} is only for pods with a topology request."
        return ""
    if not levels:
        return f"The job has a topology request, but flavor {flavor} has no topology."
    reason = pod_set.topology.why_unsuited(levels)
    return reason and f"The topology of flavor {flavor} {reason}."


def pod_set_groups(pod_sets: Sequence[PodSet]) -> list[list[PodSet]]:
    """Return each pod set alone, or as the workers of a group followed by their leader."""
    groups: dict[str | int, list[PodSet]] = {}
    for number, pod_set in enumerate(pod_sets):
        groups.setdefault(pod_set.group or number, []).append(pod_set)
    return [sorted(group, key=lambda pod_set: -pod_set.size) for group in groups.values()]


def uneven_slices(pod_sets: Sequence[PodSet]) -> str:
    """Describe a pod set that has pods beyond its last whole slice, or return "". Kueue admits it without those."""
    for pod_set in pod_sets:
        slices = pod_set.topology.slices if pod_set.topology else ()
        if slices and pod_set.size > slices[0].size and pod_set.size % slices[0].size:
            return f"the slice size {slices[0].size} does not divide {pod_set.size}"
    return ""


def why_invalid(pod_sets: Sequence[PodSet]) -> str:
    """Return why the topology requests of a workload cannot be served by any topology, or ""."""
    for pod_set in pod_sets:
        if pod_set.topology is not None and (reason := pod_set.topology.why_invalid(pod_set.size)):
            return reason
    for group in pod_set_groups(pod_sets):
        name = group[0].group
        if name and (len(group) != 2 or group[1].size != 1):
            return f"the group {name} must have two pod sets, one of them with a single pod"
        if name and group[0].topology != group[1].topology:
            return f"the pod sets of the group {name} must request the same level"
    return ""


def as_one(group: Sequence[PodSet]) -> PodSet:
    """Return the pod sets of a group as one, because they get the same flavors."""
    if len(group) == 1:
        return group[0]
    workers, leader = group
    requests = Counter(dict(workers.requests)) + Counter(dict(leader.requests))
    return workers._replace(
        size=workers.size + leader.size,
        requests=tuple(requests.items()),
        unsuitable=workers.unsuitable | leader.unsuitable,
    )


def with_leaders(pod_sets: Sequence[PodSet], flavors: Flavors) -> Flavors:
    """Return the flavors of all pod sets, given those of the workers of each group."""
    return {member.name: flavors[group[0].name] for group in pod_set_groups(pod_sets) for member in group}


def groups_to_place(queue: Queue, pod_sets: Sequence[PodSet], flavors: Flavors) -> tuple[Group, ...] | Misfit:
    """Return the pod sets whose flavor has a topology."""
    groups = []
    for members in pod_set_groups(pod_sets):
        workers = members[0]
        names = [name for name in dict.fromkeys(flavors[workers.name].values()) if queue.levels[name]]
        if len(names) > 1:
            return Misfit(
                names[0], f"The job's pods get the flavors {joined(names)}, but only one may have a topology."
            )
        if not names and (workers.topology is not None or all(queue.levels.values())):
            return Misfit("", "The job's pods request no resource of a flavor with a topology.")
        if names and workers.size:
            pods = [Pods(member.name, member.size, member.needs) for member in members]
            groups.append(Group(names[0], workers.topology or UNCONSTRAINED, *pods))
    return tuple(groups)
