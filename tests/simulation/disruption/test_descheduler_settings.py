"""Each setting of a DeschedulerPolicy changes its own rule and no other."""

import pytest

from k8slab.domain.cluster.pod_spec import Requirement
from k8slab.domain.disruption.descheduler_policy import Protections
from k8slab.errors import InputError, InputWarning
from k8slab.simulation import Descheduler
from k8slab.simulation.disruption.descheduler_policy import read_policy


def read(strategy="RemoveDuplicates", arguments=None, evictor=None, point="balance", **settings):
    config = [{"name": strategy, "args": arguments or {}}, {"name": "DefaultEvictor", "args": evictor or {}}]
    profile = {"name": "main", "pluginConfig": config, "plugins": {point: {"enabled": [strategy]}}}
    return read_policy({"apiVersion": "descheduler/v1alpha2", "profiles": [profile], **settings})


@pytest.mark.parametrize(
    ("flag", "group", "name", "expected"),
    [
        ("evictDaemonSetPods", "defaultDisabled", "DaemonSetPods", Protections(daemon_sets=False)),
        ("evictLocalStoragePods", "defaultDisabled", "PodsWithLocalStorage", Protections(local_storage=False)),
        ("evictSystemCriticalPods", "defaultDisabled", "SystemCriticalPods", Protections(priority=None)),
        ("ignorePvcPods", "extraEnabled", "PodsWithPVC", Protections(volume_claims=True)),
        ("ignorePodsWithoutPDB", "extraEnabled", "PodsWithoutPDB", Protections(without_budget=True)),
    ],
)
def test_flag_and_list_set_the_same_protection(flag, group, name, expected):
    for evictor in ({flag: True}, {"podProtections": {group: [name]}}):
        assert read(evictor=evictor).strategies[0].protections == expected


@pytest.mark.parametrize(
    ("evictor", "expected"),
    [
        ({}, Protections()),
        ({"priorityThreshold": {"value": 7}}, Protections(priority=7)),
        ({"priorityThreshold": {"value": 2_000_000_000}}, Protections(priority=2_000_000_000)),
        ({"priorityThreshold": {"name": "system-cluster-critical"}}, Protections(priority=2_000_000_000)),
        ({"minReplicas": 2, "minPodAge": "1m"}, Protections(min_replicas=2, min_age_ns=60 * 10**9)),
        ({"noEvictionPolicy": "Mandatory"}, Protections(prefer_no_eviction=True)),
        ({"podProtections": {"extraEnabled": ["PodsWithResourceClaims"]}}, Protections(resource_claims=True)),
    ],
)
def test_evictor_settings(evictor, expected):
    policy = read(evictor=evictor)
    assert (policy.strategies[0].protections, policy.unmodeled) == (expected, ())


@pytest.mark.parametrize(
    ("arguments", "hard", "soft", "needs_room"),
    [
        ({}, True, False, True),
        ({"constraints": ["ScheduleAnyway"], "topologyBalanceNodeFit": True}, False, True, True),
        ({"topologyBalanceNodeFit": False}, True, False, False),
    ],
)
def test_spread_settings(arguments, hard, soft, needs_room):
    (strategy,) = read("RemovePodsViolatingTopologySpreadConstraint", arguments).strategies
    assert (strategy.hard_constraints, strategy.soft_constraints, strategy.needs_room) == (hard, soft, needs_room)


def thresholds(low, target, **more):
    arguments = {"thresholds": {"cpu": low}, "targetThresholds": {"cpu": target}, **more}
    (strategy,) = read("LowNodeUtilization", arguments).strategies
    return strategy.thresholds["cpu"], strategy.targets["cpu"]


def test_thresholds_are_percentages_up_to_their_targets():
    assert thresholds(0, 100) == (0, 100)
    assert thresholds(50, 50) == (50, 50)
    assert thresholds(20, 10, useDeviationThresholds=True) == (20, 10)
    for low, target in ((51, 50), (-1, 50), (0, 101), ("20", 50)):
        with pytest.raises(InputError, match="hresholds"):
            thresholds(low, target)


@pytest.mark.parametrize(("states", "is_modeled"), [([], True), (["Running", "Pending"], True), (["Pending"], False)])
def test_lifetime_is_modeled_if_it_covers_running_pods(states, is_modeled):
    policy = read("PodLifeTime", {"maxPodLifeTimeSeconds": 5, "states": states}, point="deschedule")
    assert (bool(policy.strategies), not policy.unmodeled) == (is_modeled, is_modeled)


def test_node_selector_has_the_operators_of_kubectl():
    assert read(nodeSelector="a=1,b!=2,c in (3, 4),d notin (5),e,!f").node_selector == (
        Requirement("a", "In", ("1",)),
        Requirement("b", "NotIn", ("2",)),
        Requirement("c", "In", ("3", "4")),
        Requirement("d", "NotIn", ("5",)),
        Requirement("e", "Exists"),
        Requirement("f", "DoesNotExist"),
    )
    for text in ("!a=1", "!a in (1)", "a b"):
        with pytest.raises(InputError, match="a label selector"):
            read(nodeSelector=text)


