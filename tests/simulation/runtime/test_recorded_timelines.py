"""Whole runs of the HPA and of healing against recordings of a real control plane."""

import pandas as pd
import pytest

from tests.support.timelines import cases, differences, simulate

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")]

# Seeds set the phases of heartbeats, and so the order in which nodes are tainted. Other cases match with seed 0.
SEEDS = {"zone/whole-then-partial": 4, "zone/four-of-six-one-returns": 3}
# Nothing in this dump changed in the 191 s before it was taken, so the estimate of its time is 41 s early.
NEEDS_ITS_TIME = "heal/one-node@270"
# The imitated metrics server reported 4.375 cores on nodes that have 4 in total.
EXCEEDS_ITS_NODES = "hpa/cluster-too-small"


@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("name", [name for name in cases() if name not in (NEEDS_ITS_TIME, EXCEEDS_ITS_NODES)])
def test_timeline_matches_the_recording(name):
    assert differences(cases()[name], SEEDS.get(name, 0)) == {}


def test_hpa_reads_no_more_cpu_than_the_nodes_have():
    # Four cores at a target of 250m for each replica. The recording has 18 replicas.
    assert max(count for _, count in simulate(cases()[EXCEEDS_ITS_NODES], 0)["web replicas"]) == 16


def test_nodes_with_as_many_pods_and_spare_cores_match_the_recording():
    case = cases()[EXCEEDS_ITS_NODES]
    size = {"cpu": "64", "memory": "64Gi", "pods": "4"}
    nodes = [{**node, "status": {"allocatable": size, "capacity": size}} for node in case["nodes"]]
    assert differences({**case, "nodes": nodes}, 0) == {}


def test_snapshot_with_its_time_matches_the_recording():
    case = cases()[NEEDS_ITS_TIME]
    # The recording of the whole run says how long before the dump the node was tainted.
    tainted_s = cases()["heal/one-node"]["recordings"][0]["timeline"]["nodes tainted"][1][0]
    taints = [taint for item in case["dump"]["items"] for taint in item["spec"].get("taints", ())]
    (added,) = [taint["timeAdded"] for taint in taints if taint["effect"] == "NoExecute"]
    taken = pd.Timestamp(added) + pd.Timedelta(seconds=round(270 - tainted_s))
    annotations = {"k8slab.io/snapshot-format": "1", "k8slab.io/time": taken.strftime("%Y-%m-%dT%H:%M:%SZ")}
    snapshot = {**case["dump"], "metadata": {"annotations": annotations}}
    assert differences({**case, "dump": snapshot}, 0) == {}
