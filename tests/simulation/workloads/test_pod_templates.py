"""Placement constraints in workload pod templates: scheduling and validation."""

from collections import Counter
from dataclasses import replace

import numpy as np
import pytest

import k8slab
from k8slab.domain.cluster.columns import Codes
from k8slab.domain.cluster.pod_spec import HOSTNAME, ZONE, PodSpec
from k8slab.errors import InputError
from k8slab.policies import policy
from k8slab.simulation import DaemonSet, Deployment, HorizontalAutoscaler, Job, ListedFailures, Load
from k8slab.simulation.runtime.engine import new_world

WEB = {"matchLabels": {"app": "web"}}
EVEN = {"maxSkew": 1, "topologyKey": ZONE, "whenUnsatisfiable": "DoNotSchedule", "labelSelector": WEB}
APART = {
    "podAntiAffinity": {
        "requiredDuringSchedulingIgnoredDuringExecution": [{"topologyKey": HOSTNAME, "labelSelector": WEB}]
    }
}
ONE = {"cpu": "100m", "memory": "64Mi"}


def six_nodes() -> k8slab.Cluster:
    """Return two nodes in zone x and four in zone y. The last node of each zone has an SSD."""
    names = [f"n{k}" for k in range(6)]
    disc = Codes.of(["", "ssd", "", "", "", "ssd"])
    labels = {ZONE: Codes.of(list("xxyyyy")), HOSTNAME: Codes.of(names), "disc": disc}
    return k8slab.Cluster.of(names, [[8000] * 6, [2**34] * 6, [20] * 6], labels=labels)


def pods_of(*parts, until="10m", **options):
    """Return the nodes of the running pods, and the number of pending pods."""
    run = k8slab.Simulation(six_nodes(), [*parts], policy="most-allocated", seed=1, **options).run(until)
    pods = run.frames.pods
    return pods[pods["outcome"] == "running"]["node"].tolist(), int((pods["outcome"] == "pending").sum())


def test_hard_spread_balances_deployment_over_zones():
    packed, _ = pods_of(Deployment("web", ONE, replicas=9, labels={"app": "web"}))
    assert len(set(packed)) == 1
    web = Deployment("web", ONE, replicas=9, labels={"app": "web"}, spec={"topologySpreadConstraints": [EVEN]})
    zones = Counter("x" if node in ("n0", "n1") else "y" for node in pods_of(web)[0])
    assert sorted(zones.values()) == [4, 5]


def test_deployment_gets_default_soft_zone_spread():
    run = k8slab.Simulation(six_nodes(), [Deployment("web", ONE, replicas=9)], seed=1).run("10m")
    # Zone x gets four of the nine pods, two per node. Without zone spread it would get three or four.
    assert (run.frames.pods["node"].isin(["n0", "n1"])).sum() == 4
    assert run.frames.pods["node"].nunique() == 6


@pytest.mark.long
def test_autoscaled_pods_respect_anti_affinity():
    web = Deployment("web", ONE, replicas=3, labels={"app": "web"}, load=Load("3"), spec={"affinity": APART})
    found = pods_of(web, autoscalers=[HorizontalAutoscaler("web", 3, 8)], until="1h")
    assert (sorted(found[0]), found[1]) == (["n0", "n1", "n2", "n3", "n4", "n5"], 2)


@pytest.mark.long
def test_hard_spread_keeps_pods_pending_after_zone_failure():
    web = Deployment("web", ONE, replicas=8, labels={"app": "web"}, spec={"topologySpreadConstraints": [EVEN]})
    dark = ListedFailures(events=[{"label": ZONE, "value": "x", "at": "5m", "duration": "2h"}])
    # The failed zone still counts as a domain with no pods, so zone y accepts none of the four replacements.
    assert pods_of(web, faults=[dark], until="1h")[1] == 4
    soft = {**EVEN, "whenUnsatisfiable": "ScheduleAnyway"}
    soft_web = Deployment("web", ONE, replicas=8, labels={"app": "web"}, spec={"topologySpreadConstraints": [soft]})
    assert pods_of(soft_web, faults=[dark], until="1h")[1] == 0


