"""Plans keep the nodes that a replay of their new requests needs."""

import json
import pickle

import pandas as pd
import pytest
from typer.testing import CliRunner

import k8slab
from k8slab.cli import app
from k8slab.operations.plans.settled import Settled
from k8slab.operations.plans.sizing.resizing import resized
from k8slab.operations.plans.sizing.rule import SizingRule
from k8slab.operations.plans.sizing.trial import Trial
from tests.support.kubernetes.cluster_objects import quota
from tests.support.kubernetes.plan_text import said
from tests.support.simulation.measured_usage import GIB, autoscaler, container, deployment, node, reply, series

pytestmark = [pytest.mark.filterwarnings("ignore::UserWarning"), pytest.mark.long]
HOSTS = [f"node-{number}" for number in range(6)]
ONE_CORE = pd.DataFrame({"workload": ["cart"], "cpu": "1"})


def shop(*others, hosts=HOSTS):
    """Each node has 4 cores and 16Gi, and a pod that requests 3 cores and 8Gi."""
    pods = deployment("cart", hosts, [container(requests={"cpu": "3", "memory": "8Gi"})])
    return [*(node(name, "4", "16Gi") for name in hosts), *pods, *others]


def tried(objects, usage, gone, **rule):
    """Return the nodes that must stay, and the replay."""
    baseline = k8slab.ClusterWhatIf(objects, progress=False)._baseline()
    other = resized(baseline, usage, SizingRule.of(**rule))
    trial = Trial(baseline, other.measured)
    return trial.needed_nodes(Settled(other.baseline), gone, gone), trial.result(0)


def test_plan_keeps_the_nodes_for_the_replicas_that_the_cut_adds():
    """At 100% of their requests, a target of 50% doubles the 6 pods, and 12 cores need 3 nodes."""
    cluster = k8slab.ClusterWhatIf(shop(autoscaler("cart", 6, 20, current=33)), progress=False)
    plan = pickle.loads(pickle.dumps(cluster.consolidate(requests=ONE_CORE.assign(memory="1Gi"), effort=0.05)))
    assert (len(plan.drainable), len(plan.removed), plan.ok) == (3, 3, True)
    assert "The HPA of shop/cart peaks at 12 replicas instead of 6." in plan.overview
    assert "The HPA of shop/cart peaks at 12 replicas instead of 6." in plan.text
    assert "the replay of the new requests needs it" in plan.limits["reason"].tolist()
    assert [line.split()[1] for line in plan.commands if line[0] != "#"] == ["-e", "patch", "rollout", "drain"]
    assert plan.patches[0]["metadata"] == {"name": "cart", "namespace": "shop"}


def test_cheapest_nodes_have_room_for_those_replicas(tmp_path):
    (tmp_path / "types.csv").write_text("instance_type,cpu,memory,price_per_hour\nsmall,4000m,16Gi,0.1\n")
    cluster = k8slab.ClusterWhatIf(shop(autoscaler("cart", 3, 20, current=33), hosts=HOSTS[:3]), progress=False)
    plan = cluster.cheapest_nodes(tmp_path / "types.csv", requests=ONE_CORE.assign(memory="1Gi"), effort=0.1)
    assert (len(plan.nodes), len(plan.spare), plan.summary["peak_replicas"], plan.ok) == (1, 1, 6, True)


def test_recommendation_of_a_vpa_is_tested_with_the_load_in_the_status_of_the_hpa():
    target = {"containerName": "main", "target": {"cpu": "1", "memory": "1Gi"}}
    vpa = {
        "apiVersion": "autoscaling.k8s.io/v1",
        "kind": "VerticalPodAutoscaler",
        "metadata": {"name": "cart", "namespace": "shop"},
        "spec": {"targetRef": {"kind": "Deployment", "name": "cart"}, "updatePolicy": {"updateMode": "Off"}},
        "status": {"recommendation": {"containerRecommendations": [target]}},
    }
    kept, replay = tried(shop(autoscaler("cart", 6, 20, current=33), vpa), "vpa", HOSTS[:4])
    assert (len(kept), replay.summary["peak_replicas"]) == (1, 12)


def test_hpa_for_memory_keeps_its_replicas_because_memory_is_not_cut():
    scaler = autoscaler("cart", 6, 9, target=80, current=None)
    scaler["spec"]["metrics"][0]["resource"]["name"] = "memory"
    _, replay = tried(shop(scaler), ONE_CORE.assign(memory="1Gi"), [])
    assert (replay.summary["old_peak_replicas"], replay.summary["peak_replicas"]) == (6, 6)


