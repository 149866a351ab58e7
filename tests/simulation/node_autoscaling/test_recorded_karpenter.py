"""First launches, first disruption commands and settled costs equal those recorded from Karpenter.

A case has a dump, a catalog, and in `expected` the accepted first outcomes and the ranges of the final cost and of the
pending pods. It holds if one of three seeds meets all of them.
"""

import gzip
import json

import pytest

import k8slab
from k8slab.errors import InputWarning
from k8slab.simulation import InstanceCatalogue, InstanceType
from tests.support.kubernetes.cluster_objects import manifest
from tests.support.paths import ROOT

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
TYPE, CAPACITY_TYPE = "node.kubernetes.io/instance-type", "karpenter.sh/capacity-type"
COST_TOLERANCE = 0.02
# The recorded controllers ran outside the cluster, so the dumps do not show their version.
RECORDED_VERSION = manifest(
    "Deployment",
    "karpenter",
    {"containers": [{"name": "controller", "image": "karpenter/controller:1.14.0"}]},
    replicas=0,
)
SAMPLE = [
    "provision-min-values-0",
    "provision-affinity-0",
    "provision-volumes-1",
    "provision-zone-spread-0",
    "consolidate-selectors-0",
    "drift-mixed-3",
]


@pytest.fixture(scope="module")
def cases():
    with gzip.open(ROOT / "tests/recorded/karpenter/cases.jsonl.gz", "rt") as file:
        return {case["name"]: case for case in map(json.loads, file)}


def simulate(case, seed, until):
    catalogue = InstanceCatalogue(
        InstanceType(
            name=machine["name"] + ("-spot" if capacity_type == "spot" else ""),
            resources=machine["allocatable"],
            capacity=machine["capacity"],
            price_per_hour=price,
            labels={**machine["labels"], TYPE: machine["name"], CAPACITY_TYPE: capacity_type},
            boot=case["bootSeconds"],
        )
        for machine in case["catalogue"]
        for capacity_type, price in machine["prices"].items()
    )
    metadata = {"annotations": {"k8slab.io/time": case["now"]}}
    dump = {"apiVersion": "v1", "kind": "List", "metadata": metadata, "items": [*case["objects"], RECORDED_VERSION]}
    return k8slab.Simulation.from_kubernetes(dump, catalogue=catalogue, seed=seed).run(until, progress=False)


def offers(nodes):
    """Return POOL/TYPE/CAPACITY-TYPE of each node, sorted."""
    return sorted(
        f"{group.partition('.')[0]}/{name.removesuffix('-spot')}/{'spot' if name.endswith('-spot') else 'on-demand'}"
        for group, name in zip(nodes["group"], nodes["instance_type"], strict=True)
    )


def first_outcome(case, frames):
    """Return the nodes of the first batch, or those that the first command removes and launches."""
    initial = {item["metadata"]["name"] for item in case["objects"] if item["kind"] == "Node"}
    new = frames.node_intervals[~frames.node_intervals["node"].isin(initial)]
    if case["family"] == "provision":
        return offers(new[new["launched_s"] <= 5])
    commands = frames.disruptions.query("decision in ('delete', 'replace')")
    command = commands[commands["command"] == commands["command"].min()]
    replaced_s = command.query("decision == 'replace'")["time_ns"] / 1e9
    return {"nodes": sorted(command["node"]), "replacements": offers(new[new["launched_s"].isin(replaced_s)])}


def differences(case, seed):
    frames, expected = simulate(case, seed, case["durationSeconds"]).frames, case["expected"]
    actual = {
        "first": first_outcome(case, frames),
        "cost": frames.node_intervals.query("end == 'still there'")["price_per_hour"].sum(),
        "pending": len(frames.pods.query("outcome in ('pending', 'waiting')")),
    }
    holds = {
        "first": lambda accepted: actual["first"] in accepted,
        "cost": lambda span: span[0] * (1 - COST_TOLERANCE) <= actual["cost"] <= span[1] * (1 + COST_TOLERANCE),
        "pending": lambda span: span[0] <= actual["pending"] <= span[1],
    }
    return {key: (actual[key], value) for key, value in expected.items() if not holds[key](value)}


@pytest.mark.mostly_long
@pytest.mark.ci_cases(2)
@pytest.mark.parametrize("name", SAMPLE)
def test_sample_equals_the_recording(cases, name):
    assert differences(cases[name], 0) == {}


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize(("family", "count"), [("provision", 34), ("consolidate", 29), ("drift", 2)])
def test_runs_equal_the_recordings(cases, family, count):
    chosen = [case for case in cases.values() if case["family"] == family]
    assert len(chosen) == count
    failed = [case for case in chosen if all(differences(case, seed) for seed in range(3))]
    assert {case["name"]: differences(case, 0) for case in failed} == {}


@pytest.mark.long
def test_run_reports_a_node_that_is_removed_and_launched_again_and_again(cases):
    with pytest.warns(InputWarning, match="Karpenter is in a consolidation loop at .*: 3 times in a row"):
        run = simulate(cases["consolidate-weights-1"], 0, "30m")
    launches = run.frames.node_scaling.query("action == 'scale-up'")
    loops = run.frames.events.query("event == 'ConsolidationLoop'")
    assert loops["time_ns"].tolist() == launches["time_ns"].tolist()[-len(loops) :]
    assert launches["group"].tail(4).str.startswith("preferred.c6i.large").all()
    assert "consolidation-loop" not in [
        notice.code for notice in simulate(cases["consolidate-weights-0"], 0, "30m").notices
    ]
