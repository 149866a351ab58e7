"""Convert Kueue's manifests to a `KueueConfig`, with the checks of its webhooks and of all references.

The API server does not check references. If an object that exists in a cluster refers to a missing one, Kueue makes
only that queue inactive, and so does this reader. In a manifest, such a reference is probably a typo, and is an error.
"""

import re
from collections.abc import Collection, Mapping
from dataclasses import replace
from fractions import Fraction
from typing import Final

from k8slab.datasets.kubernetes.dump import KUEUE_KINDS, Dump
from k8slab.datasets.kubernetes.fields import ApiObject, Fields
from k8slab.datasets.kubernetes.kinds.field_checks import check_fields
from k8slab.datasets.kubernetes.pods import tolerations_of
from k8slab.datasets.kubernetes.report import Report
from k8slab.datasets.kubernetes.requests import integer_amount
from k8slab.datasets.kueue.configuration import configuration_of, fair_strategies, version_of, wait_for_pods_ready
from k8slab.domain.cluster.api_parsing import parse_selector
from k8slab.domain.cluster.columns import Taint
from k8slab.domain.cluster.pod_spec import HOSTNAME, Selector
from k8slab.domain.cluster.selectors import selects
from k8slab.domain.cluster.taints import EFFECTS
from k8slab.domain.kueue.config import (
    FAIR_STRATEGIES,
    ClusterQueue,
    Cohort,
    FairStrategy,
    Flavor,
    KueueConfig,
    LocalQueue,
    PreemptionPolicy,
    Quota,
    ResourceGroup,
)
from k8slab.errors import InputError, UnknownName
from k8slab.limits import MAX_INT32

CONFIG_KINDS: Final = tuple(kind for kind in KUEUE_KINDS if kind != "Workload")
NAMESPACE_NAME_LABEL: Final = "kubernetes.io/metadata.name"
_DNS_SUBDOMAIN: Final = re.compile(r"[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*")
_MAX_NAME_LENGTH: Final = 253
# Kueue refuses weights above 0 and up to this one, because the shares would overflow.
_TINY_WEIGHT: Final = Fraction(1, 10**9)
_STOP_SEARCH, _TRY_NEXT = "MayStopSearch", "TryNextFlavor"


def read_config(
    dump: Dump, report: Report, fair_sharing: bool | None = None, existing: Collection[ApiObject] | None = None
) -> KueueConfig:
    """Return the configuration in a dump. Raises InputError, naming the object, if it is invalid or incomplete.

    fair_sharing : overrides what the dump says
    existing     : the objects that are in a cluster, as opposed to manifests; by default, the live ones
    """
    if not dump.kueue_objects("ClusterQueue"):
        raise InputError(f"{dump.origin}: no ClusterQueue of kueue.x-k8s.io in it ({dump.describe_counts()})")
    if existing is None:
        existing = {obj for obj in dump.kueue_objects(*CONFIG_KINDS) if obj.is_live}
    return _Reader(dump, report, existing).read(fair_sharing)


def stop_policy(queue: ApiObject) -> str:
    """Return "Hold" or "HoldAndDrain" for a stopped ClusterQueue or LocalQueue, and otherwise ""."""
    policy = queue.spec.choice("stopPolicy", ("None", "Hold", "HoldAndDrain"), "None")
    return "" if policy == "None" else policy


def selects_namespace(selector: Selector, dump: Dump, name: str) -> bool | None:
    """Return whether a selector selects a namespace, or None if that depends on labels that the dump lacks."""
    namespace = dump.get("Namespace", name)
    if namespace is not None:
        return selects(selector, {**namespace.labels, NAMESPACE_NAME_LABEL: name})
    by_name = tuple(rule for rule in selector if rule.key == NAMESPACE_NAME_LABEL)
    if not selects(by_name, {NAMESPACE_NAME_LABEL: name}):
        return False
    return True if len(by_name) == len(selector) else None


