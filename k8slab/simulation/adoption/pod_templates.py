"""Derive the pods that a controller will create from its template and its existing pods.

Admission webhooks change pods, for example by injecting a sidecar, and a dump does not show their rules. So an existing
pod of the workload serves as the "model": whatever it has in addition to its template is assumed to come from
admission, and new pods get it too. The result of a dry run on the API server, if there is one, takes precedence.
"""

from dataclasses import replace
from typing import Any, Final, NamedTuple

from k8slab.application.workloads.imported import POD_INDEX_LABEL, POD_NAME_LABEL
from k8slab.application.workloads.rollouts import HASH_LABELS
from k8slab.datasets.kubernetes import templates
from k8slab.datasets.kubernetes.admission import Admission
from k8slab.datasets.kubernetes.fields import ApiObject, Fields
from k8slab.datasets.kubernetes.pods import node_of
from k8slab.datasets.kubernetes.requests import pod_total
from k8slab.domain.copying import without_keys
from k8slab.simulation.adoption.mutations import (
    CONTAINER_LISTS,
    before_resize,
    containers_by_name,
    with_recommendation,
    with_running_requests,
)
from k8slab.simulation.adoption.server_admission import ServerAdmission, admission_of

_DRY_RUN: Final = "the API server's dry run"
_PER_POD_LABELS: Final = (POD_NAME_LABEL, POD_INDEX_LABEL, "batch.kubernetes.io/job-completion-index")
_REQUIRED: Final = "requiredDuringSchedulingIgnoredDuringExecution"
# The fields that a webhook may add as a whole.
_ADDED_FIELDS: Final = ("affinity", "topologySpreadConstraints", "runtimeClassName")


class NextPod(NamedTuple):
    """A pod like the next one of a controller.

    pod       : the pod
    rejection : why admission rejects the pod; "" if the pod is admitted
    injected  : the names of the containers that come from an admission webhook
    resized   : where the requests come from; "" if from the template
    """

    pod: ApiObject
    rejection: str = ""
    injected: tuple[str, ...] = ()
    resized: str = ""


def newest(pods: list[ApiObject]) -> ApiObject | None:
    """Return the youngest existing pod, or else one that the expansion of controllers has created."""
    return max(pods, key=lambda pod: (pod.controller is None, created_at(pod)), default=None)


def created_at(obj: ApiObject) -> str:
    """Return the creation time of an object, as text that sorts in order of time."""
    return str(obj.metadata.get("creationTimestamp") or "")


def next_pod(
    template: ApiObject,
    model: ApiObject | None,
    model_template: ApiObject | None,
    admission: Admission,
    autoscaler: ApiObject | None = None,
) -> NextPod:
    """Return the next pod of a template.

    model          : an existing pod of the workload, which shows what admission webhooks do
    model_template : the template that `model` was created from, if it is known
    autoscaler     : the VerticalPodAutoscaler of the workload
    """
    on_server = admission_of(template)
    if on_server is not None and on_server.has_pod:
        result = _like_dry_run(template, on_server, model if model_template is template else None, admission)
    elif model is None:
        result = _admitted(NextPod(template), admission)
    else:
        result = _like_model(template, before_resize(model, model_template), model_template, admission)
    if on_server is not None:
        result = _with_failure_of_dry_run(result, on_server)
    if autoscaler is None or result.rejection:
        return result
    return _resized_by_autoscaler(result, autoscaler, admission, template.namespace)


def next_pod_of(obj: ApiObject, pods: list[ApiObject], admission: Admission) -> NextPod:
    """Return the next pod of a controller with these pods, of a CronJob, or in place of a pod."""
    if obj.kind in ("Pod", "CronJob"):
        spec = {"template": obj.content} if obj.kind == "Pod" else obj.spec.inside("jobTemplate", "spec").content
        obj = replace(obj, kind="Job", content={**obj.content, "spec": spec}, previous=None)
    return next_pod(templates.template_pod(obj), newest(pods), templates.template_pod(obj.previous or obj), admission)


def _like_dry_run(
    template: ApiObject, on_server: ServerAdmission, sibling: ApiObject | None, admission: Admission
) -> NextPod:
    """Return the next pod as a dry run has returned it. `sibling` is an existing pod of the same template, if any."""
    pod = on_server.applied_to(template)
    resized = "" if pod_total(pod) == pod_total(template) else _DRY_RUN
    if sibling is not None:
        pod = _in_revision_of(pod, sibling)
    return _admitted(NextPod(pod, resized=resized), admission)


