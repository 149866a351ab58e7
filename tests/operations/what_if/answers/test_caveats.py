"""The caveats of an answer, and which notices are about the workloads that a change touches."""

import pytest

from k8slab.datasets.kubernetes.report import Report
from k8slab.operations.what_if import caveats
from k8slab.operations.what_if.baseline import adopt_for_steady_state
from k8slab.operations.what_if.pool_limits import full_pools, limits_by_pool
from k8slab.operations.what_if.relevance import Touched
from tests.support.kubernetes import autoscaled
from tests.support.kubernetes.applications import autoscaler
from tests.support.kubernetes.cluster_objects import budget, live_pod, node, running
from tests.support.kubernetes.parsed import api_object, dump_of

POOL = "karpenter.sh/nodepool"


def test_karpenter_is_recognized_by_its_pools_and_by_the_labels_of_nodes():
    (notice,) = caveats.node_autoscaler(dump_of(node("a", labels={POOL: "spot"}), node("b"), api_object("NodePool")))
    assert "NodePools spot and x may" in notice.message
    assert (notice.count, "limits" in notice.message) == (2, False)


def test_caveat_names_the_pool_that_has_reached_its_limit():
    pool = api_object("NodePool", "main", limits={"cpu": "4"})
    (notice,) = caveats.node_autoscaler(dump_of(node("a", labels={POOL: "main"}), pool))
    assert notice.message.endswith("NodePool main (cpu: 4) are already reached.")


def test_cluster_autoscaler_is_named_only_if_the_dump_shows_it():
    (notice,) = caveats.node_autoscaler(dump_of(node("a"), autoscaled.status({"pool": (0, 1, 3)})))
    assert (notice.message.split()[0], notice.count) == ("cluster-autoscaler", 1)
    assert caveats.node_autoscaler(dump_of(node("a"))) == []


@pytest.mark.parametrize(
    ("limits", "is_full"),
    [({"nodes": 1}, True), ({"nodes": 2}, False), ({"cpu": 5}, True), ({"cpu": 6}, False), ({"gpu": 0}, False)],
)
def test_pool_limits_count_nodes_and_capacity(limits, is_full):
    member = node("a", cpu="4", labels={POOL: "main"})
    member["status"]["capacity"] = {"cpu": "5"}
    dump = dump_of(member, node("b"), api_object("NodePool", "main", limits=limits), api_object("NodePool", "free"))
    assert list(limits_by_pool(dump)) == ["main"]
    assert bool(full_pools(dump)) == is_full


@pytest.mark.parametrize(("names", "text"), [("a", " node a,"), ("abc", " nodes a, b and c,"), ("abcd", " 4 nodes,")])
def test_up_to_three_undrained_nodes_are_named(names, text):
    (notice,) = caveats.undrained_nodes(list(names))
    assert (text in notice.message, notice.count) == (True, len(names))


def test_notices_about_lists_need_an_entry():
    assert caveats.undrained_nodes([]) == caveats.absent_volumes([]) == []
    assert "workload db can run" in caveats.absent_volumes(["db"])[0].message


def test_only_an_added_pod_autoscaler_gets_a_caveat():
    before = dump_of(autoscaler())
    after = dump_of(autoscaler(maximum=20), api_object("HorizontalPodAutoscaler", "api"))
    (notice,) = caveats.applied_autoscalers(before, after)
    assert "HorizontalPodAutoscaler default/api," in notice.message
    assert caveats.applied_autoscalers(after, before) == []


def test_maximum_is_either_too_large_to_simulate_or_names_what_would_not_run():
    one = caveats.beyond_maximum(["x"], ["web"]).message
    assert (" x adds " in one, "workload web would not run" in one) == (True, True)
    two = caveats.beyond_maximum(["x", "y"], []).message
    assert (" x and y add " in two, "too large" in two) == (True, True)


@pytest.fixture(scope="module")
def application():
    """Return a dump with its adoption. Only the pod named sibling shares a budget with web."""
    elsewhere = budget("web", selector={}) | {"metadata": {"name": "all", "namespace": "test"}}
    dump = dump_of(
        node("a"),
        *running("Deployment", "web", "a"),
        *running("Deployment", "api", "a"),
        live_pod("custom", "a", owner=("Custom", "x")),
        live_pod("sibling", "a", labels={"app": "web"}),
        live_pod("namesake", "a", labels={"app": "web"}, namespace="test"),
        budget("none", selector=None),
        budget("api"),
        budget("web"),
        elsewhere,
    )
    return dump, adopt_for_steady_state(dump.copy())


def report_of(code, *details):
    report = Report()
    for detail in details:
        report.add(code, detail)
    return report


@pytest.mark.parametrize(
    ("code", "detail", "drains", "is_related"),
    [
        ("injected", "Deployment default/web", False, True),
        ("injected", "Deployment default/api", False, False),
        ("injected", "default/web-5d9-0", False, True),
        ("injected", "example.com/gpu", False, True),
        ("injected", "default/sibling", True, False),
        ("no-controller", "Custom", False, True),
        ("no-controller", "Other", False, False),
        ("not-ready", "default/sibling", True, True),
        ("not-ready", "default/sibling", False, False),
        ("not-ready", "default/api-5d9-0", True, False),
        ("not-ready", "default/api", True, False),
        ("not-ready", "test/namesake", True, False),
    ],
)
def test_notice_is_unrelated_if_it_names_only_other_workloads(application, code, detail, drains, is_related):
    touched = Touched(*application, ["default/web", "default/custom"], drains=drains)
    report = report_of(code, detail)
    assert list(touched.unrelated(report, report).values()) == ([] if is_related else [None])


def test_notice_keeps_the_touched_workloads_and_what_the_change_adds(application):
    touched = Touched(*application, ["default/web"], drains=False)
    report = report_of("injected", "default/web", "default/api", "default/custom")
    (remaining,) = touched.unrelated(report, report_of("injected", "default/web", "default/api")).values()
    assert remaining.message.endswith(": default/web, default/custom.")
