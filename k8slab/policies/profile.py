"""Build policies from a KubeSchedulerConfiguration: its plugins, weights and arguments.

Plugins are merged and expanded as in kube-scheduler. The default profile is defined under multiPoint, and a profile's
multiPoint section modifies it. Settings at a specific extension point take precedence at that point. A weight of 0 or a
missing weight means 1, even for a default plugin that is enabled again without a weight.
"""

import difflib
import warnings
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from typing import Any, Final

from k8slab._suggestions import caller_level
from k8slab.domain.cluster.api_parsing import (
    check_known_keys,
    expect_choice,
    expect_integer,
    expect_mapping,
    expect_string,
    expect_strings,
    iter_objects,
    parse_node_terms,
    parse_preferred_node_terms,
    parse_spread_constraint,
    reject_field,
)
from k8slab.domain.cluster.pod_spec import SpreadConstraint
from k8slab.domain.notices import Notice, emit_warnings
from k8slab.errors import InputError, UnknownName
from k8slab.limits import MAX_INT32
from k8slab.policies import plugins, trimaran_profile
from k8slab.policies.configuration_file import KIND, Source, read_configuration
from k8slab.policies.node_plugins.shipped import predicted_load_packing
from k8slab.policies.policy import Policy
from k8slab.policies.preemption import DefaultPreemption
from k8slab.policies.routing import DEFAULT_NAME, RoutedPolicy
from k8slab.policies.sampling import Sampling
from k8slab.policies.trimaran_profile import TARGET_LOAD_PACKING
from k8slab.policies.versions import LaterPlugins

# An object of the configuration, and weights by the name of a plugin or a resource.
type Object = Mapping[str, Any]
type Weighted = dict[str, int]

API_VERSION: Final = "kubescheduler.config.k8s.io/v1"

# Every plugin of kube-scheduler 1.34 to 1.37 with its extension points, in the order of the default profile.
EXTENSION_POINTS: Final[dict[str, tuple[str, ...]]] = {
    "SchedulingGates": ("preEnqueue",),
    "PrioritySort": ("queueSort",),
    "NodeUnschedulable": ("filter",),
    "NodeName": ("filter",),
    "TaintToleration": ("filter", "preScore", "score"),
    "NodeAffinity": ("preFilter", "filter", "preScore", "score"),
    "NodePorts": ("preFilter", "filter"),
    "NodeResourcesFit": ("preFilter", "filter", "preScore", "score"),
    "VolumeRestrictions": ("preFilter", "filter"),
    "NodeVolumeLimits": ("preFilter", "filter"),
    "VolumeBinding": ("preFilter", "filter", "reserve", "preBind", "preScore", "score"),
    "VolumeZone": ("preFilter", "filter"),
    "PodTopologySpread": ("preFilter", "filter", "preScore", "score"),
    "InterPodAffinity": ("preFilter", "filter", "preScore", "score"),
    "DynamicResources": ("preEnqueue", "preFilter", "filter", "postFilter", "score", "reserve", "preBind"),
    "DefaultPreemption": ("preEnqueue", "postFilter"),
    "NodeResourcesBalancedAllocation": ("preScore", "score"),
    "ImageLocality": ("score",),
    "DefaultBinder": ("bind",),
    "NodeDeclaredFeatures": ("preFilter", "filter"),
}
# With the out-of-tree plugins that a profile can enable.
_KNOWN_PLUGINS: Final = {**EXTENSION_POINTS, TARGET_LOAD_PACKING: ("score",)}
DEFAULT_WEIGHTS: Final = {
    "TaintToleration": 3,
    "NodeAffinity": 2,
    "PodTopologySpread": 2,
    "InterPodAffinity": 2,
    "DynamicResources": 2,
}
VOLUME_FILTERS: Final = ("VolumeRestrictions", "NodeVolumeLimits", "VolumeBinding", "VolumeZone", "DynamicResources")
# Accepted and ignored: binders and other queue orders are not modeled, and the filters for claims always apply.
IGNORED_PLUGINS: Final = ("PrioritySort", *VOLUME_FILTERS, "DefaultBinder")
# The ignored plugins that would score pods with volumes, with their weights in the default profile.
VOLUME_SCORES: Final = {"VolumeBinding": 1}
# By extension point, the plugins that also work when their preFilter or preScore is disabled.
_PRE_STEP_OPTIONAL: Final = {
    "filter": ("NodeAffinity", "VolumeZone", "NodeDeclaredFeatures"),
    "score": ("NodeAffinity", "NodeResourcesFit", "NodeResourcesBalancedAllocation"),
}

