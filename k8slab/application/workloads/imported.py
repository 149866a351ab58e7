"""Workloads that come from Kubernetes objects, and so have the constraints of a real pod template."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import ClassVar, Final

from k8slab.application.workloads.spec import WorkloadSpec
from k8slab.domain.arrays import Mask
from k8slab.domain.cluster.columns import Codes, Names
from k8slab.domain.cluster.pod_spec import PodSpec, Requirement
from k8slab.domain.cluster.selectors import node_terms_mask, selector_mask

POD_NAME_LABEL: Final = "statefulset.kubernetes.io/pod-name"
POD_INDEX_LABEL: Final = "apps.kubernetes.io/pod-index"


@dataclass(frozen=True, eq=False)
class ImportedSpec(WorkloadSpec):
    """A workload that was read from a manifest or a cluster dump.

    first_ordinal : spec.ordinals.start of a StatefulSet
    rejection     : why the API server rejects the template; "" if it does not
    by_age        : the names of the pods in the input, in the order in which their age lets a scale-down delete them
    node_selectors : those of the first pods that it creates, if Kueue has assigned nodes to them
    """

    imported: ClassVar[bool] = True
    first_ordinal: int = 0
    rejection: str = ""
    by_age: tuple[str, ...] = ()
    node_selectors: tuple[tuple[tuple[str, str], ...], ...] = ()

    def assigned_specs(self, numbers: Sequence[int]) -> Codes[PodSpec]:
        """Return the constraints of the pods with these numbers. A replacement is tied to no node."""
        assigned = self.node_selectors
        selectors = (assigned[number] if number < len(assigned) else self.spec.node_selector for number in numbers)
        return Codes.of(replace(self.spec, node_selector=selector) for selector in selectors)

    def selects_nodes(self, labels: Mapping[str, Codes[str]], names: Names) -> Mask:
        selector = tuple(Requirement(key, "In", (value,)) for key, value in self.spec.node_selector)
        return selector_mask(selector, labels, len(names)) & node_terms_mask(self.spec.node_required, labels, names)

    def pod_names(self, numbers: Sequence[int]) -> Names:
        if self.kind == "StatefulSet":
            return super().pod_names([self.first_ordinal + number for number in numbers])
        # The infix keeps the names apart from those of existing pods.
        prefix = f"{self.name}-{self.revision}" if self.revision else self.name
        return Names([f"{prefix}-new-{number}" for number in numbers])

    def pod_labels(self, numbers: Sequence[int]) -> dict[str, Codes[str]]:
        labels = super().pod_labels(numbers)
        if self.kind == "StatefulSet":
            labels[POD_NAME_LABEL] = Codes.of(name.rpartition("/")[2] for name in self.pod_names(numbers))
            labels[POD_INDEX_LABEL] = Codes.of(str(self.first_ordinal + number) for number in numbers)
        return labels

    def number_of(self, pod_name: str) -> int:
        return super().number_of(pod_name) - self.first_ordinal
