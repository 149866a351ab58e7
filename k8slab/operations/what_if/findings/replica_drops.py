"""Find the autoscaled workloads whose manifest cuts their pods until the autoscaler restores them.

`kubectl apply` and Helm remove `replicas` if only the previous manifest had it, and the API server then sets it to 1.
A manifest that keeps the field overwrites the autoscaler's count. Kubernetes describes both cases under "Migrating
Deployments and StatefulSets to horizontal autoscaling". Without an autoscaler, the new count is meant to stay.

A reset to 1 replica therefore gives only a notice for a workload that has no autoscaler.
"""

from collections.abc import Iterator

from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.kinds.merging import last_applied
from k8slab.datasets.kubernetes.kinds.reapplying import reapplied
from k8slab.operations.what_if.applying.manifest_files import Manifest
from k8slab.operations.what_if.applying.scalers import SCALABLE_KINDS, maximum_of, replicas_of, scaler_of
from k8slab.operations.what_if.findings.simulated_change import Harm, SimulatedChange
from k8slab.operations.what_if.reasons import Reason


def find(change: SimulatedChange) -> Iterator[Harm]:
    """Yield each such workload. `pods` is the number of pods that stop."""
    if not change.manifests:
        return
    names = {item.controller.title: name for name, item in change.after.adoption.workloads_by_name.items()}
    on_server = {entry.stored.title for entry in change.manifests if entry.stored is not None}
    for entry in change.manifests:
        live = entry.existing(change.before.dump) if entry.kind in SCALABLE_KINDS else None
        scaler = None if live is None else scaler_of(live, change.after.dump)
        if live is None or scaler is None:
            continue
        was_scaled = scaler.title in on_server or scaler_of(live, change.before.dump) is not None
        count, cause = _applied_count(entry, live, was_scaled=was_scaled)
        present = replicas_of(live)
        # A count of 0 turns the autoscaler off on purpose, and a lower maximum would remove these pods anyway.
        if 0 < count < min(present, maximum_of(scaler)):
            text = f"{cause} from {present:,} to {count:,}, and {scaler.title} can add pods only afterward"
            yield Harm(names.get(live.title, live.full_name), present - count, Reason(text), min_ready=count)


def _applied_count(entry: Manifest, live: ApiObject, *, was_scaled: bool) -> tuple[int, str]:
    """Return the replicas right after the apply, and the start of a sentence with the cause. 0 means no harm."""
    given = entry.as_written
    if given.spec.get("replicas") is not None:
        # Along with a new autoscaler, a lower count is the author's choice.
        return (replicas_of(given) if was_scaled else 0), "the manifest sets replicas, so applying it cuts the pods"
    is_removed = "replicas" in given.spec.content  # as null
    if is_removed or ApiObject(live.kind, reapplied(live, given)).spec.get("replicas") is None:
        return 1, "the manifest no longer sets replicas, so applying it cuts the pods"
    has_record = last_applied(live) is not None or bool(live.metadata.get("managedFields"))
    if has_record or was_scaled:
        return 0, ""
    # Helm and snapshots leave no record. Without an autoscaler so far, the count most likely came from the manifest.
    return 1, "the manifest has no replicas, so if the previous one had them, applying it cuts the pods"
