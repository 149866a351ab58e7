"""Volume, resource claim and drain cases that were recorded from Kubernetes 1.34.3."""

import gzip
import json
import re

import pytest

import k8slab
from k8slab.errors import InputWarning
from tests.support.paths import ROOT

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")


def recorded(*names):
    lines = (gzip.decompress((ROOT / "tests/recorded/claims" / f"{name}.jsonl.gz").read_bytes()) for name in names)
    return [json.loads(line) for text in lines for line in text.splitlines()]


def without_version_wording(message):
    """Drop what only 1.34.3 prints: the outcome of DynamicResources' postFilter, and taints without their key."""
    message = re.sub(r"(no new claims to deallocate|still not schedulable), ", "", message)
    return re.sub(r"untolerated taint \{[^}]*\}", "untolerated taint(s)", message)


@pytest.mark.parametrize("case", recorded("volume", "dra"), ids=lambda case: case["id"])
def test_feasible_nodes_and_message_equal_those_of_kube_scheduler(case):
    why = k8slab.schedule(*k8slab.read_inputs(case["objects"]), progress=False).explain(case["pod"])
    assert sorted(why.frame.loc[why.frame["feasible"], "node"]) == case["expect"]["feasible"]
    if expected := case["expect"]["message"]:
        # If a volume claim is unusable, the recorded message ends with a stray "not found".
        ending = "not found" if expected.endswith(". not found") else why.preemption
        assert without_version_wording(f"{why.message} {ending}") == without_version_wording(expected)


@pytest.fixture(scope="module")
def drains():
    return {case["node"]: case for case in recorded("drains")}


def verdict(objects, node):
    return (
        k8slab.removable_nodes(k8slab.Cluster.from_kubernetes(objects), progress=False)
        .frame.set_index("node")
        .loc[node]
    )


@pytest.mark.long
@pytest.mark.parametrize(
    ("node", "held_by"),
    [("general-c1", "budget"), ("spot-a0", ""), ("data-c0", "volume"), ("gpu-a0", "resource claim")],
)
def test_removable_nodes_agrees_with_real_drains(drains, node, held_by):
    case = drains[node]
    result = verdict(case["dump"], node)
    assert (result["held_by"], result["removable"]) == (held_by, case["outcome"] == "drained")
    if case["pending"]:
        # A replacement pod has another name suffix.
        assert result["pod"].partition("/")[2].rpartition("-")[0] in {
            name.rpartition("-")[0] for name in case["pending"]
        }


@pytest.mark.parametrize(
    ("node", "absent"),
    [("data-c0", "PersistentVolume"), ("data-c0", "PersistentVolumeClaim"), ("gpu-a0", "ResourceSlice")],
)
@pytest.mark.long
def test_node_is_not_removable_if_the_dump_lacks_objects(drains, node, absent):
    objects = [item for item in drains[node]["dump"]["items"] if item["kind"] != absent]
    with pytest.warns(InputWarning, match="as not removable, because the input lacks objects"):
        result = verdict(objects, node)
    assert (result["removable"], result["held_by"]) == (False, "missing objects")
    assert absent in result["reason"]