TAINTS = "RemovePodsViolatingNodeTaints"
RESTARTS = "RemovePodsHavingTooManyRestarts"
METRICS = {"source": "KubernetesMetrics"}


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"evictor": {"evictLocalStoragePods": True, "podProtections": {"extraEnabled": ["PodsWithPVC"]}}}, "combined"),
        ({"evictor": {"ignorePvcPods": True, "podProtections": {"defaultDisabled": ["DaemonSetPods"]}}}, "combined"),
        ({"evictor": {"podProtections": {"extraEnabled": ["PodsWithPVC"] * 2}}}, "an entry twice"),
        ({"evictor": {"priorityThreshold": {"name": "batch", "value": 0}}}, "combined with value"),
        ({"evictor": {"priorityThreshold": {"name": "system-node-critical"}}}, "is above"),
        ({"evictor": {"priorityThreshold": {"value": 2_000_000_001}}}, "priorityThreshold.value"),
        ({"strategy": TAINTS, "arguments": {"includedTaints": ["a"], "excludedTaints": ["b"]}}, "excludedTaints"),
        ({"strategy": RESTARTS, "arguments": {"podRestartThreshold": 1, "states": ["Pending"]}}, "args.states"),
        ({"strategy": "PodLifeTime"}, "maxPodLifeTimeSeconds is missing"),
        ({"metricsProviders": [METRICS, METRICS]}, "a source twice"),
        ({"metricsProviders": [METRICS], "metricsCollector": {"enabled": True}}, "metricsCollector"),
        ({"metricsProviders": [{"source": "Prometheus"}]}, "prometheus.url is missing"),
    ],
)
def test_policy_with_which_the_descheduler_exits_is_refused(options, message):
    with pytest.raises(InputError, match=message):
        read(**options)


@pytest.mark.parametrize(
    "options",
    [
        {"evictor": {"evictLocalStoragePods": False, "podProtections": {"extraEnabled": ["PodsWithPVC"]}}},
        {"strategy": TAINTS, "arguments": {"includedTaints": ["a"]}, "point": "deschedule"},
        {"metricsProviders": [METRICS, {"source": "Prometheus", "prometheus": {"url": "http://localhost"}}]},
        {"metricsCollector": {"enabled": True}},
    ],
)
def test_similar_policy_is_valid(options):
    assert len(read(**options).strategies) == 1


@pytest.mark.parametrize(("arguments", "limit_s"), [({"states": ["Running"]}, -1), ({"maxPodLifeTimeSeconds": 0}, 0)])
def test_lifetime_needs_only_one_filter(arguments, limit_s):
    assert read("PodLifeTime", arguments, point="deschedule").strategies[0].max_lifetime_s == limit_s


def with_entries(*entries, **profile):
    profile = {"pluginConfig": list(entries), "plugins": {"deschedule": {"enabled": ["PodLifeTime"]}}, **profile}
    return {"apiVersion": "descheduler/v1alpha2", "kind": "DeschedulerPolicy", "profiles": [profile]}


def lifetime(seconds, **entry):
    return {"name": "PodLifeTime", "args": {"maxPodLifeTimeSeconds": seconds}, **entry}


def test_first_entry_applies_and_ignored_fields_are_named():
    plugins = {"deschedule": {"enabled": ["PodLifeTime"], "off": []}, "evict": {}}
    content = with_entries(lifetime(1, note=""), lifetime(100), plugins=plugins, team="a") | {"tracing": {}}
    policy = read_policy(content)
    assert [strategy.max_lifetime_s for strategy in policy.strategies] == [1]
    assert [path.removeprefix("profiles[0].") for path in policy.ignored] == [
        "tracing",
        "team",
        "plugins.evict",
        "plugins.deschedule.off",
        "pluginConfig[0].note",
        "pluginConfig[1] (the first entry for PodLifeTime applies)",
    ]
    with pytest.warns(InputWarning, match="The descheduler ignores 6 fields"):
        Descheduler(policy=content)


@pytest.mark.parametrize(
    "entry", [{"name": "LowNodeUtilization"}, {"name": "DefaultEvictor", "args": {"minReplicas": -1}}]
)
def test_entries_without_effect_are_validated_too(entry):
    with pytest.raises(InputError, match=r"pluginConfig\[2\]"):
        read_policy(with_entries(lifetime(1), {"name": "DefaultEvictor"}, entry))


def test_misspelled_field_is_named_if_it_leaves_no_strategy():
    with pytest.raises(InputError, match=r"Correct the unknown field profiles\[0\].plugins.balanced"):
        read_policy(with_entries(lifetime(1), plugins={"balanced": {}}))
