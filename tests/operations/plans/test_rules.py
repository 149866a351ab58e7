"""The rules that hold for every plan, on worked examples and on generated dumps."""

import json
import re
from dataclasses import replace

import pytest

import k8slab
from k8slab.operations.plans.effort import Effort
from k8slab.operations.plans.new_nodes.cheapest import CheapestNodes
from k8slab.operations.plans.new_nodes.node_kinds import NodeKinds
from k8slab.operations.plans.settled import Settled
from k8slab.simulation import InstanceCatalogue, InstanceType
from tests.support.kubernetes.cluster_objects import live_pod, node, pod_spec, running
from tests.support.kubernetes.dumps import container
from tests.support.kubernetes.plan_text import drained
from tests.support.mixed_dumps import CAPACITY_TYPE, FEATURES, GPU, TYPE, catalogue, mixed_dump

pytestmark = [pytest.mark.filterwarnings("ignore::UserWarning"), pytest.mark.usefixtures("one_order")]
LIMITS = [{}, {"headroom": 0.2}, {"survive": "node", "accept": "already-stranded"}]


def ask(*objects):
    return k8slab.ClusterWhatIf(list(objects), progress=False)


def machine(name, kind="four", gpus=0, labels=None, **options):
    made = node(name, labels={TYPE: kind, **(labels or {})}, **options)
    made["status"]["allocatable"] |= {GPU: str(gpus)} if gpus else {}
    return made


def listed(name="four", cpu=4, price=1.0, **resources):
    return InstanceType(name=name, resources={"cpu": cpu, "memory": f"{4 * cpu}Gi", **resources}, price_per_hour=price)


def zone_spread(app):
    spread = {"maxSkew": 1, "topologyKey": "topology.kubernetes.io/zone", "whenUnsatisfiable": "DoNotSchedule"}
    return {"topologySpreadConstraints": [spread | {"labelSelector": {"matchLabels": {"app": app}}}]}


def risk(plan, code):
    """Return the sentence of the opening on a risk, or ""."""
    return "".join(item.message for item in plan.given_up if item.code == code and item.message in plan.overview)


def check_rules(dump, types, **limits):
    """Assert the rules for both plans of a dump, with savings that are computed from the scripts."""
    cluster = ask(*dump.objects)
    plans = removal, cheapest = [
        plan(types, effort=0.1, **limits) for plan in (cluster.consolidate, cluster.cheapest_nodes)
    ]
    by_removal, by_cheapest = (sum(dump.prices()[name] for name in drained(plan)) for plan in plans)
    by_cheapest -= cheapest.to_create["total_per_hour"].sum()
    assert by_cheapest == pytest.approx(cheapest.current_cost_per_hour - cheapest.drain_cost_per_hour)
    assert (removal.ok, cheapest.ok, by_cheapest >= by_removal - 1e-6) == (True, True, True)

    # The JSON lists the nodes that the script creates, and none of them is like one that it drains.
    document = cheapest.to_dict()
    rows = [*document["nodes"], *document.get("spare", ())]
    created = [(row["instance_type"], row["zone"], row["capacity_type"]) for row in rows if row["action"] == "create"]
    assert len(created) == document["summary"]["nodes_to_create"]
    assert bool(created) == ("wait_ready" in "".join(cheapest.commands)) == cheapest.creates_nodes
    labels = [item["metadata"]["labels"] for item in dump.of("Node") if item["metadata"]["name"] in drained(cheapest)]
    if not limits:
        assert {(own[TYPE], own[k8slab.datasets.ZONE], own[CAPACITY_TYPE]) for own in labels}.isdisjoint(created)
    blocked = {pod["spec"]["nodeName"] for pod in dump.of("Pod") if "finalizers" in pod["metadata"]}
    assert blocked.isdisjoint([*drained(removal), *drained(cheapest)])

    def hosts(app):
        return {pod["spec"]["nodeName"] for pod in dump.of("Pod") if pod["metadata"]["labels"].get("app") == app}

    for plan in plans:
        opening = " ".join(plan.overview)
        if hosts("no-requests") & set(drained(plan)):
            assert "without requests" in opening
        if "no-requests" not in dump.features:
            assert "without requests" not in opening
        groups = plan.node_groups
        if groups.loc[groups["group"] != "gpu-4", "nodes_after"].sum() == 1 and len(hosts("web0")) > 1:
            assert "default/web0" in plan.disruptions.one_node
            assert "on one node" in opening or "separate nodes" in opening
        assert all("--timeout" in line for line in plan.commands if line.startswith("kubectl drain"))
        assert len(plan.overview) <= 10
    return plans


