"""The nodes that `cheapest_nodes` offers to its search, and those with which it starts."""

from dataclasses import replace

import numpy as np
import pytest

import k8slab
from k8slab.operations.plans.allowances import Allow
from k8slab.operations.plans.effort import Effort
from k8slab.operations.plans.new_nodes import node_search, verified_nodes
from k8slab.operations.plans.new_nodes.cheapest import CheapestNodes
from k8slab.operations.plans.new_nodes.node_kinds import ARCH, Offer, _label_keys, node_objects
from k8slab.operations.plans.new_nodes.node_search import Survive
from k8slab.operations.plans.new_nodes.offers import Offers
from k8slab.operations.plans.settled import Settled
from k8slab.simulation import InstanceCatalogue
from tests.support.kubernetes.packed import HOST, TYPE, ZONE, app, case_of, catalogue_of, objects_of, what_if
from tests.support.scheduling.packings import ints, mask, record_calls

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")  # the notices about what a dump lacks
CASE = case_of("xy", app("web", 1000, "aaabbb"))
SMALL, MEDIUM, LARGE = catalogue_of(CASE).values()


@pytest.fixture(scope="module")
def cluster():
    return Settled(what_if(CASE)._baseline())


def search_of(cluster, *types, survive=None):
    """Return a search, and its problem with one node of each kind. The kinds of zone x come first."""
    search = CheapestNodes(cluster, InstanceCatalogue(types), 0.0, survive, Effort(0.01, 0, progress=False))
    return search, search._search.problem(np.arange(len(search._search.price)))


@pytest.mark.long
def test_pods_that_can_use_two_zones_get_first_nodes_in_both(cluster, monkeypatch):
    search, problem = search_of(cluster, SMALL, MEDIUM, survive=Survive.ZONE)
    calls = record_calls(monkeypatch, search._search, "_filled")
    candidates = search._search.first_solution(problem)
    ((kinds, needed, economy),) = calls
    assert (needed.tolist(), np.bincount(kinds).tolist()) == ([1] * 4, [5] * 4)
    assert economy == pytest.approx([0.1 * 3, 0.19 * 1.5] * 2)
    assert candidates.rank() == (0, 0, pytest.approx(0.58))
    assert np.flatnonzero(candidates.packing.is_open).tolist() == [0, 5, 10, 15]
    assert search._search.bound(candidates, problem) == pytest.approx(0.58)
    assert (candidates.fleet.domains, candidates.fleet.failure_domain.tolist()) == (2, [0] * 10 + [1] * 10)


@pytest.mark.long
def test_spare_nodes_grow_with_the_need_and_exhausted_kinds_are_tripled(cluster, monkeypatch):
    search, problem = search_of(cluster, SMALL)
    record_calls(monkeypatch, search._search, "_cover", [node_search.Cover(0.0, np.array([47 - 1e-7, 3.0]))])
    filled = search._search._filled
    counts = []

    def exhausting(kinds, *others):
        counts.append(np.bincount(kinds).tolist())
        candidates = filled(kinds, *others)
        candidates.packing.is_open[kinds == 1] = len(counts) == 1
        return candidates

    monkeypatch.setattr(search._search, "_filled", exhausting)
    search._search.first_solution(problem)
    assert counts == [[47 + 4 + 11 + 1, 3 + 4 + 1], [63, 24]]


def test_each_zone_is_offered_its_cheapest_and_most_economical_kind(cluster, monkeypatch):
    dear = replace(MEDIUM, name="dear", price_per_hour=0.3)
    search, problem = search_of(cluster, dear, SMALL, MEDIUM)
    monkeypatch.setattr(node_search, "_ECONOMICAL_KINDS", 0)
    monkeypatch.setattr(node_search, "_CHEAP_KINDS", 0)
    record_calls(monkeypatch, search._search, "_cover", [node_search.Cover(0.0, np.zeros(6))])
    assert set(search._search.first_solution(problem).kinds.tolist()) == {1, 2, 4, 5}
    # Each zone is to supply 95% of half of the 6 CPUs.
    shares = search._search._even_shares(problem, node_search.demands(problem, np.ones(6, dtype=np.bool_))[:1])
    supply = np.array([4, 2, 4]) / 2.85
    assert np.array([item.supply for item in shares]) == pytest.approx(np.kron(np.eye(2), supply))


