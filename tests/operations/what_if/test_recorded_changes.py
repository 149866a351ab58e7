"""What-if against 63 changes that were made on a Kubernetes 1.34.3 control plane."""

import json
import lzma
from collections import Counter

import pytest

import k8slab
from tests.support.paths import ROOT

CONTENT = lzma.decompress((ROOT / "tests" / "recorded" / "changes" / "changes.jsonl.xz").read_bytes())
CASES = [json.loads(line) for line in CONTENT.splitlines()]


def question(steps):
    arguments = {}
    for step in steps:
        if step["op"] == "apply":
            arguments["apply"] = [*arguments.get("apply", []), *step["manifests"]]
        elif step["op"] == "add_nodes":
            arguments["add_nodes"] = step["count"]
        elif step["op"] == "cordon":
            arguments["cordon"] = step["nodes"]
        elif step["op"] == "taint":
            taint = step["taint"]
            arguments["taint"] = dict.fromkeys(step["nodes"], f"{taint['key']}={taint['value']}:{taint['effect']}")
        else:
            arguments |= {"drain": step["nodes"], "one_by_one": step["op"] == "drain_in_turn"}
    return arguments


def was_safe(case):
    """Return whether the real change left nothing blocked, stuck, deleted for good, or worse off than before."""
    if set(case["before"].get("bare_pods", ())) - set(case["outcome"].get("bare_pods", ())):
        return False
    only_adds_nodes = all(step["op"] == "add_nodes" for step in case["change"])
    for name, new in case["outcome"]["workloads"].items():
        old = {"pending": 0, "missing": 0, "rollout": None, **case["before"]["workloads"].get(name, {})}
        worse = new["pending"] > (0 if only_adds_nodes else old["pending"]) or new["missing"] > old["missing"]
        if worse or (new.get("rollout") == "stuck" and old["rollout"] != "stuck"):
            return False
    return case["outcome"].get("drain_finished", True)


def predicted_facts(answer, name, before):
    """Return the facts about one workload, under the names that the recording uses."""
    pods = answer.pods[answer.pods["workload"] == name]
    count = Counter(pods["outcome"])
    workload = answer.workloads.set_index("workload").to_dict("index").get(name, {})
    rollout = answer.rollouts.set_index("workload").to_dict("index").get(name, {})
    reasons = " ".join([*pods.loc[pods["outcome"] == "not created", "reason"], rollout.get("reason", "")])
    by_node = Counter(before.get("by_node", {}))
    by_node.subtract(pods.loc[pods["outcome"] != "blocked", "from_node"])
    by_node.update(pods["to_node"])
    return {
        "running": workload.get("running_after", before.get("running", 0)),
        "pending": count["pending"] + count["already pending"],
        "running_old": workload.get("running_old", 0),
        "pending_old": rollout.get("pending_old", 0),
        "rollout": workload.get("rollout", "complete"),
        "not_created": count["not created"],
        "create_refused": "quota" in reasons or "LimitRange" in reasons,
        "failed": "the Job" in reasons,
        "by_node": {node: number for node, number in by_node.items() if node and number > 0},
    }


def as_parameter(case):
    """One quick case runs every day."""
    is_quick = case["id"] == "limitrange/quota-needs-limits"
    return pytest.param(case, id=case["id"], marks=[] if is_quick else [pytest.mark.long])


@pytest.mark.ci_cases(1)
@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
@pytest.mark.parametrize("case", [as_parameter(case) for case in CASES])
def test_change_ends_as_it_did_in_kubernetes(case):
    answer, outcome = k8slab.ClusterWhatIf(case["dump"]).change(**question(case["change"])), case["outcome"]
    for name, real in outcome["workloads"].items():
        before = case["before"]["workloads"].get(name, {})
        expected = {key: value for key, value in real.items() if key not in ("kind", "missing")}
        expected["not_created"] = max(0, real["missing"] - before.get("missing", 0))
        predicted = predicted_facts(answer, name, before)
        assert {key: predicted[key] for key in expected} == expected, name
    assert answer.ok == was_safe(case)
    assert answer.stopped_at == outcome.get("stopped_at", "")
    assert (answer.pods["outcome"] == "blocked").sum() == outcome.get("left_on_drained_nodes", 0)
    deleted = set(answer.pods.loc[answer.pods["outcome"] == "deleted", "pod"])
    assert [pod for pod in case["before"]["bare_pods"] if pod not in deleted] == outcome["bare_pods"]