@pytest.mark.long
@pytest.mark.compiled
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("seed", range(12))
def test_rules_hold_on_mixed_dumps(seed):
    check_rules(mixed_dump(seed), catalogue(), **LIMITS[seed % len(LIMITS)])


@pytest.mark.long
@pytest.mark.compiled
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("seed", range(3))
def test_nodes_of_mixed_dumps_stay_if_their_gpus_have_no_price(seed):
    types = dict(catalogue())
    types["gpu-4"] = replace(types["gpu-4"], resources=types["cpu-4"].resources)
    if seed % 2:
        del types["gpu-4"]
    for plan in check_rules(mixed_dump(seed, FEATURES), InstanceCatalogue(types.values())):
        assert not any(name.startswith("gpu") for name in drained(plan))
        assert "gpu-0" in " ".join(plan.overview)


@pytest.mark.long
def test_cheapest_nodes_only_drain_if_new_nodes_save_no_more():
    """One node has room for all pods, and a new node costs as much."""
    unsized = running("Deployment", "bare", "b", pod_spec("0"))
    agent = running("DaemonSet", "agent", "abc", pod_spec("0"))
    cluster = ask(*map(machine, "abc"), *running("Deployment", "web", "aab"), *unsized, *agent)
    plan = cluster.cheapest_nodes(InstanceCatalogue([listed()]), effort=0.01)
    (stays,) = plan.remaining
    assert sorted(drained(plan)) == plan.replaced == sorted({*"abc"} - {stays})
    assert (plan.ok, plan.keeps_current, len(plan.to_create), plan.commands) == (
        True,
        False,
        0,
        plan.consolidation.commands,
    )
    assert (plan.current_cost_per_hour, plan.drain_cost_per_hour, plan.summary["current_nodes"]) == (3, 1, 3)
    assert (plan.nodes["action"].tolist(), plan.summary["nodes_to_create"]) == (["none"], 0)
    assert plan.node_groups.to_numpy().tolist() == [["four", 3, 1]]
    assert json.loads(json.dumps(plan.to_dict()))["remaining"] == [stays]
    assert (plan.disruptions.one_node, plan.disruptions.unsized) == ({"default/web"}, {"default/bare"})
    assert ("default/web" in risk(plan, "one-node"), "default/bare" in risk(plan, "no-requests")) == (True, True)


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize(
    ("hosts", "limits", "shortfall"),
    [
        (["a", None], {}, "leave 1 pod Pending"),
        (["a"], {"headroom": 0.3}, "lack the headroom"),
        (["a"], {"survive": "node"}, "do not survive the loss of a node"),
    ],
)
def test_opening_says_why_new_nodes_cost_more_than_the_current_ones(hosts, limits, shortfall):
    cluster = ask(machine("a"), *running("Deployment", "web", hosts, pod_spec("3")))
    plan = cluster.cheapest_nodes(InstanceCatalogue([listed(), listed("eight", 8, 2.0)]), effort=0.01, **limits)
    assert (plan.drain_cost_per_hour, plan.consolidation_shortfall) == (2, shortfall)
    assert shortfall in plan.text


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.compiled
@pytest.mark.parametrize("zones", ["aaa", "abcabcab"])
def test_only_the_node_that_gives_the_saving_is_drained(zones):
    """Each core has the same price, so the full nodes could be exchanged for many others, in any zone."""
    full = [f"full-{number}" for number in range(len(zones))]
    cluster = ask(
        *(machine(name, zone=zone) for name, zone in zip(full, zones, strict=True)),
        machine("big", "sixteen", cpu="16"),
        *running("StatefulSet", "db", full, pod_spec("3500m", volumes=[{"name": "data", "emptyDir": {}}])),
        *running("Deployment", "web", ["big"], pod_spec("3500m")),
    )
    plan = cluster.cheapest_nodes(InstanceCatalogue([listed(), listed("eight", 8, 2), listed("sixteen", 16, 4)]))
    assert (plan.ok, drained(plan), plan.replaced, plan.lost_local_data) == (True, ["big"], ["big"], [])
    assert plan.headline.startswith("Replacing 1 node with 1 saves 3.000")
    assert sorted(plan.nodes.loc[plan.nodes["action"] == "keep", "node"]) == sorted(plan.remaining) == full
    assert plan.moves.loc[plan.moves["from_node"] != plan.moves["to_node"], "from_node"].tolist() == ["big"]
    assert "local storage" not in "".join(plan.commands)