class _Reader:
    """Reads the Kueue objects of one dump. Call `read` once.

    A faulty object in `existing` is already in a cluster, so it is tolerated where a manifest would be rejected.
    """

    def __init__(self, dump: Dump, report: Report, existing: Collection[ApiObject]) -> None:
        self._dump = dump
        self._report = report
        self._existing = existing
        # The objects by kind, and then by name.
        self._objects = {kind: {obj.full_name: obj for obj in dump.kueue_objects(kind)} for kind in CONFIG_KINDS}
        # Why each inactive ClusterQueue admits nothing, by name. `_cluster_queue` fills this and `_why_blocked` reads
        # it, so the ClusterQueues must be read before the LocalQueues.
        self._inactive: dict[str, str] = {}

    def read(self, fair_sharing: bool | None) -> KueueConfig:
        objects = self._objects
        for obj in self._dump.kueue_objects(*CONFIG_KINDS):
            check_fields(obj, self._report)
        flavors = self._flavors()
        cohorts = {name: self._cohort(obj) for name, obj in objects["Cohort"].items()}
        cyclic = self._cyclic_cohorts(cohorts)
        # The queues of these cohorts become inactive. Removing the parents keeps the hierarchy free of cycles.
        for name in cyclic:
            cohorts[name] = replace(cohorts[name], parent="")
        queues = {name: self._cluster_queue(obj, cyclic) for name, obj in objects["ClusterQueue"].items()}
        classes = objects["WorkloadPriorityClass"]
        settings = configuration_of(self._dump)
        return KueueConfig(
            flavors=flavors,
            cohorts=cohorts,
            cluster_queues=queues,
            fair_strategies=self._fair_strategies(settings, fair_sharing, [*cohorts.values(), *queues.values()]),
            local_queues={name: self._local_queue(obj) for name, obj in objects["LocalQueue"].items()},
            priority_classes={
                name: obj.root.integer("value", -MAX_INT32 - 1, MAX_INT32) for name, obj in classes.items()
            },
            excluded_prefixes=settings.inside("resources").texts("excludeResourcePrefixes"),
            pods_ready=wait_for_pods_ready(settings, self._report),
        )

    def _flavors(self) -> dict[str, Flavor]:
        """Return the flavors by name.

        If any Topology that a flavor names is missing, as in the snapshots of 0.2.0, no flavor gets a topology.
        """
        objects = self._objects["ResourceFlavor"]
        topologies = {name: _levels(obj) for name, obj in self._objects["Topology"].items()}
        # The name of the Topology of each flavor that names one.
        named = {obj: name for obj in objects.values() if (name := obj.spec.text("topologyName"))}
        for obj, name in named.items():
            if not obj.spec.get("nodeLabels"):
                self._refuse(obj, "a flavor with a topologyName needs nodeLabels")
            if name not in topologies:
                self._report.add("kueue-no-topology", f"{obj.name} (topologyName: {name})")
        if not topologies.keys() >= set(named.values()):
            named = {}
        return {name: _flavor(obj, topologies[named[obj]] if obj in named else ()) for name, obj in objects.items()}

    def _fair_strategies(
        self, settings: Fields, fair_sharing: bool | None, weighted: list[Cohort]
    ) -> tuple[FairStrategy, ...]:
        """Return the preemption strategies of fair sharing, or () if fair sharing is off.

        The argument `fair_sharing` decides first, then the Configuration, and without one the status of the queues.
        `weighted` has all cohorts and ClusterQueues, whose weights are reported if they have no effect.
        """
        queues = self._objects["ClusterQueue"].values()
        strategies = fair_strategies(settings, self._report)
        # Kueue reports the share of a queue only if fair sharing is on.
        if not settings.content and any((obj.previous or obj).status.get("fairSharing") for obj in queues):
            strategies = FAIR_STRATEGIES
        if fair_sharing is not None:
            strategies = (strategies or FAIR_STRATEGIES) if fair_sharing else ()
        elif not strategies:
            for owner in weighted:
                if owner.weight != 1:
                    self._report.add("unused-weight", owner.name)
        if not settings.content and any(obj.is_live for obj in queues):
            self._report.add("kueue-defaults", "on" if strategies else "off")
        return strategies

    def _check_reference(self, fields: Fields, key: str, kind: str) -> None:
        name = fields.required_text(key)
        if name not in self._objects[kind] and fields.owner not in self._existing:
            raise UnknownName(kind, name, self._objects[kind], f"Found in {fields.where(key)}.")

    def _refuse(self, obj: ApiObject, reason: str) -> None:
        """Report a manifest that Kueue would refuse, but whose meaning is clear."""
        if obj not in self._existing:
            self._report.add("kueue-refused", f"{obj.title} ({reason})")

    def _cyclic_cohorts(self, cohorts: Mapping[str, Cohort]) -> set[str]:
        """Return the cohorts that are in a cycle of parents or below one."""
        cyclic = set()
        for name in cohorts:
            # Follow the parents until the path leaves the defined cohorts or repeats a cohort.
            path = [name]
            while path[-1] in cohorts and path[-1] not in path[:-1]:
                path.append(cohorts[path[-1]].parent)
            if path[-1] not in cohorts:
                continue
            cyclic.add(name)
            obj = self._objects["Cohort"][name]
            # A path that returns to its start shows that the cohort is in the cycle, and not only below it.
            if path[-1] == name and obj not in self._existing:
                raise InputError(f"{obj}: the parents form a cycle: {' -> '.join(path)}")
        return cyclic

    def _cohort(self, obj: ApiObject) -> Cohort:
        return self._quota_owner(obj, obj.spec.text("parentName") or obj.spec.text("parent"))

    def _quota_owner(self, obj: ApiObject, parent: str) -> Cohort:
        """Return the fields that cohorts and ClusterQueues have in common."""
        if parent and (len(parent) > _MAX_NAME_LENGTH or not _DNS_SUBDOMAIN.fullmatch(parent)):
            self._refuse(obj, f"the cohort name {parent!r} is not a lowercase DNS name")
        groups: list[ResourceGroup] = []
        quotas: list[Quota] = []
        for fields in obj.spec.items("resourceGroups"):
            groups.append(self._resource_group(fields, groups))
            for flavor in fields.items("flavors"):
                quotas += [_quota(item, flavor.text("name"), parent) for item in flavor.items("resources")]
        fair = obj.spec.inside("fairSharing")
        weight = Fraction(1) if fair.get("weight") is None else fair.quantity("weight")
        if 0 < weight <= _TINY_WEIGHT:
            self._refuse(obj, "fairSharing.weight must be 0 or more than 1n")
        return Cohort(obj.name, parent, tuple(groups), tuple(quotas), float(weight))

    def _resource_group(self, group: Fields, earlier: list[ResourceGroup]) -> ResourceGroup:
        resources = group.texts("coveredResources")
        listed = [*resources, *(name for other in earlier for name in other.resources)]
        if not resources or len(set(listed)) < len(listed):
            group.fail("coveredResources", ",".join(resources), "at least one resource, each listed once in all groups")
        names: list[str] = []
        for flavor in group.items("flavors"):
            self._check_reference(flavor, "name", "ResourceFlavor")
            name = flavor.text("name")
            if name in names or any(name in other.flavors for other in earlier):
                flavor.fail("name", name, "each flavor once in all groups")
            given = tuple(item.text("name") for item in flavor.items("resources"))
            if given != resources:
                raise InputError(f"{flavor.where('resources')} lists {list(given)}; expected {list(resources)}")
            names.append(name)
        if not names:
            group.fail("flavors", group.get("flavors"), "at least one flavor")
        return ResourceGroup(resources, tuple(names))

    def _cluster_queue(self, obj: ApiObject, cyclic: set[str]) -> ClusterQueue:
        owner = self._quota_owner(obj, _cohort_name(obj))
        if reason := self._why_inactive(obj, owner, cyclic):
            self._inactive[obj.name] = reason
        preemption = obj.spec.inside("preemption")
        reclaim = _policy(preemption, "reclaimWithinCohort", PreemptionPolicy.ANY)
        fungibility = obj.spec.inside("flavorFungibility")
        stops_at_borrowing = self._stops_search(fungibility, "whenCanBorrow", "Borrow", default=_STOP_SEARCH)
        stops_at_preemption = self._stops_search(fungibility, "whenCanPreempt", "Preempt", default=_TRY_NEXT)
        preference = fungibility.choice("preference", ("BorrowingOverPreemption", "PreemptionOverBorrowing"), "")
        if preference and (stops_at_borrowing or stops_at_preemption):
            fungibility.fail("preference", preference, f"none, unless whenCanBorrow and whenCanPreempt are {_TRY_NEXT}")
        strategy = obj.spec.choice("queueingStrategy", ("StrictFIFO", "BestEffortFIFO"), "BestEffortFIFO")
        return ClusterQueue(
            name=owner.name,
            parent=owner.parent,
            groups=owner.groups,
            quotas=owner.quotas,
            weight=owner.weight,
            is_strict=strategy == "StrictFIFO",
            within_queue=_policy(preemption, "withinClusterQueue", PreemptionPolicy.LOWER_OR_NEWER_EQUAL_PRIORITY),
            reclaim=reclaim,
            borrow_threshold=_borrow_threshold(preemption.inside("borrowWithinCohort"), reclaim),
            stops_at_borrowing=stops_at_borrowing,
            stops_at_preemption=stops_at_preemption,
            prefers_preemption=preference == "PreemptionOverBorrowing",
            is_active=obj.name not in self._inactive,
        )

    def _stops_search(self, fungibility: Fields, key: str, old_name: str, *, default: str) -> bool:
        """Return whether a field is MayStopSearch, for which v1beta1 also has an older name."""
        value = fungibility.choice(key, (_STOP_SEARCH, _TRY_NEXT, old_name), default)
        if value == old_name and version_of(fungibility.owner) == "v1beta2":
            self._refuse(fungibility.owner, f"{key}: {old_name} is called {_STOP_SEARCH} in v1beta2")
        return value != _TRY_NEXT

    def _why_inactive(self, obj: ApiObject, owner: Cohort, cyclic: set[str]) -> str:
        missing = [quota.flavor for quota in owner.quotas if quota.flavor not in self._objects["ResourceFlavor"]]
        if missing:
            return self._dangling(f"{obj.title} is inactive, because the ResourceFlavor {missing[0]} does not exist")
        if owner.parent in cyclic:
            return self._dangling(f"{obj.title} is inactive, because the parents of its cohort form a cycle")
        return _why_stopped(obj)

    def _dangling(self, reason: str) -> str:
        """Report a queue that is inactive because of a broken reference, and return the reason."""
        self._report.add("kueue-inactive", reason)
        return reason

    def _local_queue(self, obj: ApiObject) -> LocalQueue:
        self._check_reference(obj.spec, "clusterQueue", "ClusterQueue")
        name = obj.spec.text("clusterQueue")
        return LocalQueue(name, self._why_blocked(obj, name))

    def _why_blocked(self, obj: ApiObject, queue_name: str) -> str:
        """Return why a LocalQueue cannot submit to its ClusterQueue, or "" if it can."""
        queue = self._objects["ClusterQueue"].get(queue_name)
        if queue is None:
            return self._dangling(f"{obj.title} is inactive, because the ClusterQueue {queue_name} does not exist")
        if reason := _why_stopped(obj) or self._inactive.get(queue_name):
            return reason
        selector = parse_selector(queue.spec.get("namespaceSelector"), queue.spec.where("namespaceSelector"))
        if selector is None:
            return f"{queue.title} has no namespaceSelector; use {{}} to select all namespaces"
        is_selected = selects_namespace(selector, self._dump, obj.namespace)
        if is_selected is None:
            self._report.add("assumed-selected", obj.full_name)
        elif not is_selected:
            return f"the namespaceSelector of {queue.title} excludes the namespace {obj.namespace}"
        return ""


