"""Decide whether the API server lets the pod template of a Job change.

The sources are validationOptionsForJob in pkg/registry/batch/job/strategy.go, and validatePodTemplateUpdate in
pkg/apis/batch/validation/validation.go.
"""

from dataclasses import replace
from typing import Any, Final

from k8slab.datasets.kubernetes.fields import ApiObject, Fields
from k8slab.datasets.kubernetes.templates import same_pod_spec, same_template, template_pod, with_metadata

# From this minor version on, a suspended Job may also change its resources, and may have run before.
_MUTABLE_RESOURCES_SINCE: Final = 36
# With the node affinity, the labels and the annotations, these are the scheduling directives.
_DIRECTIVES: Final = ("nodeSelector", "tolerations", "schedulingGates")


def is_allowed_update(old: ApiObject, new: ApiObject, minor: int) -> bool:
    """Return whether the template of a Job changes only in what is mutable. `minor` is 0 if it is unknown."""
    stored = template_pod(old)
    is_recent = not 0 < minor < _MUTABLE_RESOURCES_SINCE
    if not _is_mutable(old, is_recent=is_recent):
        # The API server adds labels to the template of a Job.
        return same_template(with_metadata(template_pod(new), stored.labels), stored)

    # Undo the allowed changes, and see whether others remain.
    old_spec = old.spec.inside("template", "spec")
    new_spec = new.spec.inside("template", "spec")
    undone = {**new_spec.content, **{key: old_spec.get(key) for key in _DIRECTIVES}}
    undone["affinity"] = {
        **new_spec.inside("affinity").content,
        "nodeAffinity": old_spec.inside("affinity").get("nodeAffinity"),
    }
    if is_recent:
        undone |= {key: _with_old_resources(new_spec, old_spec, key) for key in ("containers", "initContainers")}
    template = {**new.spec.inside("template").content, "spec": undone}
    job = replace(new, content={**new.content, "spec": {**new.spec.content, "template": template}})
    return same_pod_spec(template_pod(job), stored)


def _is_mutable(job: ApiObject, *, is_recent: bool) -> bool:
    if not job.spec.flag("suspend"):
        return False
    has_started = bool(job.status.get("startTime"))
    if not is_recent:
        return not has_started
    has_stopped = not has_started or job.status.true_condition("Suspended") is not None
    return has_stopped and not job.status.get("active")


def _with_old_resources(new: Fields, old: Fields, key: str) -> list[dict[str, Any]]:
    resources = {container.text("name"): container.get("resources") for container in old.items(key)}
    return [{**container.content, "resources": resources.get(container.text("name"))} for container in new.items(key)]
