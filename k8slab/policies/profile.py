"""Build policies from a KubeSchedulerConfiguration: its plugins, weights and arguments.

Plugins are merged and expanded as in kube-scheduler. The default profile is defined under multiPoint, and a profile's
multiPoint section modifies it. Settings at a specific extension point take precedence at that point. A weight of 0 or a
missing weight means 1, even for a default plugin that is enabled again without a weight.
"""

from __future__ import annotations

import difflib
import warnings
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from typing import Any, Final, TypeAlias

from k8slab.domain.api_parsing import (
    choice_of,
    known_only,
    mapping_of,
    node_terms_of,
    objects_of,
    preferred_node_terms_of,
    refuse,
    spread_constraint_of,
    text_of,
    texts_of,
    whole_of,
)
from k8slab.domain.notices import Notice, emit_warnings
from k8slab.domain.pod_spec import SpreadConstraint
from k8slab.errors import InputError, UnknownName
from k8slab.policies import plugins
from k8slab.policies.configuration_file import KIND, Source, read_configuration
from k8slab.policies.policy import Policy
from k8slab.policies.preemption import DefaultPreemption
from k8slab.policies.routing import DEFAULT_NAME, RoutedPolicy
from k8slab.policies.sampling import Sampling

Object: TypeAlias = Mapping[str, Any]
Weighted: TypeAlias = dict[str, int]

API_VERSION: Final = "kubescheduler.config.k8s.io/v1"

# Every plugin of kube-scheduler v1.34 with its extension points, in the order of the default profile.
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
    "DynamicResources": ("preEnqueue", "preFilter", "filter", "postFilter", "reserve", "preBind"),
    "DefaultPreemption": ("preEnqueue", "postFilter"),
    "NodeResourcesBalancedAllocation": ("preScore", "score"),
    "ImageLocality": ("score",),
    "DefaultBinder": ("bind",),
}
DEFAULT_WEIGHTS: Final = {"TaintToleration": 3, "NodeAffinity": 2, "PodTopologySpread": 2, "InterPodAffinity": 2}
VOLUME_FILTERS: Final = ("VolumeRestrictions", "NodeVolumeLimits", "VolumeBinding", "VolumeZone", "DynamicResources")
# k8slab does not model volumes, claims, binders or other queue orders. These plugins are accepted and ignored.
PASSED_OVER: Final = ("PrioritySort", *VOLUME_FILTERS, "DefaultBinder")
# The ignored plugins that would score pods with volumes, with their weights in the default profile.
VOLUME_SCORES: Final = {"VolumeBinding": 1}
# By extension point, the plugins that also work when their preFilter or preScore is disabled.
_UNPREPARED: Final = {
    "filter": ("NodeAffinity", "VolumeZone"),
    "score": ("NodeAffinity", "NodeResourcesFit", "NodeResourcesBalancedAllocation"),
}

