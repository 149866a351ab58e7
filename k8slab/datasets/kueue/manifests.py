"""Convert Kueue's manifests to a `KueueConfig`, with the checks of its webhooks and of all references."""

from __future__ import annotations

from collections.abc import Collection
from graphlib import CycleError, TopologicalSorter
from typing import Any, Final

from k8slab.datasets.kubernetes.dump import KUEUE_KINDS, Dump
from k8slab.datasets.kubernetes.fields import ApiObject, Fields
from k8slab.datasets.kubernetes.kinds.field_checks import check_fields
from k8slab.datasets.kubernetes.pods import tolerations_of
from k8slab.datasets.kubernetes.report import Report
from k8slab.datasets.kubernetes.requests import integer_amount
from k8slab.domain.api_parsing import parse_selector
from k8slab.domain.columns import Taint
from k8slab.domain.kueue.config import (
    FAIR_STRATEGIES,
    NEVER,
    ClusterQueue,
    Cohort,
    Flavor,
    KueueConfig,
    LocalQueue,
    Quota,
    ResourceGroup,
)
from k8slab.domain.selectors import selects
from k8slab.domain.taints import EFFECTS
from k8slab.errors import InputError, UnknownName

_INT32: Final = 2**31 - 1
_NAME_LABEL: Final = "kubernetes.io/metadata.name"
CONFIG_KINDS: Final = tuple(kind for kind in KUEUE_KINDS if kind != "Workload")


def read_config(dump: Dump, report: Report, fair_sharing: bool | None = None) -> KueueConfig:
    """Return the configuration in a dump. Raises InputError, naming the object, if it is invalid or incomplete.

    fair_sharing : overrides what the dump says
    """
    objects = {kind: {obj.full_name: obj for obj in dump.kueue_objects(kind)} for kind in CONFIG_KINDS}
    if not objects["ClusterQueue"]:
        raise InputError(f"{dump.origin}: no ClusterQueue of kueue.x-k8s.io in it ({dump.describe_counts()})")
    for obj in dump.kueue_objects(*CONFIG_KINDS):
        check_fields(obj, report)
    flavors = {name: _flavor(obj) for name, obj in objects["ResourceFlavor"].items()}
    cohorts = {name: _cohort(obj, flavors) for name, obj in objects["Cohort"].items()}
    try:
        TopologicalSorter({name: [cohort.parent] for name, cohort in cohorts.items()}).prepare()
    except CycleError as error:
        cycle = error.args[1][::-1]
        raise InputError(f"{objects['Cohort'][cycle[0]]}: the parents form a cycle: {' -> '.join(cycle)}") from None
    queues = {name: _cluster_queue(obj, flavors) for name, obj in objects["ClusterQueue"].items()}
    settings = next(reversed(objects["Configuration"].values()), ApiObject("Configuration", {})).root
    # Kueue reports the share of a queue only if fair sharing is on.
    has_shares = any((obj.previous or obj).status.get("fairSharing") for obj in objects["ClusterQueue"].values())
    strategies = _fair_strategies(settings) if settings.content else FAIR_STRATEGIES * has_shares
    if fair_sharing is not None:
        strategies = (strategies or FAIR_STRATEGIES) * fair_sharing
    elif not strategies:
        for owner in (*cohorts.values(), *queues.values()):
            report.add("unused-weight", owner.name, owner.weight != 1)
    if not settings.content and any(obj.is_live for obj in objects["ClusterQueue"].values()):
        report.add("kueue-defaults", "on" if strategies else "off")
    return KueueConfig(
        flavors,
        cohorts,
        queues,
        {name: _local_queue(obj, objects["ClusterQueue"], dump, report) for name, obj in objects["LocalQueue"].items()},
        {obj.name: obj.root.integer("value", -_INT32 - 1, _INT32) for obj in objects["WorkloadPriorityClass"].values()},
        strategies,
        settings.inside("resources").texts("excludeResourcePrefixes"),
    )


def _version(obj: ApiObject) -> str:
    return obj.root.text("apiVersion").rpartition("/")[2]


def _reference(fields: Fields, key: str, kind: str, known: Collection[str]) -> str:
    if (name := fields.required_text(key)) not in known:
        raise UnknownName(kind, name, known, f"Found in {fields.where(key)}.")
    return name


def _fair_strategies(settings: Fields) -> tuple[str, ...]:
    fair = settings.child("fairSharing")
    if fair is None or not (
        fair.flag("enable") or (fair.get("enable") is None and _version(settings.owner) != "v1beta1")
    ):
        return ()
    strategies = fair.texts("preemptionStrategies") or FAIR_STRATEGIES
    if strategies not in (FAIR_STRATEGIES, FAIR_STRATEGIES[:1], FAIR_STRATEGIES[1:]):
        fair.fail("preemptionStrategies", ",".join(strategies), f"{', '.join(FAIR_STRATEGIES)} or both in this order")
    return strategies


def _flavor(obj: ApiObject) -> Flavor:
    taints = obj.spec.items("nodeTaints")
    return Flavor(
        obj.spec.pairs("nodeLabels") or {},
        tuple(
            Taint(taint.required_text("key"), taint.text("value"), taint.choice("effect", EFFECTS)) for taint in taints
        ),
        tolerations_of(obj),
    )


def _cohort(obj: ApiObject, flavors: Collection[str]) -> Cohort:
    return Cohort(**_quota_fields(obj, obj.spec.text("parentName") or obj.spec.text("parent"), flavors))