def _with_failure_of_dry_run(result: NextPod, on_server: ServerAdmission) -> NextPod:
    """Apply what a dry run tells even without returning a pod: a rejection, or the amounts that exceeded a quota."""
    pod = on_server.enlarged(result.pod)
    resized = result.resized if pod is result.pod else _DRY_RUN
    return result._replace(pod=pod, rejection=on_server.rejection or result.rejection, resized=resized)


def _resized_by_autoscaler(result: NextPod, autoscaler: ApiObject, admission: Admission, namespace: str) -> NextPod:
    """Apply the recommendation of a VerticalPodAutoscaler.

    Its webhook runs after the LimitRanger plugin has filled in the defaults, and before that plugin validates the pod.
    """
    recommended = with_recommendation(result.pod, autoscaler, admission.limit_ranges(namespace))
    if recommended is result.pod:
        return result
    resized = f"the recommendation of VerticalPodAutoscaler {autoscaler.name}"
    return result._replace(pod=recommended, rejection=admission.rejection(recommended), resized=resized)


def _like_model(
    template: ApiObject, model: ApiObject, model_template: ApiObject | None, admission: Admission
) -> NextPod:
    """Return the next pod of a template, with the changes that admission has made to the pod `model`.

    If the model is a current pod of this very template, the next pod is a copy of it. Otherwise, the template gets the
    model's added fields, changed requests and injected containers, and must pass admission.
    """
    injected = _injected(model, model_template, template)
    names = tuple(container.text("name") for key in CONTAINER_LISTS for container in injected[key])
    has_defaults = admission.has_limit_ranges(template.namespace)
    # The requests of an existing pod may come from a LimitRange that has changed since. A model with a `controller` was
    # created by the reader, with the current LimitRanges.
    is_up_to_date = model.controller is not None or not has_defaults
    if is_up_to_date and model_template is template and templates.matches_template(model, template):
        return NextPod(copy_of(model, template), injected=names)
    pod = _with_additions(template, model, model_template, admission)
    resized = ""
    if model_template is not None:
        mutated = with_running_requests(pod, model, model_template, has_defaults)
        resized = "" if mutated is pod else "the requests of its running pods"
        pod = mutated
    spec = {key: [item.content for item in (*pod.spec.items(key), *injected[key])] for key in CONTAINER_LISTS}
    pod = replace(pod, content={**pod.content, "spec": {**pod.spec.content, **spec}})
    if model_template is template:
        pod = _in_revision_of(pod, model)
    return _admitted(NextPod(pod, injected=names, resized=resized), admission)


def _in_revision_of(pod: ApiObject, model: ApiObject) -> ApiObject:
    """Give a pod the hash and the owner of an existing pod. Default topology spreading needs a ReplicaSet."""
    labels: dict[str, str] = {key: model.labels[key] for key in HASH_LABELS if key in model.labels}
    owners = model.metadata.get("ownerReferences") or pod.metadata.get("ownerReferences")
    return templates.with_metadata(pod, labels, ownerReferences=owners)


def _admitted(next_one: NextPod, admission: Admission) -> NextPod:
    if reason := admission.rejection(next_one.pod):
        return next_one._replace(rejection=reason)
    return next_one._replace(pod=next(admission.admit([next_one.pod])))


def _injected(model: ApiObject, model_template: ApiObject | None, template: ApiObject) -> dict[str, list[Fields]]:
    """Return the containers of a pod that neither template has, unless the new template turns injection off."""
    template_names = containers_by_name(model_template or template).keys()
    turned_off = _turns_injection_off(template) and model_template is not template
    # A model that shares no container with its template is not comparable with it.
    if turned_off or not template_names & containers_by_name(model).keys():
        return {key: [] for key in CONTAINER_LISTS}
    known = template_names | containers_by_name(template).keys()
    return {key: [item for item in model.spec.items(key) if item.text("name") not in known] for key in CONTAINER_LISTS}


def _turns_injection_off(template: ApiObject) -> bool:
    """Return whether a template has a label or annotation such as sidecar.istio.io/inject: "false"."""
    settings = {**template.labels, **template.metadata.inside("annotations").content}
    return any(
        str(key).endswith("inject") and str(value).lower() in ("false", "disabled") for key, value in settings.items()
    )


