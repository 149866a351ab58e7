"""Whole runs equal those recorded from cluster-autoscaler 1.36.1 with kube-scheduler 1.36.3."""

import gzip
import json
from collections import Counter

import pytest
import yaml

import k8slab
from k8slab.domain.cluster.pod_spec import ZONE
from k8slab.simulation import ClusterAutoscaler, InstanceType, NodeGroup
from k8slab.simulation.node_autoscaling.instance_types import TYPE_LABEL
from tests.support.paths import ROOT

FAMILIES = ["up", "up-constraints", "limits", "balance", "down", "down-blockers", "gpu", "both"]


@pytest.fixture(scope="module")
def cases():
    with gzip.open(ROOT / "tests/recorded/cluster-autoscaler/cases.jsonl.gz", "rt") as file:
        recorded = [json.loads(line) for line in file]
    assert {case["family"] for case in recorded} == set(FAMILIES)
    return recorded


def node_group(group, boot):
    node = group["template"]
    labels = node["metadata"]["labels"]
    machine = InstanceType(
        name=labels[TYPE_LABEL], resources=node["status"]["allocatable"], price_per_hour=1, boot=boot
    )
    return NodeGroup(
        name=group["name"],
        instance_type=machine,
        min_size=group["minSize"],
        max_size=group["maxSize"],
        zone=labels[ZONE],
        taints=[f"{taint['key']}={taint['value']}:{taint['effect']}" for taint in node["spec"].get("taints", [])],
    )


def simulated(case):
    settings = {"groups": [node_group(group, case["bootSeconds"]) for group in case["nodeGroups"]]}
    for item in case["objects"]:
        if item["kind"] == "ConfigMap":
            settings["priorities"] = yaml.safe_load(item["data"]["priorities"])
    autoscaler = ClusterAutoscaler.from_flags(case["flags"], **settings)
    simulation = k8slab.Simulation.from_kubernetes(
        case["objects"], autoscalers=[autoscaler], policy="kube-default@1.36"
    )
    frames = simulation.run(case["durationSeconds"], progress=False).frames
    remaining = frames.node_intervals.query("end == 'still there'")
    initial = {item["metadata"]["name"] for item in case["objects"] if item["kind"] == "Node"}
    scale_ups = frames.node_scaling.query("action == 'scale-up'")[["time_ns", "group", "nodes"]]
    outcome = {
        "sizes": {group["name"]: int((remaining["group"] == group["name"]).sum()) for group in case["nodeGroups"]},
        "pending": dict(Counter(frames.pods.query("outcome in ('pending', 'waiting')")["workload"].astype(str))),
        "scaleUps": sorted([int(time // 10**9), group, int(count)] for time, group, count in scale_ups.to_numpy()),
        "removed": sorted(initial - set(remaining["node"])),
    }
    return {key: outcome[key] for key in case["expected"]}


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
@pytest.mark.parametrize("family", FAMILIES)
def test_runs_equal_the_recordings(cases, family):
    members = [case for case in cases if case["family"] == family]
    assert {case["name"]: simulated(case) for case in members} == {case["name"]: case["expected"] for case in members}