_POINT_NAMES: Final = (
    "preEnqueue", "queueSort", "preFilter", "filter", "postFilter", "preScore", "score", "reserve", "permit",
    "preBind", "bind", "postBind", "multiPoint",
)  # fmt: skip
_FIELDS: Final = (
    "apiVersion", "kind", "profiles", "percentageOfNodesToScore", "parallelism", "leaderElection",
    "clientConnection", "enableProfiling", "enableContentionProfiling", "podInitialBackoffSeconds",
    "podMaxBackoffSeconds", "extenders", "delayCacheUntilActive",
)  # fmt: skip
_PROFILE_FIELDS: Final = ("schedulerName", "percentageOfNodesToScore", "plugins", "pluginConfig")
_REQUIRED: Final = "requiredDuringSchedulingIgnoredDuringExecution"
_PREFERRED: Final = "preferredDuringSchedulingIgnoredDuringExecution"
_CONSTRAINT: Final = (
    "topologyKey", "maxSkew", "whenUnsatisfiable", "labelSelector", "minDomains", "nodeAffinityPolicy",
    "nodeTaintsPolicy", "matchLabelKeys",
)  # fmt: skip


def policy_from_configuration(
    source: Source, profile: str | None = None, *, name: str | None = None, route: bool = False
) -> Policy:
    """Build a policy from a KubeSchedulerConfiguration (kubescheduler.config.k8s.io/v1).

    Parameters
    ----------
    source : path, str or mapping
        A file, its JSON or YAML text, or the parsed object. The configuration may be
        one of several documents, or an entry of a ConfigMap.
    profile : str, optional
        The schedulerName of the profile that places all pods. By default the first.
    name : str, optional
        The name of the policy. By default the profile's schedulerName.
    route : bool, default False
        Use all profiles, and place each pod with the one that its schedulerName selects.
        `profile` then places the pods that select none; by default it is "default-scheduler"
        if there is one. A path that is passed as a policy is always read this way.

    Returns
    -------
    Policy

    Raises
    ------
    UnknownName
        If a profile, plugin, field or argument is unknown.
    InputError
        If kube-scheduler would reject the configuration. The message gives the path in the document.

    Warns
    -----
    UserWarning
        If the configuration has extenders, which are never called, or disables SchedulingGates, which always applies.

    Notes
    -----
    A percentageOfNodesToScore from 1 to 99 is applied; see `Policy.sampled`. If it is 0 or missing, all nodes are
    scored. Call `policy.sampled()` for kube-scheduler's adaptive formula. Binders are ignored, and the filters for
    volumes and resource claims apply whether or not a profile lists them.

    Examples
    --------
    >>> packing = {"name": "NodeResourcesFit", "args": {"scoringStrategy": {"type": "MostAllocated"}}}
    >>> policy_from_configuration({"profiles": [{"pluginConfig": [packing]}]}).name
    'default-scheduler'
    """
    document = read_configuration(source)
    check_known_keys(document, "", _FIELDS)
    _check_header(document, KIND, "")
    profiles = _profiles(document)
    if profile is None:
        profile = DEFAULT_NAME if route and DEFAULT_NAME in profiles else next(iter(profiles))
    if profile not in profiles:
        raise UnknownName("profile", profile, profiles)
    if document.get("extenders"):
        warnings.warn("extenders are not supported and are ignored", stacklevel=caller_level())
    if not route:
        return _policy(document, *profiles[profile], name)
    routes = []
    for key in dict.fromkeys([profile, *profiles]):
        try:
            routes.append(replace(_policy(document, *profiles[key], name or profile), scheduler_name=key))
        except UnknownName as error:
            if key == profile:
                raise
            # An extra profile with out-of-tree plugins must not make the other profiles unusable.
            emit_warnings([Notice("skipped-profile", f"Profile {key!r} is skipped: {error}")])
    return RoutedPolicy.of(routes)


