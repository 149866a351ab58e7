"""Reading Kueue's manifests."""

import json

import pytest

from k8slab import Kueue
from k8slab.datasets.kubernetes.pruning import redact
from k8slab.domain.kueue.config import WaitForPodsReady
from k8slab.errors import InputError, InputWarning
from tests.support.kueue.manifests import configuration, group, kueue_object, team, two_teams

FLAVOR = kueue_object("ResourceFlavor", "std")
QUOTA = group(std=4)
FAIR_SHARING = configuration(fairSharing={"preemptionStrategies": ["LessThanInitialShare"]})
SECOND = 10**9


def test_both_api_versions_give_the_same_configuration():
    spec = {"namespaceSelector": {}, "resourceGroups": [QUOTA]}
    old = {"cohort": "all", "flavorFungibility": {"whenCanBorrow": "Borrow", "whenCanPreempt": "Preempt"}}
    new = {"cohortName": "all", "flavorFungibility": {"whenCanPreempt": "MayStopSearch"}}
    first = Kueue([FLAVOR, kueue_object("ClusterQueue", "a", version="v1beta1", **spec, **old)])
    assert first.config == Kueue([FLAVOR, kueue_object("ClusterQueue", "a", **spec, **new)]).config


@pytest.mark.parametrize(
    ("objects", "message"),
    [
        (team("a", group(spot=4)), "unknown ResourceFlavor 'spot'.*ClusterQueue a"),
        ([*team("a", QUOTA), kueue_object("LocalQueue", "x", clusterQueue="b")], "'b'.*LocalQueue default/x"),
        (team("a", group(std=4, limits={"lendingLimit": 5})), "ClusterQueue a: .*lendingLimit is 5"),
        (team("a", group(std=4, limits={"borrowingLimit": 1}), cohortName=None), "a is in no cohort"),
        (team("a", QUOTA, QUOTA), "ClusterQueue a: .*coveredResources"),
        (team("a", QUOTA, group("memory", std=1)), "each flavor once"),
        (team("a", {**QUOTA, "coveredResources": ["cpu", "memory"]}), "expected \\['cpu', 'memory'\\]"),
        (team("a", group(std="-1")), "ClusterQueue a: .*nominalQuota"),
        (team("a", QUOTA, cohort="all"), "spec.cohort does not exist in v1beta2"),
        (team("a", QUOTA, queueingStrategy="FIFO"), "queueingStrategy is 'FIFO'"),
        (team("a", QUOTA, preemption={"borrowWithinCohort": {"policy": "LowerPriority"}}), "reclaimWithinCohort is"),
        (team("a", QUOTA, flavorFungibility={"preference": "PreemptionOverBorrowing"}), "TryNextFlavor"),
        ([*team("a", QUOTA), kueue_object("Cohort", "all", parentName="all")], "Cohort all: the parents form a cycle"),
        ([], "no ClusterQueue"),
    ],
)
def test_invalid_object_is_named(objects, message):
    with pytest.raises(InputError, match=message):
        Kueue([FLAVOR, *objects])


@pytest.mark.parametrize(
    ("objects", "message"),
    [
        (two_teams(admissionChecksStrategy={"admissionChecks": [{"name": "x"}]}), "not modeled.*ClusterQueue a"),
        ([*two_teams(), kueue_object("ResourceFlavor", "racks", topologyName="t")], "topologyName"),
        (two_teams(premption={}), "did you mean preemption"),
        (two_teams(cohortName="Lab_1"), "Kueue would refuse.*'Lab_1' is not a lowercase DNS name"),
        (two_teams(flavorFungibility={"whenCanBorrow": "Borrow"}), "Kueue would refuse.*Borrow is called"),
        (two_teams(flavorFungibility={"whenCanPreempt": "Preempt"}), "Kueue would refuse.*Preempt is called"),
        ([*two_teams(fairSharing={"weight": "1n"}), FAIR_SHARING], "Kueue would refuse.*more than 1n"),
        ([*two_teams(), configuration(fairSharing={})], "Kueue would refuse.*preemptionStrategies is required"),
        ([*two_teams(), configuration(featureGates={"PriorityBoost": False})], "featureGates.PriorityBoost"),
        ([*two_teams(), configuration(waitForPodsReady={"blockAdmission": True})], "blockAdmission"),
        ([*two_teams(), configuration("v1beta1", waitForPodsReady={"enable": True})], "blockAdmission"),
        (two_teams(fairSharing={"weight": 2}), "turns fair sharing on: a"),
        (two_teams(namespaceSelector={"matchLabels": {"team": "a"}}), "Assumed that the namespaceSelector"),
        ([*two_teams(), kueue_object("Clusterqueue", "c")], "Ignored 1 object.*Clusterqueue"),
    ],
)
def test_ignored_input_gets_a_notice(objects, message):
    with pytest.warns(InputWarning, match=message):
        Kueue(objects)