def _why_stopped(queue: ApiObject) -> str:
    if policy := stop_policy(queue):
        return f"{queue.title} has the stopPolicy {policy}"
    # A manifest that is applied over a terminating object does not bring it back.
    if (queue.previous or queue).metadata.get("deletionTimestamp"):
        return f"{queue.title} is being deleted"
    return ""


def _levels(topology: ApiObject) -> tuple[str, ...]:
    levels = tuple(level.required_text("nodeLabel") for level in topology.spec.items("levels"))
    if not levels or len(set(levels)) < len(levels) or HOSTNAME in levels[:-1]:
        topology.spec.fail("levels", ",".join(levels), f"distinct node labels, with {HOSTNAME} only as the last")
    return levels


def _flavor(obj: ApiObject, levels: tuple[str, ...]) -> Flavor:
    taints = [
        Taint(taint.required_text("key"), taint.text("value"), taint.choice("effect", EFFECTS))
        for taint in obj.spec.items("nodeTaints")
    ]
    return Flavor(obj.spec.pairs("nodeLabels") or {}, tuple(taints), tolerations_of(obj), levels)


def _cohort_name(queue: ApiObject) -> str:
    version = version_of(queue)
    key, other_key = ("cohort", "cohortName") if version == "v1beta1" else ("cohortName", "cohort")
    if queue.spec.get(other_key):
        raise InputError(f"{queue.spec.where(other_key)} does not exist in {version}; expected spec.{key}")
    return queue.spec.text(key)