def _policy(document: Object, profile_doc: Object, path: str, name: str | None) -> Policy:
    percentage = _percentage(document, profile_doc, path)
    enabled = _EnabledPlugins.parse(profile_doc.get("plugins"), f"{path}.plugins")
    if "SchedulingGates" not in enabled.at("preEnqueue"):
        warnings.warn(
            "disabling SchedulingGates has no effect: gated pods still stay pending", stacklevel=caller_level()
        )
    instances = _build_plugins(profile_doc.get("pluginConfig"), f"{path}.pluginConfig")
    if TARGET_LOAD_PACKING in enabled.at("score"):
        emit_warnings([trimaran_profile.NOTICE])
    scheduler_name = str(profile_doc.get("schedulerName") or DEFAULT_NAME)
    return Policy(
        name=name or scheduler_name,
        summary=f"The profile {scheduler_name} of a KubeSchedulerConfiguration.",
        filters=tuple(instances[plugin] for plugin in enabled.at("filter") if plugin in instances),
        scores=tuple(
            (instances[plugin], enabled.weight(plugin)) for plugin in enabled.at("score") if plugin in instances
        ),
        ties="random",
        post_filter=instances["DefaultPreemption"] if "DefaultPreemption" in enabled.at("postFilter") else None,
        sampling=Sampling(percentage) if 0 < percentage < 100 else None,
        follows_cluster=True,
        later_plugins=LaterPlugins(
            checks_features="NodeDeclaredFeatures" in enabled.at("filter"),
            device_weight=enabled.weight("DynamicResources") if "DynamicResources" in enabled.at("score") else 0,
        ),
    )


# -- the document --------------------------------------------------------------


def _check_header(raw: Object, kind: str, path: str) -> None:
    """Check apiVersion and kind, which may be omitted."""
    for key, expected in (("apiVersion", API_VERSION), ("kind", kind)):
        if raw.get(key) not in (None, expected):
            reject_field(_join_path(path, key), raw[key], expected)


def _profiles(document: Object) -> dict[str, tuple[Object, str]]:
    """Return each profile and its path, by name. A document without profiles has the default profile."""
    raw = [(item, path) for path, item in iter_objects(document.get("profiles"), "profiles")] or [({}, "profiles[0]")]
    by_name: dict[str, tuple[Object, str]] = {}
    for item, path in raw:
        check_known_keys(item, path, _PROFILE_FIELDS)
        name = expect_string(item.get("schedulerName") or DEFAULT_NAME, f"{path}.schedulerName")
        if name in by_name:
            reject_field(f"{path}.schedulerName", name, "a unique name for each profile")
        by_name[name] = (item, path)
    return by_name


def _percentage(document: Object, profile_doc: Object, path: str) -> int:
    """Return percentageOfNodesToScore. The profile's value overrides the global one."""
    key = "percentageOfNodesToScore"
    section, item_path = (profile_doc, _join_path(path, key)) if profile_doc.get(key) is not None else (document, key)
    return expect_integer(section.get(key) or 0, item_path, 0, 100)


# -- plugins by extension point ------------------------------------------------


@dataclass(frozen=True)
class _PluginSet:
    """The plugins that a profile enables, with their weights, and disables at one extension point."""

    enabled: Weighted
    disabled: frozenset[str]

    @classmethod
    def parse(cls, raw: object, path: str) -> _PluginSet:
        content = expect_mapping({} if raw is None else raw, path)
        check_known_keys(content, path, ("enabled", "disabled"))
        enabled: Weighted = {}
        for item_path, item in iter_objects(content.get("enabled"), f"{path}.enabled"):
            check_known_keys(item, item_path, ("name", "weight"))
            name = _plugin_name(item, item_path)
            if name in enabled:
                reject_field(f"{item_path}.name", name, "each plugin at most once")
            # A weight of 0 or a missing weight means 1.
            enabled[name] = expect_integer(item.get("weight") or 0, f"{item_path}.weight", 0, MAX_INT32) or 1
        disabled = []
        for item_path, item in iter_objects(content.get("disabled"), f"{path}.disabled"):
            check_known_keys(item, item_path, ("name", "weight"))
            name = expect_string(item.get("name"), f"{item_path}.name")
            if name != "*" and name not in _KNOWN_PLUGINS:
                _warn_unknown_disabled(name, item_path)
            disabled.append(name)
        return cls(enabled, frozenset(disabled))


