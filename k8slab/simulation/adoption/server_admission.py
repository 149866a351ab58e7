"""What a real API server has done to a pod of a template in a dry run. New pods get the same changes."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace
from fractions import Fraction
from typing import Any, Final

from k8slab.datasets.kubernetes.admission import limits_of
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.kinds.merging import merged
from k8slab.datasets.kubernetes.requests import is_tracked_resource, pod_total
from k8slab.datasets.kubernetes.templates import with_metadata
from k8slab.domain.cluster.resources import PODS, unit_of
from k8slab.units import parse_quantity

# The field of a controller's spec that holds its `ServerAdmission`.
_FIELD: Final = "k8slab.io/server-admission"


@dataclass(frozen=True)
class ServerAdmission:
    """The result of a dry run. It holds only differences, so that a later edit of the template still takes effect.

    sent, returned : the fields of the pod's spec that admission has changed, before and after
    volumes, labels : the volumes and labels that admission has added
    rejection      : why admission refuses the pod, or ""
    requested      : if a quota is full, so that no pod is returned, the pod's amounts of the exceeded quota resources
    """

    sent: Mapping[str, Any] = field(default_factory=dict)
    returned: Mapping[str, Any] = field(default_factory=dict)
    volumes: tuple[Mapping[str, Any], ...] = ()
    labels: Mapping[str, str] = field(default_factory=dict)
    rejection: str = ""
    requested: Mapping[str, str] = field(default_factory=dict)

    @classmethod
    def between(cls, sent: ApiObject, returned: ApiObject, ignored: Collection[str] = ()) -> ServerAdmission:
        """Return the differences between two pods, except in the `ignored` fields of the spec."""
        keys = [key for key in {**sent.spec.content, **returned.spec.content} if key not in (*ignored, "volumes")]
        changed = [key for key in keys if sent.spec.get(key) != returned.spec.get(key)]
        own_volumes = {volume.text("name") for volume in sent.spec.items("volumes")}
        volumes = [volume for volume in returned.spec.items("volumes") if volume.text("name") not in own_volumes]
        return cls(
            sent={key: sent.spec.get(key) for key in changed},
            returned={key: returned.spec.get(key) for key in changed},
            volumes=tuple(volume.content for volume in volumes),
            labels={key: value for key, value in returned.labels.items() if sent.labels.get(key) != value},
        )

    @property
    def has_pod(self) -> bool:
        """Whether the server has returned the pod."""
        return not (self.rejection or self.requested)

    def recorded_in(self, controller: ApiObject) -> ApiObject:
        """Return the controller with this result, which `admission_of` finds."""
        return replace(controller, content={**controller.content, "spec": {**controller.spec.content, _FIELD: self}})

    def applied_to(self, template: ApiObject) -> ApiObject:
        """Return a pod with the changes of admission."""
        spec = merged(template.spec.content, self.returned, self.sent)
        spec["volumes"] = [*(volume.content for volume in template.spec.items("volumes")), *self.volumes]
        return with_metadata(replace(template, content={**template.content, "spec": spec}), self.labels)

    def enlarged(self, pod: ApiObject) -> ApiObject:
        """Return the pod with an extra container that raises its amounts to `requested`, or else the same pod."""
        limits = {name: Fraction(value, 1000 if unit_of(name) == "milli" else 1) for name, value in limits_of(pod)}
        amounts = {"requests": pod_total(pod), "limits": limits}
        lacking: dict[str, dict[str, Fraction]] = {"requests": {}, "limits": {}}
        for key, text in self.requested.items():
            side = "limits" if key.startswith("limits.") else "requests"
            name = key.removeprefix(f"{side}.")
            shortfall = parse_quantity(text) - amounts[side].get(name, 0)
            if shortfall > 0 and name not in (PODS, "count/pods") and is_tracked_resource(name):
                lacking[side][name] = shortfall
        if not any(lacking.values()):
            return pod
        # A limit without a request would also become the request, so request 0 explicitly.
        requests = dict.fromkeys(lacking["limits"], Fraction()) | lacking["requests"]
        added = {"name": "admission", "resources": {"requests": requests, "limits": lacking["limits"]}}
        containers = [*(container.content for container in pod.spec.items("containers")), added]
        return replace(pod, content={**pod.content, "spec": {**pod.spec.content, "containers": containers}})


def admission_of(template: ApiObject) -> ServerAdmission | None:
    """Return the result of the dry run of a template's pod, if there was one."""
    found = None if template.controller is None else template.controller.spec.get(_FIELD)
    return found if isinstance(found, ServerAdmission) else None
