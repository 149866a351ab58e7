"""Pods that land on another operating system or architecture, or on a virtual node."""

import pytest

import k8slab
from tests.support.kubernetes.cluster_objects import manifest, node, pod_spec, running

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")  # the notices about what a dump lacks
OS = "kubernetes.io/os"
ARCH = "kubernetes.io/arch"
OTHERS = [
    ({OS: "windows"}, "other os", False),
    ({ARCH: "arm64"}, "other architecture", True),
    ({"type": "virtual-kubelet"}, "virtual node", True),
    ({"eks.amazonaws.com/compute-type": "fargate"}, "virtual node", True),
]


def cluster_with(labels, on="a"):
    """Return a cluster whose node a is full, so that the only room is on node b."""
    nodes = [node("a", cpu="2", labels={OS: "linux", ARCH: "amd64"}), node("b", labels=labels)]
    return k8slab.ClusterWhatIf([*nodes, *running("Deployment", "web", [on, on])], progress=False)


def found(answer):
    rows = answer.findings[answer.findings["finding"] != "outage"]
    return rows[["workload", "finding", "pods", "nodes"]].to_numpy().tolist()


@pytest.mark.long
@pytest.mark.parametrize(("labels", "kind", "is_ok"), OTHERS)
@pytest.mark.usefixtures("one_order")
def test_move_is_a_finding_and_only_another_system_fails_by_default(labels, kind, is_ok):
    cluster = cluster_with(labels)
    answer = cluster.drain("a")
    assert (found(answer), answer.ok) == ([["default/web", kind, 2, "b"]], is_ok)
    assert "Pods of default/web land on a" in answer.headline
    assert "Pods of default/web land on a" in answer.text
    assert not cluster.change(drain="a", fail_on=kind.replace(" ", "-")).ok


@pytest.mark.long
def test_cause_names_the_selector_and_the_finding_can_be_accepted():
    answer = cluster_with({OS: "windows"}).change(drain="a", fail_on="-other-os")
    assert answer.ok
    assert "its images may not run on windows, and it does not select kubernetes.io/os=linux" in [
        *answer.findings["cause"]
    ]


@pytest.mark.long
@pytest.mark.parametrize(("labels", "kind", "is_ok"), OTHERS[:2])
@pytest.mark.usefixtures("one_order")
def test_replicas_removals_and_losses_have_the_finding(labels, kind, is_ok):
    cluster = cluster_with(labels)
    replicas = cluster.more_replicas("web")
    assert (found(replicas), replicas.ok) == ([["default/web", kind, 4, "b"]], is_ok)
    removals = cluster.removable_nodes()
    assert (found(removals), removals.ok) == ([["default/web", kind, 2, "b"]], is_ok)
    assert "land on another" in removals.text
    assert len(removals.to_dict()["findings"]) == len(replicas.to_dict()["findings"]) == 1
    assert not cluster.more_replicas("web", fail_on="all").ok
    assert not cluster.removable_nodes(fail_on="all").ok
    assert kind in set(cluster.lose_any("node").findings["finding"])


@pytest.mark.long
@pytest.mark.usefixtures("one_order")
def test_move_between_equal_platforms_or_off_a_virtual_node_is_no_finding():
    assert found(cluster_with({}).drain("a")) == []
    assert found(cluster_with({"type": "virtual-kubelet"}, on="b").drain("b")) == []
    assert "findings" not in cluster_with({}).removable_nodes().tables


@pytest.mark.long
@pytest.mark.parametrize("labels", [item[0] for item in OTHERS])
@pytest.mark.parametrize("name", ["web", "new"])
@pytest.mark.usefixtures("one_order")
def test_pod_that_selects_the_platform_is_no_finding(labels, name):
    change = manifest("Deployment", name, pod_spec(nodeSelector=labels), replicas=2)
    answer = cluster_with(labels).apply(change)
    assert (set(answer.pods["to_node"]), found(answer)) == ({"b"}, [])


@pytest.mark.long
@pytest.mark.usefixtures("one_order")
def test_affinity_for_both_architectures_does_not_ask_for_the_move():
    def change(*values):
        terms = [{"matchExpressions": [{"key": ARCH, "operator": "In", "values": [value]}]} for value in values]
        affinity = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}}}
        template = manifest("Deployment", "web", pod_spec(affinity=affinity), replicas=2)
        return cluster_with({ARCH: "arm64"}).change(apply=template, cordon="a")

    assert [row[1] for row in found(change("amd64", "arm64"))] == ["other architecture"]
    assert found(change("arm64")) == []


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize(("labels", "expected"), [({OS: "windows"}, ["other os"]), ({ARCH: "arm64"}, [])])
def test_new_workload_is_taken_to_need_linux(labels, expected):
    answer = cluster_with(labels).apply(manifest("DaemonSet", "exporter", pod_spec("0")))
    assert [row[1] for row in found(answer)] == expected


def test_new_replica_may_use_any_platform_of_its_workload():
    objects = [node("a"), node("b", labels={OS: "windows"}), *running("Deployment", "web", ["a", "b"])]
    assert k8slab.ClusterWhatIf(objects, progress=False).more_replicas("web").findings.empty


@pytest.mark.long
@pytest.mark.parametrize(("key", "old", "new"), [(OS, "linux", "windows"), (ARCH, "arm64", "amd64")])
def test_remedy_is_a_selector_if_the_platform_has_room(key, old, new):
    nodes = [node("a", labels={key: old}), node("b", labels={key: old}), node("c", cpu="64", labels={key: new})]
    findings = k8slab.ClusterWhatIf([*nodes, *running("Deployment", "web", ["a", "b"])]).drain("a").findings
    assert findings["remedy"].tolist() == [f"{key}: {old} in its nodeSelector"]


@pytest.mark.long
def test_remedy_names_the_further_workloads_that_would_take_the_other_platform():
    nodes = [node("a", labels={OS: "linux"}), node("b", cpu="6", labels={OS: "windows"})]
    workloads = [manifest("Deployment", name, pod_spec("1"), replicas=1) for name in ("api", "web")]
    findings = k8slab.ClusterWhatIf(nodes, progress=False).apply(workloads).findings
    selector = f"{OS}: linux in its nodeSelector"
    assert findings[["workload", "remedy"]].to_numpy().tolist() == [
        ["default/api", f"{selector}; for default/web also {selector}"]
    ]


@pytest.mark.long
def test_remedy_can_add_two_selectors_to_one_workload():
    others = [node("c", cpu="64", labels={OS: "windows"}), node("d", cpu="8", labels={OS: "linux", ARCH: "arm64"})]
    machines = [node(name, labels={OS: "linux", ARCH: "amd64"}) for name in "ab"]
    cluster = k8slab.ClusterWhatIf([*machines, *others, *running("Deployment", "web", ["a"], pod_spec("3"))])
    assert cluster.drain("a").findings["remedy"][0] == (
        f"{OS}: linux in its nodeSelector; for default/web also {ARCH}: amd64 in its nodeSelector"
    )