def _warn_unknown_disabled(name: str, path: str) -> None:
    similar = difflib.get_close_matches(name, EXTENSION_POINTS, n=1, cutoff=0.85)
    suggestion = f" Did you mean {similar[0]!r}?" if similar else ""
    message = f"{path}: unknown plugin {name!r} is ignored, as in kube-scheduler.{suggestion}"
    emit_warnings([Notice("unknown-plugin", message)])


def _plugin_name(item: Object, path: str) -> str:
    name = expect_string(item.get("name"), f"{path}.name")
    if name not in _KNOWN_PLUGINS:
        hint = f"{trimaran_profile.missing_plugin_hint(name)}Check {path}.name."
        raise UnknownName("plugin", name, _KNOWN_PLUGINS, hint)
    return name


@dataclass(frozen=True)
class _EnabledPlugins:
    """A profile's plugin settings. `multi_point` is the default profile merged with its multiPoint section."""

    sets: Mapping[str, _PluginSet]
    multi_point: Weighted

    @classmethod
    def parse(cls, raw: object, path: str) -> _EnabledPlugins:
        content = expect_mapping({} if raw is None else raw, path)
        check_known_keys(content, path, _POINT_NAMES, "extension point")
        sets = {point: _PluginSet.parse(content.get(point), f"{path}.{point}") for point in _POINT_NAMES}
        for point in _POINT_NAMES[:-1]:  # all except multiPoint, which accepts any plugin
            for name in sets[point].enabled:
                if point not in _KNOWN_PLUGINS[name]:
                    reject_field(f"{path}.{point}.enabled", name, f"a plugin that implements {point}")
        enabled = cls(sets, _merge_defaults(sets["multiPoint"]))
        enabled._check_pre_steps(path)
        return enabled

    def at(self, point: str) -> list[str]:
        """Return the plugins of an extension point, in the order in which they run."""
        plugin_set = self.sets[point]
        if "*" in plugin_set.disabled:
            return list(plugin_set.enabled)
        multi_point = [
            name for name in self.multi_point if point in _KNOWN_PLUGINS[name] and name not in plugin_set.disabled
        ]
        # Plugins listed here and in multiPoint run first, in this point's order. Plugins listed only here run last.
        overriding = [name for name in plugin_set.enabled if name in multi_point]
        rest = [name for name in multi_point if name not in plugin_set.enabled]
        return [*overriding, *rest, *(name for name in plugin_set.enabled if name not in multi_point)]

    def weight(self, plugin: str) -> int:
        """Return a score's weight: from the score extension point if set there, otherwise from multiPoint."""
        return self.sets["score"].enabled.get(plugin) or self.multi_point[plugin]

    def _check_pre_steps(self, path: str) -> None:
        """Reject a plugin whose filter or score is enabled without its required preFilter or preScore."""
        for before, after in (("preFilter", "filter"), ("preScore", "score")):
            prepared = self.at(before)
            for name in self.at(after):
                if before in _KNOWN_PLUGINS[name] and name not in (*prepared, *_PRE_STEP_OPTIONAL[after]):
                    raise InputError(
                        f"{path}: {name} is disabled at {before} but enabled at {after}, which needs it; "
                        f"disable it at {after} too, or enable it at both"
                    )


def _merge_defaults(custom: _PluginSet) -> Weighted:
    """Merge multiPoint into the default profile. A default plugin that is listed again keeps its position."""
    if "*" in custom.disabled:
        return dict(custom.enabled)
    merged: Weighted = {}
    for name in EXTENSION_POINTS:
        if name not in custom.disabled:
            merged[name] = custom.enabled.get(name) or DEFAULT_WEIGHTS.get(name, 1)
    return {**merged, **custom.enabled}


# -- arguments -----------------------------------------------------------------


