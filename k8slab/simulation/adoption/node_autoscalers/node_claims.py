"""Read what a dump tells about its running Karpenter: the state in its NodeClaims, and its version."""

import re
from collections.abc import Collection
from typing import Final

from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject, Fields
from k8slab.domain.instants import SECOND_NS
from k8slab.domain.node_autoscaling.karpenter.versions import LATEST, Version

# These drift reasons follow from the NodePool, which a what-if question may edit.
_POOL_DRIFT_REASONS: Final = ("NodePoolDrifted", "RequirementsDrifted")
_IMAGE_TAG: Final = re.compile(r"karpenter(?:/controller|-controller)?:([^@]+)")


def pod_event_ages(dump: Dump, nodes: Collection[str]) -> dict[str, float]:
    """Return the seconds since the last pod event, for each of these nodes whose NodeClaim records such a time."""
    times_ns = {claim.status.text("nodeName"): _last_pod_event_ns(claim) for claim in dump.of("NodeClaim")}
    known = {name: at_ns for name in nodes if (at_ns := times_ns.get(name)) is not None}
    now_ns = max([dump.taken_ns or 0, *known.values()])
    return {name: (now_ns - at_ns) / SECOND_NS for name, at_ns in known.items()}


def _last_pod_event_ns(claim: ApiObject) -> int | None:
    """Return the time from which consolidateAfter counts: the last pod event, or else the initialization."""
    initialized = _true_condition(claim, "Initialized")
    if initialized is None:
        return None
    return claim.status.timestamp_ns("lastPodEventTime") or initialized.timestamp_ns("lastTransitionTime")


def drifted_by_provider(dump: Dump) -> set[str]:
    """Return the nodes whose NodeClaim has drifted for a reason outside its pool, such as a new machine image."""
    return {
        claim.status.text("nodeName")
        for claim in dump.of("NodeClaim")
        if (condition := _true_condition(claim, "Drifted")) and condition.get("reason") not in _POOL_DRIFT_REASONS
    }


def _true_condition(claim: ApiObject, name: str) -> Fields | None:
    conditions = claim.status.items("conditions")
    return next(
        (
            condition
            for condition in conditions
            if condition.get("type") == name and condition.get("status") in ("True", True)
        ),
        None,
    )


def report_booting_nodes(dump: Dump) -> None:
    """Report the NodeClaims whose node has not joined."""
    for claim in dump.of("NodeClaim"):
        if dump.get("Node", claim.status.text("nodeName")) is None and not claim.metadata.get("deletionTimestamp"):
            dump.report.add("booting-claim", claim.name)


def karpenter_version(dump: Dump) -> str | None:
    """Return the version of the dump's Karpenter, or None if it is unknown. Report one that is not fully modeled."""
    versions = [_version(item, item.spec.inside("template", "spec")) for item in dump.of("Deployment")]
    if not any(versions):
        versions = [_version(pod, pod.spec) for pod in dump.of("Pod") if "karpenter" in pod.name]
    version = max(filter(None, versions), key=lambda item: (item.release, item.patch or 0), default=None)
    if version is None:
        return None
    if not version.destinations_settle:
        dump.report.add("karpenter-version", str(version))
    if version.release > LATEST:
        dump.report.add("newer-autoscaler", f"Karpenter {version} follows the rules of {Version()}")
    return str(version)


def _version(workload: ApiObject, pod_spec: Fields) -> Version | None:
    """Return the version of Karpenter that a Deployment or a pod runs, from the image or else the chart's labels."""
    matches = (_IMAGE_TAG.search(container.text("image")) for container in pod_spec.items("containers"))
    texts = [match[1] for match in matches if match]
    if workload.labels.get("app.kubernetes.io/name") == "karpenter":
        texts.append(workload.labels.get("app.kubernetes.io/version", ""))
    return next(filter(None, map(Version.parse, texts)), None)
