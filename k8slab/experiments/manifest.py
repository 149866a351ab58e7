"""Manifests, which record the inputs and settings needed to reproduce a result exactly.

A manifest here is the manifest.json of a result, and not a Kubernetes manifest. An *entry* is the part of it that
describes one policy or one plugin. Built-in plugins are rebuilt from their entries. Of a custom plugin, the entry has
only a hash of the code, so the caller must pass the policy again. A *shipped* score comes with k8slab, but is written
and recorded like a custom plugin, and is recognized by its hashes.
"""

import json
import re
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from itertools import chain
from pathlib import Path
from typing import Any, Final, NamedTuple

from k8slab._versions import versions as versions
from k8slab.datasets.json_values import from_json
from k8slab.domain.copying import without_keys
from k8slab.errors import InputError
from k8slab.experiments.released_policies import released_arguments, under_recorded_names
from k8slab.files.documents import parse_json
from k8slab.files.inputs import forget_input
from k8slab.files.text import read_text
from k8slab.policies.claims.score import PreferredDevices
from k8slab.policies.given_assignment import GivenAssignment
from k8slab.policies.node_plugins.shipped import SCORES
from k8slab.policies.plugin_records import redacted_arguments
from k8slab.policies.plugins import BalancedAllocation, ImageLocality, NodeDeclaredFeatures
from k8slab.policies.routing import RoutedPolicy
from k8slab.policies.versions import KubernetesVersion, at_release
from k8slab.units import joined
lazy from k8slab.datasets import Cluster, Workload
lazy from k8slab.policies import Policy
lazy from k8slab.policies import plugins as p
lazy from k8slab.policies.preemption import DefaultPreemption
lazy from k8slab.policies.sampling import Sampling
lazy from k8slab.policies.ties import check_ties

# Makes a replacement from the manifest entry of a custom plugin.
Substitute = Callable[[Mapping[str, Any]], Any] | None

_REQUIRED_KEYS: Final = {"versions", "cluster", "workload", "policies", "seeds", "order", "baseline", "result"}
_SUITE_KEYS: Final = {"versions", "suite", "policies", "built_in", "seeds", "baseline", "result"}


class _Repetition(NamedTuple):
    """How to repeat a result that is not a comparison.

    result : the kind of result, as a message names it
    call   : the call that repeats the result
    needs  : the inputs of the call that a manifest does not hold
    """

    result: str
    call: str
    needs: str


_SIMULATION: Final = "the original cluster, workloads, faults and controllers"
_REPETITIONS: Final = {
    "replay": _Repetition(
        "a replay", "k8slab.replay(trace, cluster, queues, ...)", "the original trace, cluster and custom queues"
    ),
    "run": _Repetition("a simulation", "k8slab.Simulation(...).run(until), or k8slab simulate,", _SIMULATION),
    "counterfactual": _Repetition("a counterfactual", "run.counterfactual(...)", f"a run of {_SIMULATION}"),
    "backtest": _Repetition("a backtest", "k8slab.backtest(...)", "the original demand and autoscalers"),
    "sweep": _Repetition("a sweep", "k8slab.sweep(...)", "the original function or scenario, grid and seeds"),
    "placement": _Repetition(
        "a placement", "k8slab.schedule(cluster, workload, policy, ...)", "the original cluster, workload and policy"
    ),
    "variants": _Repetition("variants of a placement", "k8slab.what_if(...)", "the original inputs and changes"),
    "reproduction": _Repetition("a reproduced study", "k8slab reproduce", "the study's data"),
}
# A manifest that names no kind is identified by the first of these keys that it has.
_KIND_BY_KEY: Final = {"study": "reproduction", "variants": "variants", "ties": "placement", "policy": "run"}
_NOT_SETTINGS: Final = ("kind", "format", "versions", "notices", "result")


def inputs(cluster: Cluster, workload: Workload) -> dict[str, Any]:
    """Return the content hash, size and source of the cluster and the workload."""
    return {
        "cluster": {"sha256": cluster.content_hash(), "nodes": len(cluster), "source": cluster.source},
        "workload": {"sha256": workload.content_hash(), "pods": len(workload), "source": workload.source},
    }


def check_inputs(manifest: Mapping[str, Any], cluster: Cluster, workload: Workload) -> None:
    """Raise InputError if the cluster or the workload does not match the manifest."""
    current = inputs(cluster, workload)
    for kind, count in (("cluster", "nodes"), ("workload", "pods")):
        expected = manifest[kind]
        actual = current[kind]
        if expected["sha256"] != actual["sha256"]:
            raise InputError(
                f"the {kind} does not match the manifest: it has {actual[count]:,} {count} and the hash "
                f"{actual['sha256'][:12]}...; expected {expected[count]:,} {count} and {expected['sha256'][:12]}... "
                f"({expected['source']})"
            )