def _quota_fields(obj: ApiObject, parent: str, flavors: Collection[str]) -> dict[str, Any]:
    """Return the fields that cohorts and ClusterQueues have in common."""
    groups: list[ResourceGroup] = []
    quotas: list[Quota] = []
    for group in obj.spec.items("resourceGroups"):
        resources, names = group.texts("coveredResources"), []
        listed = [*resources, *(name for earlier in groups for name in earlier.resources)]
        if not resources or len(set(listed)) < len(listed):
            group.fail("coveredResources", ",".join(resources), "at least one resource, each listed once in all groups")
        for flavor in group.items("flavors"):
            names.append(name := _reference(flavor, "name", "ResourceFlavor", flavors))
            if any(quota.flavor == name for quota in quotas):
                flavor.fail("name", name, "each flavor once in all groups")
            if (given := tuple(item.text("name") for item in flavor.items("resources"))) != resources:
                raise InputError(f"{flavor.where('resources')} lists {list(given)}; expected {list(resources)}")
            quotas += [_quota(item, name, parent) for item in flavor.items("resources")]
        if not names:
            group.fail("flavors", group.get("flavors"), "at least one flavor")
        groups.append(ResourceGroup(resources, tuple(names)))
    fair = obj.spec.inside("fairSharing")
    weight = 1.0 if fair.get("weight") is None else float(fair.quantity("weight"))
    return {"name": obj.name, "parent": parent, "groups": tuple(groups), "quotas": tuple(quotas), "weight": weight}


def _quota(fields: Fields, flavor: str, parent: str) -> Quota:
    obj, resource = fields.owner, fields.text("name")
    nominal, limits = integer_amount(obj, resource, fields.quantity("nominalQuota")), []
    for key in ("borrowingLimit", "lendingLimit"):
        limits.append(None if fields.get(key) is None else integer_amount(obj, resource, fields.quantity(key)))
        if limits[-1] is not None and not parent:
            fields.fail(key, fields.get(key), f"none, because {obj.name} is in no cohort")
    if obj.kind == "ClusterQueue" and (limits[1] or 0) > nominal:
        fields.fail("lendingLimit", fields.get("lendingLimit"), "at most the nominalQuota")
    return Quota(flavor, resource, nominal, *limits)


def _cluster_queue(obj: ApiObject, flavors: Collection[str]) -> ClusterQueue:
    spec, preemption, fungibility = obj.spec, obj.spec.inside("preemption"), obj.spec.inside("flavorFungibility")
    key, other = ("cohort", "cohortName") if _version(obj) == "v1beta1" else ("cohortName", "cohort")
    if spec.get(other):
        raise InputError(f"{spec.where(other)} does not exist in {_version(obj)}; expected spec.{key}")
    reclaim = preemption.choice("reclaimWithinCohort", (NEVER, "LowerPriority", "Any"), NEVER)
    borrowing, threshold = preemption.inside("borrowWithinCohort"), None
    if borrowing.choice("policy", (NEVER, "LowerPriority"), NEVER) != NEVER:
        threshold = borrowing.integer("maxPriorityThreshold", -_INT32 - 1, _INT32, _INT32)
        if reclaim == NEVER:
            borrowing.fail("policy", "LowerPriority", "Never, because reclaimWithinCohort is Never")
    stop, go_on = "MayStopSearch", "TryNextFlavor"
    stops_at_borrowing = fungibility.choice("whenCanBorrow", (stop, go_on, "Borrow"), stop) != go_on
    stops_at_preemption = fungibility.choice("whenCanPreempt", (stop, go_on, "Preempt"), go_on) != go_on
    preference = fungibility.choice("preference", ("BorrowingOverPreemption", "PreemptionOverBorrowing"), "")
    if preference and (stops_at_borrowing or stops_at_preemption):
        fungibility.fail("preference", preference, f"none, unless whenCanBorrow and whenCanPreempt are {go_on}")
    return ClusterQueue(
        **_quota_fields(obj, spec.text(key), flavors),
        is_strict=spec.choice("queueingStrategy", ("StrictFIFO", "BestEffortFIFO"), "BestEffortFIFO") == "StrictFIFO",
        within_queue=preemption.choice(
            "withinClusterQueue", (NEVER, "LowerPriority", "LowerOrNewerEqualPriority"), NEVER
        ),
        reclaim=reclaim,
        borrow_threshold=threshold,
        stops_at_borrowing=stops_at_borrowing,
        stops_at_preemption=stops_at_preemption,
        prefers_preemption=preference == "PreemptionOverBorrowing",
    )


def _local_queue(obj: ApiObject, queues: dict[str, ApiObject], dump: Dump, report: Report) -> LocalQueue:
    queue = queues[_reference(obj.spec, "clusterQueue", "ClusterQueue", queues)]
    for owner in (obj, queue):
        if (policy := owner.spec.choice("stopPolicy", ("None", "Hold", "HoldAndDrain"), "None")) != "None":
            return LocalQueue(queue.name, f"{owner.title} has the stopPolicy {policy}")
    selector = parse_selector(queue.spec.get("namespaceSelector"), queue.spec.where("namespaceSelector"))
    if selector is None:
        return LocalQueue(queue.name, f"{queue.title} has no namespaceSelector; use {{}} to select all namespaces")
    namespace = dump.get("Namespace", obj.namespace)
    if namespace is None and any(rule.key != _NAME_LABEL for rule in selector):
        report.add("assumed-selected", obj.full_name)
        selector = tuple(rule for rule in selector if rule.key == _NAME_LABEL)
    if not selects(selector, {**(namespace.labels if namespace else {}), _NAME_LABEL: obj.namespace}):
        return LocalQueue(queue.name, f"the namespaceSelector of {queue.title} excludes the namespace {obj.namespace}")
    return LocalQueue(queue.name)
