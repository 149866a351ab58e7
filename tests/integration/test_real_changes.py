"""Differential test of what-if: random changes are made on a real control plane, and the outcomes are compared.

Set K8SLAB_CHANGES to a range of seeds, such as 0-299, for more cases. With `-s`, it prints the agreement.
"""

import copy
import gzip
import json
import os
import random
import time
import warnings
from collections import Counter
from contextlib import suppress

import pytest
from typer.testing import CliRunner

import k8slab
from k8slab.cli import app
from tests.support.kubernetes.random_changes import PRIORITY_CLASS, TAINT, node, random_case, workload
from tests.support.paths import ROOT
from tests.support.servers.control_plane import ApiError, ControlPlane
from tests.support.servers.kubelets import Kubelets, pod_path

RECORDED = json.loads(gzip.decompress((ROOT / "tests" / "recorded" / "random_changes.json.gz").read_bytes()))
FIRST, LAST = map(int, os.environ.get("K8SLAB_CHANGES", "0-19").split("-"))
BATCH, TIE_SEEDS = 50, range(1, 12)
WORKLOADS = {"Deployment": "apps/v1", "StatefulSet": "apps/v1", "DaemonSet": "apps/v1", "Job": "batch/v1"}
KINDS = WORKLOADS | {
    "Node": "v1",
    "Pod": "v1",
    "ResourceQuota": "v1",
    "LimitRange": "v1",
    "ReplicaSet": "apps/v1",
    "PodDisruptionBudget": "policy/v1",
    "PriorityClass": "scheduling.k8s.io/v1",
}
# The Job controller waits up to 20 s after two evictions.
QUIET_S, FINAL_QUIET_S = 5, 24


def apply(server, manifests):
    if manifests:
        path = server.folder / "manifests.json"
        path.write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": manifests}))
        server.kubectl("apply", "--validate=false", "-f", path)


def list_all(server):
    return [item for kind, version in KINDS.items() for item in server.list(kind, version)]


def own(case, items):
    """Return the case's namespaced objects and nodes, and the priority classes."""
    return [
        item
        for item in items
        if item["kind"] == "PriorityClass"
        or case.name in (item["metadata"].get("namespace"), item["metadata"].get("labels", {}).get("pool"))
    ]


class Drain:
    """Cordons nodes and retries the eviction of their pods, as kubectl does, but without its pauses."""

    def __init__(self, server, kubelets, case):
        nodes = case.change["drain"]
        self._server, self._kubelets = server, kubelets
        self._steps, self.left = [[name] for name in nodes] if case.change["one_by_one"] else [nodes], []

    def advance(self):
        self.left = [pod for pod in self.left if pod["metadata"]["uid"] in self._kubelets.pods]
        starts = not self.left and bool(self._steps)
        if starts:
            nodes = self._steps.pop(0)
            for name in nodes:
                self._server.request("PATCH", f"/api/v1/nodes/{name}", {"spec": {"unschedulable": True}})
            pods = [pod for pod in list(self._kubelets.pods.values()) if pod["spec"].get("nodeName") in nodes]
            self.left = [pod for pod in pods if pod["metadata"]["ownerReferences"][0]["kind"] != "DaemonSet"]
        for pod in self.left:
            name, options = pod["metadata"]["name"], {"preconditions": {"uid": pod["metadata"]["uid"]}}
            body = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}, "deleteOptions": options}
            with suppress(ApiError):  # A budget refuses it, or the pod is gone.
                self._server.request("POST", f"{pod_path(pod)}/eviction", body)
        return starts


def change_nodes_and_restart(server, case):
    for name in case.change.get("cordon", ()):
        server.request("PATCH", f"/api/v1/nodes/{name}", {"spec": {"unschedulable": True}})
    for name in case.change.get("taint", ()):
        server.request("PATCH", f"/api/v1/nodes/{name}", {"spec": {"taints": [TAINT]}})
    for number in range(case.change.get("add_nodes", 0)):
        server.create(node(case.name, 10 + number, case.objects[0]["status"]["allocatable"]["cpu"]))
    if "restart" in case.change:
        kind, namespace, name = case.change["restart"].split("/")
        server.kubectl("rollout", "restart", f"{kind}/{name}", "--namespace", namespace)


def retry_refused_pods(server):
    """Touch each ReplicaSet whose pods were refused. Its own retries back off for up to a quarter of an hour."""
    for item in server.list("ReplicaSet", "apps/v1"):
        if item["status"].get("conditions"):
            path = "/apis/apps/v1/namespaces/{namespace}/replicasets/{name}".format(**item["metadata"])
            server.request("PATCH", path, {"metadata": {"annotations": {"retry": str(time.monotonic())}}})
    return False