@pytest.mark.long
def test_offers_skip_types_without_quota_in_other_zones_or_too_small_for_daemons():
    cluster = Settled(what_if(CASE | {"daemon": [500, 0]})._baseline())
    tiny = replace(SMALL, name="tiny", resources={"cpu": "400m", "memory": "1Gi"})
    types = tiny, replace(SMALL, limit=0), replace(MEDIUM, limit=1), replace(LARGE, labels={ZONE: "y"})
    offers = Offers(cluster, InstanceCatalogue(types), 0.1001)
    assert [(kind.instance_type.name, kind.zone, kind.like) for kind in offers.kinds] == [
        ("medium", "x", "a"),
        ("medium", "y", "b"),
        ("large", "y", "b"),
    ]
    offers.keep(["a"])
    nodes = offers.nodes(ints(2, 2))
    assert list(nodes.names) == nodes.labels[HOST].to_array().tolist() == ["new-node-0", "new-node-1", "a"]
    assert (nodes.allocatable[0].tolist(), nodes.requested[0].tolist()) == ([7199, 7199, 4000], [500, 500, 3500])
    assert (np.bincount(nodes.bound().node_rows).tolist(), len(offers.rows)) == ([1, 1, 4], 3)
    assert offers.nodes(ints(2), with_headroom=False).allocatable[0].tolist() == [8000, 4000]


@pytest.mark.mostly_long
@pytest.mark.parametrize("is_same_type", [False, True])
def test_new_node_inherits_hardware_labels_only_from_its_own_type(is_same_type):
    objects = objects_of(case_of("x"))
    objects[0]["metadata"]["labels"] |= {"pool": "db", ARCH: "arm64", "nvidia.com/gpu.product": "T4"}
    objects[0]["spec"] = {"taints": [{"key": key, "value": "old", "effect": "NoSchedule"} for key in ("db", "spot")]}
    like = k8slab.ClusterWhatIf(objects)._baseline().dump.get("Node", "a")
    listed = replace(MEDIUM if is_same_type else SMALL, taints="spot=new:NoSchedule")
    (node,) = node_objects("n", Offer(listed, "x", "a"), like, [])
    labels = node["metadata"]["labels"]
    assert (labels["pool"], labels[TYPE], "nvidia.com/gpu.product" in labels) == ("db", listed.name, is_same_type)
    assert labels[ARCH] == labels[f"beta.{ARCH}"] == ("arm64" if is_same_type else "amd64")
    assert [(taint["key"], taint["value"]) for taint in node["spec"]["taints"]] == [("db", "old"), ("spot", "new")]


def test_pools_differ_in_the_labels_of_hard_rules():
    spread = [
        {"topologyKey": key, "maxSkew": 1, "whenUnsatisfiable": when, "labelSelector": {}}
        for key, when in [("rack", "DoNotSchedule"), ("row", "ScheduleAnyway"), (HOST, "DoNotSchedule")]
    ]
    term = {"topologyKey": "room", "labelSelector": {"matchLabels": {"app": "db"}}}
    affinity = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
    spec = {"topologySpreadConstraints": spread, "nodeSelector": {"pool": "db"}, "affinity": affinity}
    cluster = Settled(what_if(case_of("x", app("web", 100, "a", spec=spec)))._baseline())
    assert _label_keys(cluster) == {ZONE, "kubernetes.io/os", "rack", "room", "pool"}


@pytest.mark.long
def test_node_stays_for_a_pod_that_no_new_node_suits():
    case = case_of("xx", app("db", 3000, "a"), app("web", 500, "b"), app("huge", 9000, [""]))
    types = InstanceCatalogue([replace(SMALL, labels={ARCH: "arm64", "kubernetes.io/os": "windows"})])
    allowing = Settled(what_if(case)._baseline(), allow=frozenset(Allow))
    plan = search_of(allowing, *types.values())[0].plan()
    assert (plan.kept, plan.replaced, plan.cost_per_hour, plan.ok) == (["a"], ["b"], 0.1, True)
    assert plan.limits.set_index("example_node")["workload"]["a"] == "default/db"
    assert plan.unplaced["reason"][0].startswith("With one empty node of each kind, 0/1 nodes")
    own = {"windows-prices", "new-architecture", "no-requests", "fewer-zones", "drain-blocker", "assumed-attach-limits"}
    assert {notice.code for notice in plan.notices} & own == {"windows-prices", "new-architecture"}


