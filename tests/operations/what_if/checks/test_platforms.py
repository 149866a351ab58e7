"""Which landings on a node of another platform are findings."""

import pandas as pd
import pytest

from k8slab.domain.cluster.pod_spec import PLAIN, PodSpec
from k8slab.operations.what_if.baseline import adopt_for_steady_state
from k8slab.operations.what_if.checks.platforms import (
    Landing,
    Origins,
    findings_of_change,
    findings_of_removals,
    platform_findings,
)
from tests.support.kubernetes.cluster_objects import live_pod, manifest, node, pod_spec, running
from tests.support.kubernetes.parsed import dump_of
from tests.support.kubernetes.simulated_changes import simulated

OS = "kubernetes.io/os"
ARCH = "kubernetes.io/arch"
LABELS = {
    "amd": {"pool": "shared"},
    "spare": {},
    "arm": {ARCH: "arm64"},
    "ibm": {ARCH: "s390x"},
    "windows": {OS: "windows", "pool": "shared"},
    "virtual": {"type": "virtual-kubelet", "pool": "burst"},
    "virtual-windows": {"type": "virtual-kubelet", OS: "windows", "pool": "burst"},
}
NODES = {name: node(name, labels={OS: "linux", ARCH: "amd64", **labels}) for name, labels in LABELS.items()}


def cluster_of(*objects):
    return adopt_for_steady_state(dump_of(*objects)).cluster


@pytest.fixture(scope="module")
def cluster():
    return cluster_of(
        *NODES.values(),
        *running("StatefulSet", "web", ["amd", "spare"]),
        *running("StatefulSet", "multi", ["arm", "amd"]),
        *running("StatefulSet", "burst", ["virtual", "arm"]),
        live_pod("bare", "amd"),
    )


def selecting(key, value):
    return PodSpec(node_selector=((key, value),))


def findings(cluster, *landings):
    return list(platform_findings(Origins(cluster), cluster, landings))


@pytest.mark.parametrize(
    ("workload", "spec", "target", "kinds"),
    [
        ("web", PLAIN, "spare", []),
        ("web", PLAIN, "windows", ["other os"]),
        ("web", PLAIN, "arm", ["other architecture"]),
        ("web", PLAIN, "virtual", ["virtual node"]),
        ("web", PLAIN, "virtual-windows", ["other os", "virtual node"]),
        ("web", PodSpec(node_name="windows"), "windows", []),
        ("web", selecting(OS, "windows"), "windows", []),
        ("web", selecting(ARCH, "arm64"), "arm", []),
        ("web", selecting("type", "virtual-kubelet"), "virtual", []),
        ("web", selecting("pool", "burst"), "virtual", ["virtual node"]),
        ("multi", PLAIN, "arm", []),
        ("burst", PLAIN, "virtual-windows", ["other os"]),
        ("burst", PLAIN, "amd", []),
        # A workload that has never run needs a Linux machine, unless it selects none.
        ("new", PLAIN, "arm", []),
        ("new", PLAIN, "virtual", ["virtual node"]),
        ("new", selecting("pool", "shared"), "windows", ["other os"]),
        ("new", selecting("pool", "burst"), "virtual-windows", []),
    ],
)
def test_difference_is_a_finding_unless_the_pod_asks_for_it(cluster, workload, spec, target, kinds):
    found = findings(cluster, Landing("", f"default/{workload}", spec, target))
    assert [item.key for item in found] == [(f"default/{workload}", kind) for kind in kinds]


def test_existing_pod_is_compared_with_its_own_node_and_a_new_one_with_those_of_its_workload(cluster):
    (moved,) = findings(cluster, Landing("default/multi-0", "default/multi", PLAIN, "amd"))
    assert "may not run on amd64" in moved.cause
    assert moved.cause.endswith(f"{ARCH}=arm64")
    (new,) = findings(cluster, Landing("", "default/multi", PLAIN, "ibm"))
    assert new.cause.endswith(f"{ARCH}=amd64")  # The first of its architectures by name.


def test_moves_of_a_removal_are_grouped_by_workload(cluster):
    pods = ["default/web-0", "default/web-1", "default/bare"]
    moves = pd.DataFrame({"pod": pods, "target": ["arm", "ibm", "windows"]})
    found = findings_of_removals(cluster, moves)
    assert [item[:4] for item in found] == [
        ("default/web", "other architecture", 2, "arm, ibm"),
        ("default/bare", "other os", 1, "windows"),
    ]
    assert [reason.text for reason in found.values()] == [item.cause for item in found]


@pytest.mark.parametrize("pods", [[], [live_pod("bare", "amd")]])
def test_cluster_may_have_no_running_workload(pods):
    cluster = cluster_of(NODES["amd"], NODES["windows"], *pods)
    (found,) = findings(cluster, Landing("", "default/new", PLAIN, "windows"))
    assert found.key == ("default/new", "other os")


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
def test_change_has_findings_for_its_moved_and_new_pods():
    applied = [manifest("Deployment", "new"), manifest("Deployment", "iis", pod_spec(nodeSelector={OS: "windows"}))]
    change = simulated(
        [NODES["amd"], NODES["windows"], *running("Deployment", "web", ["amd"])], drain="amd", apply=applied
    )
    state = change.after.steady.world.state
    found = findings_of_change(change.before.adoption.cluster, state, change.outcomes, change.comparison.pods_after)
    assert sorted(item[:4] for item in found) == [
        ("default/new", "other os", 1, "windows"),
        ("default/web", "other os", 1, "windows"),
    ]
