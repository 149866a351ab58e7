"""Read a DeschedulerPolicy (descheduler/v1alpha2).

As for the descheduler, an unknown field is an error only in the `args` of a plugin.

The argument `unmodeled` of the functions below is an output list. They append the settings that are valid but are not
simulated.
"""

import re
from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace
from typing import Any, Final

from k8slab.datasets.kubernetes.fields import ApiObject, Fields
from k8slab.datasets.kubernetes.report import Report
from k8slab.domain.cluster.api_parsing import parse_selector
from k8slab.domain.cluster.pod_spec import Requirement, Selector
from k8slab.domain.disruption import descheduler_policy as names
from k8slab.domain.disruption.descheduler_policy import (
    DeschedulerPolicy,
    EvictionLimits,
    PodScope,
    Protections,
    Strategy,
)
from k8slab.errors import InputError, UnknownName
from k8slab.limits import MAX_INT32
from k8slab.simulation.disruption.descheduler_validation import check_evictor, check_metrics_providers, check_strategy
from k8slab.units import configured_duration_ns

_API_VERSION: Final = "descheduler/v1alpha2"
_EVICTOR: Final = "DefaultEvictor"
# This plugin evicts only pods that have ended, which hold no resources.
_FAILED_PODS: Final = "RemoveFailedPods"
# The known field names, here and in `_ARGUMENTS`, are separated by spaces.
_POLICY_FIELDS: Final = (
    "apiVersion kind metadata profiles nodeSelector maxNoOfPodsToEvictPerNode maxNoOfPodsToEvictPerNamespace "
    "maxNoOfPodsToEvictTotal evictionFailureEventNotification metricsCollector metricsProviders gracePeriodSeconds"
)
# The extension points of a profile. At these four points, only the DefaultEvictor can be enabled.
_EVICTOR_POINTS: Final = ("filter", "preevictionfilter", "presort", "sort")
_POINTS: Final = ("deschedule", "balance", *_EVICTOR_POINTS)
_ARGUMENTS: Final = {
    _EVICTOR: "nodeSelector labelSelector namespaceLabelSelector priorityThreshold nodeFit minReplicas minPodAge "
    "noEvictionPolicy podProtections evictLocalStoragePods evictDaemonSetPods evictSystemCriticalPods ignorePvcPods "
    "ignorePodsWithoutPDB evictFailedBarePods",
    names.LOW_UTILIZATION: "thresholds targetThresholds useDeviationThresholds numberOfNodes evictableNamespaces "
    "evictionLimits metricsUtilization",
    names.HIGH_UTILIZATION: "thresholds numberOfNodes evictableNamespaces evictionModes",
    names.DUPLICATES: "namespaces excludeOwnerKinds",
    names.SPREAD: "namespaces labelSelector constraints topologyBalanceNodeFit",
    names.TAINTS: "namespaces labelSelector includePreferNoSchedule includedTaints excludedTaints",
    names.NODE_AFFINITY: "namespaces labelSelector nodeAffinityType",
    names.ANTI_AFFINITY: "namespaces labelSelector",
    names.RESTARTS: "namespaces labelSelector podRestartThreshold includingInitContainers states",
    names.LIFETIME: "namespaces labelSelector ownerKinds maxPodLifeTimeSeconds states conditions exitCodes "
    "includingInitContainers includingEphemeralContainers",
    _FAILED_PODS: "namespaces labelSelector excludeOwnerKinds minPodLifetimeSeconds reasons exitCodes "
    "includingInitContainers",
}
_DEFAULT_PROTECTIONS: Final = ("PodsWithLocalStorage", "DaemonSetPods", "SystemCriticalPods", "FailedBarePods")
_EXTRA_PROTECTIONS: Final = ("PodsWithPVC", "PodsWithoutPDB", "PodsWithResourceClaims")
# One term of a selector: KEY, !KEY, KEY=VALUE, KEY!=VALUE, KEY in (A, B) or KEY notin (A, B).
_SELECTOR_TERM: Final = re.compile(
    r"\s*(?P<absent>!)?\s*(?P<key>[\w./-]+)\s*"
    r"(?:(?P<sign>==?|!=)\s*(?P<value>[\w.-]*)|(?<=\s)(?P<set>in|notin)\s*\((?P<values>[^)]*)\))?\s*(?:,|$)"
)