def _with_additions(
    template: ApiObject, model: ApiObject, earlier: ApiObject | None, admission: Admission
) -> ApiObject:
    """Give a template the labels, scheduling constraints and default requests that admission gave to a pod.

    earlier : the template of the pod `model`, or None if it is unknown

    A RuntimeClass adds constraints of its own, so nothing is copied if the two templates name different classes.
    """
    if earlier is None or earlier.spec.get("runtimeClassName") != template.spec.get("runtimeClassName"):
        return template
    spec = dict(template.spec.content)
    is_daemon = template.controller is not None and template.controller.kind == "DaemonSet"
    for key in _ADDED_FIELDS:
        is_node_pin = key == "affinity" and is_daemon  # The controller pins each daemon pod to its node.
        is_in_template = earlier.spec.get(key) or template.spec.get(key)
        if model.spec.get(key) and not is_in_template and not is_node_pin:
            spec[key] = model.spec.get(key)

    added_selector = without_keys(model.spec.pairs("nodeSelector") or {}, earlier.spec.pairs("nodeSelector") or {})
    if added_selector:
        spec["nodeSelector"] = {**added_selector, **(template.spec.pairs("nodeSelector") or {})}

    keys_in_templates = {entry.text("key") for pod in (earlier, template) for entry in pod.spec.items("tolerations")}
    added = [entry for entry in model.spec.items("tolerations") if entry.text("key") not in keys_in_templates]
    spec["tolerations"] = [entry.content for entry in (*template.spec.items("tolerations"), *added)]

    if not admission.has_limit_ranges(template.namespace):  # The input may lack the LimitRange.
        spec["containers"] = [_with_defaults(item, model, earlier) for item in template.spec.items("containers")]
    labels = without_keys(model.labels, {*earlier.labels, *template.labels, *_PER_POD_LABELS, *HASH_LABELS})
    return templates.with_metadata(replace(template, content={**template.content, "spec": spec}), labels)


def _with_defaults(container: Fields, model: ApiObject, earlier: ApiObject) -> dict[str, Any]:
    """Give a container the requests and limits that it has in an existing pod, and that neither template names."""
    name = container.text("name")
    in_earlier = {item.text("name"): item for item in earlier.spec.items("containers")}
    in_model = {item.text("name"): item for item in model.spec.items("containers")}
    resources = dict(container.inside("resources").content)
    if name in in_earlier and name in in_model:
        named = {*_named_resources(in_earlier[name]), *_named_resources(container)}
        for kind in ("requests", "limits"):
            defaults = without_keys(in_model[name].inside("resources", kind).content, named)
            resources[kind] = {**container.inside("resources", kind).content, **defaults}
    return {**container.content, "resources": resources}


def _named_resources(container: Fields) -> list[str]:
    return [name for kind in ("requests", "limits") for name in container.inside("resources", kind).content]


def copy_of(pod: ApiObject, template: ApiObject) -> ApiObject:
    """Return a copy of a pod without its individual parts: the name, node, claims and status.

    The copy takes the name and the node from `template`. It also takes the volumes of a StatefulSet's pod from there,
    because they name the pod's own claims, and the required node affinity of a DaemonSet's pod, which names its node.
    """
    kind = template.controller.kind if template.controller is not None else ""
    metadata = {
        **template.metadata.content,
        "labels": {key: value for key, value in pod.labels.items() if key not in _PER_POD_LABELS},
        "ownerReferences": pod.metadata.get("ownerReferences") or template.metadata.get("ownerReferences"),
        "uid": pod.metadata.get("uid"),
    }
    spec = {**pod.spec.content, "nodeName": node_of(template)}
    if kind == "StatefulSet":
        spec["volumes"] = template.spec.get("volumes")
    if kind == "DaemonSet":
        affinity = pod.spec.inside("affinity")
        required = template.spec.inside("affinity", "nodeAffinity").get(_REQUIRED)
        node_affinity = {**affinity.inside("nodeAffinity").content, _REQUIRED: required}
        spec["affinity"] = {**affinity.content, "nodeAffinity": node_affinity}
    status = {"qosClass": pod.status.get("qosClass")}
    return replace(template, content={"metadata": metadata, "spec": spec, "status": status})
