"""Expand manifests of custom kinds into built-in controllers, from a table of paths to templates and replica counts.

Users extend the table with WorkloadKind objects, whose spec has the form of an entry. docs/reference/manifests.md
describes it.

An entry describes one kind. Each item of its `pods` gives the paths to a pod template and to its replica count. With
`each`, the item applies to every element of a list or mapping, and its paths start at that element. Each set of pods
that is found in this way is a role, and becomes one controller. A path has dots between its keys, and "|" separates
alternatives; the last alternative of a count may be a number, which is the default.
"""

import re
from collections.abc import Iterator, Mapping
from typing import Any, Final, NamedTuple

from k8slab.datasets.kubernetes.fields import ApiObject, Fields
from k8slab.datasets.kubernetes.kinds.merging import merged
from k8slab.datasets.kubernetes.report import Report
from k8slab.domain.kueue.config import QUEUE_LABEL
from k8slab.errors import InputError, UnknownName
from k8slab.limits import MAX_INT32

WORKLOAD_KIND: Final = "WorkloadKind"
# The annotation of a generated controller that holds KIND/NAME of the object that it stands for.
EXPANDED_FROM: Final = "k8slab.io/expanded-from"

Entry = Mapping[str, Any]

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


class _Role(NamedTuple):
    """The pods of one template, such as the workers of a training job.

    rule  : the item of the entry's `pods` that describes the role
    name  : the name of the role, or ""
    scope : the object at which the rule's paths start
    """

    rule: Fields
    name: str
    scope: Fields


class _Found(NamedTuple):
    """A field that has a value."""

    parent: Fields
    key: str

    @property
    def value(self) -> Any:
        return self.parent.get(self.key)


def _ray(cluster: str, *others: Entry) -> Entry:
    """Return the entry of a Ray kind whose cluster spec is at the path `cluster`. `others` are further roles."""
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
    """Return the entry of a Kubeflow job whose spec lists the roles in the field `roles`."""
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
# KIND.GROUP -> the integration through which Kueue manages the kind, such as "ray.io/rayjob" for RayJob.ray.io.
KUEUE_INTEGRATIONS: Final = {
    name: "{1}/{0}".format(*name.lower().split(".", 1))
    for name in WORKLOAD_KINDS
    if name not in ("Rollout.argoproj.io", "Job.batch.volcano.sh")
}


def kueue_integration(obj: ApiObject) -> str:
    """Return the integration through which Kueue manages an object with a queue label, or "" if it has none."""
    name = f"{obj.kind}.{obj.root.text('apiVersion').partition('/')[0]}"
    return KUEUE_INTEGRATIONS.get(name, "") if obj.labels.get(QUEUE_LABEL) else ""


def resumed(content: Mapping[str, Any], entry: Entry) -> dict[str, Any]:
    """Return a manifest that is not suspended."""
    if "suspend" not in entry:
        return dict(content)
    # Turn a path such as "spec.suspend" into the patch {"spec": {"suspend": False}}.
    patch: Any = False
    for key in reversed(entry["suspend"].split(".")):
        patch = {key: patch}
    return dict(merged(content, patch))


def read_entry(definition: ApiObject) -> Entry:
    """Return the table entry of a WorkloadKind object. Raises InputError if it is invalid."""
    spec = definition.spec
    if "." not in definition.name:
        definition.metadata.fail("name", definition.name, "KIND.GROUP, such as Rollout.argoproj.io")
    if spec.get("pods") is None:
        spec.fail("pods", None, "a list, which is empty if the kind creates no pods")
    _check_keys(spec, _ENTRY_KEYS)
    for pods in spec.items("pods"):
        _check_keys(pods, _POD_KEYS)
    spec.choice("controller", ("Deployment", "Job"), "Deployment")
    for pods in spec.items("pods"):
        pods.required_text("template")
    return spec.content


def _check_keys(fields: Fields, known: tuple[str, ...]) -> None:
    for key in fields.content:
        if key not in known:
            raise UnknownName("field", str(key), known, f"In {fields.owner}.")


def expand(obj: ApiObject, entry: Entry, report: Report) -> list[dict[str, Any]]:
    """Return a Deployment or Job manifest for each pod template of an object."""
    # The entry is wrapped as fields, so that an invalid value in it gives a proper error.
    rules = Fields(ApiObject(WORKLOAD_KIND, {"metadata": {"name": obj.kind}}), entry, "spec")
    roles = [role for pods in rules.items("pods") for role in _roles(obj, pods)]
    _report_unmodeled(obj, rules.texts("notModeled"), roles, report)
    controllers: dict[str, dict[str, Any]] = {}
    for role in roles:
        template = _template(role, follows_others=bool(controllers))
        if template is None:
            if role.rule.text("each"):  # A single role is optional, but each item of a list needs a template.
                report.add("unexpanded", f"{obj.title} ({role.name} has no pod template)")
            continue
        is_suspended = _flag(obj.root, rules.text("suspend")) or _flag(role.scope, role.rule.text("suspend"))
        count = 0 if is_suspended else _count(role.scope, role.rule)
        if role.name in controllers:
            raise InputError(f"{obj}: two pod templates are named {role.name!r}; expected unique names")
        controllers[role.name] = _controller(obj, rules, role.name, template, count)
    if controllers:
        report.add("expanded", obj.title)
    else:
        report.add("unexpanded", f"{obj.title} (no pod template)")
    # Controllers without pods are left out.
    return [item for item in controllers.values() if item["spec"].get("replicas") or item["spec"].get("parallelism")]