def differing_versions(manifest: Mapping[str, Any]) -> list[str]:
    """List the packages whose version differs from the manifest, as in "numpy 2.4.1 (manifest: 2.3.0)"."""
    installed = versions()
    return [
        f"{name} {installed.get(name, 'missing')} (manifest: {recorded})"
        for name, recorded in manifest["versions"].items()
        if installed.get(name) != recorded
    ]


def read(manifest: Mapping[str, Any] | str | Path) -> dict[str, Any]:
    """Load a manifest from a mapping or a JSON file. Raises InputError if it is not a comparison manifest."""
    if isinstance(manifest, Mapping):
        data: Any = dict(manifest)
    else:
        data = parse_json(read_text(manifest, what="the manifest"), str(manifest))
        forget_input(manifest)  # a rerun may be saved over the folder that its manifest came from
    if not isinstance(data, dict):
        raise InputError(f"a comparison manifest must be a JSON object; found a {type(data).__name__}")
    if (remedy := _other_kind(data)) is not None:
        raise InputError(remedy)
    missing = (_SUITE_KEYS if data.get("kind") == "suite" else _REQUIRED_KEYS) - set(data)
    if missing:
        raise InputError(f"the manifest lacks {', '.join(sorted(missing))}; expected a k8slab comparison manifest")
    return data


def kind_of(manifest: Mapping[str, Any]) -> str:
    """Return the kind of result that a manifest describes, or "" if that is unknown."""
    return str(manifest.get("kind") or next((kind for key, kind in _KIND_BY_KEY.items() if key in manifest), ""))


def _other_kind(manifest: Mapping[str, Any]) -> str | None:
    """Return how to repeat the result of a manifest that is not a comparison's, or None."""
    kind = kind_of(manifest)
    if kind not in _REPETITIONS or "versions" not in manifest:
        return None
    repetition = _REPETITIONS[kind]
    settings = joined([key for key in manifest if key not in _NOT_SETTINGS] or ["none"])
    has_services = re.search(r"(Deployment|StatefulSet|DaemonSet)\(", str(manifest)) is not None
    is_cold = has_services and "start_ready" not in str(manifest)
    start = " Pass start_ready=False, which was the default up to release 0.16.0." if is_cold else ""
    return (
        f"this is the manifest of {repetition.result}, and rerun() repeats only comparisons. To repeat it, call "
        f"{repetition.call} with {repetition.needs}.{start} The manifest records: {settings}. To read a saved "
        "result without running it, use k8slab.load(folder)."
    )


def policies(
    manifest: Mapping[str, Any], custom: Iterable[Policy] = (), substitute: Substitute = None
) -> tuple[Policy, ...]:
    """Return the manifest's policies in order. Each is taken from `custom` by name, or rebuilt from built-in plugins.

    `substitute` makes a replacement from the entry of a custom plugin. Without `substitute`, a policy with such a
    plugin must be in `custom`. Raises InputError if the policy is missing there, or differs from the manifest.
    """
    entries = {entry["name"]: entry for entry in manifest["policies"]}
    custom = [under_recorded_names(policy, entries) for policy in custom]
    custom_by_name = {
        policy.name: _at_recorded_release(policy, entries[policy.name]) for policy in custom if policy.name in entries
    }
    _check_custom_policies(manifest["policies"], custom_by_name)
    return tuple(
        custom_by_name.get(entry["name"]) or _rebuild_policy(entry, substitute) for entry in manifest["policies"]
    )


def _at_recorded_release(policy: Policy, entry: Mapping[str, Any]) -> Policy:
    """Pin a caller's policy to the Kubernetes release of its entry, whatever the version of the cluster.

    The policy also gets the plugins that k8slab had when it wrote the entry. Before k8slab 0.3.0, the plugins
    NodeDeclaredFeatures and PreferredDevices (the score DynamicResources) did not exist, ImageLocality ignored image
    volumes, and LeastStranded had another formula.
    """
    profiles = {profile.get("scheduler_name"): profile for profile in entry.get("profiles", ())}

    def pin(profile: Policy) -> Policy:
        recorded = profiles.get(profile.scheduler_name, entry)
        if profile.follows_cluster:
            version = recorded.get("kubernetes_version")
            profile = at_release(profile, None if version is None else KubernetesVersion.parse(version))
        plugins = {plugin["name"]: plugin for plugin in _plugins(recorded)}

        def is_recorded(plugin: Any) -> bool:
            """Return whether a plugin is kept. Of the plugins that k8slab added later, only the entry's are."""
            if isinstance(plugin, NodeDeclaredFeatures | PreferredDevices):
                return plugin.name in plugins
            return True

        scores = [(_recorded_version(score, plugins), weight) for score, weight in profile.scores if is_recorded(score)]
        # An entry without this key is from a release whose ImageLocality did not count image volumes.
        if "sums_volumes" not in plugins.get(ImageLocality.name, ()):
            scores = [(ImageLocality() if type(score) is ImageLocality else score, weight) for score, weight in scores]
        filters = tuple(filter(is_recorded, profile.filters))
        return replace(profile, filters=filters, scores=tuple(scores), follows_cluster=False)

    return policy.map_profiles(pin)


