"""Select the pods to place, and report those that are left out or only partly modeled."""

from collections.abc import Collection, Iterable
from typing import Final

from k8slab.datasets.kubernetes.claims.pods import pod_claims
from k8slab.datasets.kubernetes.columns import NodeSource
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.pods import DEFAULT_SCHEDULER, is_finished, node_of, owner_of, scheduler_of
from k8slab.datasets.kubernetes.report import Report
from k8slab.domain.node_autoscaling.disruption_labels import DO_NOT_DISRUPT, SAFE_TO_EVICT

# Profiles of kube-scheduler that GKE and Gardener assign to ordinary pods.
_DEFAULT_ALIASES: Final = frozenset(
    {
        "gke.io/default-scheduler",
        "gke.io/optimize-utilization-scheduler",
        "gke.io/high-throughput-scheduler",
        "gke.io/first-fit",
        "bin-packing-scheduler",
    }
)


def is_scheduled_by(pod: ApiObject, schedulers: Collection[str], report: Report) -> bool:
    """Return whether a pod belongs to one of the schedulers. The default scheduler includes its aliases."""
    name = scheduler_of(pod)
    if name not in schedulers and name in _DEFAULT_ALIASES and DEFAULT_SCHEDULER in schedulers:
        report.add("scheduler-alias", name, pod.count)
        return True
    return name in schedulers


def pending_pods(pods: list[ApiObject], schedulers: Collection[str], report: Report) -> list[ApiObject]:
    """Return the workload's pending pods that belong to one of the schedulers, in arrival order."""
    pending = []
    for pod in pods:
        if is_finished(pod):
            continue
        if node_of(pod):
            if pod.in_workload and not pod.is_live:
                report.add("node-name", pod.title, pod.count)
        elif pod.metadata.get("deletionTimestamp"):
            report.add("finished")
        elif not is_scheduled_by(pod, schedulers, report):
            report.add("other-scheduler", scheduler_of(pod), pod.count)
        elif pod.spec.get("schedulingGates"):
            report.add("gated", pod.title, pod.count)
        elif not pod.in_workload:
            report.add("outside-workload", pod.title, pod.count)
        else:
            pending.append(pod)
    return in_arrival_order(pending)


def movable_pods(
    pods: list[ApiObject], nodes: NodeSource, schedulers: Collection[str], report: Report
) -> list[ApiObject]:
    """Return the running pods that could run on another node, in arrival order."""
    movable = []
    for pod in pods:
        if is_finished(pod) or not node_of(pod):
            continue
        if not (reason := _immovable_reason(pod, schedulers, report)):
            movable.append(pod)
        elif nodes.names.row(node_of(pod)) >= 0:
            report.add("immovable", reason, pod.count)
    report.add("placed-again", count=len(movable))
    return in_arrival_order(movable)


def in_arrival_order(pods: Iterable[ApiObject]) -> list[ApiObject]:
    """Sort pods by creation time. New daemon pods come first, because each fits only one node."""

    def key(pod: ApiObject) -> tuple[bool, str]:
        is_daemon = pod.controller is not None and pod.controller.kind == "DaemonSet"
        return not is_daemon, str(pod.metadata.get("creationTimestamp") or "")

    return sorted(pods, key=key)


def report_unmodeled(pods: list[ApiObject], nodes: NodeSource, report: Report) -> None:
    """Report the properties of the pods to place that can make the result differ from a real cluster's."""
    hooks = set()
    for pod in pods:
        if any(toleration.get("operator") in ("Lt", "Gt") for toleration in pod.spec.items("tolerations")):
            report.add("numeric-toleration", pod.title, pod.count)
        missing = [str(key) for key in pod.spec.pairs("nodeSelector") or () if key not in nodes.labels]
        if missing and len(nodes.names):
            report.add("missing-label", " and ".join(missing), pod.count)
        if not pod.is_live and (pod.controller or pod).metadata.inside("annotations").get("helm.sh/hook"):
            hooks.add(pod.title)
    for title in sorted(hooks):
        report.add("helm-hook", title)


def _immovable_reason(pod: ApiObject, schedulers: Collection[str], report: Report) -> str:
    owner, annotations = owner_of(pod), pod.metadata.inside("annotations")
    if owner and owner.kind == "DaemonSet":
        return "DaemonSet pods"
    if (owner and owner.kind == "Node") or annotations.get("kubernetes.io/config.mirror"):
        return "static pods"
    if pod.controller:
        return "pods with nodeName in their template"
    if pod.metadata.get("deletionTimestamp"):
        return "terminating pods"
    if not is_scheduled_by(pod, schedulers, report):
        return f"pods of scheduler {scheduler_of(pod)}"
    if (claims := pod_claims(pod)) is not None:
        return "pods with persistent volumes" if claims.volumes or claims.disks else "pods with resource claims"
    if annotations.get(SAFE_TO_EVICT) in ("false", False) or annotations.get(DO_NOT_DISRUPT) in ("true", True):
        return "pods annotated against eviction"
    return ""
