"""Group the pods of a job into Kueue's pod sets."""

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from k8slab.domain.cluster.columns import Tolerations
from k8slab.domain.cluster.pod_spec import PodSpec
from k8slab.domain.kueue.nodes import PodNeeds
from k8slab.domain.kueue.quota import PodSet
from k8slab.domain.topology.request import TopologyRequest

# The index of a pod's template, followed by its requests.
PodKind = tuple[int, ...]
_GROUP: Final = "gang"


class QuotaResource(NamedTuple):
    """A column of the pods' requests that needs quota, its name in the quotas, and its units per unit of quota."""

    column: int
    name: str
    unit: int


class Template(NamedTuple):
    """What the pods of one class have in common before admission.

    name       : that of their pod set, or ""
    unsuitable : the flavors whose taints or node labels exclude the pods
    """

    name: str
    tolerations: Tolerations
    spec: PodSpec
    unsuitable: frozenset[str]
    resources: list[QuotaResource]
    gpu_models: tuple[str, ...] = ()
    topology: TopologyRequest | None = None


@dataclass(frozen=True, eq=False)
class JobShape:
    """The pod sets of a job in the order of their first pods, and the name of the pod set of each pod, by row."""

    pod_sets: tuple[PodSet, ...]
    names_by_pod: list[str]


def shape_of(kinds: Sequence[PodKind], templates: Sequence[Template], resources: Sequence[str] | None) -> JobShape:
    """Return the shape of a job whose pods have these kinds.

    resources : the names of the request columns if the job's queue has a topology, and otherwise None
    """
    pod_sets: dict[PodKind, PodSet] = {}
    for kind, size in Counter(kinds).items():
        template = templates[kind[0]]
        name = template.name or "main"
        if any(other.name == name for other in pod_sets.values()):
            name += f"-{len(pod_sets) + 1}"
        units = _whole_units(template, kind[1:])
        totals = tuple((resource.name, count * size) for resource, count in units.items())
        pod_sets[kind] = PodSet(name, size, totals, template.unsuitable)
        if resources is not None:
            amounts = dict(zip(resources, kind[1:], strict=True))
            amounts |= {resources[resource.column]: count * resource.unit for resource, count in units.items()}
            spec = template.spec
            needs = PodNeeds(
                tuple(amounts.items()),
                template.tolerations,
                spec.node_selector,
                spec.node_required,
                template.gpu_models,
            )
            pod_sets[kind] = pod_sets[kind]._replace(needs=needs, topology=template.topology)
    return JobShape(_grouped(tuple(pod_sets.values())), [pod_sets[kind].name for kind in kinds])


def _grouped(pod_sets: tuple[PodSet, ...]) -> tuple[PodSet, ...]:
    """A level applies to a whole gang, so make one group of its pod sets if Kueue can: equal pods and one other."""
    requests = {pod_set.topology for pod_set in pod_sets}
    request = requests.pop()
    if requests or request is None or not request.level or request.slices:
        return pod_sets
    if len(pod_sets) != 2 or all(pod_set.size > 1 for pod_set in pod_sets):
        return pod_sets
    return tuple(pod_set._replace(group=_GROUP) for pod_set in pod_sets)


def why_split(pod_sets: Sequence[PodSet]) -> str:
    """Return why Kueue could place a gang that requires one domain in several, or ""."""
    first = pod_sets[0]
    if len(pod_sets) == 1 or first.group or not any(one.topology and one.topology.required for one in pod_sets):
        return ""
    return "Kueue keeps only equal pods and one other in one domain, so a job of other pods cannot require a level"


def _whole_units(template: Template, request: tuple[int, ...]) -> dict[QuotaResource, int]:
    """Return the quota that one pod needs. Its request is rounded up to whole units."""
    requested = (resource for resource in template.resources if request[resource.column])
    return {resource: -(-request[resource.column] // resource.unit) for resource in requested}