def _check_custom_policies(entries: list[dict[str, Any]], custom_by_name: Mapping[str, Policy]) -> None:
    """Raise InputError if a caller's policy differs from the entry with its name."""
    for entry in entries:
        policy = custom_by_name.get(entry["name"])
        if policy is None:
            continue
        actual = json_round_trip(policy.arguments())
        recorded = without_keys(entry, ["summary"])
        candidates = chain([actual], map(json_round_trip, released_arguments(policy)))
        forms = (form for candidate in candidates for form in (candidate, _with_merged_arguments(candidate)))
        if _redacted(recorded) not in map(_redacted, forms):
            changed = _changed_code(_redacted(actual), _redacted(recorded))
            if changed:
                detail = f"the code of its plugin {changed!r} has changed"
            else:
                detail = f"got {actual}, expected {recorded}"
            raise InputError(f"the policy {policy.name!r} does not match the manifest: {detail}")


def _redacted(entry: Any) -> Any:
    """Redact the custom plugins in an entry. Releases up to 0.16.0 recorded the texts in their arguments."""
    if isinstance(entry, list):
        return list(map(_redacted, entry))
    if not isinstance(entry, dict):
        return entry
    if "code_sha256" not in entry:
        return {key: _redacted(item) for key, item in entry.items()}
    return redacted_arguments(entry) | {key: item for key, item in entry.items() if key.endswith("_sha256")}


def _with_merged_arguments(entry: Mapping[str, Any]) -> dict[str, Any]:
    """Return a policy's entry as releases up to 0.2.0 wrote it, where a plugin's arguments could replace its weight."""

    def merged(plugin: Mapping[str, Any]) -> Mapping[str, Any]:
        if not isinstance(plugin.get("arguments"), dict) or "code_sha256" not in plugin:
            return plugin
        return {**without_keys(plugin, ["arguments"]), **plugin["arguments"], "code_sha256": plugin["code_sha256"]}

    earlier = {**entry, **{key: [merged(plugin) for plugin in entry[key]] for key in ("filters", "scores")}}
    if entry["post_filter"]:
        earlier["post_filter"] = merged(entry["post_filter"])
    if "profiles" in entry:
        earlier["profiles"] = [_with_merged_arguments(profile) for profile in entry["profiles"]]
    return earlier


def _changed_code(actual: Mapping[str, Any], recorded: Mapping[str, Any]) -> str | None:
    """Return the first plugin whose code differs, or None if the policies differ in any other way."""
    actual_plugins = _plugins(actual)
    recorded_plugins = _plugins(recorded)
    actual_settings = [without_keys(plugin, ["code_sha256"]) for plugin in actual_plugins]
    recorded_settings = [without_keys(plugin, ["code_sha256"]) for plugin in recorded_plugins]
    if actual_settings != recorded_settings:
        return None
    differing = [
        str(first["name"]) for first, second in zip(actual_plugins, recorded_plugins, strict=True) if first != second
    ]
    return differing[0] if differing and actual["ties"] == recorded["ties"] else None


def _plugins(entry: Mapping[str, Any]) -> list[Mapping[str, Any]]:
    others = [entry[key] for key in ("post_filter", "pod_order", "batch_function") if entry.get(key)]
    return [*entry["filters"], *entry["scores"], *others]


def custom_plugins(entry: Mapping[str, Any]) -> list[Mapping[str, Any]]:
    """Return the plugins in a policy's entry that are not built in."""
    builtin = _builtin_plugins()
    plugins = [plugin for profile in entry.get("profiles", [entry]) for plugin in _plugins(profile)]
    return [
        plugin
        for plugin in plugins
        if (plugin["name"] not in builtin or "code_sha256" in plugin) and not _shipped_score(plugin)
    ]


def custom_text(plugin: Mapping[str, Any]) -> str:
    """Return what an error calls one of the `custom_plugins`."""
    is_given = plugin["name"] == GivenAssignment.name
    return "a result of Placement.from_assignment" if is_given else f"the custom plugin {plugin['name']!r}"