_POINTS: Final = (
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
_MOST: Final = 2**31 - 1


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
    scored. Call `policy.sampled()` for kube-scheduler's adaptive formula. Plugins that need volumes, claims or a
    binder are ignored.

    Examples
    --------
    >>> packing = {"name": "NodeResourcesFit", "args": {"scoringStrategy": {"type": "MostAllocated"}}}
    >>> policy_from_configuration({"profiles": [{"pluginConfig": [packing]}]}).name
    'default-scheduler'
    """
    document = read_configuration(source)
    known_only(document, "", _FIELDS)
    _check_header(document, KIND, "")
    profiles = _profiles(document)
    if profile is None:
        profile = DEFAULT_NAME if route and DEFAULT_NAME in profiles else next(iter(profiles))
    if profile not in profiles:
        raise UnknownName("profile", profile, profiles)
    if document.get("extenders"):
        warnings.warn("extenders are not supported and are ignored", stacklevel=2)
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


def _policy(document: Object, chosen: Object, path: str, name: str | None) -> Policy:
    percentage = _percentage(document, chosen, path)
    enabled = _Enabled.of(chosen.get("plugins"), f"{path}.plugins")
    if "SchedulingGates" not in enabled.at("preEnqueue"):
        warnings.warn("disabling SchedulingGates has no effect: gated pods still stay pending", stacklevel=3)
    made = _configured(chosen.get("pluginConfig"), f"{path}.pluginConfig")
    known_as = str(chosen.get("schedulerName") or DEFAULT_NAME)
    return Policy(
        name=name or known_as,
        summary=f"The profile {known_as} of a KubeSchedulerConfiguration.",
        filters=tuple(made[plugin] for plugin in enabled.at("filter") if plugin in made),
        scores=tuple((made[plugin], enabled.weight(plugin)) for plugin in enabled.at("score") if plugin in made),
        ties="random",
        post_filter=made["DefaultPreemption"] if "DefaultPreemption" in enabled.at("postFilter") else None,
        sampling=Sampling(percentage) if 0 < percentage < 100 else None,
    )


# -- the document --------------------------------------------------------------


def _check_header(found: Object, kind: str, path: str) -> None:
    """Check apiVersion and kind, which may be omitted."""
    for key, wanted in (("apiVersion", API_VERSION), ("kind", kind)):
        if found.get(key) not in (None, wanted):
            refuse(_in(path, key), found[key], wanted)


def _profiles(document: Object) -> dict[str, tuple[Object, str]]:
    """Return each profile and its path, by name. A document without profiles has the default profile."""
    found = [(item, path) for path, item in objects_of(document.get("profiles"), "profiles")] or [({}, "profiles[0]")]
    by_name: dict[str, tuple[Object, str]] = {}
    for item, path in found:
        known_only(item, path, _PROFILE_FIELDS)
        name = text_of(item.get("schedulerName") or DEFAULT_NAME, f"{path}.schedulerName")
        if name in by_name:
            refuse(f"{path}.schedulerName", name, "a unique name for each profile")
        by_name[name] = (item, path)
    return by_name


def _percentage(document: Object, chosen: Object, path: str) -> int:
    """Return percentageOfNodesToScore. The profile's value overrides the global one."""
    key = "percentageOfNodesToScore"
    holder, where = (chosen, _in(path, key)) if chosen.get(key) is not None else (document, key)
    return whole_of(holder.get(key) or 0, where, 0, 100)


# -- plugins by extension point ------------------------------------------------


@dataclass(frozen=True)
class _Set:
    """The plugins that a profile enables, with their weights, and disables at one extension point."""

    enabled: Weighted
    disabled: frozenset[str]

    @classmethod
    def of(cls, found: object, path: str) -> _Set:
        content = mapping_of({} if found is None else found, path)
        known_only(content, path, ("enabled", "disabled"))
        enabled: Weighted = {}
        for where, item in objects_of(content.get("enabled"), f"{path}.enabled"):
            known_only(item, where, ("name", "weight"))
            name = _plugin_name(item, where)
            if name in enabled:
                refuse(f"{where}.name", name, "each plugin at most once")
            enabled[name] = whole_of(item.get("weight") or 0, f"{where}.weight", 0, _MOST) or 1
        disabled = []
        for where, item in objects_of(content.get("disabled"), f"{path}.disabled"):
            known_only(item, where, ("name", "weight"))
            name = text_of(item.get("name"), f"{where}.name")
            if name != "*" and name not in EXTENSION_POINTS:
                _warn_unknown_disabled(name, where)
            disabled.append(name)
        return cls(enabled, frozenset(disabled))


def _warn_unknown_disabled(name: str, path: str) -> None:
    near = difflib.get_close_matches(name, EXTENSION_POINTS, n=1, cutoff=0.85)
    guess = f" Did you mean {near[0]!r}?" if near else ""
    message = f"{path}: unknown plugin {name!r} is ignored, as in kube-scheduler.{guess}"
    emit_warnings([Notice("unknown-plugin", message)])


def _plugin_name(item: Object, path: str) -> str:
    name = text_of(item.get("name"), f"{path}.name")
    if name not in EXTENSION_POINTS:
        raise UnknownName("plugin", name, EXTENSION_POINTS, f"Check {path}.name.")
    return name


@dataclass(frozen=True)
class _Enabled:
    """A profile's plugin settings. `multi_point` is the default profile merged with its multiPoint section."""

    sets: Mapping[str, _Set]
    everywhere: Weighted

    @classmethod
    def of(cls, found: object, path: str) -> _Enabled:
        content = mapping_of({} if found is None else found, path)
        known_only(content, path, _POINTS, "extension point")
        sets = {point: _Set.of(content.get(point), f"{path}.{point}") for point in _POINTS}
        for point in _POINTS[:-1]:
            for name in sets[point].enabled:
                if point not in EXTENSION_POINTS[name]:
                    refuse(f"{path}.{point}.enabled", name, f"a plugin that implements {point}")
        enabled = cls(sets, _merged(sets["multiPoint"]))
        enabled._check_prepared(path)
        return enabled

    def at(self, point: str) -> list[str]:
        """Return the plugins of an extension point, in the order in which they run."""
        here = self.sets[point]
        if "*" in here.disabled:
            return list(here.enabled)
        everywhere = [
            name for name in self.everywhere if point in EXTENSION_POINTS[name] and name not in here.disabled
        ]
        # Plugins listed both here and in multiPoint run first, in this point's order. Those listed only here run last.
        overriding = [name for name in here.enabled if name in everywhere]
        rest = [name for name in everywhere if name not in here.enabled]
        return [*overriding, *rest, *(name for name in here.enabled if name not in everywhere)]

    def weight(self, plugin: str) -> int:
        """Return a score's weight: from the score extension point if set there, otherwise from multiPoint."""
        return self.sets["score"].enabled.get(plugin) or self.everywhere[plugin]

    def _check_prepared(self, path: str) -> None:
        """Reject a plugin whose filter or score is enabled without its required preFilter or preScore."""
        for before, after in (("preFilter", "filter"), ("preScore", "score")):
            prepared = self.at(before)
            for name in self.at(after):
                if before in EXTENSION_POINTS[name] and name not in (*prepared, *_UNPREPARED[after]):
                    raise InputError(
                        f"{path}: {name} is disabled at {before} but enabled at {after}, which needs it; "
                        f"disable it at {after} too, or enable it at both"
                    )


def _merged(custom: _Set) -> Weighted:
    """Merge multiPoint into the default profile. A default plugin that is listed again keeps its position."""
    merged: Weighted = {}
    for name in EXTENSION_POINTS if "*" not in custom.disabled else ():
        if name not in custom.disabled:
            merged[name] = custom.enabled.get(name) or DEFAULT_WEIGHTS.get(name, 1)
    return {**merged, **custom.enabled}


# -- arguments -----------------------------------------------------------------


def _configured(found: object, path: str) -> dict[str, Any]:
    """Instantiate every modeled plugin with its configured arguments."""
    arguments: dict[str, dict[str, Any]] = {}
    for where, item in objects_of(found, path):
        known_only(item, where, ("name", "args"))
        name = _plugin_name(item, where)
        if name in arguments:
            refuse(f"{where}.name", name, "each plugin at most once")
        arguments[name] = _arguments(name, item.get("args"), f"{where}.args")
    made: dict[str, Callable[..., Any]] = {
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
    }
    return {name: make(**arguments.get(name, {})) for name, make in made.items()}


def _arguments(name: str, found: object, path: str) -> dict[str, Any]:
    """Return the keyword arguments for a plugin's class."""
    args = mapping_of({} if found is None else found, path)
    _check_header(args, f"{name}Args", path)
    given = {key: value for key, value in args.items() if key not in ("apiVersion", "kind") and value is not None}
    if name in PASSED_OVER:
        return {}
    known, read = _READERS.get(name, ((), _no_arguments))
    if given and not known:
        refuse(path, dict(found) if isinstance(found, Mapping) else found, f"nothing: {name} takes no arguments")
    known_only(given, path, known, f"argument of {name}")
    return read(given, path)


def _no_arguments(args: Object, path: str) -> dict[str, Any]:
    return {}


def _node_affinity(args: Object, path: str) -> dict[str, Any]:
    path = f"{path}.addedAffinity"
    added = mapping_of(args.get("addedAffinity") or {}, path)
    known_only(added, path, (_REQUIRED, _PREFERRED))
    return {
        "added_required": node_terms_of(added.get(_REQUIRED), f"{path}.{_REQUIRED}", strict=True),
        "added_preferred": preferred_node_terms_of(added.get(_PREFERRED), f"{path}.{_PREFERRED}", strict=True),
    }


def _fit(args: Object, path: str) -> dict[str, Any]:
    groups = texts_of(args.get("ignoredResourceGroups"), f"{path}.ignoredResourceGroups")
    for number, group in enumerate(groups):
        if "/" in group:
            refuse(f"{path}.ignoredResourceGroups[{number}]", group, "a group name: the part before the '/'")
    return {
        "strategy": _strategy(args.get("scoringStrategy"), f"{path}.scoringStrategy"),
        "ignored": texts_of(args.get("ignoredResources"), f"{path}.ignoredResources"),
        "ignored_groups": groups,
    }


def _strategy(found: object, path: str) -> Any:
    content = mapping_of({} if found is None else found, path)
    known_only(content, path, ("type", "resources", "requestedToCapacityRatio"))
    types = ("LeastAllocated", "MostAllocated", "RequestedToCapacityRatio")
    kind = choice_of(content.get("type") or types[0], f"{path}.type", types)
    resources = _resources(content.get("resources"), f"{path}.resources", 100)
    if kind == "LeastAllocated":
        return plugins.LeastAllocated(resources)
    if kind == "MostAllocated":
        return plugins.MostAllocated(resources)
    ratio = f"{path}.requestedToCapacityRatio"
    return plugins.RequestedToCapacityRatio(resources, _shape(content.get("requestedToCapacityRatio"), ratio))


def _resources(found: object, path: str, most: int) -> Weighted | None:
    """Return weights by resource, or None for the defaults. The order is kept, since float sums depend on it."""
    weights: Weighted = {}
    for where, item in objects_of(found, path):
        known_only(item, where, ("name", "weight"))
        name = text_of(item.get("name"), f"{where}.name")
        if name in weights:
            refuse(f"{where}.name", name, "each resource at most once")
        weights[name] = whole_of(item.get("weight") or 1, f"{where}.weight", 0, most)
    return weights or None


def _shape(found: object, path: str) -> tuple[tuple[int, int], ...]:
    content = mapping_of(found, path)
    known_only(content, path, ("shape",))
    points: list[tuple[int, int]] = []
    for where, item in objects_of(content.get("shape"), f"{path}.shape"):
        known_only(item, where, ("utilization", "score"))
        least = points[-1][0] + 1 if points else 0
        # Go omits zero values from JSON.
        x, y = (item.get(key, 0) for key in ("utilization", "score"))
        points.append((whole_of(x, f"{where}.utilization", least, 100), whole_of(y, f"{where}.score", 0, 10)))
    if not points:
        refuse(f"{path}.shape", content.get("shape"), "at least one point")
    return tuple(points)


def _balance(args: Object, path: str) -> dict[str, Any]:
    return {"resources": _resources(args.get("resources"), f"{path}.resources", 1)}


def _spread(args: Object, path: str) -> dict[str, Any]:
    constraints = [
        _default_constraint(item, where)
        for where, item in objects_of(args.get("defaultConstraints"), f"{path}.defaultConstraints")
    ]
    kind = choice_of(args.get("defaultingType") or "System", f"{path}.defaultingType", ("System", "List"))
    if kind == "System" and constraints:
        refuse(f"{path}.defaultingType", kind, "List, because defaultConstraints is set")
    pairs = [(constraint.topology_key, constraint.hard) for constraint in constraints]
    for number, pair in enumerate(pairs):
        if pair in pairs[:number]:
            refuse(f"{path}.defaultConstraints[{number}]", pair[0], "each topologyKey once for each whenUnsatisfiable")
    return {"defaults": None if kind == "System" else tuple(constraints)}


def _default_constraint(item: Object, path: str) -> SpreadConstraint:
    known_only(item, path, _CONSTRAINT)
    if item.get("labelSelector") is not None:
        refuse(f"{path}.labelSelector", item["labelSelector"], "none: it is derived from the pod's services and owner")
    return spread_constraint_of(item, path)


def _inter_pod_affinity(args: Object, path: str) -> dict[str, Any]:
    weight = args.get("hardPodAffinityWeight", 1)
    return {
        "hard_weight": whole_of(weight, f"{path}.hardPodAffinityWeight", 0, 100),
        "ignore_preferred_of_existing": _flag(args, "ignorePreferredTermsOfExistingPods", path),
    }


def _preemption(args: Object, path: str) -> dict[str, Any]:
    percent = whole_of(args.get("minCandidateNodesPercentage", 10), f"{path}.minCandidateNodesPercentage", 0, 100)
    least = whole_of(args.get("minCandidateNodesAbsolute", 100), f"{path}.minCandidateNodesAbsolute", 0, _MOST)
    if percent == least == 0:
        refuse(path, dict(args), "minCandidateNodesPercentage or minCandidateNodesAbsolute above 0")
    return {"candidate_percent": percent, "candidates": least}


def _flag(args: Object, key: str, path: str) -> bool:
    found = args.get(key, False)
    if not isinstance(found, bool):
        refuse(f"{path}.{key}", found, "true or false")
    return found


def _in(path: str, key: str) -> str:
    return f"{path}.{key}" if path else key


_Reader: TypeAlias = Callable[[Object, str], dict[str, Any]]
# For each plugin, its accepted arguments and their parser.
_READERS: Final[dict[str, tuple[tuple[str, ...], _Reader]]] = {
    "NodeAffinity": (("addedAffinity",), _node_affinity),
    "NodeResourcesFit": (("ignoredResources", "ignoredResourceGroups", "scoringStrategy"), _fit),
    "NodeResourcesBalancedAllocation": (("resources",), _balance),
    "PodTopologySpread": (("defaultConstraints", "defaultingType"), _spread),
    "InterPodAffinity": (("hardPodAffinityWeight", "ignorePreferredTermsOfExistingPods"), _inter_pod_affinity),
    "DefaultPreemption": (("minCandidateNodesPercentage", "minCandidateNodesAbsolute"), _preemption),
}
