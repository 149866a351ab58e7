"""The workload of a pod that is known only by its name."""

import pytest

from k8slab.datasets.kubernetes.dump import Dump
from k8slab.simulation.adoption.inputs import adopt
from k8slab.simulation.adoption.pod_owners import workloads_of_pods
from k8slab.simulation.workloads.pod_names import PodOwner, match_pods
from tests.support.simulation.measured_usage import deployment, node, running_pod

LONG = "a-very-long-name-that-a-helm-chart-made-from-its-release"
KINDS = {
    "web": "Deployment",
    "web-api": "Deployment",
    "db": "StatefulSet",
    "db-2": "StatefulSet",
    "logs": "DaemonSet",
    "train": "Job",
    "backup-29450100": "Job",
    "backup-29450160": "Job",
    LONG[:50]: "Deployment",
    f"b{LONG}-and-more": "DaemonSet",
    f"c{LONG}-one": "Deployment",
    f"c{LONG}-two": "Deployment",
    f"d{LONG[:50]}-29450100": "Job",
    f"e{LONG}": "Job",
}
OWNERS = [PodOwner(name, kind, "shop", name) for name, kind in KINDS.items()]


def generated(prefix):
    return f"{prefix[:58]}x7k2p"


@pytest.mark.parametrize(
    ("pod", "workload"),
    [
        ("web-7d4b9c8f65-x7k2p", "web"),
        ("web-api-7d4b9c8f65-x7k2p", "web-api"),
        ("web-admin-7d4b9c8f65-x7k2p", None),
        ("web-agent-x7k2p", None),
        ("web-29450100-x7k2p", None),
        ("web-x7k2p", None),
        ("web-0", None),
        ("db-2", "db"),
        ("db-2-0", "db-2"),
        ("db-replica-0", None),
        ("logs-x7k2p", "logs"),
        ("logs-debug", None),
        ("train-x7k2p", "train"),
        ("train-12-x7k2p", "train"),
        ("backup-29450100-x7k2p", "backup-29450100"),
        ("backup-29440000-x7k2p", "backup-29450160"),
        (generated(f"{LONG[:50]}-7d4b9c8f65-"), LONG[:50]),
        (generated(f"{LONG[:50]}-worker-7d4b9c8f65-"), None),
        (generated(f"b{LONG}-and-more-"), f"b{LONG}-and-more"),
        (generated(f"c{LONG}-one-7d4b9c8f65-"), None),
        (generated(f"d{LONG[:50]}-29310000-"), f"d{LONG[:50]}-29450100"),
        (generated(f"e{LONG[:53]}-12-"), f"e{LONG}"),
    ],
)
def test_pod_belongs_to_the_one_workload_that_can_have_named_it(pod, workload):
    assert match_pods([f"shop/{pod}"], OWNERS, {}).get(f"shop/{pod}") == workload


def test_name_without_a_namespace_must_be_unambiguous():
    other = PodOwner("other", "StatefulSet", "test", "db")
    names = ["db-0", "logs-x7k2p", "test/db-0", "test/logs-x7k2p"]
    assert match_pods(names, [*OWNERS, other], {}) == {"logs-x7k2p": "logs", "test/db-0": "other"}


def test_existing_pod_shows_the_prefix_of_its_siblings():
    assert match_pods(["shop/legacy-x7k2p"], OWNERS, {"shop/legacy-bcdf4": "web"}) == {"shop/legacy-x7k2p": "web"}


def test_dump_tells_the_owners_of_its_own_pods():
    dump = Dump.read([node(), *deployment("web"), running_pod("web-5c8d7-x7k2p")])
    names = ["shop/web-5c8d7-bcdf4", "shop/web-5c8d7-x7k2p", "shop/web-66f9b-x7k2p"]
    found = workloads_of_pods(names, dump, adopt(dump.copy()).workloads)
    assert found == {"shop/web-5c8d7-bcdf4": "shop/web", "shop/web-66f9b-x7k2p": "shop/web"}
