"""Read what a dump tells about its running Karpenter: the state in its NodeClaims, and its version."""

import re
from collections.abc import Collection
from typing import Final

from k8slab.datasets.kubernetes.dump import Dump
from k8slab.datasets.kubernetes.fields import ApiObject, Fields
from k8slab.domain.instants import SECOND_NS

# The first release that consolidates as the model does.
_MODELED_VERSION: Final = (1, 14)
# These drift reasons follow from the NodePool, which a what-if question may edit.
_POOL_DRIFT_REASONS: Final = ("NodePoolDrifted", "RequirementsDrifted")
_IMAGE: Final = re.compile(r"karpenter(?:/controller|-controller)?:v?([0-9]+)\.([0-9]+)\.")
_VERSION_LABEL: Final = re.compile(r"v?([0-9]+)\.([0-9]+)\.")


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


def report_older_version(dump: Dump) -> None:
    """Add a notice if the dump's Karpenter is older than the modeled version."""
    versions = {_version(deployment) for deployment in dump.of("Deployment")}
    for major, minor in sorted(version for version in versions if version and version < _MODELED_VERSION):
        dump.report.add("karpenter-version", f"{major}.{minor}")


def _version(deployment: ApiObject) -> tuple[int, int] | None:
    """Return the major and minor version of Karpenter, from the image or else the chart's labels."""
    containers = deployment.spec.inside("template", "spec").items("containers")
    matches = [_IMAGE.search(container.text("image")) for container in containers]
    if deployment.labels.get("app.kubernetes.io/name") == "karpenter":
        matches.append(_VERSION_LABEL.match(deployment.labels.get("app.kubernetes.io/version", "")))
    return next(((int(match[1]), int(match[2])) for match in matches if match), None)