def read_policy(content: Mapping[str, Any], origin: str = "") -> DeschedulerPolicy:
    """Convert a parsed policy. Raises InputError if it is invalid."""
    root = ApiObject("DeschedulerPolicy", {**content, "metadata": {"name": "policy"}}, origin=origin).root
    root.choice("apiVersion", (_API_VERSION,))
    check_metrics_providers(root)
    ignored = tuple(_ignored_fields(root))
    unmodeled = ["gracePeriodSeconds"] if root.get("gracePeriodSeconds") is not None else []
    strategies = [strategy for profile in root.items("profiles") for strategy in _read_profile(profile, unmodeled)]
    if not strategies and not unmodeled:
        remedy = (
            f"Correct the unknown field {ignored[0]}" if ignored else "List one under plugins.balance or .deschedule"
        )
        raise InputError(f"{root.where('profiles')} enables no strategy. {remedy}")
    return DeschedulerPolicy(
        # The sort is stable, and puts the deschedule plugins before the balance plugins.
        strategies=tuple(sorted(strategies, key=lambda strategy: strategy.name in names.BALANCE)),
        limits=EvictionLimits(
            per_node=_limit(root, "maxNoOfPodsToEvictPerNode"),
            per_namespace=_limit(root, "maxNoOfPodsToEvictPerNamespace"),
            total=_limit(root, "maxNoOfPodsToEvictTotal"),
        ),
        node_selector=_selector_text(root, "nodeSelector"),
        unmodeled=tuple(unmodeled),
        ignored=ignored,
    )


def report_left_out(policy: DeschedulerPolicy, report: Report) -> None:
    """Record the parts of a policy that are not simulated, and the parts that the descheduler ignores."""
    for part in policy.unmodeled:
        report.add("descheduler-setting", part)
    for path in policy.ignored:
        report.add("descheduler-ignored", path)


def _ignored_fields(root: Fields) -> Iterator[str]:
    """Yield the paths of the unknown fields outside the arguments of plugins, and of repeated entries for a plugin."""
    yield from _unknown_paths(root, _POLICY_FIELDS.split())
    for profile in root.items("profiles"):
        yield from _unknown_paths(profile, ("name", "pluginConfig", "plugins"))
        yield from _unknown_paths(profile.inside("plugins"), _POINTS)
        for point in _POINTS:
            yield from _unknown_paths(profile.inside("plugins", point), ("enabled", "disabled"))
        seen = set()
        for entry in profile.items("pluginConfig"):
            yield from _unknown_paths(entry, ("name", "args"))
            if entry.text("name") in seen:
                yield f"{entry.path.removeprefix('.')} (the first entry for {entry.text('name')} applies)"
            seen.add(entry.text("name"))


def _unknown_paths(fields: Fields, known: Collection[str]) -> list[str]:
    return [f"{fields.path}.{key}".removeprefix(".") for key in fields.content if key not in known]


def _read_profile(profile: Fields, unmodeled: list[str]) -> list[Strategy]:
    arguments: dict[str, Fields] = {}
    for entry in profile.items("pluginConfig"):
        name = entry.choice("name", tuple(_ARGUMENTS))
        _validate(name, entry.inside("args"))
        arguments.setdefault(name, entry.inside("args"))
    plugins = profile.inside("plugins")
    for point in _POINTS:
        if plugins.inside(point).texts("disabled"):
            unmodeled.append(f"plugins.{point}.disabled")
        if point in _EVICTOR_POINTS:
            _choices(plugins.inside(point), "enabled", (_EVICTOR,))
    no_arguments = Fields(profile.owner, {}, profile.path)
    protections = _read_protections(arguments.get(_EVICTOR, no_arguments), unmodeled)
    enabled = (
        *_choices(plugins.inside("deschedule"), "enabled", (*names.DESCHEDULE, _FAILED_PODS)),
        *_choices(plugins.inside("balance"), "enabled", names.BALANCE),
    )
    strategies = []
    for name in enabled:
        if name not in arguments:
            raise InputError(f"{profile.where('pluginConfig')} has no entry for {name}, which the descheduler needs")
        if problem := _unmodeled_part(name, arguments[name]):
            unmodeled.append(problem)
        else:
            strategies.append(replace(_read_strategy(name, arguments[name]), protections=protections))
    return strategies