@pytest.mark.parametrize(("key", "waiting"), [("matchLabelKeys", [0, 1]), ("mismatchLabelKeys", [0, 0])])
def test_label_keys_select_by_the_pods_own_label_values(key, waiting):
    term = {"topologyKey": ZONE, "labelSelector": WEB, key: ["version", "nothing"]}
    apart = {"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}}
    versions = [Deployment(v, ONE, replicas=2, labels={"app": "web", "version": v}, spec=apart) for v in ("v1", "v2")]
    # matchLabelKeys allows one pod of each version per zone. mismatchLabelKeys allows any number of a single version.
    assert [pods_of(*parts)[1] for parts in (versions, [replace(versions[0], replicas=3)])] == waiting


@pytest.mark.long
def test_missing_requests_use_kubernetes_scoring_defaults():
    nodes = k8slab.Cluster.of(["a", "b"], [[16000, 8000], [2**36, 2**35], [110, 110]])
    manifest = {"apiVersion": "v1", "kind": "Pod", "spec": {"containers": [{"name": "c"}]}}
    pods = [{**manifest, "metadata": {"name": f"p{k}"}} for k in range(20)]
    given = k8slab.Workload.from_kubernetes({"kind": "List", "items": pods})
    alone = k8slab.schedule(nodes, given, progress=False).to_frame()["node"]
    # Use a Job, because a Deployment's pods are spread.
    at_once = {"completions": 20, "parallelism": 20}
    run = k8slab.Simulation(nodes, [Job("x", {}, **at_once)]).run("1m")
    assert Counter(alone)["a"] == pytest.approx(Counter(run.frames.pods["node"])["a"], abs=1)
    assert Counter(alone)["a"] in (13, 14)  # two thirds, because the node is twice as large
    lowest = replace(policy("kube-default"), ties="lowest")
    none = k8slab.Simulation(nodes, [Job("x", {"cpu": 0, "memory": 0}, **at_once)], policy=lowest)
    assert Counter(none.run("1m").frames.pods["node"]) == {"a": 20}


def test_setting_request_removes_its_scoring_default():
    parts = [Deployment("x", {"cpu": 1}, spec={"preemptionPolicy": "Never"})]
    world = new_world(six_nodes(), parts, policy("kube-default"), 0, 10)
    world.calendar.run_until(1)
    assert [item.resource for item in world.workloads.spec(0).spec.adjustments] == ["memory"]
    world.state.update_pod(0, request=[1000, 5, 1])
    world.workloads.set_request(0, np.array([1000, 5, 1]))
    for spec in (world.state.pod_columns(np.array([0])).spec(0), world.workloads.spec(0).spec):
        assert spec == PodSpec(may_preempt=False)


def test_job_respects_node_selector():
    job = Job("index", ONE, completions=4, parallelism=4, durations="1h", spec={"nodeSelector": {"disc": "ssd"}})
    assert set(pods_of(job)[0]) <= {"n1", "n5"}


@pytest.mark.parametrize(
    ("spec", "message"),
    [
        ({"nodeSelectr": {}}, r"Deployment 'web': spec: unknown key of a template's spec 'nodeSelectr'; did you mean"),
        ({"nodeSelector": ["ssd"]}, r"Deployment default/web: spec\.nodeSelector"),
        ({"topologySpreadConstraints": [{**EVEN, "maxSkew": 0}]}, r"Deployment default/web: .*maxSkew"),
        ({"topologySpreadConstraints": [{"maxSkew": 1}]}, r"topologyKey"),
        ("ssd", r"Deployment 'web': spec is a string; expected a mapping"),
    ],
)
def test_invalid_template_spec_is_rejected(spec, message):
    with pytest.raises(InputError, match=message):
        Deployment("web", ONE, spec=spec)


def test_daemon_set_rejects_spec():
    with pytest.raises(InputError, match=r"DaemonSet 'agent': spec is not supported, .* runs on every node; remove it"):
        DaemonSet("agent", ONE, spec={"nodeSelector": {"disc": "ssd"}})
