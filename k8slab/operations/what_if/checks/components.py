"""Report the changes that install or reconfigure a well-known component which places, evicts or scales pods.

Only the pods of such a component are simulated, and not what it does.
"""

import re
from collections.abc import Iterable, Iterator
from typing import Final

from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.ownership import CONTROLLER_KINDS
from k8slab.datasets.kubernetes.requests import running_containers
from k8slab.datasets.kubernetes.templates import same_template, template_pod
from k8slab.operations.what_if.checks.affected_pods import is_queue_name

_DESCHEDULER: Final = "the descheduler"
_RELOADER: Final = "reloader.stakater.com"
_KEDA_LABEL: Final = "scaledobject.keda.sh/name"
# Component -> the ends of the repositories of its images. A mirror changes only their start.
_IMAGES: Final = {
    "a node autoscaler": "cluster-autoscaler(-a[mr][dm]64)?|karpenter|karpenter/controller|karpenter-controller",
    _DESCHEDULER: "descheduler",
    "a scheduler": "kube-scheduler(-a[mr][dm]64)?|vc-scheduler|kai-scheduler/[a-z]+|koord-scheduler|yunikorn|hami",
    "Kueue": "kueue",
    "a pod autoscaler": "vpa-(updater|admission-controller|recommender)|keda|kube-downscaler"
    "|cluster-proportional-(vertical-)?autoscaler(-a[mr][dm]64)?",
    "a component that drains nodes": "kured|draino|aws-node-termination-handler|system-upgrade-controller",
    "a device plugin": "k8s-device-plugin|gpu-device-plugin|gpu-operator|k8s-mig-manager",
}
_IMAGE_PATTERNS: Final = {name: re.compile(rf"(^|[/-])({ends})$") for name, ends in _IMAGES.items()}
# Operators change the devices of a node, or drain it, when a label or an annotation with such a prefix changes.
_NODE_SETTINGS: Final = (
    "machineconfiguration.openshift.io/desired",
    "nos.nebuly.com/",
    "nvidia.com/device-plugin.config",
    "nvidia.com/gpu.deploy.",
    "nvidia.com/gpu.workload.config",
    "nvidia.com/mig.config",
)
# These labels and annotations of a workload make a controller resize or scale it.
_WORKLOAD_SETTINGS: Final = ("goldilocks.fairwinds.com/vpa-", "downscaler/")


def check_components(new: ApiObject, before: Dump, after: Dump) -> None:
    """Report an applied object that starts, changes, stops or instructs such a component."""
    old = before.get(new.kind, new.full_name)
    if new.kind == "Node" and old is not None:
        keys = [key for key in changed_metadata_keys(old, new) if key.startswith(_NODE_SETTINGS) or is_queue_name(key)]
    elif new.kind in CONTROLLER_KINDS:
        keys = [key for key in changed_metadata_keys(old, new) if key.startswith(_WORKLOAD_SETTINGS)]
    else:
        keys = []
    if keys:
        after.report.add("unsimulated-change", f"{new.title} (changes {', '.join(keys)}, on which a controller acts)")
    if scaler := _keda_scaler(old, new, before):
        after.report.add("unsimulated-change", f"{new.title} (KEDA sets the replicas, through {scaler.title})")
    if new.kind not in (*CONTROLLER_KINDS, "Pod") or _runs_as_before(old, new):
        return
    for component in dict.fromkeys(_components(_pod_of(new))):
        if component == _DESCHEDULER and after.descheduler_policy is not before.descheduler_policy:
            continue  # The applied policy is simulated.
        after.report.add("unsimulated-change", f"{new.title} (it runs {component}, whose actions are not simulated)")


def scales(scaler: ApiObject, workload: ApiObject) -> bool:
    """Return whether a HorizontalPodAutoscaler or a ScaledObject has a workload as its target."""
    target = scaler.spec.inside("scaleTargetRef")
    named = (target.text("kind") or "Deployment", scaler.metadata.get("namespace") or "default", target.text("name"))
    return named == (workload.kind, workload.namespace, workload.name)