def _quota(fields: Fields, flavor: str, parent: str) -> Quota:
    obj = fields.owner
    resource = fields.text("name")

    def limit(key: str) -> int | None:
        if fields.get(key) is None:
            return None
        amount = integer_amount(obj, resource, fields.quantity(key))
        if not parent:
            fields.fail(key, fields.get(key), f"none, because {obj.name} is in no cohort")
        return amount

    nominal = integer_amount(obj, resource, fields.quantity("nominalQuota"))
    quota = Quota(flavor, resource, nominal, limit("borrowingLimit"), limit("lendingLimit"))
    if obj.kind == "ClusterQueue" and (quota.lending_limit or 0) > nominal:
        fields.fail("lendingLimit", fields.get("lendingLimit"), "at most the nominalQuota")
    return quota


def _policy(preemption: Fields, key: str, widest: PreemptionPolicy) -> PreemptionPolicy:
    """Read a preemption policy. Besides Never and LowerPriority, each field allows one more value, `widest`."""
    options = (PreemptionPolicy.NEVER, PreemptionPolicy.LOWER_PRIORITY, widest)
    return PreemptionPolicy(preemption.choice(key, options, PreemptionPolicy.NEVER))


def _borrow_threshold(borrowing: Fields, reclaim: PreemptionPolicy) -> int | None:
    """Return the highest priority that a borrowing workload may preempt in its cohort, or None if it may not."""
    if borrowing.choice("policy", ("Never", "LowerPriority"), "Never") == "Never":
        return None
    if reclaim == PreemptionPolicy.NEVER:
        borrowing.fail("policy", "LowerPriority", "Never, because reclaimWithinCohort is Never")
    return borrowing.integer("maxPriorityThreshold", -MAX_INT32 - 1, MAX_INT32, MAX_INT32)