def _validate(name: str, arguments: Fields) -> None:
    """Raise InputError for arguments with which the descheduler exits, even if their plugin is not enabled."""
    _check_keys(arguments, _ARGUMENTS[name])
    if name == _EVICTOR:
        check_evictor(arguments)
        _read_protections(arguments, [])
    else:
        check_strategy(name, arguments)
        _read_strategy(name, arguments)


def _unmodeled_part(name: str, arguments: Fields) -> str:
    """Return why a strategy cannot be simulated, or "". A simulated pod on a node is in the state Running."""
    if name == _FAILED_PODS:
        return name
    if arguments.texts("states") and "Running" not in arguments.texts("states"):
        return f"{name} with states"
    unknown = (key for key in ("metricsUtilization", "conditions", "exitCodes") if arguments.get(key))
    return next((f"{name} with {key}" for key in unknown), "")


def _read_protections(arguments: Fields, unmodeled: list[str]) -> Protections:
    pod_protections = arguments.inside("podProtections")
    _check_keys(pod_protections, "defaultDisabled extraEnabled config")
    disabled = _choices(pod_protections, "defaultDisabled", _DEFAULT_PROTECTIONS)
    extra = _choices(pod_protections, "extraEnabled", _EXTRA_PROTECTIONS)
    if pod_protections.get("config"):
        unmodeled.append("podProtections.config")
    threshold = arguments.inside("priorityThreshold")
    _check_keys(threshold, "name value")
    if threshold.text("name") not in ("", "system-cluster-critical"):
        unmodeled.append("priorityThreshold.name (give its value instead)")
    priority = threshold.integer("value", -MAX_INT32, names.SYSTEM_CRITICAL, names.SYSTEM_CRITICAL)
    evicts_critical = arguments.flag("evictSystemCriticalPods") or "SystemCriticalPods" in disabled
    return Protections(
        daemon_sets=not (arguments.flag("evictDaemonSetPods") or "DaemonSetPods" in disabled),
        local_storage=not (arguments.flag("evictLocalStoragePods") or "PodsWithLocalStorage" in disabled),
        volume_claims=arguments.flag("ignorePvcPods") or "PodsWithPVC" in extra,
        resource_claims="PodsWithResourceClaims" in extra,
        without_budget=arguments.flag("ignorePodsWithoutPDB") or "PodsWithoutPDB" in extra,
        priority=None if evicts_critical else priority,
        selector=_selector(arguments, "labelSelector"),
        min_replicas=arguments.integer("minReplicas", 0, MAX_INT32, 0),
        min_age_ns=configured_duration_ns(arguments.text("minPodAge") or "0s", arguments.where("minPodAge")),
        prefer_no_eviction=arguments.choice("noEvictionPolicy", ("Preferred", "Mandatory"), "Preferred") == "Mandatory",
        node_fit=arguments.flag("nodeFit"),
        fit_nodes=_selector_text(arguments, "nodeSelector"),
        namespace_selector=_selector(arguments, "namespaceLabelSelector"),
    )


def _read_strategy(name: str, arguments: Fields) -> Strategy:
    strategy = Strategy(name, scope=_read_scope(arguments))
    match name:
        case names.LOW_UTILIZATION | names.HIGH_UTILIZATION:
            return _with_thresholds(strategy, arguments)
        case names.SPREAD:
            kinds = _choices(arguments, "constraints", ("DoNotSchedule", "ScheduleAnyway")) or ("DoNotSchedule",)
            needs_room = arguments.get("topologyBalanceNodeFit") is None or arguments.flag("topologyBalanceNodeFit")
            return replace(
                strategy,
                hard_constraints="DoNotSchedule" in kinds,
                soft_constraints="ScheduleAnyway" in kinds,
                needs_room=needs_room,
            )
        case names.TAINTS:
            return replace(
                strategy,
                soft_taints=arguments.flag("includePreferNoSchedule"),
                included_taints=arguments.texts("includedTaints"),
                excluded_taints=arguments.texts("excludedTaints"),
            )
        case names.NODE_AFFINITY:
            kinds = _choices(arguments, "nodeAffinityType", (names.REQUIRED_AFFINITY, names.PREFERRED_AFFINITY))
            if not kinds:
                arguments.fail("nodeAffinityType", [], f"a list such as [{names.REQUIRED_AFFINITY}]")
            return replace(strategy, affinity_types=kinds)
        case names.RESTARTS:
            return replace(
                strategy,
                restart_threshold=arguments.integer("podRestartThreshold", 1, MAX_INT32),
                counts_init_restarts=arguments.flag("includingInitContainers"),
            )
        case names.LIFETIME:
            # The default of -1 stands for no limit: pods of any age then match the other filters.
            return replace(strategy, max_lifetime_s=arguments.integer("maxPodLifeTimeSeconds", 0, MAX_INT32, -1))
    return strategy