def _rebuild_policy(entry: Mapping[str, Any], substitute: Substitute) -> Policy:
    if "profiles" in entry:
        profiles = [
            replace(_rebuild_policy(profile, substitute), scheduler_name=profile["scheduler_name"])
            for profile in entry["profiles"]
        ]
        return replace(RoutedPolicy.of(profiles), summary=entry.get("summary", ""))
    builtin = _builtin_plugins()
    custom = custom_plugins(entry)
    if custom and substitute is None:
        raise InputError(
            f"the policy {entry['name']!r} in the manifest uses {custom_text(custom[0])}: "
            f"pass the policy itself, as in rerun(..., policies=[...])"
        )

    def build(plugin: Mapping[str, Any]) -> Any:
        return substitute(plugin) if substitute and plugin in custom else _build_plugin(plugin, builtin)

    rebuilt = Policy(
        entry["name"],
        entry.get("summary", ""),
        tuple(map(build, entry["filters"])),
        tuple((build(plugin), plugin["weight"]) for plugin in entry["scores"]),
        check_ties(entry["ties"]),
        build(entry["post_filter"]) if entry["post_filter"] else None,
        Sampling(**entry["sampling"]) if "sampling" in entry else None,
        __k8slab_order__=build(entry["pod_order"]) if "pod_order" in entry else None,
        __k8slab_batch__=build(entry["batch_function"]) if "batch_function" in entry else None,
    )
    if "kubernetes_version" not in entry:
        return rebuilt
    # Both formulas of BalancedAllocation have one name. The other plugins are recorded as they were.
    release = KubernetesVersion.parse(entry["kubernetes_version"])
    scores = tuple(
        (release.score_plugin(score) if isinstance(score, BalancedAllocation) else score, weight)
        for score, weight in rebuilt.scores
    )
    return replace(rebuilt, scores=scores, kubernetes_version=release)


def _builtin_plugins() -> dict[str, Any]:
    filters = (
        p.NodeUnschedulable,
        p.NodeName,
        p.TaintToleration,
        p.NodeAffinity,
        p.NodePorts,
        p.NodeResourcesFit,
        p.PodTopologySpread,
        p.InterPodAffinity,
        p.GpuDevices,
        p.GpuDeviceFit,
        p.GpuModelFit,
        p.NodeDeclaredFeatures,
    )
    kinds: tuple[Any, ...] = (*filters, *p.SHIPPED_SCORES, PreferredDevices, DefaultPreemption)
    return {kind.name: kind for kind in kinds}


def _shipped_score(plugin: Mapping[str, Any]) -> Any:
    """Return the shipped per-node score that has this entry's name and code, or None."""
    for score in SCORES:
        if score.name != plugin["name"]:
            continue
        arguments = score.arguments()
        if all(arguments.get(key) == plugin.get(key) for key in ("code_sha256", "prepare_sha256")):
            return score
    return None


def _recorded_version(score: Any, plugins: Mapping[str, Mapping[str, Any]]) -> Any:
    """Return a shipped score in the version that a manifest records, with the parameters that the caller changed."""
    is_shipped = any(getattr(score, "source", None) is shipped.source for shipped in SCORES)
    recorded = _shipped_score(plugins[score.name]) if is_shipped and score.name in plugins else None
    if recorded is None:
        return score
    defaults = score.source.defaults
    changed = {key: value for key, value in score.parameters.items() if value != defaults[key]}
    return recorded.with_parameters(**changed)


def _build_plugin(plugin: Mapping[str, Any], builtin: Mapping[str, Any]) -> Any:
    """Build a built-in plugin from its manifest entry."""
    arguments = {key: value for key, value in plugin.items() if key not in ("name", "weight")}
    try:
        if (score := _shipped_score(plugin)) is not None:
            return score.with_parameters(**arguments["parameters"])
        if "strategy" not in arguments:
            return _from_arguments(builtin[plugin["name"]], arguments)
        # NodeResourcesFit stores its strategy by name, with the strategy's arguments in the same entry.
        strategy_arguments: dict[str, Any] = {
            key: arguments.pop(key) for key in ("resources", "shape") if key in arguments
        }
        strategy = _from_arguments(builtin[arguments.pop("strategy")], strategy_arguments)
        return replace(_from_arguments(builtin[plugin["name"]], arguments), strategy=strategy)
    except (KeyError, TypeError, ValueError) as error:
        raise InputError(f"cannot build the plugin {plugin['name']!r} from the manifest: {error}") from error


def _from_arguments(kind: Any, arguments: Mapping[str, Any]) -> Any:
    return from_json(kind, json.dumps(arguments))


def describe_policy(policy: Policy) -> dict[str, Any]:
    """Return a policy's manifest entry: all of its settings, and its summary for the report."""
    return {**json_round_trip(policy.arguments()), "summary": policy.summary}


def json_round_trip(value: Any) -> Any:
    """Round-trip a value through JSON, so that tuples become lists and keys become strings."""
    return json.loads(json.dumps(value))