def _build_plugins(raw: object, path: str) -> dict[str, Any]:
    """Instantiate every modeled plugin with its configured arguments."""
    arguments: dict[str, dict[str, Any]] = {}
    for item_path, item in iter_objects(raw, path):
        check_known_keys(item, item_path, ("name", "args"))
        name = _plugin_name(item, item_path)
        if name in arguments:
            reject_field(f"{item_path}.name", name, "each plugin at most once")
        arguments[name] = _arguments(name, item.get("args"), f"{item_path}.args")
    instances: dict[str, Callable[..., Any]] = {
        "NodeUnschedulable": plugins.NodeUnschedulable,
        "NodeName": plugins.NodeName,
        "TaintToleration": plugins.TaintToleration,
        "NodeAffinity": plugins.NodeAffinity,
        "NodePorts": plugins.NodePorts,
        "NodeResourcesFit": plugins.NodeResourcesFit,
        "PodTopologySpread": plugins.PodTopologySpread,
        "InterPodAffinity": plugins.InterPodAffinity,
        "NodeResourcesBalancedAllocation": plugins.BalancedAllocation,
        "ImageLocality": plugins.ImageLocality,
        "DefaultPreemption": DefaultPreemption,
        TARGET_LOAD_PACKING: predicted_load_packing.with_parameters,
    }
    return {name: make(**arguments.get(name, {})) for name, make in instances.items()}


def _arguments(name: str, raw: object, path: str) -> dict[str, Any]:
    """Return the keyword arguments for a plugin's class."""
    args = expect_mapping({} if raw is None else raw, path)
    _check_header(args, f"{name}Args", path)
    provided = {key: value for key, value in args.items() if key not in ("apiVersion", "kind") and value is not None}
    if name in IGNORED_PLUGINS:
        return {}
    known, parse = _READERS.get(name, ((), _no_arguments))
    if provided and not known:
        reject_field(path, dict(raw) if isinstance(raw, Mapping) else raw, f"nothing: {name} takes no arguments")
    check_known_keys(provided, path, known, f"argument of {name}")
    return parse(provided, path)


def _no_arguments(args: Object, path: str) -> dict[str, Any]:
    return {}


def _node_affinity(args: Object, path: str) -> dict[str, Any]:
    path = f"{path}.addedAffinity"
    added = expect_mapping(args.get("addedAffinity") or {}, path)
    check_known_keys(added, path, (_REQUIRED, _PREFERRED))
    return {
        "added_required": parse_node_terms(added.get(_REQUIRED), f"{path}.{_REQUIRED}", strict=True),
        "added_preferred": parse_preferred_node_terms(added.get(_PREFERRED), f"{path}.{_PREFERRED}", strict=True),
    }


def _fit(args: Object, path: str) -> dict[str, Any]:
    groups = expect_strings(args.get("ignoredResourceGroups"), f"{path}.ignoredResourceGroups")
    for number, group in enumerate(groups):
        if "/" in group:
            reject_field(f"{path}.ignoredResourceGroups[{number}]", group, "a group name: the part before the '/'")
    return {
        "strategy": _strategy(args.get("scoringStrategy"), f"{path}.scoringStrategy"),
        "ignored": expect_strings(args.get("ignoredResources"), f"{path}.ignoredResources"),
        "ignored_groups": groups,
    }


def _strategy(raw: object, path: str) -> Any:
    content = expect_mapping({} if raw is None else raw, path)
    check_known_keys(content, path, ("type", "resources", "requestedToCapacityRatio"))
    types = ("LeastAllocated", "MostAllocated", "RequestedToCapacityRatio")
    kind = expect_choice(content.get("type") or types[0], f"{path}.type", types)
    resources = _resources(content.get("resources"), f"{path}.resources", 100)
    if kind == "LeastAllocated":
        return plugins.LeastAllocated(resources)
    if kind == "MostAllocated":
        return plugins.MostAllocated(resources)
    ratio_path = f"{path}.requestedToCapacityRatio"
    return plugins.RequestedToCapacityRatio(resources, _shape(content.get("requestedToCapacityRatio"), ratio_path))


def _resources(raw: object, path: str, max_weight: int) -> Weighted | None:
    """Return weights by resource, or None for the defaults. The order is kept, since float sums depend on it."""
    weights: Weighted = {}
    for item_path, item in iter_objects(raw, path):
        check_known_keys(item, item_path, ("name", "weight"))
        name = expect_string(item.get("name"), f"{item_path}.name")
        if name in weights:
            reject_field(f"{item_path}.name", name, "each resource at most once")
        weights[name] = expect_integer(item.get("weight") or 1, f"{item_path}.weight", 0, max_weight)
    return weights or None


