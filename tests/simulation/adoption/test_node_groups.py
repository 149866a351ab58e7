"""The groups and settings of cluster-autoscaler that a dump yields."""

import pytest

import k8slab
from k8slab.datasets.kubernetes.report import Report
from k8slab.domain.node_autoscaling.node_template import GROUP_LABEL
from k8slab.simulation.adoption.node_autoscalers import cluster_autoscaler
from k8slab.simulation.adoption.node_autoscalers.autoscaler_config_maps import ListedGroup, read_status
from k8slab.simulation.adoption.node_autoscalers.node_groups import GroupReader
from tests.support.kubernetes.autoscaled import autoscaler, config_map, node, status
from tests.support.kubernetes.cluster_objects import live_pod, pod_spec
from tests.support.kubernetes.parsed import dump_of, parsed, reported

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")


def read(objects, least=0, most=9):
    report = Report()
    reader = GroupReader(k8slab.Cluster.from_kubernetes(objects), None, report)
    return reader.read(ListedGroup("g", least, most), dump_of(*objects).of("Node")), report


def adopt(*objects, labels=()):
    objects = [node("a", {"nodegroup": "web", **dict(labels)}), node("b"), *objects]
    dump = dump_of(*objects)
    cluster = k8slab.Cluster.from_kubernetes(objects[:2])
    (found,), _ = cluster_autoscaler.adopt_cluster_autoscaler(dump, cluster, None)
    return found, dump.report


@pytest.mark.parametrize(("listed", "used"), [((2, 2), (2, 2)), ((3, 5), (2, 5)), ((0, 1), (0, 2))])
def test_bounds_widen_to_the_present_size(listed, used):
    group, report = read([node("a"), node("b")], *listed)
    assert (group.min_size, group.max_size) == used
    assert bool(reported(report, "group-size")) == (listed != used)
    assert not reported(report, "mixed-group")


def test_new_node_has_what_the_ready_nodes_of_the_commonest_type_share():
    taints = [{"key": key, "effect": "NoSchedule"} for key in ("own", "all", "node.kubernetes.io/disk-pressure")]
    cordoned = node("d", unschedulable=True)
    shared = {"team": "x", "own": "1"}
    alike = [
        node("a", shared, taints=taints),
        node("b", shared, taints=taints),
        node("c", {"team": "x"}, taints=taints[1:]),
    ]
    group, report = read([node("big", cpu=8), *alike, cordoned])
    assert (group.instance_type.name, group.labels["team"], "own" in group.labels) == ("m4", "x", False)
    assert list(group.taints) == ["all:NoSchedule"]
    assert reported(report, "mixed-group") == {"g (m4 in a)": 1}


@pytest.mark.parametrize(("cores", "left"), [("1", 3000), ("4", 1)])
def test_static_pods_of_one_node_are_reserved(cores, left):
    pods = [
        live_pod("static", "a", pod_spec(cores), ("Node", "a")),
        live_pod("owned", "a", pod_spec("0"), ("ReplicaSet", "r")),
        live_pod("bare", "a", pod_spec("0")),
    ]
    group, _ = read([node("a"), *pods])
    amounts = group.instance_type.amounts()
    assert (amounts["cpu"], amounts["memory"]) == (left, 15 * 2**30)
    assert "kubernetes.io/hostname" not in group.labels


def test_pool_without_known_sizes_may_have_1_to_1000_nodes():
    _, report = adopt(autoscaler())
    assert reported(report, "autoscaler-group") == {"web (1 to 1000 nodes)": 1}
    assert reported(report, "static-node") == {"b": 1}
    assert not reported(report, "booting-node")


def test_status_precedes_the_flags_and_shows_booting_nodes():
    _, report = adopt(autoscaler("--nodes=0:5:web"), status({"web": (1, 3, 7), "empty": (0, 0, 2)}))
    assert reported(report, "autoscaler-group") == {"web (1 to 7 nodes)": 1}
    assert reported(report, "booting-node") == {"web": 2}
    assert reported(report, "group-without-nodes") == {"empty": 1}


@pytest.mark.parametrize(("minor", "expected"), [(32, {"1.32": 1}), (33, {})])
def test_versions_before_1_33_have_other_defaults(minor, expected):
    _, report = adopt(autoscaler(image=f"registry.k8s.io/cluster-autoscaler:v1.{minor}.0"))
    assert reported(report, "autoscaler-version") == expected


@pytest.mark.parametrize(
    ("labels", "flags", "is_ignored"),
    [({}, [], True), ({GROUP_LABEL: "web"}, [], False), ({GROUP_LABEL: "web"}, [GROUP_LABEL], True)],
)
def test_balancing_ignores_the_group_label_unless_the_nodes_had_it(labels, flags, is_ignored):
    found, _ = adopt(autoscaler(*(f"--balancing-ignore-label={key}" for key in ("mine", *flags))), labels=labels)
    assert (GROUP_LABEL in found.balancing_ignore_labels) == is_ignored
    assert "mine" in found.balancing_ignore_labels


def test_autoscaler_without_replicas_counts_only_beside_no_other():
    stopped = autoscaler(count=0, namespace="old")
    dumps = [(), (stopped,), (stopped, autoscaler()), (status({}),)]
    found = [cluster_autoscaler.has_cluster_autoscaler(dump_of(*objects)) for objects in dumps]
    assert found == [False, False, True, True]


@pytest.mark.parametrize(("namespaces", "expected"), [("ab", "a"), ("b", "b"), ("bc", None)])
def test_config_map_of_another_namespace_counts_if_it_is_the_only_one(namespaces, expected):
    name = "cluster-autoscaler-status"
    dump = dump_of(*(config_map(name, {"status": "a: 1"}, namespace) for namespace in namespaces))
    found = cluster_autoscaler._config_map(dump, f"a/{name}")
    assert (found and found.namespace) == expected


@pytest.mark.parametrize(
    ("text", "groups"),
    [("Cluster-autoscaler status at noon", []), ("Name: g\nHealth: (minSize=1, maxSize=2)", [ListedGroup("g", 1, 2)])],
)
def test_text_status_needs_only_its_header_or_a_group(text, groups):
    assert read_status(parsed(config_map("status", {"status": text}))) == groups


def test_status_is_found_under_the_name_in_the_flags():
    _, report = adopt(autoscaler("--status-config-map-name=mine"), status({"web": (1, 1, 7)}, name="mine"))
    assert reported(report, "autoscaler-group") == {"web (1 to 7 nodes)": 1}


def test_status_without_groups_or_flags_leaves_the_pools():
    _, report = adopt(status({}))
    assert reported(report, "assumed-sizes") == {"web": 1}


def test_group_of_one_cordoned_node_keeps_its_capacity():
    only = node("a", unschedulable=True)
    only["status"]["capacity"] = {"cpu": "5"}
    group, _ = read([only, live_pod("p", "a")])
    assert group.instance_type.capacity["cpu"] == 5