@pytest.mark.long
def test_pod_beyond_the_limit_of_a_type_is_explained_on_the_nodes_of_the_plan(cluster):
    plan = search_of(cluster, replace(MEDIUM, limit=1))[0].plan()
    assert (len(plan.moves), len(plan.unplaced), plan.bound) == (4, 2, pytest.approx(0.19))
    assert plan.unplaced["reason"].str.startswith("On the nodes of the plan, 0/1 nodes").all()
    assert not {notice.code for notice in plan.notices} & {"windows-prices", "new-architecture", "no-requests"}


@pytest.mark.long
def test_search_gets_the_36_most_economical_and_the_12_cheapest_kinds():
    cluster = Settled(what_if(case_of("x", app("web", 1000, "aaaa")))._baseline())
    cheap = [replace(SMALL, name=f"s{number}", price_per_hour=0.15 + number / 1000) for number in range(13)]
    economical = [replace(MEDIUM, name=f"m{number}", price_per_hour=0.2 + number / 1000) for number in range(37)]
    search, problem = search_of(cluster, *cheap, *economical)
    assert set(range(50)) - set(search._search.first_solution(problem).kinds.tolist()) == {12, 49}


def test_exempt_pods_need_no_room_in_the_other_zone(cluster):
    search, problem = search_of(cluster, MEDIUM, survive=Survive.ZONE)
    found = search._search._demands(problem, ints(0, 1), mask("111110"), mask("111000"))
    supplies = [item.supply.tolist() for item in found if item.resource == "cpu" and item.pods.sum() < 5]
    assert supplies == [[0, 2], [2, 0]]


@pytest.mark.parametrize(("count", "share"), [(1, 4 / 4), (2, 4 / 6)])
def test_search_must_keep_room_for_exactly_the_pods_that_the_first_nodes_hold(count, share, cluster):
    # A node holds four of the six pods.
    search, _ = search_of(cluster, MEDIUM)
    fleet = search._search._filled(np.zeros(count, dtype=np.int64), ints(count, 0), np.ones(2)).fleet
    assert fleet.supply.min(axis=1) == pytest.approx([share] * count)


@pytest.mark.long
def test_first_placements_take_the_largest_pods_first_with_growing_noise(monkeypatch):
    apps = [app(f"app{number}", 500 - 20 * number, "a") for number in range(8)]
    search, _ = search_of(Settled(what_if(case_of("x", *apps))._baseline()), MEDIUM)
    calls = record_calls(monkeypatch, node_search, "fill")
    candidates = search._search._filled(ints(0, 0), ints(1), np.ones(1))
    model, random = candidates.problem.model, np.random.default_rng(0)
    noises = [np.exp(sigma * random.standard_normal(8)) for sigma in (0, 0.3, 0.6, 1)]
    orders = [np.argsort(-model.size[model.class_of] * noise).tolist() for noise in noises]
    # Each placement ends with a round that has nothing left to place.
    assert [call[4].tolist() for call in calls] == [each for order in orders for each in (order, [])]
    assert candidates.packing.is_open.tolist() == [True, False]


@pytest.mark.parametrize(("added", "attempts", "calls"), [([0, *[-1] * 2], 2, 3), ([0] * 99, 12, 1 + 2 + 10 * 3)])
def test_repairs_add_twice_as_many_nodes_each_time(added, attempts, calls, cluster, monkeypatch):
    search, _ = search_of(cluster, LARGE)
    candidates = search._search._filled(ints(0), ints(1, 0), np.ones(2))
    placed = record_calls(monkeypatch, verified_nodes.Verifier, "place", [[0, 1, 2]] * 99)
    opened = record_calls(monkeypatch, verified_nodes, "open_node_for", added)
    verified_nodes.verify(search._search, candidates)
    assert (len(placed), len(opened), placed[0][1]) == (attempts, calls, list(range(6)))


