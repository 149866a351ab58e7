"""Compare Kueue's objects before and after an apply, and report the changes whose effect is not simulated.

The simulated admission covers all other changes: quotas, cohorts, policies, flavors, stop policies, and the activity
and priority of Workloads.
"""

from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Any, Final, NamedTuple

from k8slab.datasets.kubernetes.dump import KUEUE_KINDS, Dump
from k8slab.datasets.kubernetes.fields import ApiObject
from k8slab.datasets.kubernetes.kinds.field_checks import check_fields
from k8slab.datasets.kubernetes.kinds.merging import merged
from k8slab.datasets.kueue.manifests import stop_policy
from k8slab.operations.kueue.gating import DEFAULT_QUEUE
from k8slab.operations.kueue.workloads import holds_quota, is_active, local_queue_of

# The fields of the Configuration that decide which existing jobs Kueue manages, or that may evict them later.
_UNSIMULATED_SETTINGS: Final = (
    "integrations",
    "managedJobsNamespaceSelector",
    "namespace",
    "waitForPodsReady",
    "featureGates",
)
_SIMULATED_WORKLOAD_FIELDS: Final = ("active", "priority")
_QUEUE_KINDS: Final = ("ClusterQueue", "LocalQueue")
_NOT_CONTENT: Final = ("metadata", "status")


class Applied(NamedTuple):
    """An applied object of Kueue (`new`), and the object that it replaces (`old`), if there is one."""

    new: ApiObject
    old: ApiObject | None

    @property
    def is_change(self) -> bool:
        """Whether the object is new or differs in more than its metadata."""
        return self.old is None or _content(self.old) != _content(self.new)


def applied_objects(before: Dump, dump: Dump) -> list[Applied]:
    """Return Kueue's objects that were applied to `before`. An existing Workload keeps its owners and its status."""
    earlier = {obj.title: obj for obj in before.kueue_objects(*KUEUE_KINDS)}
    applied = []
    for new in dump.kueue_objects(*KUEUE_KINDS):
        old = earlier.get(new.title)
        if new is old:
            continue
        if new.kind == "Workload" and old is not None:
            applied.append(Applied(replace(new, content=merged(old.content, {"spec": new.spec.content})), old))
        else:
            applied.append(Applied(new, old))
    return applied


def report_unsimulated(change: Applied, before: Dump, dump: Dump) -> None:
    """Add a change to the report of `dump` if the simulated admission does not cover it."""
    if change.old is not None and change.old.kind != "Workload":
        check_fields(change.old, dump.report)  # Removing a field that is not modeled is not modeled either.
    for reason in _unsimulated_effects(change, before):
        dump.report.add("kueue-change", f"{change.new.title} ({reason})")


def _unsimulated_effects(change: Applied, before: Dump) -> Iterator[str]:
    new, old = change
    if new.kind == "Configuration":
        yield from _changed_settings(new, old)
    elif old is None:
        is_default_queue = new.kind == "LocalQueue" and new.name == DEFAULT_QUEUE
        if is_default_queue and any(pod.namespace == new.namespace for pod in before.of("Pod")):
            yield "the replacements of the pods in its namespace will need quota"
    else:
        yield from _changed_immutable_fields(new, old)
        yield from _unsimulated_updates(new, old, before)


def _changed_settings(new: ApiObject, old: ApiObject | None) -> Iterator[str]:
    for key in _UNSIMULATED_SETTINGS:
        if new.root.get(key) != (old.root.get(key) if old else None):
            yield f"changes {key}"


def _changed_immutable_fields(new: ApiObject, old: ApiObject) -> Iterator[str]:
    if new.kind == "Topology" and new.spec.get("levels") != old.spec.get("levels"):
        yield "levels is immutable"
    if new.kind == "ResourceFlavor" and old.spec.get("topologyName"):
        for key in ("topologyName", "nodeLabels", "tolerations"):
            if new.spec.get(key) != old.spec.get(key):
                yield f"{key} is immutable in a flavor with a topology"
    if new.kind in _QUEUE_KINDS and new.spec.get("clusterQueue") != old.spec.get("clusterQueue"):
        yield "clusterQueue is immutable"


def _unsimulated_updates(new: ApiObject, old: ApiObject, before: Dump) -> Iterator[str]:
    if new.kind == "Workload":
        for key in {**old.spec.content, **new.spec.content}:
            if key not in _SIMULATED_WORKLOAD_FIELDS and new.spec.get(key) != old.spec.get(key):
                yield f"changes {key}"
    elif new.kind == "WorkloadPriorityClass":
        has_workloads = any(_priority_class(obj) == new.name for obj in before.kueue_objects("Workload"))
        if has_workloads and new.root.get("value") != old.root.get("value"):
            yield "changes the priority of existing Workloads"
    elif new.kind in _QUEUE_KINDS and old.has_uid and stop_policy(old) and not new.spec.get("stopPolicy"):
        yield "omits stopPolicy, which kubectl apply keeps if it was set by hand; set it to None"


def why_evicted(workload: ApiObject, changes: list[Applied]) -> str:
    """Return why a change makes Kueue evict a Workload of the earlier dump, or "" if it does not."""
    if not holds_quota(workload):
        return ""
    cluster_queue = workload.status.inside("admission").text("clusterQueue")
    queues = (f"ClusterQueue {cluster_queue}", f"LocalQueue {local_queue_of(workload)}")
    for new, old in changes:
        if old is workload and not is_active(new):
            return f"{new.title} is deactivated."
        if new.title in queues and stop_policy(new) == "HoldAndDrain":
            return f"{new.title} has the stopPolicy HoldAndDrain."
    return ""


def _priority_class(workload: ApiObject) -> str:
    return workload.spec.inside("priorityClassRef").text("name") or workload.spec.text("priorityClassName")


def _content(obj: ApiObject) -> Mapping[str, Any]:
    return {key: value for key, value in obj.content.items() if key not in _NOT_CONTENT}