def test_memory_peak_outside_the_busiest_day_keeps_its_nodes():
    """Only two pods of 7Gi fit on a node, although the median would let all six share one."""
    usage = pd.DataFrame({"workload": "cart", "time": range(0, 7 * 86_400, 3600), "cpu": 0.1, "memory": GIB})
    usage.loc[:23, "cpu"] = 0.2
    usage.loc[120, "memory"] = 7 * GIB
    kept, replay = tried(shop(), usage, HOSTS[:5], percentile=50)
    assert (len(kept), replay.harm) == (2, "")


def test_short_cpu_peak_outside_the_busiest_day_keeps_its_nodes(monkeypatch):
    """The peak of 9 cores needs 18 pods of 1 core, which need 5 nodes. A day of one hour keeps the replay short."""
    monkeypatch.setattr("k8slab.operations.plans.sizing.windows.DAY_NS", 3600 * 10**9)
    usage = pd.DataFrame({"workload": "cart", "time": range(0, 72 * 300, 300), "cpu": 0.5, "memory": GIB})
    usage.loc[:11, "cpu"] = 1.0
    usage.loc[60, "cpu"] = 1.5
    kept, replay = tried(shop(autoscaler("cart", 6, 20)), usage, HOSTS[:4], percentile=90)
    assert (len(kept), replay.summary["peak_replicas"], replay.harm) == (3, 18, "")


def test_only_nodes_that_the_waiting_pods_may_use_are_kept():
    other = node("gpu", "4", "16Gi") | {"spec": {"taints": [{"key": "gpu", "effect": "NoSchedule"}]}}
    kept, _ = tried(shop(autoscaler("cart", 6, 20), other), ONE_CORE.assign(memory="1Gi"), ["gpu", *HOSTS[:4]])
    assert kept == HOSTS[:1]


def test_replicas_that_a_quota_rejects_are_harm():
    limit = quota({"pods": "8"})
    limit["metadata"]["namespace"] = "shop"
    _, replay = tried(shop(autoscaler("cart", 6, 20), limit), ONE_CORE, [])
    assert replay.harm == "rejections by a quota (shop/cart)"


def test_command_does_not_confirm_a_cut_that_waits_even_with_all_nodes(tmp_path, monkeypatch):
    """The HPA wants 6 pods, and their 8Gi of memory leave room for 4."""
    monkeypatch.chdir(tmp_path)
    objects = shop(autoscaler("cart", 2, 20, target=35), hosts=HOSTS[:2])
    objects[2]["spec"]["strategy"] = {"rollingUpdate": {"maxUnavailable": 1}}
    cpu = reply(*(series([0.1, 1, 1, 0.1, 0.1], pod=f"cart-5c8d7-bcdf{number}") for number in (4, 5)))
    (tmp_path / "dump.json").write_text(json.dumps({"kind": "List", "items": objects}))
    (tmp_path / "cpu.json").write_text(json.dumps(cpu))
    line = "what-if dump.json --consolidate --requests cpu=cpu.json --margin cpu=5% --floor cpu=10m --no-report"
    printed = CliRunner().invoke(app, line.split())
    assert printed.exit_code == 1, printed.output
    assert printed.stdout.startswith("The plan is not confirmed, so there are no commands.")
    assert "In a replay of 25m of usage, the new requests add waits" in printed.stdout
    assert "Try a larger --margin" in printed.stdout
    assert "kubectl" not in printed.stdout


@pytest.mark.usefixtures("one_order")
def test_rounding_among_containers_leaves_a_plan_confirmed():
    """Four pods of 1 core fill a node exactly, and thirds of a core are no whole millicores."""
    containers = [container(name) for name in "abc"]
    objects = [*(node(name, "4") for name in HOSTS[:4]), *deployment("cart", HOSTS[:4], containers)]
    cluster = k8slab.ClusterWhatIf(objects, progress=False)
    plan = cluster.consolidate(requests=ONE_CORE.assign(memory="1000Mi"), effort=0.05)
    assert (len(plan.drainable), plan.ok, plan.replay) == (3, True, None)
    assert "than their template" not in said(plan)


@pytest.mark.ci_cases(2)
@pytest.mark.parametrize(("gone", "expected"), [(HOSTS[:3], 67), (HOSTS[:2], 33), ([], 0)])
def test_replay_measures_the_cpu_that_full_nodes_withhold(gone, expected):
    """At their peak, four pods want 3 cores each, and a node has 4."""
    usage = pd.DataFrame({"workload": "cart", "time": range(0, 1500, 300), "cpu": [0.2] * 4 + [3], "memory": GIB})
    kept, replay = tried(shop(hosts=HOSTS[:4]), usage, gone, percentile=50)
    row = replay.frame.iloc[0]
    assert (kept, row["old_cpu_shortage_percent"], round(row["cpu_shortage_percent"])) == ([], 0, expected)
