"""A plan keeps each pod on its operating system and architecture, and off virtual nodes."""

import pytest

from k8slab.operations.plans.allowances import Allow
from k8slab.operations.plans.same_platform import (
    Needs,
    SamePlatform,
    platform_classes,
    spot_nodes,
    with_needs,
    with_same_platform,
)
from k8slab.policies.plugins import Decision
from tests.support.kubernetes.cluster_objects import live_pod, node, pod_spec
from tests.support.kubernetes.settled_clusters import SPOT, replicas, rows_of, settled, virtual_node

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")  # the notices about what a dump lacks
ARM = {"kubernetes.io/arch": "arm64"}
WINDOWS = {"kubernetes.io/os": "windows"}


@pytest.fixture(scope="module")
def cluster():
    """Node a is a plain Linux machine, b is a spot node with ARM, c runs Windows, and v is virtual."""
    return settled(
        node("a", labels={"eks.amazonaws.com/capacityType": "ON_DEMAND"}),
        node("b", labels=ARM | SPOT),
        node("c", labels=WINDOWS | {"cloud.google.com/gke-spot": "true"}),
        virtual_node("v"),
        *replicas("web", "aa"),
        *replicas("arm", ["b", None], "3"),
        *replicas("office", "c"),
        *replicas("dns", "v"),
        live_pod("stale", "a", pod_spec(nodeSelector=ARM)),
        live_pod("new", None, pod_spec("9")),
        live_pod("new-office", None, pod_spec("9", nodeSelector=WINDOWS)),
    )


def needs_of(cluster, name, allow=(), **fields):
    rows = rows_of(cluster, name)
    pod = cluster.pods[rows[0]]._replace(**fields)
    policy = with_same_platform(cluster.scheduler, cluster.origins, [pod], cluster.state.pod_columns(rows), allow)
    return policy.filters[-1].needs[pod.name]


@pytest.mark.parametrize(
    ("name", "needs"),
    [
        ("web-0", Needs("linux", "amd64", is_machine=True)),
        ("office-0", Needs("windows", "amd64", is_machine=True)),
        ("dns-0", Needs("linux", "amd64", is_machine=False)),
        ("stale", Needs("linux", "amd64", is_machine=True)),
    ],
)
def test_running_pod_needs_the_platform_of_its_node(name, needs, cluster):
    assert needs_of(cluster, name) == needs


def test_new_pod_needs_the_platform_of_its_workload_or_else_linux(cluster):
    assert needs_of(cluster, "arm-1") == Needs("linux", "arm64", is_machine=True)
    assert needs_of(cluster, "new") == Needs("linux", is_machine=True)


def test_new_pod_that_selects_another_platform_than_its_workload_needs_none(cluster):
    assert needs_of(cluster, "new-office", workload="default/web") == Needs("", "", is_machine=False, is_spot=None)


@pytest.mark.parametrize(
    ("allow", "needs"),
    [
        (Allow.OTHER_OS, Needs("", "amd64", is_machine=True)),
        (Allow.OTHER_ARCHITECTURE, Needs("linux", "", is_machine=True)),
        (Allow.VIRTUAL_NODE, Needs("linux", "amd64", is_machine=False)),
    ],
)
def test_each_allowance_lifts_one_need(allow, needs, cluster):
    assert needs_of(cluster, "web-0", [allow]) == needs


@pytest.mark.parametrize(
    ("needs", "words", "rejected"),
    [
        (Needs(os="linux"), "other-os", [False, False, True, False]),
        (Needs(architecture="arm64"), "other-architecture", [True, False, True, True]),
        (Needs(is_machine=True), "virtual-node", [False, False, False, True]),
        (Needs(is_spot=False), "capacity type", [False, True, True, False]),
        (Needs(is_spot=True), "capacity type", [True, False, False, True]),
    ],
)
def test_each_need_rejects_the_other_nodes_for_good(needs, words, rejected, cluster):
    pods = cluster.state.pod_columns(rows_of(cluster, "new"))
    decision = Decision.on(cluster.scheduler.snapshot(cluster.nodes, pods), 0)
    (rejection,) = SamePlatform({"default/new": needs}).refuse(decision)
    assert words in rejection.reason
    assert rejection.nodes.tolist() == rejected
    assert rejection.final


def test_spot_nodes_have_the_label_of_any_provider(cluster):
    assert spot_nodes(cluster.nodes).tolist() == [False, True, True, False]


def test_pods_with_equal_needs_share_a_class(cluster):
    pods = cluster.state.pod_columns(rows_of(cluster, "web-0", "arm-0", "web-1"))
    first, second, third = platform_classes(cluster.policy, pods)
    assert first == third != second
    assert platform_classes(cluster.scheduler, pods).tolist() == [0, 0, 0]
    assert with_needs(cluster.scheduler, {}).filters[:-1] == cluster.scheduler.filters


@pytest.mark.parametrize(("labels", "has_filter"), [({}, False), (ARM, True)])
def test_filter_is_added_only_if_the_platforms_differ(labels, has_filter):
    policy = settled(node("a"), node("b", labels=labels)).policy
    assert any(isinstance(item, SamePlatform) for item in policy.filters) == has_filter