def _report_unmodeled(obj: ApiObject, paths: tuple[str, ...], roles: list[_Role], report: Report) -> None:
    """Report each of the paths that is set, in the object or in one of its roles."""
    scopes = {scope.path: scope for scope in (obj.root, *(role.scope for role in roles))}
    for scope in scopes.values():
        for path in paths:
            found = _find(scope, path)
            if found is not None and found.value and found.value != "default":
                report.add("unmodeled-field", f"{scope.path}.{path} in {obj.title}".lstrip("."))


def _template(role: _Role, *, follows_others: bool) -> Mapping[str, Any] | None:
    """Return the pod template of a role, or None if it has none. A default template only accompanies other pods."""
    found = _find(role.scope, role.rule.text("template"))
    if found is None and follows_others and role.rule.get("defaultTemplate"):
        found = _Found(role.rule, "defaultTemplate")
    if found is None:
        return None
    return _with_sidecar(found.parent.inside(found.key), role.rule.inside("sidecar"), role.scope)


def _roles(obj: ApiObject, rule: Fields) -> Iterator[_Role]:
    """Yield each set of pods that an item of an entry's `pods` describes."""
    if not rule.text("each"):
        yield _Role(rule, rule.text("name"), obj.root)
    elif (found := _find(obj.root, rule.text("each"))) is None:
        return
    elif isinstance(found.value, list):
        for number, item in enumerate(found.parent.items(found.key)):
            yield _Role(rule, str(item.get(rule.text("name")) or number), item)
    else:
        by_name = found.parent.inside(found.key)
        for name in by_name.content:
            yield _Role(rule, str(name), by_name.inside(name))


def _find(scope: Fields, paths: str) -> _Found | None:
    """Return the first of some paths, joined by "|", that has a value. Keys may have dots."""
    for path in paths.split("|"):
        parent: Fields | None = scope
        # Descend one key at a time, until the rest of the path is itself a key.
        while parent is not None and path not in parent.content and "." in path:
            key, _, path = path.partition(".")
            parent = parent.child(key)
        if parent is not None and parent.get(path) is not None:
            return _Found(parent, path)
    return None


def _flag(scope: Fields, paths: str) -> bool:
    found = _find(scope, paths)
    return found is not None and found.parent.flag(found.key)


def _with_sidecar(template: Fields, sidecar: Fields, scope: Fields) -> Mapping[str, Any]:
    """Return a pod template with the container that the operator adds, if it adds one."""
    if not sidecar.content or (sidecar.text("if") and not _flag(scope, sidecar.text("if"))):
        return template.content
    container = dict(sidecar.inside("container").content)
    spec = template.inside("spec")
    if found := _find(scope, sidecar.text("resources")):
        container["resources"] = found.parent.inside(found.key).content
    containers = [*(item.content for item in spec.items("containers")), container]
    return {**template.content, "spec": {**spec.content, "containers": containers}}


def _count(scope: Fields, pods: Fields) -> int:
    """Return the number of pods of a role: `replicas` within `atLeast` and `atMost`, less `minus`, times `times`."""

    def number(key: str, default: int) -> int:
        paths = str(pods.get(key))
        if found := _find(scope, paths):
            return found.parent.integer(found.key, 0, MAX_INT32)
        last = paths.rpartition("|")[2]
        return int(last) if re.fullmatch("[0-9]{1,9}", last) else default

    replicas = min(max(number("replicas", 1), number("atLeast", 0)), number("atMost", MAX_INT32))
    return max(0, replicas - number("minus", 0)) * number("times", 1)


def _controller(obj: ApiObject, rules: Fields, name: str, template: Entry, count: int) -> dict[str, Any]:
    kind = rules.text("controller") or "Deployment"
    label = rules.text("nameLabel")
    metadata = {
        "name": f"{obj.name}-{name.lower()}" if name else obj.name,
        "namespace": obj.namespace,
        "annotations": {EXPANDED_FROM: f"{obj.kind}/{obj.name}"},
    }
    if kueue_integration(obj):  # Kueue admits its controllers together.
        for part in ("labels", "annotations"):
            pairs = obj.metadata.inside(part).content.items()
            metadata = merged(metadata, {part: {key: text for key, text in pairs if "kueue.x-k8s.io/" in str(key)}})
    labeled = merged(template, {"metadata": {"labels": {label: obj.name}}}) if label else template
    counts = ("parallelism", "completions") if kind == "Job" else ("replicas",)
    return {"kind": kind, "metadata": metadata, "spec": {**dict.fromkeys(counts, count), "template": labeled}}