def test_loss_of_a_node_is_rehearsed_with_the_fallbacks_of_the_search(cluster, monkeypatch):
    search, _ = search_of(cluster, LARGE, survive=Survive.NODE)
    candidates = search._search._filled(ints(0, 0), ints(1, 0), np.ones(2))
    verified = verified_nodes.verify(search._search, candidates)
    candidates.search.best_fallback[:3] = [0, -1, 1]
    calls = record_calls(monkeypatch, verified.verifier, "rehearse", [[4], []])
    assert verified_nodes._stranded(search._search, candidates, verified) == [4]
    assert [(pods, others.tolist()) for pods, _, others in calls] == [(list(range(6)), [1]), ([], [0])]
    assert calls[0][1].tolist() == [0, -1, 1, 1, 1, 1]


@pytest.mark.long
def test_offer_of_the_same_type_has_the_hardware_labels_and_nodes_take_given_names():
    objects = objects_of(case_of("x", app("web", 100, "a")))
    objects[0]["metadata"]["labels"]["nvidia.com/gpu.product"] = "T4"
    cluster = Settled(k8slab.ClusterWhatIf(objects, progress=False)._baseline())
    nodes = Offers(cluster, InstanceCatalogue([SMALL, MEDIUM]), 0.0).nodes(ints(0, 1), ["p", "q"])
    assert (list(nodes.names), [nodes.labels["nvidia.com/gpu.product"][row] for row in (0, 1)]) == (
        ["p", "q"],
        [None, "T4"],
    )


@pytest.mark.long
def test_pod_without_either_request_is_noticed_and_a_used_zone_is_not():
    case = case_of("xy", app("web", 100, "a", size=[100, 0], zone="x"), app("db", 100, "b"))
    notices = {
        notice.code: notice.message for notice in what_if(case).cheapest_nodes(catalogue_of(case), effort=0.01).notices
    }
    assert notices["no-requests"].endswith(": default/web.")
    assert notices["fewer-zones"].startswith("The plan has no new node in zone y.")


@pytest.mark.long
def test_hard_spread_among_other_rules_starts_with_nodes_in_each_zone(monkeypatch):
    spread = {
        "topologyKey": ZONE,
        "maxSkew": 9,
        "whenUnsatisfiable": "DoNotSchedule",
        "labelSelector": {"matchLabels": {"app": "web"}},
    }
    web = app("web", 1000, "ab", spec={"topologySpreadConstraints": [spread]})
    search, problem = search_of(
        Settled(what_if(case_of("xy", web, app("db", 100, "a", apart=True)))._baseline()), LARGE
    )
    calls = record_calls(monkeypatch, search._search, "_filled")
    search._search.first_solution(problem)
    assert calls[0][1].tolist() == [1, 1]


@pytest.mark.long
def test_limits_name_the_new_nodes(cluster):
    plan = search_of(cluster, LARGE)[0].plan()
    assert plan.limits.to_numpy().tolist() == [[1, "", "the pods need at least one node", "new-node-0"]]


def test_each_new_node_has_the_daemon_pod_of_its_kind(cluster):
    placed = Offers(cluster, InstanceCatalogue([SMALL]), 0.0).nodes(ints(1, 0, 1)).bound()
    assert (len(placed.pods), placed.node_rows.tolist()) == (3, [0, 1, 2])
    assert placed.pods.names[0] == placed.pods.names[2] != placed.pods.names[1]


@pytest.mark.long
def test_only_an_offer_of_the_same_type_inherits_devices():
    spec = {"driver": "gpu", "nodeName": "a", "pool": {"name": "a"}, "devices": [{"name": "gpu-0"}]}
    devices = {"apiVersion": "resource.k8s.io/v1", "kind": "ResourceSlice", "metadata": {"name": "a-gpu"}, "spec": spec}
    offers = Offers(Settled(what_if(case_of("x"), devices)._baseline()), InstanceCatalogue([SMALL, MEDIUM]), 0.0)
    assert [item.spec.text("nodeName") for item in offers.cluster.baseline.dump.of("ResourceSlice")] == ["a", "offer-1"]