@pytest.mark.parametrize(
    ("settings", "count"),
    [
        (configuration("v1beta1", fairSharing={"enable": True}), 2),
        (configuration("v1beta1", fairSharing={"preemptionStrategies": ["LessThanInitialShare"]}), 0),
        (configuration("v1beta2", fairSharing={"preemptionStrategies": ["LessThanInitialShare"]}), 1),
        (configuration("v1beta2"), 0),
    ],
)
def test_configuration_and_its_config_map_turn_fair_sharing_on(settings, count):
    data = {"controller_manager_config.yaml": json.dumps(settings)}
    for source in (settings, {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c"}, "data": data}):
        assert len(Kueue([*two_teams(), source]).config.fair_strategies) == count


def test_snapshot_drops_the_environment_of_workloads():
    container = {"env": [{"name": "TOKEN", "value": "secret"}], "resources": {"requests": {"cpu": "1"}}}
    text = json.dumps(
        redact(kueue_object("Workload", "w", podSets=[{"template": {"spec": {"containers": [container]}}}]))
    )
    assert "secret" not in text
    assert '"cpu": "1"' in text


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        (configuration(), WaitForPodsReady(1800 * SECOND, 1800 * SECOND, 60 * SECOND, 3600 * SECOND, None, True)),
        (configuration(waitForPodsReady={"timeout": "5m"}), WaitForPodsReady(300 * SECOND, 300 * SECOND)),
        (configuration(waitForPodsReady={"recoveryTimeout": "0s"}), WaitForPodsReady(recovery_timeout_ns=None)),
        (configuration(featureGates={"DisableWaitForPodsReady": True}), None),
        (configuration("v1beta1"), None),
        (configuration("v1beta1", waitForPodsReady={"enable": True, "blockAdmission": False}), WaitForPodsReady()),
    ],
)
def test_wait_for_pods_ready_has_the_defaults_of_kueue(settings, expected):
    assert Kueue([*two_teams(), settings]).config.pods_ready == expected


def test_hash_is_that_of_the_last_release_unless_wait_for_pods_ready_is_set():
    def sha256(*more):
        return Kueue([*two_teams(), *more]).describe()["sha256"]

    assert sha256() == "4065f12b9be4f32a9b05a2f273f7467b3772b0e7da6514de024216f6fa43ff19"
    assert sha256(configuration(waitForPodsReady={"timeout": "5m"})) != sha256()


@pytest.mark.filterwarnings("ignore:The input has no Kueue Configuration")
@pytest.mark.parametrize(
    ("objects", "reason"),
    [
        (team("c", group(gone=4)), "the ResourceFlavor gone does not exist"),
        ([kueue_object("LocalQueue", "c", clusterQueue="gone")], "the ClusterQueue gone does not exist"),
        ([*team("c", QUOTA, cohortName="x"), kueue_object("Cohort", "x", parentName="x")], "form a cycle"),
    ],
)
def test_dangling_object_of_a_snapshot_blocks_only_its_own_queue(objects, reason):
    live = [{**obj, "metadata": {**obj["metadata"], "uid": "1"}} for obj in objects]
    with pytest.warns(InputWarning, match=reason):
        queues = Kueue([*two_teams(), *live]).config.local_queues
    assert [name for name, queue in queues.items() if queue.blocked] == ["default/c"]