def _keda_scaler(old: ApiObject | None, new: ApiObject, before: Dump) -> ApiObject | None:
    """Return the object through which KEDA overrides an applied replica count or autoscaler."""
    if new.kind == "HorizontalPodAutoscaler" and old is not None:
        return old if _belongs_to_keda(old) and old.spec.content != new.spec.content else None
    if new.kind not in CONTROLLER_KINDS or (old is not None and old.spec.get("replicas") == new.spec.get("replicas")):
        return None
    # A snapshot has no ScaledObjects, but it has the autoscaler that KEDA creates for each.
    scalers = (*before.scaled_objects, *filter(_belongs_to_keda, before.of("HorizontalPodAutoscaler")))
    return next((scaler for scaler in scalers if scales(scaler, new)), None)


def _belongs_to_keda(autoscaler: ApiObject) -> bool:
    owners = [owner.text("kind") for owner in autoscaler.metadata.items("ownerReferences")]
    return "ScaledObject" in owners or _KEDA_LABEL in autoscaler.labels or autoscaler.name.startswith("keda-hpa-")


def check_reloads(manifests: Iterable[ApiObject], before: Dump, after: Dump) -> None:
    """Report the workloads that Reloader may restart for a ConfigMap or a Secret, unless they roll out anyway."""
    settings = [obj for obj in manifests if obj.kind in ("ConfigMap", "Secret") and obj.metadata.get("name")]
    if not settings:
        return
    for kind in ("Deployment", "StatefulSet", "DaemonSet"):
        for old in before.of(kind):
            new = after.get(kind, old.full_name) or old
            source = next((obj for obj in settings if _is_reloaded_by(new, obj)), None)
            if source is not None and same_template(template_pod(old), template_pod(new)):
                effect = f"Reloader may restart {new.title}; ask about that restart instead"
                after.report.add("unsimulated-change", f"{source.kind} {source.name} ({effect})")


def _is_reloaded_by(workload: ApiObject, source: ApiObject) -> bool:
    if workload.namespace != source.metadata.get("namespace"):
        return False
    annotations = workload.metadata.inside("annotations").content
    prefix = f"{source.kind.lower()}.{_RELOADER}"
    automatic = [str(annotations.get(f"{domain}/auto")).lower() for domain in (_RELOADER, prefix)]
    names = str(annotations.get(f"{prefix}/reload", "")).replace(" ", "").split(",")
    return "true" in automatic or source.name in names


def changed_metadata_keys(old: ApiObject | None, new: ApiObject) -> list[str]:
    """Return the labels and annotations that an applied object adds, changes or removes."""
    old_settings = {} if old is None else _labels_and_annotations(old)
    new_settings = _labels_and_annotations(new)
    return [key for key in {**old_settings, **new_settings} if old_settings.get(key) != new_settings.get(key)]


def _labels_and_annotations(obj: ApiObject) -> dict[str, str]:
    annotations = obj.metadata.inside("annotations").content
    return {**{str(key): str(value) for key, value in annotations.items()}, **obj.labels}


def _runs_as_before(old: ApiObject | None, new: ApiObject) -> bool:
    """Return whether an update neither changes the template nor starts or stops all pods."""
    if old is None:
        return _is_stopped(new)
    if new.kind == "Pod":
        return True  # `check_update` reports any change to an existing pod.
    return _is_stopped(old) == _is_stopped(new) and same_template(template_pod(old), template_pod(new))


def _is_stopped(obj: ApiObject) -> bool:
    return obj.spec.get("replicas") == 0 or obj.spec.flag("suspend")


def _pod_of(obj: ApiObject) -> ApiObject:
    return obj if obj.kind == "Pod" else template_pod(obj)


def _components(pod: ApiObject) -> Iterator[str]:
    """Yield the component of each container. Its command decides if it is known, because an image can be misnamed."""
    for container in running_containers(pod.spec):
        repository = re.sub(r":[^/]*$", "", container.text("image").partition("@")[0])
        names = [*container.texts("command")[:1], repository]
        yield from [found for name in names for found, pattern in _IMAGE_PATTERNS.items() if pattern.search(name)][:1]
