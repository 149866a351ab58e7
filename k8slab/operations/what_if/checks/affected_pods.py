"""Report what acts on the pods that a change creates and is not simulated: queues, other schedulers and admission.

These checks cover the replacements of evicted pods as well as the pods of applied manifests.

A new pod is not evaluated if its scheduler is not simulated, if it has a scheduling gate, or if it belongs to a queue
of Volcano, KAI, Run:ai, YuniKorn, Koordinator or Armada. The same holds if the dump lacks the objects of its volumes or
devices, or if the change turns on sidecar injection or resizes the sidecar, and no running pod shows the result.
"""

import re
from collections.abc import Collection, Iterable
from functools import cached_property
from typing import Any, Final, NamedTuple

from k8slab.datasets.kubernetes.admission import Admission
from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject, once_per_object
from k8slab.datasets.kubernetes.kinds.custom import EXPANDED_FROM, WORKLOAD_KINDS
from k8slab.datasets.kubernetes.kinds.field_checks import unknown_pod_fields
from k8slab.datasets.kubernetes.kinds.kind_table import api_group
from k8slab.datasets.kubernetes.kinds.nested import metadata_keys
from k8slab.datasets.kubernetes.kinds.template_form import TEMPLATE_DIGESTS
from k8slab.datasets.kubernetes.pod_groups import missing_group
from k8slab.datasets.kubernetes.pods import owner_of, scheduler_of
from k8slab.datasets.kubernetes.report import Report
from k8slab.datasets.kubernetes.requests import running_containers
from k8slab.datasets.kubernetes.selection import is_scheduled_by
from k8slab.datasets.kubernetes.templates import same_pruned_annotations, same_template, template_pod, with_metadata
from k8slab.domain.admission.scopes import SYSTEM_CLASSES
from k8slab.operations.what_if.checks.critical_pods import CriticalPods
from k8slab.operations.what_if.checks.object_quotas import device_quotas
from k8slab.operations.what_if.checks.pod_security import ENFORCE_LABEL, violations
from k8slab.operations.what_if.outcomes import Pod
from k8slab.simulation.adoption.inputs import Adoption
from k8slab.simulation.adoption.pod_templates import newest
from k8slab.simulation.adoption.server_admission import admission_of

# The labels, annotations and API groups of schedulers that have queues: Volcano, KAI and Run:ai, YuniKorn,
# Koordinator and Armada. The last alternative covers others.
_QUEUE_NAME: Final = re.compile(
    r"(^|\.)(volcano\.sh|kai\.scheduler|run\.ai|runai|yunikorn\.apache\.org|armadaproject\.io)(/|$)"
    r"|^scheduling\.k8s\.io/group-name$"
    r"|scheduling\.koordinator\.sh/"
    r"|^ray\.io/(scheduler-name|gang-scheduling-enabled)$"
    r"|schedul[^/]*/.*queue"
)
# Custom workload kind -> its API group.
_OPERATOR_GROUPS: Final = dict(name.split(".", 1) for name in WORKLOAD_KINDS)
# Labels and annotations that make a webhook add containers, besides those with "inject" in their key.
_SIDECAR_KEYS: Final = ("istio.io/rev", "dapr.io/enabled", "gke-gcsfuse/volumes")
# The annotations that set the requests of injected containers.
_SIDECAR_SIZE: Final = re.compile(
    r"(istio\.io|linkerd\.io|dapr\.io|hashicorp\.com|kuma\.io|gke-gcsfuse)/.*(cpu|mem|ephemeral)", re.IGNORECASE
)
# For the Multus networks in this annotation, a webhook adds requests for devices such as SR-IOV functions.
_NETWORKS_KEY: Final = "k8s.v1.cni.cncf.io/networks"
_MESH_SIDECARS: Final = frozenset({"istio-proxy", "linkerd-proxy"})
_TURNED_OFF: Final = ("false", "disabled", "")
# The annotations of a namespace from which admission plugins give pods a node selector, or limit their tolerations.
_NAMESPACE_CONSTRAINTS: Final = (
    "openshift.io/node-selector",
    "scheduler.alpha.kubernetes.io/node-selector",
    "scheduler.alpha.kubernetes.io/defaultTolerations",
    "scheduler.alpha.kubernetes.io/tolerationsWhitelist",
)