@pytest.mark.long
@pytest.mark.compiled
def test_full_nodes_are_not_repacked_for_a_saving_that_the_scheduler_cannot_reach():
    full = [f"full-{number}" for number in range(30)]
    objects = [machine(name, zone="abc"[number % 3]) for number, name in enumerate(full)]
    for milli in (1500, 1200, 700, 500):
        objects += running("StatefulSet", f"db{milli}", full, pod_spec(f"{milli}m"))
    objects += [machine("big", "sixteen", cpu="16"), *running("Deployment", "web", ["big"] * 2, pod_spec("900m"))]
    types = [listed("two", 2, 0.5), listed(), listed("eight", 8, 2), listed("sixteen", 16, 4)]
    plan = ask(*objects).cheapest_nodes(InstanceCatalogue(types))
    assert (drained(plan), plan.drain_cost_per_hour) == (["big"], 30.5)


@pytest.mark.long
def test_cordoned_node_does_not_stay_in_place_of_a_new_one():
    nodes = machine("a", unschedulable=True), machine("big", "sixteen", cpu="16")
    cluster = ask(*nodes, *running("Deployment", "web", ["big"], pod_spec("3")))
    plan = cluster.cheapest_nodes(InstanceCatalogue([listed(), listed("sixteen", 16, 4)]), effort=0.1)
    assert (plan.ok, plan.replaced, plan.drain_cost_per_hour) == (True, ["a", "big"], 1)


@pytest.mark.long
def test_node_whose_type_has_no_price_stays_and_is_named():
    plan = ask(machine("a"), machine("rare", "other")).consolidate(InstanceCatalogue([listed()]), effort=0.01)
    assert (plan.drainable, plan.drain_saving_per_hour, "no price: rare." in plan.text) == (["a"], 1, True)


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("phase", "deleted", "owner", "blocks"),
    [
        ("Succeeded", "2026-01-02", None, True),
        ("Running", "2025-12-01", None, True),
        ("Running", "2026-01-02", None, False),  # Its grace period has not ended.
        ("Running", "2025-12-01", ("DaemonSet", "agent"), False),
    ],
)
def test_drain_that_a_finalizer_blocks_is_unsafe(phase, deleted, owner, blocks):
    pod = live_pod("stuck", "a", owner=owner)
    pod["metadata"] |= {"finalizers": ["example.test/cleanup"], "deletionTimestamp": f"{deleted}T00:00:00Z"}
    pod["status"]["phase"] = phase
    cluster = ask(*map(machine, "ab"), pod)
    answer = cluster.drain("a")
    assert (answer.ok, cluster.drain("b").ok) == (not blocks, True)
    assert ["example.test/cleanup" in cause for cause in answer.findings["cause"]] == [True] * blocks


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("question", ["consolidate", "cheapest_nodes", "make_room"])
def test_script_waits_longer_than_the_grace_period_of_a_pod(question):
    slow = running("Deployment", "slow", "ab", pod_spec("2", terminationGracePeriodSeconds=7200))
    types = InstanceCatalogue([listed(), listed("new", price=0.5)])
    argument = running("Deployment", "big", [], pod_spec("4"), replicas=1) if question == "make_room" else types
    script = "".join(getattr(ask(*map(machine, "ab"), *slow), question)(argument, effort=0.01).commands)
    (minutes,) = re.findall(r"(?:emptydir-data|for=delete) --timeout=(\d+)m", script)
    assert 120 < int(minutes) < 250


@pytest.mark.long
def test_cluster_in_which_no_gpu_has_a_price_is_left_alone():
    cluster = ask(machine("x", "a2-highgpu-1g", gpus=1), machine("y", "g2-standard-4", gpus=1))
    plan = cluster.cheapest_nodes(InstanceCatalogue([listed("a2-highgpu-1g"), listed("g2-standard-4", price=2)]))
    assert (plan.commands, plan.kept, plan.current_cost_per_hour, len(plan.to_create)) == ([], ["x", "y"], None, 0)
    assert "x and y" in plan.to_dict()["answer"]


def test_gpu_has_a_price_if_its_type_lists_it_or_is_never_sold_without():
    types = [listed("n1-standard-4"), listed("g5.xlarge"), listed("own", **{GPU: 1})]
    nodes = [machine(item.name, item.name, gpus=1) for item in types] + [machine("plain", "n1-standard-4")]
    nodes.append(machine("no-plugin", "n1-standard-4", labels={"cloud.google.com/gke-accelerator": "nvidia-tesla-t4"}))
    is_unpriced = Settled(ask(*nodes)._baseline()).unpriced_gpus(InstanceCatalogue(types))
    assert is_unpriced.tolist() == [True, False, False, False, True]


