"""Send one pod of each controller that a change makes create pods, and record what admission does to it.

The replacements of pods that a drain, a lost node or a restart removes are not sent.
"""

from collections.abc import Collection, Iterator
from typing import Any, Final

from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.kinds.custom import EXPANDED_FROM
from k8slab.datasets.kubernetes.kinds.nested import metadata_keys
from k8slab.datasets.kubernetes.kinds.template_form import TEMPLATE_DIGESTS
from k8slab.datasets.kubernetes.ownership import CONTROLLER_KINDS
from k8slab.datasets.kubernetes.pods import scheduler_of
from k8slab.datasets.kubernetes.report import Report
from k8slab.datasets.kubernetes.selection import is_scheduled_by
from k8slab.datasets.kubernetes.templates import owner_references, same_template, template_pod
from k8slab.domain.ports.object_store import Body, ObjectKey
from k8slab.infrastructure.kubernetes.dry_run import DryRunApi, Problem, Reply
from k8slab.limits import MAX_INT32
from k8slab.operations.what_if.applying.manifest_files import PodResult, Remark
from k8slab.operations.what_if.dry_run.dependencies import DERIVED_FIELDS, Decision, Dependencies
from k8slab.simulation.adoption.server_admission import ServerAdmission

# An owner reference needs a uid, and the owner may not exist yet.
_OWNER_UID: Final = "00000000-0000-0000-0000-000000000000"
# The most characters of a controller's name that begin the name of its pod.
_MAX_PREFIX_CHARS: Final = 50
_KUEUE: Final = "kueue.x-k8s.io"


def creating_controllers(before: Dump, after: Dump) -> Iterator[ApiObject]:
    """Yield the applied controllers that are new, have another template, grow or resume."""
    for kind in CONTROLLER_KINDS:
        for new in after.of(kind):
            old = before.get(kind, new.full_name)
            # An applied autoscaler can enlarge a controller of a snapshot, whose template is incomplete.
            if old is new or new.is_live or TEMPLATE_DIGESTS in metadata_keys(new.spec.content):
                continue
            if old is None or _creates_pods(old, new):
                yield new


def validate_pod(
    api: DryRunApi, controller: ApiObject, dump: Dump, dependencies: Dependencies, schedulers: Collection[str]
) -> PodResult:
    """Return what the server does to a pod of a controller in the changed dump.

    The cases are, in order: a full quota, a refusal, a reply that proves nothing, an acceptance under rules that the
    change alters, and a plain acceptance, which records how admission has changed the pod.
    """
    pod = ApiObject("Pod", _pod_body(controller))
    namespace = controller.namespace
    decision, reply = dependencies.create(api, "v1", ObjectKey("Pod", namespace, controller.name), pod.content)
    changed_rule = dependencies.changes_admission(pod, namespace)
    if reply.problem is Problem.QUOTA_EXCEEDED:
        return _beyond_quota(controller, reply, dump)
    if decision is Decision.REFUSED:
        decision = _reconsidered(controller, reply, changed_rule)
    if decision is Decision.REFUSED:
        remark = Remark("refused-pod", f"{controller.title} ({reply.message})")
        return PodResult(ServerAdmission(rejection=reply.message), (remark,))
    if decision is not Decision.ACCEPTED:
        return PodResult(None, (_remark(decision, controller, reply.message),))
    if changed_rule:
        return PodResult(None, (_remark(Decision.DEFERRED, controller, f"{changed_rule} changes"),))
    returned = ApiObject("Pod", reply.body)
    remarks = [Remark(decision.value, "Pod")]
    if queue := _added_queue(pod, returned, schedulers):
        remarks.append(Remark("other-queue", f"{controller.title} (admission adds {queue})"))
    ignored = DERIVED_FIELDS if dependencies.absent_references(pod, namespace) else ()
    return PodResult(ServerAdmission.between(pod, returned, ignored), tuple(remarks))


def _creates_pods(old: ApiObject, new: ApiObject) -> bool:
    grows = any(
        new.spec.integer(key, 0, MAX_INT32, 1) > old.spec.integer(key, 0, MAX_INT32, 1)
        for key in ("replicas", "parallelism")
    )
    resumes = any(old.spec.flag(key) and not new.spec.flag(key) for key in ("suspend", "paused"))
    return grows or resumes or not same_template(template_pod(old), template_pod(new))


def _pod_body(controller: ApiObject) -> Body:
    """Return a pod as its controller would send it."""
    template = template_pod(controller)
    owners = owner_references("ReplicaSet" if controller.kind == "Deployment" else controller.kind, controller.name)
    metadata = {
        "generateName": f"{controller.name[:_MAX_PREFIX_CHARS].rstrip('.-')}-",
        "labels": template.labels,
        "annotations": template.metadata.get("annotations"),
        "ownerReferences": [{**owner, "uid": _OWNER_UID} for owner in owners],
    }
    spec: dict[str, Any] = dict(template.spec.content)
    # A StatefulSet adds a volume for each claim template, which replaces a volume of the same name.
    claims = [claim.inside("metadata").text("name") for claim in controller.spec.items("volumeClaimTemplates")]
    if claims:
        volumes = [volume.content for volume in template.spec.items("volumes") if volume.text("name") not in claims]
        for name in claims:
            volumes.append({"name": name, "persistentVolumeClaim": {"claimName": f"{name}-{controller.name}-0"}})
        spec["volumes"] = volumes
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}


def _beyond_quota(controller: ApiObject, reply: Reply, dump: Dump) -> PodResult:
    """Leave a full quota to the simulation, since a rollout frees some of it. Admission checks quotas last."""
    if dump.get("ResourceQuota", f"{controller.namespace}/{reply.quota}") is None:
        reason = f"the dump lacks its quota: {reply.message}"
        return PodResult(None, (_remark(Decision.UNCHECKED, controller, reason),))
    remark = _remark(Decision.DEFERRED, controller, f"ResourceQuota {reply.quota} is full now, which is simulated")
    return PodResult(ServerAdmission(requested=reply.requested), (remark,))


def _reconsidered(controller: ApiObject, reply: Reply, changed_rule: str) -> Decision:
    """Return whether a refusal of the pod that was sent also holds for the real pods."""
    if controller.metadata.inside("annotations").get(EXPANDED_FROM):  # An operator completes its template.
        return Decision.DEFERRED if reply.problem in (Problem.INVALID, Problem.UNKNOWN_FIELD) else Decision.UNCHECKED
    if changed_rule and reply.problem in (Problem.INVALID, Problem.DENIED):
        return Decision.UNCHECKED
    return Decision.REFUSED


def _added_queue(sent: ApiObject, returned: ApiObject, schedulers: Collection[str]) -> str:
    """Return a scheduler or a gate from admission that is not simulated, or "". Kueue's gates have their own checks."""
    if scheduler_of(returned) != scheduler_of(sent) and not is_scheduled_by(returned, schedulers, Report()):
        return f"scheduler {scheduler_of(returned)}"
    own = [gate.text("name") for gate in sent.spec.items("schedulingGates")]
    for gate in returned.spec.items("schedulingGates"):
        if gate.text("name") not in own and _KUEUE not in gate.text("name"):
            return f"scheduling gate {gate.text('name')}"
    return ""


def _remark(decision: Decision, controller: ApiObject, reason: str) -> Remark:
    return Remark(decision.value, f"a pod of {controller.title} ({reason})")