def record(cases, folder):
    """Make the changes. Return, for each case, its dump, and its objects before and after, and its blocked pods."""
    with ControlPlane(folder, scheduler=False) as server:
        server.start_scheduler(podInitialBackoffSeconds=1, podMaxBackoffSeconds=1)
        kubelets = Kubelets(server)
        server.create(PRIORITY_CLASS)
        for case in cases:
            server.create({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": case.name}})
        # A quota that is created together with pods misses some of them for minutes.
        later = [manifest for case in cases for manifest in case.later]
        names = [manifest["metadata"]["name"] if manifest["kind"] in WORKLOADS else "" for manifest in later]
        stages = [[one for one, name in zip(later, names, strict=True) if name == key] for key in ("other", "", "web")]
        for manifests in ([manifest for case in cases for manifest in case.objects], *stages):
            apply(server, manifests)
            kubelets.settle(QUIET_S)
        running = {pod["metadata"]["namespace"]: pod for pod in server.list("Pod") if pod["spec"].get("nodeName")}
        for case in cases:
            if case.unready and case.name in running:
                kubelets.set_status(running[case.name], "Running", False)
        kubelets.settle(2 * QUIET_S, lambda: retry_refused_pods(server))
        before, path = list_all(server), folder / "snapshot.json"
        done = CliRunner().invoke(app, ["snapshot", "--kubeconfig", str(server.kubeconfig), "-o", str(path)])
        assert done.exit_code == 0, done.output
        snapshot = json.loads(path.read_text())

        for case in cases:
            change_nodes_and_restart(server, case)
        apply(server, [manifest for case in cases for manifest in case.change.get("apply", ())])
        kubelets.settle(2 * QUIET_S, lambda: retry_refused_pods(server))
        drains = {case.name: Drain(server, kubelets, case) for case in cases if "drain" in case.change}
        kubelets.settle(FINAL_QUIET_S, lambda: retry_refused_pods(server) + sum(map(Drain.advance, drains.values())))
        after = list_all(server)
    # Every second case is asked about a snapshot, which lacks env and annotations, instead of kubectl's output.
    dumps = {"kind": "List", "items": before}, snapshot
    return [
        {
            "dump": dumps[index % 2] | {"items": own(case, dumps[index % 2]["items"])},
            "before": workload_facts(own(case, before)),
            "after": workload_facts(own(case, after)),
            "blocked": len(drains[case.name].left) if case.name in drains else 0,
        }
        for index, case in enumerate(cases)
    ]


def revision(template):
    container = template["spec"]["containers"][0]
    annotations = template["metadata"].get("annotations", {})  # Admission adds others to a pod.
    marks = [annotations.get(key) for key in ("checksum/config", "kubectl.kubernetes.io/restartedAt")]
    return container["image"], container.get("env"), marks


def workload_facts(items):
    facts = {}
    for item in (item for item in items if item["kind"] in WORKLOADS):
        spec, status, name = item["spec"], item["status"], item["metadata"]["name"]
        pods = [pod for pod in items if pod["kind"] == "Pod" and pod["metadata"]["labels"]["app"] == name]
        pods = [pod for pod in pods if "deletionTimestamp" not in pod["metadata"]]
        old = [pod for pod in pods if revision(pod) != revision(spec["template"])]
        running = sum("nodeName" in pod["spec"] for pod in pods)
        strategy = spec.get("updateStrategy", {})
        first_updated = strategy.get("rollingUpdate", {}).get("partition", 0)
        below = first_updated and all(int(pod["metadata"]["name"].rpartition("-")[2]) < first_updated for pod in old)
        held = spec.get("paused") or strategy.get("type") == "OnDelete" or below
        wanted = spec.get("replicas", spec.get("parallelism", status.get("desiredNumberScheduled")))
        facts["{namespace}/{name}".format(**item["metadata"])] = {
            "running": running,
            "pending": len(pods) - running,
            "missing": max(wanted - len(pods), 0),
            "running_old": sum("nodeName" in pod["spec"] for pod in old),
            "rollout": "complete" if not old else "held" if held else "stuck",
        }
    return facts


def real_facts(case, recording):
    facts, worse = {"blocked": recording["blocked"]}, recording["blocked"] > 0
    for name, new in recording["after"].items():
        old = recording["before"].get(name, {})
        facts |= {f"{name} {key}": new[key] for key in ("running", "pending", "running_old", "rollout")}
        worse |= new["pending"] > (0 if set(case.change) == {"add_nodes"} else old.get("pending", 0))
        worse |= new["missing"] > old.get("missing", 0) or new["rollout"] == "stuck" != old.get("rollout")
    return facts | {"ok": not worse}


def predicted_facts(case, recording, seed):
    with warnings.catch_warnings(action="ignore"):
        what_if = k8slab.ClusterWhatIf(copy.deepcopy(recording["dump"]), seed=seed)
        answer = what_if.change(**copy.deepcopy(case.change)).to_dict()
    rows = {row["workload"]: row for row in answer["workloads"]}
    outcomes = Counter((row["workload"], row["outcome"]) for row in answer["pods"])
    facts = {"ok": answer["ok"], "blocked": sum(row["outcome"] == "blocked" for row in answer["pods"])}
    for name in recording["after"]:
        row = rows.get(name, {})
        facts[f"{name} running"] = row.get("running_after", recording["before"].get(name, {}).get("running", 0))
        facts[f"{name} pending"] = outcomes[name, "pending"] + outcomes[name, "already pending"]
        facts[f"{name} running_old"] = row.get("running_old", 0)
        facts[f"{name} rollout"] = row.get("rollout", "complete")
    return facts


def totals(facts):
    """Return the facts with the running and pending pods of all workloads added up."""
    found = Counter()
    for key, value in facts.items():
        count = key.rpartition(" ")[2]
        found.update({count: value} if count in ("running", "pending") else [(key, value)])
    return found


def judge(case, recording):
    """Return the verdict, and each fact that differs with the default seed as (real, predicted)."""
    real, first = real_facts(case, recording), predicted_facts(case, recording, 0)
    wrong = {key: (value, first[key]) for key, value in real.items() if first[key] != value}
    if not wrong:
        return "equal", wrong
    if first["ok"] and not real["ok"]:
        return "false ok", wrong
    if set(wrong) == {"ok"}:  # for example, a rollout that was stuck before is still stuck after an edit
        return "equal, but not ok", wrong
    # Controllers race for free capacity, and the seed does not decide that.
    if totals(first) == totals(real) or any(predicted_facts(case, recording, n) == real for n in TIE_SEEDS):
        return "equal apart from ties", wrong
    return "different", wrong


@pytest.mark.servers
@pytest.mark.parametrize("first", range(FIRST, LAST + 1, BATCH))
def test_what_if_predicts_the_outcome_of_random_changes(first, tmp_path):
    cases = [random_case(seed) for seed in range(first, min(first + BATCH, LAST + 1))]
    recordings = record(cases, tmp_path)
    (tmp_path / "recordings.json").write_text(json.dumps(recordings))
    verdicts = {case.name: judge(case, recording) for case, recording in zip(cases, recordings, strict=True)}
    print(dict(Counter(verdict for verdict, _ in verdicts.values())))
    assert {name: wrong for name, (verdict, wrong) in verdicts.items() if verdict == "false ok"} == {}
    # Some counts depend on races between the real controllers, which no simulated order reproduces.
    different = {name: wrong for name, (verdict, wrong) in verdicts.items() if verdict == "different"}
    assert len(different) <= len(cases) // 10, different


@pytest.mark.long
@pytest.mark.ci_cases(2)
@pytest.mark.parametrize("seed", RECORDED)
def test_what_if_predicts_recorded_changes_whose_outcome_depends_on_order(seed):
    """A waiting pod takes the place of a replaced one (135, 162), two replacements compete for a node (213), and a
    DaemonSet drops the surge pod of an earlier update (97)."""
    verdict, wrong = judge(random_case(int(seed)), RECORDED[seed])
    assert verdict.startswith("equal"), wrong
    assert set(wrong) <= {"ok"}


@pytest.mark.long
def test_answer_says_whether_other_orders_were_tried():
    with warnings.catch_warnings(action="ignore"):
        answer = k8slab.ClusterWhatIf(RECORDED["213"]["dump"]).drain("case-213-n4")
    assert "depending on the order" in answer.text
    web = workload(random.Random(0), "pool", "Deployment", "web", 600)
    web["spec"]["template"]["spec"] = {"containers": [{"name": "main"}]}
    answer = k8slab.ClusterWhatIf([node("pool", number, 4) for number in range(6)]).apply(web)
    assert answer.ok
    assert "Only one order" in answer.text