def test_gpu_machine_is_not_offered_at_the_price_without_its_gpus():
    cluster = Settled(ask(machine("a"))._baseline())
    offers = NodeKinds(cluster, cluster.workers, InstanceCatalogue([listed(), listed("g2-standard-4")])).offers()
    assert [(item.instance_type.name, item.in_use) for item in offers] == [("four", ("a",))]


@pytest.mark.long
@pytest.mark.compiled
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("seed", range(3))
def test_pool_that_requests_four_cores_gets_no_node_of_sixteen(seed):
    """Only types with 16 cores or more hold all 60 pods of the pool."""

    def sized(cpu, memory, **spec):
        return {"containers": [container(cpu=cpu, memory=memory)], **spec}

    workers = [f"work-{number}" for number in range(54)]
    objects = []
    for number, name in enumerate(workers):
        objects.append(machine(name, "c6a.2xlarge", zone=f"z{number % 3}", labels={"pool": "xy"[number // 3 % 2]}))
        objects[-1]["status"]["allocatable"] = {"cpu": "7910m", "memory": "14500Mi", "pods": "58"}
    for number, name in enumerate("abc"):
        taints = [{"key": "own", "effect": "NoSchedule"}]
        objects.append(machine(name, "c6a.large", zone=f"z{number}", labels={"pool": "own"}, taints=taints))
        objects[-1]["status"]["allocatable"] = {"cpu": "1930m", "memory": "3100Mi", "pods": "29"}
    own = sized("70m", "90Mi", nodeSelector={"pool": "own"}, tolerations=[{"key": "own", "operator": "Exists"}])
    objects += running("Deployment", "proxy", "abc" * 20, own)
    objects += running("Deployment", "web", workers * 3, sized("700m", "1Gi"))
    for name, cpu, memory in [("api", "1", "2Gi"), ("cache", "300m", "1500Mi")]:
        objects += running("Deployment", name, workers * 3, sized(cpu, memory, **zone_spread(name)))
    agent = sized("70m", "64Mi", tolerations=[{"operator": "Exists"}])
    for number in range(4):
        objects += running("DaemonSet", f"agent{number}", [*workers, *"abc"], agent)
    sizes = {
        "medium": 1,
        "large": 2,
        "xlarge": 4,
        **{f"{size}xlarge": 4 * size for size in (2, 4, 8, 12, 16, 24, 32, 48)},
    }
    types = InstanceCatalogue(
        listed(f"{family}.{size}", cpu, round(cpu * price, 4), memory=f"{gib * cpu}Gi")
        for family, gib, price in [("c6a", 2, 0.03825), ("c7a", 2, 0.0513), ("m6a", 4, 0.0432), ("r6a", 8, 0.0567)]
        for size, cpu in sizes.items()
        if cpu > 1 or family == "c7a"
    )
    nodes = (
        CheapestNodes(Settled(ask(*objects)._baseline()), types, 0, None, Effort(1, seed, progress=False)).plan().nodes
    )
    assert 0.16 < nodes.loc[nodes["like"].isin([*"abc"]), "price_per_hour"].sum() <= 0.5


@pytest.mark.long
@pytest.mark.compiled
def test_pods_of_spot_nodes_do_not_end_on_one_large_on_demand_node():
    """An on-demand c4 in each zone and two spot c16 hold all pods, for 12 + 9.6."""
    capacities = ["on-demand"] * 3 + ["spot"] * 6
    nodes = [
        machine(str(n), "c8", labels={CAPACITY_TYPE: kind}, zone="abc"[n % 3], cpu="8")
        for n, kind in enumerate(capacities)
    ]
    on_demand = {"nodeSelector": {CAPACITY_TYPE: "on-demand"}}
    cluster = ask(
        *nodes,
        *running("DaemonSet", "agent", "012345678", pod_spec("100m")),
        *running("Deployment", "billing", "01201", pod_spec("1500m", **on_demand)),
        *running("Deployment", "gateway", "012", pod_spec("500m", **zone_spread("gateway"), **on_demand)),
        *running("Deployment", "worker", ("345678" * 3)[:16], pod_spec("1500m")),
    )
    types = [replace(listed(f"c{cpu}", cpu, cpu), spot_price_per_hour=0.3 * cpu) for cpu in (1, 2, 4, 8, 16, 32)]
    types += [replace(item, name=f"m{item.name}", price_per_hour=1.1 * item.price_per_hour) for item in types]
    assert cluster.cheapest_nodes(InstanceCatalogue(types)).cost_per_hour <= 21.6