class PodSource(NamedTuple):
    """Where new pods come from.

    owner    : a controller, or a pod that has none in the dump
    template : a pod of the controller's template, or that pod itself
    running  : an existing pod of the controller, which shows what admission does
    """

    owner: ApiObject
    template: ApiObject
    running: ApiObject | None

    @property
    def earlier_template(self) -> ApiObject:
        """The template before the change."""
        if self.owner.previous is None or self.owner.kind == "Pod":
            return self.template
        return template_pod(self.owner.previous)


def is_queue_name(name: str) -> bool:
    """Return whether a label, an annotation or an API group belongs to a scheduler with queues, other than Kueue."""
    return "kueue.x-k8s.io" not in name and _QUEUE_NAME.search(name) is not None


def queue_keys(content: Any) -> list[str]:
    """Return the labels and annotations of such schedulers in an object and in the templates that it holds."""
    return sorted({key for key in metadata_keys(content) if is_queue_name(key)})


@once_per_object
def _own_queue_keys(obj: ApiObject) -> list[str]:
    return queue_keys(obj.metadata.content)


class AffectedPodChecks:
    """Checks the sources of new pods in a changed dump. `schedulers` are the names that the policy serves."""

    def __init__(self, dump: Dump, adoption: Adoption, schedulers: Collection[str]) -> None:
        self._dump = dump
        self._workloads = adoption.workloads_by_name
        self._schedulers = schedulers
        self._critical_pods = CriticalPods(dump)
        # The workloads that `check` has handled, and by namespace the cached results of `_assigned_scheduler`.
        self._checked: set[str] = set()
        self._assigned: dict[str, str] = {}
        self.report = Report()

    def check_pods(self, pods: Iterable[Pod]) -> None:
        """Check the source of each of these pods."""
        for pod in pods:
            self.check(pod.workload, pod.name)

    def check(self, workload: str, pod: str = "") -> None:
        """Check the new pods of a workload, or else the pod of that name, which has no simulated controller."""
        if workload in self._checked:
            return
        if (adopted := self._workloads.get(workload)) is not None:
            self._checked.add(workload)
            source = PodSource(adopted.controller, template_pod(adopted.controller), newest(adopted.pods))
            if adopted.resized:
                self.report.add("resized-replacement", f"{adopted.controller.title} ({adopted.resized})")
        elif (bare := self._dump.get("Pod", pod)) is not None:
            source = PodSource(bare, bare, bare if bare.is_live else None)
        else:
            return
        title = source.owner.title
        if queue := self._queue(source):
            self.report.add("other-queue", f"{title} ({queue})")
        on_server = admission_of(source.template)
        if on_server is None or not on_server.has_pod:
            self._predict_admission(source)
        self._check_existing_template(source)
        namespace = self._dump.get("Namespace", source.owner.namespace)
        if namespace is not None and namespace.status.text("phase") == "Terminating":
            self.report.add("terminating-namespace", title)
        if source.template.spec.get("resourceClaims"):
            for resource in device_quotas(self._dump, source.owner.namespace):
                self.report.add("unmodeled-field", f"the quota for {resource} in the namespace of {title}")

    def _predict_admission(self, source: PodSource) -> None:
        """Report what admission may do to pods that no dry run has shown."""
        if setting := self._webhook_setting(source):
            self.report.add("webhook-setting", f"{source.owner.title} ({setting})")
        self._check_pod_security(source)
        if not (source.owner.kind == "Pod" and source.owner.is_live):  # That pod has passed admission.
            self._critical_pods.check(source.template, self.report)

    def _check_existing_template(self, source: PodSource) -> None:
        """Report what the reader has only warned about, because it was in the dump and not in a manifest."""
        if source.running is None:
            return
        template = source.template
        for path in unknown_pod_fields(template):
            self.report.add("unknown-field", f"{path} in the pods of {source.owner.title}")
        priority_class = template.spec.text("priorityClassName")
        # Every cluster has the system classes, so a dump that has them lists all classes.
        has_all_classes = all(self._dump.get("PriorityClass", name) for name in SYSTEM_CLASSES)
        if priority_class and has_all_classes and self._dump.get("PriorityClass", priority_class) is None:
            self.report.add("absent-reference", f"{source.owner.title} (PriorityClass {priority_class})")
        # Its pods were admitted once, so a conflict means that a class has changed since.
        if has_all_classes and source.owner.kind != "Pod" and (conflict := self._admission.preset_conflict(template)):
            self.report.add("preset-field", f"{source.owner.title} ({conflict})")
        if missing := missing_group(template, self._dump):
            self.report.add("absent-group", f"{source.owner.title} ({missing})")

    def _queue(self, source: PodSource) -> str:
        """Return what shows that a queue or a scheduler which is not simulated decides on the pods, or "".

        The evidence is tried in this order: the labels, scheduler and gates of the workload and its pods, and an
        ElasticQuota. For a workload without a running pod, the labels of its namespace and the schedulers of similar
        pods count too.
        """
        if signs := self._queue_signs(source):
            return ", ".join(signs)
        if quota := self._elastic_quotas.get(source.owner.namespace):
            return f"ElasticQuota {quota}"
        if source.running is not None:
            return ""
        return self._queue_of_similar_pods(source)

    def _queue_signs(self, source: PodSource) -> list[str]:
        """Return the foreign scheduler, the queue labels and the scheduling gates that the workload itself shows."""
        pods = [source.template]
        if source.running is not None and self._shows_admission(source, "schedulerName"):
            pods.append(source.running)
        keys = sorted({key for obj in (source.owner, *pods) for key in _own_queue_keys(obj)})
        schedulers = [scheduler_of(pod) for pod in pods if not is_scheduled_by(pod, self._schedulers, Report())]
        signs = [f"scheduler {schedulers[0]}"] if schedulers else []
        signs += keys
        # If a pod runs although its template has gates, some controller has removed them. It may not do so again.
        if source.running is not None:
            gates = [gate.text("name") for gate in source.template.spec.items("schedulingGates")]
            signs += [f"scheduling gate {gate}" for gate in gates if "kueue.x-k8s.io" not in gate]
        return signs

    def _queue_of_similar_pods(self, source: PodSource) -> str:
        """Return what suggests a queue or another scheduler for the pods of the same namespace or operator, or ""."""
        namespace = self._dump.get("Namespace", source.owner.namespace)
        if namespace is not None and (keys := queue_keys(namespace.metadata.content)):
            return f"{keys[0]} on its namespace"
        if assigned := self._assigned_scheduler(source.owner.namespace):
            return f"a webhook gives pods of its namespace to scheduler {assigned}"
        kind = source.owner.metadata.inside("annotations").text(EXPANDED_FROM).partition("/")[0]
        if kind and (scheduler := self._schedulers_of_operators.get(_OPERATOR_GROUPS.get(kind, kind))):
            return f"its operator gives pods to scheduler {scheduler}"
        return ""

    @staticmethod
    def _shows_admission(source: PodSource, field: str) -> bool:
        """Return whether the running pod shows a field of the new pods, because the change leaves that field alone."""
        return bool(source.template.spec.get(field) == source.earlier_template.spec.get(field))

    @cached_property
    def _elastic_quotas(self) -> dict[str, str]:
        """By namespace, the name of an ElasticQuota. The plugin CapacityScheduling holds back the pods beyond it."""
        quotas = sorted(other for other in self._dump.other_names if other.kind == "ElasticQuota")
        return {quota.namespace: quota.name for quota in quotas}

    @cached_property
    def _admission(self) -> Admission:
        return Admission(self._dump)

    def _assigned_scheduler(self, namespace: str) -> str:
        """Return the scheduler that a webhook gives to pods of a namespace, or "" if none does or it is simulated.

        Such a webhook shows in a running pod that names another scheduler than its template.
        """
        if namespace in self._assigned:
            return self._assigned[namespace]
        assigned = ""
        prefix = f"{namespace}/"
        for item in (item for name, item in self._workloads.items() if name.startswith(prefix)):
            template = template_pod(item.controller.previous or item.controller)
            for pod in item.pods[:1]:
                is_changed = scheduler_of(pod) != scheduler_of(template)
                if is_changed and not is_scheduled_by(pod, self._schedulers, Report()):
                    assigned = scheduler_of(pod)
        self._assigned[namespace] = assigned
        return assigned

    @cached_property
    def _schedulers_of_operators(self) -> dict[str, str]:
        """By the API group and by the kind of their owner, a scheduler of existing pods that is not simulated.

        Operators such as KubeRay can be set up to give all pods to a scheduler, which no manifest then shows.
        """
        schedulers = {}
        for pod in self._dump.of("Pod"):
            if (owner := owner_of(pod)) and not is_scheduled_by(pod, self._schedulers, Report()):
                schedulers[api_group(owner.api_version)] = schedulers[owner.kind] = scheduler_of(pod)
        return schedulers

    def _webhook_setting(self, source: PodSource) -> str:
        """Return a setting that makes admission change the pods in a way that no running pod shows, or ""."""
        settings = _sidecar_settings(source.template)
        wanted = [key for key, value in settings.items() if value not in _TURNED_OFF]
        if source.running is not None:
            return _changed_webhook_setting(source)

        # No pod runs, so any setting counts. The template is checked first, and then its namespace.
        if _NETWORKS_KEY in source.template.metadata.inside("annotations").content:
            return _NETWORKS_KEY
        containers = {item.text("name") for item in running_containers(source.template.spec)}
        is_injected = not _MESH_SIDECARS.isdisjoint(containers)
        if wanted and not is_injected:
            return wanted[0]
        namespace = self._dump.get("Namespace", source.owner.namespace)
        if namespace is None:
            return ""
        keys = [key for key in _NAMESPACE_CONSTRAINTS if namespace.metadata.inside("annotations").get(key)]
        if not settings and not is_injected:  # A pod's own setting overrides that of its namespace.
            keys += [key for key, value in _sidecar_settings(namespace).items() if value not in _TURNED_OFF]
        return f"{keys[0]} on its namespace" if keys else ""

    def _check_pod_security(self, source: PodSource) -> None:
        """Check the pods against the level that their namespace enforces. Running pods may be older than that."""
        namespace = self._dump.get("Namespace", source.owner.namespace)
        level = "privileged" if namespace is None else namespace.labels.get(ENFORCE_LABEL, "privileged")
        if level == "privileged":
            return
        pod = source.template
        earlier = source.earlier_template
        # A webhook may complete the security context, as on OpenShift.
        if source.running is not None and (pod.spec.content == earlier.spec.content or same_template(pod, earlier)):
            pod = source.running
        # The API server gives every pod a security context. A pod from a snapshot that has none was pruned, so its
        # compliance is unknown. The templates of a snapshot are recognized by their digests.
        from_snapshot = source.template.is_live if source.owner.kind == "Pod" else _has_digests(source.template)
        is_pruned = from_snapshot and "securityContext" not in pod.spec.content
        if forbidden := violations(pod, level, is_pruned=is_pruned):
            self.report.add("pod-security", f"{source.owner.title} ({level}: {', '.join(forbidden)})")
        elif is_pruned:
            self.report.add("security-context", source.owner.title)


