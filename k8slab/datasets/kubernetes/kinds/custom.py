"""Expand manifests of custom kinds into built-in controllers, from a table of paths to templates and replica counts.

Users extend the table with WorkloadKind objects, whose spec has the form of an entry. docs/guides/inputs.md describes
it.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any, Final

from k8slab.datasets.kubernetes.fields import ApiObject, Fields
from k8slab.datasets.kubernetes.kinds.merging import merged
from k8slab.datasets.kubernetes.report import Report
from k8slab.domain.kueue.config import QUEUE_LABEL
from k8slab.errors import InputError, UnknownName

WORKLOAD_KIND: Final = "WorkloadKind"
# The annotation of a generated controller that holds KIND/NAME of the object that it stands for.
EXPANDED_FROM: Final = "k8slab.io/expanded-from"

Entry = Mapping[str, Any]

_INT32: Final = 2**31 - 1
_ENTRY_KEYS: Final = ("pods", "controller", "nameLabel", "suspend", "notModeled")
_POD_KEYS: Final = (
    "each", "name", "template", "defaultTemplate", "sidecar", "replicas", "atLeast", "atMost", "minus", "times",
    "suspend",
)  # fmt: skip
# The defaults of KubeRay.
_RAY_AUTOSCALER: Final = {"name": "autoscaler", "resources": {"limits": {"cpu": "500m", "memory": "512Mi"}}}
_RAY_SUBMITTER: Final = {
    "name": "ray-job-submitter",
    "resources": {"requests": {"cpu": "500m", "memory": "200Mi"}, "limits": {"cpu": "1", "memory": "1Gi"}},
}


def _ray(cluster: str, *others: Entry) -> Entry:
    workers = {
        "each": f"{cluster}.workerGroupSpecs",
        "name": "groupName",
        "template": "template",
        "replicas": "replicas|0",
        "atLeast": "minReplicas",
        "atMost": "maxReplicas",
        "times": "numOfHosts",
        "suspend": "suspend",
    }
    sidecar = {
        "if": f"{cluster}.enableInTreeAutoscaling",
        "container": _RAY_AUTOSCALER,
        "resources": f"{cluster}.autoscalerOptions.resources",
    }
    head = {"name": "head", "template": f"{cluster}.headGroupSpec.template", "sidecar": sidecar}
    return {"nameLabel": "ray.io/cluster", "suspend": "spec.suspend", "pods": [head, workers, *others]}


def _kubeflow(roles: str) -> Entry:
    return {
        "controller": "Job",
        "nameLabel": "training.kubeflow.org/job-name",
        "suspend": "spec.runPolicy.suspend",
        "pods": [{"each": f"spec.{roles}", "template": "template", "replicas": "replicas"}],
        "notModeled": [f"spec.runPolicy.schedulingPolicy.{key}" for key in ("queue", "minResources", "priorityClass")],
    }


# KIND.GROUP -> how the kind's operator creates pods.
WORKLOAD_KINDS: Final[Mapping[str, Entry]] = {
    "Rollout.argoproj.io": {
        "pods": [{"template": "spec.template", "replicas": "spec.replicas"}],
        "notModeled": [f"spec.strategy.{name}.antiAffinity" for name in ("canary", "blueGreen")],
    },
    "LeaderWorkerSet.leaderworkerset.x-k8s.io": {
        "nameLabel": "leaderworkerset.sigs.k8s.io/name",
        "pods": [
            {
                "name": "leader",
                "template": "spec.leaderWorkerTemplate.leaderTemplate|spec.leaderWorkerTemplate.workerTemplate",
                "replicas": "spec.replicas",
            },
            {
                "name": "worker",
                "template": "spec.leaderWorkerTemplate.workerTemplate",
                "replicas": "spec.leaderWorkerTemplate.size",
                "minus": 1,
                "times": "spec.replicas",
            },
        ],
        "notModeled": [
            "metadata.annotations.leaderworkerset.sigs.k8s.io/exclusive-topology",
            "metadata.annotations.leaderworkerset.sigs.k8s.io/subgroup-exclusive-topology",
            "spec.leaderWorkerTemplate.volumeClaimTemplates",
        ],
    },
    "JobSet.jobset.x-k8s.io": {
        "controller": "Job",
        "nameLabel": "jobset.sigs.k8s.io/jobset-name",
        "suspend": "spec.suspend",
        "pods": [
            {
                "each": "spec.replicatedJobs",
                "name": "name",
                "template": "template.spec.template",
                "replicas": "template.spec.parallelism",
                "atMost": "template.spec.completions",
                "times": "replicas",
            }
        ],
        "notModeled": [
            "metadata.annotations.alpha.jobset.sigs.k8s.io/exclusive-topology",
            "template.metadata.annotations.alpha.jobset.sigs.k8s.io/exclusive-topology",
            "spec.volumeClaimPolicies",
        ],
    },
    "RayCluster.ray.io": _ray("spec"),
    "RayService.ray.io": _ray("spec.rayClusterConfig"),
    "RayJob.ray.io": _ray(
        "spec.rayClusterSpec",
        {
            "name": "submitter",
            "template": "spec.submitterPodTemplate",
            "defaultTemplate": {"spec": {"containers": [_RAY_SUBMITTER]}},
        },
    ),
    "PyTorchJob.kubeflow.org": _kubeflow("pytorchReplicaSpecs"),
    "TFJob.kubeflow.org": _kubeflow("tfReplicaSpecs"),
    "MPIJob.kubeflow.org": _kubeflow("mpiReplicaSpecs"),
    "XGBoostJob.kubeflow.org": _kubeflow("xgbReplicaSpecs"),
    "PaddleJob.kubeflow.org": _kubeflow("paddleReplicaSpecs"),
    "JAXJob.kubeflow.org": _kubeflow("jaxReplicaSpecs"),
    "Job.batch.volcano.sh": {
        "controller": "Job",
        "nameLabel": "volcano.sh/job-name",
        "pods": [{"each": "spec.tasks", "name": "name", "template": "template", "replicas": "replicas|0"}],
        "notModeled": [
            "spec.networkTopology",
            "spec.priorityClassName",
            "spec.queue",
            "spec.volumes",
            "partitionPolicy",
        ],
    },
}


def read_entry(definition: ApiObject) -> Entry:
    """Return the table entry of a WorkloadKind object. Raises InputError if it is invalid."""
    spec = definition.spec
    if "." not in definition.name:
        definition.metadata.fail("name", definition.name, "KIND.GROUP, such as Rollout.argoproj.io")
    if spec.get("pods") is None:
        spec.fail("pods", None, "a list, which is empty if the kind creates no pods")
    for fields, keys in ((spec, _ENTRY_KEYS), *((pods, _POD_KEYS) for pods in spec.items("pods"))):
        for key in fields.content.keys() - set(keys):
            raise UnknownName("field", str(key), keys, f"In {definition}.")
    spec.choice("controller", ("Deployment", "Job"), "Deployment")
    for pods in spec.items("pods"):
        pods.required_text("template")
    return spec.content


def expand(obj: ApiObject, entry: Entry, report: Report) -> list[dict[str, Any]]:
    """Return a Deployment or Job manifest for each pod template of an object."""
    rules = Fields(ApiObject(WORKLOAD_KIND, {"metadata": {"name": obj.kind}}), entry, "spec")
    sets = [(pods, name, scope) for pods in rules.items("pods") for name, scope in _scopes(obj, pods)]
    for scope in {scope.path: scope for scope in (obj.root, *(scope for *_, scope in sets))}.values():
        for path in rules.texts("notModeled"):
            if (found := _find(scope, path)) and found[0].get(found[1]) and found[0].get(found[1]) != "default":
                report.add("unmodeled-field", f"{scope.path}.{path} in {obj.title}".lstrip("."))
    controllers: dict[str, dict[str, Any]] = {}
    for pods, name, scope in sets:
        # A default template only accompanies other pods.
        default = (pods, "defaultTemplate") if controllers and pods.get("defaultTemplate") else None
        if (found := _find(scope, pods.text("template")) or default) is None:
            report.add("unexpanded", f"{obj.title} ({name} has no pod template)", bool(pods.text("each")))
            continue
        suspended = _flag(obj.root, rules.text("suspend")) or _flag(scope, pods.text("suspend"))
        template = _with_sidecar(found[0].inside(found[1]), pods.inside("sidecar"), scope)
        controller = _controller(obj, rules, name, template, 0 if suspended else _count(scope, pods))
        if controllers.setdefault(name, controller) is not controller:
            raise InputError(f"{obj}: two pod templates are named {name!r}; expected unique names")
    report.add("expanded" if controllers else "unexpanded", obj.title + ("" if controllers else " (no pod template)"))
    return [item for item in controllers.values() if item["spec"].get("replicas") or item["spec"].get("parallelism")]


def _scopes(obj: ApiObject, pods: Fields) -> Iterator[tuple[str, Fields]]:
    """Yield the name of each set of pods that a rule describes, and the object in which its paths begin."""
    if not pods.text("each"):
        yield pods.text("name"), obj.root
    elif found := _find(obj.root, pods.text("each")):
        parent, key = found
        if not isinstance(parent.get(key), list):
            yield from ((str(name), parent.inside(key, name)) for name in parent.inside(key).content)
            return
        for number, item in enumerate(parent.items(key)):
            yield str(item.get(pods.text("name")) or number), item


def _find(scope: Fields, paths: str) -> tuple[Fields, str] | None:
    """Return the parent and key of the first of some paths, joined by "|", that has a value. Keys may have dots."""
    for path in paths.split("|"):
        parent: Fields | None = scope
        while parent is not None and path not in parent.content and "." in path:
            key, _, path = path.partition(".")
            parent = parent.child(key)
        if parent is not None and parent.get(path) is not None:
            return parent, path
    return None


def _flag(scope: Fields, paths: str) -> bool:
    found = _find(scope, paths)
    return found is not None and found[0].flag(found[1])


def _with_sidecar(template: Fields, sidecar: Fields, scope: Fields) -> Mapping[str, Any]:
    """Return a pod template with the container that the operator adds, if it adds one."""
    if not sidecar.content or (sidecar.text("if") and not _flag(scope, sidecar.text("if"))):
        return template.content
    container, spec = dict(sidecar.inside("container").content), template.inside("spec")
    if found := _find(scope, sidecar.text("resources")):
        container["resources"] = found[0].inside(found[1]).content
    containers = [*(item.content for item in spec.items("containers")), container]
    return {**template.content, "spec": {**spec.content, "containers": containers}}


def _count(scope: Fields, pods: Fields) -> int:
    def number(key: str, default: int) -> int:
        paths = str(pods.get(key))
        if found := _find(scope, paths):
            return found[0].integer(found[1], 0, _INT32)
        last = paths.rpartition("|")[2]
        return int(last) if re.fullmatch("[0-9]{1,9}", last) else default

    replicas = min(max(number("replicas", 1), number("atLeast", 0)), number("atMost", _INT32))
    return max(0, replicas - number("minus", 0)) * number("times", 1)


def _controller(obj: ApiObject, rules: Fields, name: str, template: Entry, count: int) -> dict[str, Any]:
    kind, label = rules.text("controller") or "Deployment", rules.text("nameLabel")
    metadata = {
        "name": f"{obj.name}-{name.lower()}" if name else obj.name,
        "namespace": obj.namespace,
        "annotations": {EXPANDED_FROM: f"{obj.kind}/{obj.name}"},
    }
    if obj.kind == "JobSet" and QUEUE_LABEL in obj.labels:  # Kueue admits its Jobs together.
        for part in ("labels", "annotations"):
            pairs = obj.metadata.inside(part).content.items()
            metadata = merged(metadata, {part: {key: text for key, text in pairs if "kueue.x-k8s.io/" in str(key)}})
    labeled = merged(template, {"metadata": {"labels": {label: obj.name}}}) if label else template
    counts = ("parallelism", "completions") if kind == "Job" else ("replicas",)
    return {"kind": kind, "metadata": metadata, "spec": {**dict.fromkeys(counts, count), "template": labeled}}
