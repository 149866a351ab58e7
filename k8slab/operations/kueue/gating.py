"""Find the pods that Kueue could hold back, other than those of the jobs whose admission is simulated.

Kueue suspends a job of any supported kind, or gates each single pod, if it has the label kueue.x-k8s.io/queue-name. It
adds that label in a namespace with a LocalQueue named "default". Source: pkg/controller/jobframework/defaults.go.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from difflib import get_close_matches
from functools import cached_property
from typing import Any, Final

from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject, once_per_object
from k8slab.datasets.kubernetes.fingerprints import fingerprint
from k8slab.datasets.kubernetes.kinds.custom import KUEUE_INTEGRATIONS
from k8slab.datasets.kubernetes.kinds.kind_table import api_group
from k8slab.datasets.kubernetes.kinds.nested import list_items, metadata_keys, nested_fields
from k8slab.datasets.kubernetes.ownership import CONTROLLER_KINDS
from k8slab.datasets.kubernetes.pods import owner_of
from k8slab.datasets.kubernetes.report import Report
from k8slab.datasets.kubernetes.sources import Item
from k8slab.datasets.kubernetes.templates import ASSIGNED_NODES, template_pod
from k8slab.datasets.kueue.configuration import configuration_of
from k8slab.datasets.kueue.manifests import selects_namespace
from k8slab.datasets.kueue.topology import TOPOLOGY_ANNOTATIONS
from k8slab.domain.cluster.api_parsing import parse_selector
from k8slab.domain.kueue.config import POD_SET_LABEL, PRIORITY_LABEL, QUEUE_LABEL
from k8slab.operations.kueue.workloads import owners_of

DEFAULT_QUEUE: Final = "default"
_DOMAIN: Final = "kueue.x-k8s.io/"
# Kueue puts this label on each pod that it admits by itself, and not as a part of a job.
MANAGED_LABEL: Final = "kueue.x-k8s.io/managed"
_JOB_INTEGRATION: Final = "batch/job"
# By KIND.GROUP, the integration through which Kueue manages the jobs whose admission is simulated.
_SIMULATED: Final = {"Job.batch": _JOB_INTEGRATION, "CronJob.batch": _JOB_INTEGRATION, **KUEUE_INTEGRATIONS}
# Each of these integrations turns on the webhook for pods.
_POD_INTEGRATIONS: Final = ("pod", "deployment", "statefulset", "leaderworkerset.x-k8s.io/leaderworkerset")


class Scope:
    """The jobs and pods that Kueue manages in a dump. Without a Configuration, Kueue is assumed to manage all kinds."""

    def __init__(self, dump: Dump) -> None:
        self._dump = dump
        self._settings = configuration_of(dump)

    def manages(self, *integrations: str) -> bool:
        """Return whether any of these integrations is on."""
        if not self._settings.content:
            return True
        enabled = self._settings.inside("integrations").texts("frameworks") or ("batch/job",)
        return any(name in enabled for name in integrations)

    def manages_namespace(self, name: str) -> bool | None:
        """Return whether Kueue manages the jobs of a namespace, or None if the dump lacks the labels to tell."""
        key = "managedJobsNamespaceSelector"
        if self._settings.get(key) is None:
            return name not in ("kube-system", self._settings.text("namespace") or "kueue-system")
        selector = parse_selector(self._settings.get(key), self._settings.where(key))
        return selects_namespace(selector or (), self._dump, name)

    def has_default_queue(self, namespace: str) -> bool:
        """Return whether Kueue may put the jobs without a queue label of a namespace into its default LocalQueue."""
        return namespace in self._default_namespaces and self.manages_namespace(namespace) is not False

    def why_unlabeled_wait(self, namespace: str) -> str:
        """Return why Kueue holds back the jobs and pods without a queue label in a namespace, or ""."""
        if self.has_default_queue(namespace):
            return f"its namespace has a LocalQueue named {DEFAULT_QUEUE}"
        if self._settings.flag("manageJobsWithoutQueueName") and self.manages_namespace(namespace) is not False:
            return "manageJobsWithoutQueueName is on"
        return ""

    @cached_property
    def _default_namespaces(self) -> set[str]:
        if queues := self._dump.kueue_objects("LocalQueue"):
            return {queue.namespace for queue in queues if queue.name == DEFAULT_QUEUE}
        # The dump lacks Kueue's objects, but its Jobs and pods can still show such a queue.
        of_jobs = self._dump.summary("Job", _namespaces_in_default_queue)
        return of_jobs | self._dump.summary("Pod", _namespaces_in_default_queue)


def _namespaces_in_default_queue(members: list[ApiObject]) -> set[str]:
    return {obj.namespace for obj in members if obj.metadata.inside("labels").get(QUEUE_LABEL) == DEFAULT_QUEUE}


def report_gated_manifests(items: Iterable[Item], namespace: str, dump: Dump) -> None:
    """Report the manifests whose pods Kueue could hold back in a way that is not simulated.

    namespace : for the manifests without one
    dump      : already has the manifests
    """
    scope = Scope(dump)
    for item in items:
        group = api_group(item.api_version)
        # Skip Kueue's own objects, and the objects that run no pods.
        if _DOMAIN in f"{group}/" or not (item.kind in CONTROLLER_KINDS or list_items(item.content, "containers")):
            continue
        obj = ApiObject(item.kind, item.content)
        name = obj.metadata.get("name") or obj.metadata.get("generateName")
        object_namespace = str(obj.metadata.get("namespace") or namespace)
        if integration := _SIMULATED.get(f"{item.kind}.{group or 'batch'}"):
            reason = _why_job_is_gated(obj, object_namespace, integration, scope)
        else:
            reason = ", ".join(_kueue_keys(item.content)) or scope.why_unlabeled_wait(object_namespace)
        if reason:
            dump.report.add("kueue-gated", f"{item.kind} {object_namespace}/{name} ({reason})")


def _why_job_is_gated(obj: ApiObject, namespace: str, integration: str, scope: Scope) -> str:
    """Return why the simulated admission does not tell whether the pods of a job start, or ""."""
    job = obj.spec.inside("jobTemplate") if obj.kind == "CronJob" else obj.root
    labels = job.inside("metadata", "labels")
    is_labeled = bool(labels.get(QUEUE_LABEL))
    # Without a queue label, admission is simulated only for a Job or CronJob in a namespace with a default queue.
    is_in_queue = is_labeled or (integration == _JOB_INTEGRATION and scope.has_default_queue(namespace))
    if not is_in_queue:
        return ", ".join(_kueue_keys(obj.content)) or scope.why_unlabeled_wait(namespace)

    # Any of Kueue's keys that the simulation does not read is a reason. The queue and priority labels count as read if
    # the job itself has them, because a copy elsewhere, as in the pod template, then has no effect.
    simulated = [key for key in (QUEUE_LABEL, PRIORITY_LABEL) if labels.get(key)]
    simulated += [key for key in TOPOLOGY_ANNOTATIONS if key in _pod_annotations(obj.content)]
    if others := [key for key in _kueue_keys(obj.content) if key not in simulated]:
        return ", ".join(map(_with_hint, others))
    if not scope.manages(integration):
        return f"the Configuration lacks the integration {integration}"
    if not scope.manages_namespace(namespace):
        return "managedJobsNamespaceSelector may exclude its namespace"
    if list_items(obj.content, "resourceClaims"):
        return "the quota for its resourceClaims"
    if owner_of(obj):
        return "Kueue may manage its owner instead"
    return _unsimulated_ray_field(obj) if integration.startswith("ray.io/") else ""


def _pod_annotations(content: Any) -> set[str]:
    """Return the keys of the annotations of the pod templates in an object."""
    keys: set[str] = set()
    for _, value in nested_fields(content):
        if isinstance(value, Mapping) and isinstance(value.get("spec"), Mapping) and "containers" in value["spec"]:
            keys.update(ApiObject("Pod", value).metadata.inside("annotations").content)
    return keys


def _with_hint(key: str) -> str:
    if key in TOPOLOGY_ANNOTATIONS:
        return f"{key} has an effect only as an annotation of a pod template"
    if close := get_close_matches(key, TOPOLOGY_ANNOTATIONS, n=1, cutoff=0.9):
        return f"{key} is unknown; did you mean {close[0]}?"
    return key


def _unsimulated_ray_field(obj: ApiObject) -> str:
    """Return a field that makes Kueue count other pods than the expanded Ray object has, or ""."""
    cluster = obj.spec.child("rayClusterSpec") or obj.spec.child("rayClusterConfig") or obj.spec
    for key in ("enableInTreeAutoscaling", "gcsFaultToleranceOptions"):
        if cluster.get(key):
            return key
    return "" if obj.spec.text("submissionMode") in ("", "K8sJobMode") else "submissionMode"


def admitted_controllers(before: Dump, dump: Dump, *, loses_nodes: bool) -> set[str]:
    """Return the titles of the controllers whose pods the simulated admission of a change accounts for.

    loses_nodes : whether the change also takes nodes away, which Kueue would replace in a topology assignment
    """
    titles: set[str] = set()
    if dump is before:
        return titles
    for obj in (*dump.of("Job"), *dump.of("Deployment")):
        # The simulated admission sets this field. It is an empty list if the pods get no node selectors of their own.
        assigned = obj.spec.get(ASSIGNED_NODES)
        if assigned is None:
            continue
        is_changed = obj is not before.get(obj.kind, obj.full_name)
        may_be_reassigned = bool(assigned) and loses_nodes
        if is_changed and not may_be_reassigned:
            titles.add(obj.title)
    return titles


def report_gated_pods(
    pods: Iterable[tuple[str, str]], dump: Dump, report: Report, admitted: Collection[str] = ()
) -> None:
    """Report the workloads whose new pods, or whose replacements of evicted pods, Kueue could hold back.

    pods     : the name and the workload of each pod that a change creates or evicts. Either may be ""
    admitted : the result of `admitted_controllers`
    """
    scope = Scope(dump)
    with_workload = {owner for workload in dump.kueue_objects("Workload") for owner in owners_of(workload)}
    reasons: dict[str, str] = {}
    for owner, example in _owners_with_examples(pods, dump):
        if reasons.get(owner.title) or owner.title in admitted:
            continue
        is_job = owner.kind == "Job" and (QUEUE_LABEL in owner.labels or owner.title in with_workload)
        reasons[owner.title] = _why_pod_is_gated(owner, example, scope, is_in_queued_job=is_job)
    for title, reason in reasons.items():
        if reason:
            report.add("kueue-gated", f"{title} ({reason})")


def _owners_with_examples(pods: Iterable[tuple[str, str]], dump: Dump) -> Iterator[tuple[ApiObject, ApiObject]]:
    """Yield pairs of an object to report, and a pod or pod template in which to look for Kueue's keys.

    The template of each workload is yielded only once. A pod whose owner is not in the dump is itself reported.
    """
    controllers: dict[str, list[ApiObject]] = {}  # by workload
    for name, workload in pods:
        if workload not in controllers:
            controllers[workload] = [obj for kind in CONTROLLER_KINDS if (obj := dump.get(kind, workload))]
            yield from [(obj, template_pod(obj)) for obj in controllers[workload]]
        pod = dump.get("Pod", name)
        if pod is None:
            continue
        if controllers[workload]:
            yield controllers[workload][0], pod  # A webhook may have labeled the pod, and not its template.
        elif owner_of(pod):
            yield pod, pod


def _why_pod_is_gated(owner: ApiObject, pod: ApiObject, scope: Scope, *, is_in_queued_job: bool) -> str:
    """Return why Kueue could hold back a new pod like `pod`, or "". The reason is often the key of a label."""
    if owner.spec.get(ASSIGNED_NODES):
        return "its topology assignment"
    keys = sorted({*_keys_of_owner(owner), *_keys_of_pod(pod)})
    if MANAGED_LABEL not in keys and (is_in_queued_job or POD_SET_LABEL in keys):
        # The job keeps its quota, so its replacement pods need no admission. Only a topology assignment gates them.
        return ", ".join(key for key in keys if "topology" in key or key.endswith("/tas"))
    if keys:
        return QUEUE_LABEL if QUEUE_LABEL in keys else keys[0]
    return scope.why_unlabeled_wait(owner.namespace) if scope.manages(*_POD_INTEGRATIONS) else ""


@once_per_object
def _keys_of_owner(owner: ApiObject) -> list[str]:
    return _kueue_keys(owner.metadata.content)


@once_per_object
def _keys_of_pod(pod: ApiObject) -> list[str]:
    return _kueue_keys(pod.content)


def _kueue_keys(content: Any) -> list[str]:
    """Return Kueue's labels, annotations and scheduling gates in an object and in the templates that it holds."""
    if _DOMAIN.encode() not in fingerprint(content):  # This is much faster than the search.
        return []
    gates = [str(gate.get("name")) for gate in list_items(content, "schedulingGates") if isinstance(gate, Mapping)]
    return sorted({key for key in (*metadata_keys(content), *gates) if _DOMAIN in key})