def _changed_webhook_setting(source: PodSource) -> str:
    """Return a label or an annotation with which a new template turns on injection or resizes what is injected."""
    template = source.template
    earlier = source.earlier_template
    if template is earlier:
        return ""
    if same_pruned_annotations(template, earlier):  # A snapshot lacks them, so take them from the new template.
        earlier = with_metadata(earlier, {}, annotations=template.metadata.get("annotations"))
    earlier_settings = _sidecar_settings(earlier)
    for key, value in _sidecar_settings(template).items():
        if value not in _TURNED_OFF and earlier_settings.get(key, "") in _TURNED_OFF:
            return key
    earlier_annotations = earlier.metadata.inside("annotations").content
    for key, value in template.metadata.inside("annotations").content.items():
        is_size = key == _NETWORKS_KEY or _SIDECAR_SIZE.search(str(key))
        if is_size and earlier_annotations.get(key) != value:
            return str(key)
    return ""


def _has_digests(template: ApiObject) -> bool:
    return bool(template.metadata.inside("annotations").get(TEMPLATE_DIGESTS))


def _sidecar_settings(obj: ApiObject) -> dict[str, str]:
    """Return the labels and annotations that turn the injection of containers on or off, with lowercase values."""
    settings = {**obj.metadata.inside("annotations").content, **obj.labels}
    return {
        str(key): str(value).lower() for key, value in settings.items() if "inject" in str(key) or key in _SIDECAR_KEYS
    }