def _with_thresholds(strategy: Strategy, arguments: Fields) -> Strategy:
    thresholds = _percentages(arguments, "thresholds")
    deviation = arguments.flag("useDeviationThresholds")
    targets = _percentages(arguments, "targetThresholds") if strategy.name == names.LOW_UTILIZATION else {}
    if targets and targets.keys() != thresholds.keys():
        arguments.fail("targetThresholds", targets, f"the resources of thresholds: {', '.join(thresholds)}")
    if not deviation and any(thresholds[resource] > target for resource, target in targets.items()):
        arguments.fail("targetThresholds", targets, "no value below its threshold")
    _check_keys(arguments.inside("evictionLimits"), "node")
    return replace(
        strategy,
        thresholds=thresholds,
        targets=targets,
        deviation=deviation,
        number_of_nodes=arguments.integer("numberOfNodes", 0, MAX_INT32, 0),
        max_per_node=_limit(arguments.inside("evictionLimits"), "node"),
        only_thresholded_resources=bool(_choices(arguments, "evictionModes", ("OnlyThresholdingResources",))),
    )


def _read_scope(arguments: Fields) -> PodScope:
    namespaces = arguments.inside("namespaces")
    evictable = arguments.inside("evictableNamespaces")
    owner_kinds = arguments.inside("ownerKinds")
    _check_keys(evictable, "exclude")
    for lists in (namespaces, owner_kinds):
        _check_keys(lists, "include exclude")
        if lists.texts("include") and lists.texts("exclude"):
            lists.fail("exclude", list(lists.texts("exclude")), "either include or exclude")
    return PodScope(
        included_namespaces=namespaces.texts("include"),
        excluded_namespaces=(*namespaces.texts("exclude"), *evictable.texts("exclude")),
        included_owner_kinds=owner_kinds.texts("include"),
        excluded_owner_kinds=(*owner_kinds.texts("exclude"), *arguments.texts("excludeOwnerKinds")),
        selector=_selector(arguments, "labelSelector"),
    )


def _check_keys(fields: Fields, known: str) -> None:
    for key in fields.content:
        if key not in known.split():
            raise UnknownName("field", str(key), known.split(), f"In {fields.where(str(key))}.")


def _choices(fields: Fields, key: str, options: Collection[str]) -> tuple[str, ...]:
    """Return a list of strings. Raises UnknownName if a value is not among the options."""
    for value in fields.texts(key):
        if value not in options:
            raise UnknownName("value", value, list(options), f"In {fields.where(key)}.")
    return fields.texts(key)


def _limit(fields: Fields, key: str) -> int | None:
    return None if fields.get(key) is None else fields.integer(key, 0, MAX_INT32)


def _percentages(fields: Fields, key: str) -> dict[str, float]:
    values = fields.inside(key).content
    if not values or not all(type(value) in (int, float) and 0 <= value <= 100 for value in values.values()):
        fields.fail(key, dict(values), "percentages by resource, such as {cpu: 20}")
    return {str(resource): float(value) for resource, value in values.items()}


def _selector(fields: Fields, key: str) -> Selector:
    return parse_selector(fields.get(key), fields.where(key)) or ()


def _selector_text(fields: Fields, key: str) -> Selector:
    """Parse a label selector as kubectl takes it, such as "pool=web,!spot,zone in (a, b)"."""
    text = fields.text(key).strip()
    rules = []
    position = 0
    while position < len(text):
        term = _SELECTOR_TERM.match(text, position)
        if term is None or (term["absent"] and (term["sign"] or term["set"])):
            fields.fail(key, text, 'a label selector such as "pool=web,zone in (a,b)"')
        if term["sign"]:
            rules.append(Requirement(term["key"], "NotIn" if term["sign"] == "!=" else "In", (term["value"],)))
        elif term["set"]:
            values = tuple(value.strip() for value in term["values"].split(","))
            rules.append(Requirement(term["key"], "In" if term["set"] == "in" else "NotIn", values))
        else:
            rules.append(Requirement(term["key"], "DoesNotExist" if term["absent"] else "Exists"))
        position = term.end()
    return tuple(rules)