def _shape(raw: object, path: str) -> tuple[tuple[int, int], ...]:
    content = expect_mapping(raw, path)
    check_known_keys(content, path, ("shape",))
    points: list[tuple[int, int]] = []
    for item_path, item in iter_objects(content.get("shape"), f"{path}.shape"):
        check_known_keys(item, item_path, ("utilization", "score"))
        # The utilization must increase from point to point.
        minimum = points[-1][0] + 1 if points else 0
        # Go omits zero values from JSON.
        utilization, score = (item.get(key, 0) for key in ("utilization", "score"))
        points.append(
            (
                expect_integer(utilization, f"{item_path}.utilization", minimum, 100),
                expect_integer(score, f"{item_path}.score", 0, 10),
            )
        )
    if not points:
        reject_field(f"{path}.shape", content.get("shape"), "at least one point")
    return tuple(points)


def _balance(args: Object, path: str) -> dict[str, Any]:
    return {"resources": _resources(args.get("resources"), f"{path}.resources", 1)}


def _spread(args: Object, path: str) -> dict[str, Any]:
    constraints = [
        _default_constraint(item, item_path)
        for item_path, item in iter_objects(args.get("defaultConstraints"), f"{path}.defaultConstraints")
    ]
    kind = expect_choice(args.get("defaultingType") or "System", f"{path}.defaultingType", ("System", "List"))
    if kind == "System" and constraints:
        reject_field(f"{path}.defaultingType", kind, "List, because defaultConstraints is set")
    pairs = [(constraint.topology_key, constraint.hard) for constraint in constraints]
    for number, pair in enumerate(pairs):
        if pair in pairs[:number]:
            reject_field(
                f"{path}.defaultConstraints[{number}]", pair[0], "each topologyKey once for each whenUnsatisfiable"
            )
    return {"defaults": None if kind == "System" else tuple(constraints)}


def _default_constraint(item: Object, path: str) -> SpreadConstraint:
    check_known_keys(item, path, _CONSTRAINT)
    if item.get("labelSelector") is not None:
        reject_field(
            f"{path}.labelSelector", item["labelSelector"], "none: it is derived from the pod's services and owner"
        )
    return parse_spread_constraint(item, path)


def _inter_pod_affinity(args: Object, path: str) -> dict[str, Any]:
    weight = args.get("hardPodAffinityWeight", 1)
    return {
        "hard_weight": expect_integer(weight, f"{path}.hardPodAffinityWeight", 0, 100),
        "ignore_preferred_of_existing": _flag(args, "ignorePreferredTermsOfExistingPods", path),
    }


def _preemption(args: Object, path: str) -> dict[str, Any]:
    percent = expect_integer(args.get("minCandidateNodesPercentage", 10), f"{path}.minCandidateNodesPercentage", 0, 100)
    absolute = expect_integer(
        args.get("minCandidateNodesAbsolute", 100), f"{path}.minCandidateNodesAbsolute", 0, MAX_INT32
    )
    if percent == absolute == 0:
        reject_field(path, dict(args), "minCandidateNodesPercentage or minCandidateNodesAbsolute above 0")
    return {"candidate_percent": percent, "candidates": absolute}


def _flag(args: Object, key: str, path: str) -> bool:
    raw = args.get(key, False)
    if not isinstance(raw, bool):
        reject_field(f"{path}.{key}", raw, "true or false")
    return raw


def _join_path(path: str, key: str) -> str:
    return f"{path}.{key}" if path else key


type _Reader = Callable[[Object, str], dict[str, Any]]
# For each plugin, its accepted arguments and their parser.
_READERS: Final[dict[str, tuple[tuple[str, ...], _Reader]]] = {
    "NodeAffinity": (("addedAffinity",), _node_affinity),
    "NodeResourcesFit": (("ignoredResources", "ignoredResourceGroups", "scoringStrategy"), _fit),
    "NodeResourcesBalancedAllocation": (("resources",), _balance),
    "PodTopologySpread": (("defaultConstraints", "defaultingType"), _spread),
    "InterPodAffinity": (("hardPodAffinityWeight", "ignorePreferredTermsOfExistingPods"), _inter_pod_affinity),
    "DefaultPreemption": (("minCandidateNodesPercentage", "minCandidateNodesAbsolute"), _preemption),
    TARGET_LOAD_PACKING: (trimaran_profile.ARGUMENTS, trimaran_profile.target_load_parameters),
}
