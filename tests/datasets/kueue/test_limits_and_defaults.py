"""The limits and defaults of the fields of Kueue's manifests."""

import pytest

from k8slab.datasets.kubernetes.report import Report
from k8slab.datasets.kueue.manifests import NAMESPACE_NAME_LABEL, read_config
from k8slab.domain.kueue.config import FAIR_STRATEGIES, WaitForPodsReady
from k8slab.errors import InputError
from tests.support.kubernetes.parsed import dump_of, reported
from tests.support.kueue.manifests import configuration, group, kueue_object, team

FLAVOR = kueue_object("ResourceFlavor", "std")
QUOTA = group(std=4)
SECOND = 10**9
HOST = "kubernetes.io/hostname"


def read(*objects, report=None, fair_sharing=None, **spec):
    return read_config(dump_of(FLAVOR, *team("a", QUOTA, **spec), *objects), report or Report(), fair_sharing)


def details(code, *objects, **spec):
    report = Report()
    read(*objects, report=report, **spec)
    return list(reported(report, code))


def live(obj, **metadata):
    return {**obj, "metadata": {**obj["metadata"], "uid": "1", **metadata}}


def test_priorities_have_32_bits():
    def priority(value):
        return read(kueue_object("WorkloadPriorityClass", "p") | {"value": value}).priority_classes["p"]

    def threshold(value):
        borrowing = {"policy": "LowerPriority", "maxPriorityThreshold": value}
        config = read(preemption={"reclaimWithinCohort": "Any", "borrowWithinCohort": borrowing})
        return config.cluster_queues["a"].borrow_threshold

    for value_of in (priority, threshold):
        assert value_of(-(2**31)) == -(2**31)
        with pytest.raises(InputError):
            value_of(-(2**31) - 1)


@pytest.mark.parametrize(
    ("spec", "count"),
    [({"cohortName": "a" * 253}, 0), ({"cohortName": "a" * 254}, 1), ({"fairSharing": {"weight": 0}}, 0)],
)
def test_values_that_kueue_refuses(spec, count):
    assert len(details("kueue-refused", **spec)) == count


def test_lending_limit_may_exceed_the_quota_only_in_a_cohort():
    cohort = kueue_object("Cohort", "x", parentName="y", resourceGroups=[group(std=4, limits={"lendingLimit": 5})])
    config = read(cohort, *team("b", group(std=4, limits={"lendingLimit": 4})))
    assert config.cohorts["x"].quotas[0].lending_limit == 5000
    assert config.cluster_queues["b"].quotas[0].lending_limit == 4000


def test_earlier_name_of_the_parent_of_a_cohort():
    assert read(kueue_object("Cohort", "x", version="v1alpha1", parent="y")).cohorts["x"].parent == "y"


def test_error_names_a_cohort_of_the_cycle():
    cohorts = [kueue_object("Cohort", name, parentName=parent) for name, parent in ("xy", "yz", "zy")]
    with pytest.raises(InputError, match="cycle: y -> z -> y"):
        read(*cohorts)


@pytest.mark.parametrize(
    ("groups", "message"),
    [
        ([{**QUOTA, "flavors": QUOTA["flavors"] * 2}], "each flavor once"),
        ([QUOTA, group("memory", other=1), group("pods", std=1)], "each flavor once"),
    ],
)
def test_flavor_is_listed_once(groups, message):
    with pytest.raises(InputError, match=message):
        read(kueue_object("ResourceFlavor", "other"), *team("b", *groups))


@pytest.mark.parametrize("search", [{"whenCanBorrow": "MayStopSearch"}, {"whenCanPreempt": "MayStopSearch"}])
def test_preference_needs_a_search_that_never_stops(search):
    fungibility = {"whenCanBorrow": "TryNextFlavor", "preference": "PreemptionOverBorrowing"}
    assert read(flavorFungibility=fungibility).cluster_queues["a"].prefers_preemption
    with pytest.raises(InputError, match="TryNextFlavor"):
        read(flavorFungibility=fungibility | search)


@pytest.mark.parametrize("labels", [[], ["rack", "rack"], [HOST, "rack"]])
def test_invalid_levels_of_a_topology(labels):
    with pytest.raises(InputError, match="distinct node labels"):
        read(kueue_object("Topology", "t", levels=[{"nodeLabel": label} for label in labels]))


@pytest.mark.parametrize(("name", "is_blocked"), [("default", False), ("other", True)])
def test_selector_of_a_namespace_name_needs_no_assumption(name, is_blocked):
    selector = {"matchLabels": {NAMESPACE_NAME_LABEL: name}}
    assert bool(read(namespaceSelector=selector).local_queues["default/a"].blocked) is is_blocked
    assert not details("assumed-selected", namespaceSelector=selector)


def test_stopped_or_deleted_local_queue_is_blocked():
    stopped = kueue_object("LocalQueue", "s", clusterQueue="a", stopPolicy="Hold")
    deleted = live(kueue_object("LocalQueue", "d", clusterQueue="a"), deletionTimestamp="2026-01-01T00:00:00Z")
    queues = read(stopped, deleted).local_queues
    assert queues["default/s"].blocked.endswith("has the stopPolicy Hold")
    assert queues["default/d"].blocked.endswith("is being deleted")


def test_share_in_a_status_turns_fair_sharing_on_unless_there_is_a_configuration():
    queue = live(kueue_object("ClusterQueue", "b", resourceGroups=[QUOTA]))
    with_share = queue | {"status": {"fairSharing": {"weightedShare": 0}}}
    assert details("kueue-defaults", queue) == ["off"]
    assert details("kueue-defaults", with_share) == ["on"]
    assert details("kueue-defaults", with_share, configuration()) == []
    assert read(with_share, configuration()).fair_strategies == ()


def test_argument_for_fair_sharing_keeps_the_configured_strategies():
    settings = configuration(fairSharing={"preemptionStrategies": ["LessThanInitialShare"]})
    assert read(settings, fair_sharing=True).fair_strategies == ("LessThanInitialShare",)
    assert read(fair_sharing=True).fair_strategies == FAIR_STRATEGIES


@pytest.mark.parametrize(
    ("gates", "count"),
    [({"TopologyAwareScheduling": True}, 0), ({"TopologyAwareScheduling": False}, 1), ({"PriorityBoost": True}, 1)],
)
def test_feature_gates_that_are_not_modeled(gates, count):
    assert len(details("unmodeled-field", configuration(featureGates=gates))) == count


def test_requeuing_strategy_is_read_in_seconds_and_zero_is_no_maximum():
    strategy = {"backoffBaseSeconds": 7, "backoffMaxSeconds": 0, "backoffLimitCount": 3, "timestamp": "Creation"}
    assert read(configuration(waitForPodsReady={"requeuingStrategy": strategy})).pods_ready == WaitForPodsReady(
        backoff_base_ns=7 * SECOND, backoff_max_ns=(2**31 - 1) * SECOND, backoff_limit=3, orders_by_eviction=False
    )
