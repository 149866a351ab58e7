"""The groups path reproduces kube-scheduler's recorded decisions."""

import gzip
import json
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

import pytest

from k8slab import Cluster, Workload
from k8slab.conformance import kube_scheduler as suite
from k8slab.errors import InputError
from k8slab.experiments.scheduling.placement import build_columns
from k8slab.policies.profile import policy_from_configuration
from tests.support.scheduling.recorded_scenarios import CATEGORIES, RECORDED

Json = Mapping[str, Any]

# Generated controllers have templates that differ from their pods.
pytestmark = pytest.mark.filterwarnings(r"ignore:Kept \d+ existing pods? despite")


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("category", CATEGORIES)
def test_groups_choose_as_recorded(category: str) -> None:
    with gzip.open(RECORDED / f"{category}.jsonl.gz", "rt", encoding="utf-8") as file:
        scenarios = [json.loads(line) for line in file]
    run = 0
    for scenario in scenarios:
        wanted = recorded(scenario)
        try:
            found = chosen(scenario)
        except InputError as error:
            # Nominated pods and amounts that are inexact in float64 require the stepwise path.
            if not any(reason in str(error) for reason in ("nominated node", "not exact in float64")):
                raise
            continue
        assert found == wanted, scenario["id"]
        run += 1
    assert run > len(scenarios) / 2


def recorded(scenario: Json) -> list[str | None]:
    """The first name of the best nodes for each pod, None where none was feasible."""
    expected = scenario["expect"]
    if "pending" in scenario:
        return [step.get("chosen") for step in expected["steps"]]
    return [min(expected["best"]) if "best" in expected else None]


def chosen(scenario: Json) -> list[str | None]:
    """Return the node that the groups path chooses for each pod, without preemption, as in the recordings."""
    # The lowest row is then the first name.
    nodes = sorted(scenario["nodes"]["items"], key=lambda node: str(node["metadata"]["name"]))
    cluster = Cluster.from_kubernetes(suite._dump({**scenario, "nodes": {"items": nodes}}))
    items = scenario["pending"]["items"] if "pending" in scenario else [scenario["pod"]]
    workload = Workload.from_kubernetes({"apiVersion": "v1", "kind": "PodList", "items": items}, which="given")
    policy = policy_from_configuration({"profiles": [{"pluginConfig": scenario.get("pluginConfig") or []}]})
    placed = replace(policy, post_filter=None).place(*build_columns(cluster, workload), ties="lowest", path="groups")
    return [cluster.names[row] if row >= 0 else None for row in placed.node_rows.tolist()]
