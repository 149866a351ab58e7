"""Decide which of the notices that a change causes rule out an ok answer: all that are not listed here."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from k8slab.domain.notices import Notice

# Notices that only repeat the question or the rows of the answer.
IN_ANSWER: Final = frozenset({
    "scaled-down", "unchanged", "rejected", "replaced", "kueue-object", "descheduler", "unchanged-object",
    "server-validated",
})  # fmt: skip
# Notices that describe what the simulation does, or an assumption that the documentation states.
_DESCRIPTIVE: Final = frozenset({
    "argo-update", "assumed-namespace", "attach-limits", "autoscaled", "cron-job", "descheduler-time",
    "expanded", "finished", "helm-hook", "idle-cron-job",
    "inactive", "injected", "kueue-defaults", "kueue-inactive", "kueue-limited",
    "missing-label", "missing-replicas", "new-namespace", "no-controller",
    "not-ready", "not-rolled-out", "other-file", "quota", "removed-field", "reset-replicas", "resized-replacement",
    "resized", "scheduler-alias", "security-context", "unused-kind", "unused-weight", "vertical-autoscaler",
    "descheduler-ignored", "tiny-request", "server-deferred", "stale-dump",
})  # fmt: skip
# Notices about which another check decides: `workloads.check_new_pods` about a class that is not in the dump,
# and the reader about each object that Kueue's reader passes over.
_DECIDED_ELSEWHERE: Final = frozenset({"missing-class", "kueue-other"})
# Notices that describe the node autoscaler which is simulated, or what had to be assumed about it.
_ABOUT_AUTOSCALER: Final = frozenset({
    "assumed-sizes", "autoscaler-group", "autoscaler-off", "autoscaler-version", "booting-node", "default-flags",
    "drifted-node", "estimated-price", "group-price", "group-size", "group-without-nodes", "guessed-group",
    "mixed-group", "no-priorities", "node-age", "node-pool-setting", "static-node", "unmanaged-node",
    "booting-claim", "karpenter-version", "no-node-claim",
    "assumed-node",
})  # fmt: skip
EVALUATED: Final = IN_ANSWER | _DESCRIPTIVE | _DECIDED_ELSEWHERE | _ABOUT_AUTOSCALER
# Notices that say that the change is known to fail, so that it is unsafe rather than not evaluated.
REFUSALS: Final = frozenset({
    "refused-manifest", "kueue-refused", "pod-security", "preset-field", "terminating-namespace",
    "critical-priority", "tiny-limit", "refused-pod",
})  # fmt: skip


def unevaluated(notices: Iterable[Notice]) -> list[Notice]:
    """Return the notices that mean that a part of the change is refused or was not evaluated."""
    return [notice for notice in notices if notice.code not in EVALUATED]
