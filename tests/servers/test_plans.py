"""Carry out the drains of five consolidation plans on a real control plane, with the commands that they print."""

import json
import random
import shlex
from concurrent.futures import ThreadPoolExecutor

import pytest

import k8slab
from tests.servers.control_plane import ControlPlane
from tests.servers.kubelets import Kubelets
from tests.servers.processes import wait_until
from tests.support.kubernetes.random_changes import HOST, ZONE, namespaced, node

pytestmark = [pytest.mark.servers, pytest.mark.filterwarnings("ignore::UserWarning")]
POOLS = [f"pool{number}" for number in range(5)]
KINDS = {"Node": "v1", "Pod": "v1", "Deployment": "apps/v1", "ReplicaSet": "apps/v1"}


def deployments(pool):
    """Yield four Deployments: one with anti-affinity, one that is tied to a zone, and two plain ones."""
    rng = random.Random(pool)
    for name in ("apart", "zonal", "web", "api"):
        selector = {"matchLabels": {"app": name}}
        requests = {"cpu": rng.choice(["500m", "1", "1500m"]), "memory": rng.choice(["2Gi", "8Gi"])}
        spec = {"containers": [{"name": "main", "image": "app", "resources": {"requests": requests}}]}
        spec["nodeSelector"] = {"pool": pool, ZONE: "zone-0"} if name == "zonal" else {"pool": pool}
        if name == "apart":
            term = {"labelSelector": selector, "topologyKey": HOST}
            spec["affinity"] = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
        template = {"metadata": {"labels": {"app": name}}, "spec": spec}
        yield namespaced(
            "apps/v1", "Deployment", name, pool, {"replicas": 3, "selector": selector, "template": template}
        )


def single_pod(pool, name, cores):
    labels = {"app": name}
    container = {"name": "main", "image": "app", "resources": {"requests": {"cpu": str(cores)}}}
    template = {"metadata": {"labels": labels}, "spec": {"containers": [container], "nodeSelector": {"pool": pool}}}
    return namespaced("apps/v1", "Deployment", name, pool, {"selector": {"matchLabels": labels}, "template": template})


def running_nodes(kubelets):
    pods = [pod for pod in list(kubelets.pods.values()) if "deletionTimestamp" not in pod["metadata"]]
    return [pod["spec"]["nodeName"] for pod in pods if pod["status"]["phase"] == "Running"]


def plan_for(pool, items):
    own = [
        item for item in items if pool in (item["metadata"].get("namespace"), item["metadata"]["name"].split("-")[0])
    ]
    return k8slab.ClusterWhatIf(own, progress=False).consolidate(effort=0.2)


def test_every_pod_runs_again_after_the_planned_drains(tmp_path):
    objects = [{"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": pool}} for pool in POOLS]
    objects += [node(pool, number, 8 if number < 2 else 4) for pool in POOLS for number in range(6)]
    objects += [item for pool in POOLS for item in deployments(pool)]
    (tmp_path / "objects.json").write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}))
    with ControlPlane(tmp_path) as server:
        kubelets = Kubelets(server)
        server.kubectl("create", "--validate=false", "-f", tmp_path / "objects.json")
        wait_until(lambda: len(running_nodes(kubelets)) == 60, "the pods to run", timeout=120)
        items = [item for kind, version in KINDS.items() for item in server.list(kind, version)]
        plans = [plan_for(pool, items) for pool in POOLS]
        assert all(plan.ok and len(plan.drainable) >= 2 for plan in plans)

        def carry_out(plan):
            for line in plan.commands:
                if not line.startswith("#"):
                    server.kubectl(*shlex.split(line)[1:])

        with ThreadPoolExecutor(len(plans)) as pool:
            list(pool.map(carry_out, plans))
        wait_until(lambda: len(running_nodes(kubelets)) == 60, "the evicted pods to run again", timeout=60)
        assert {name for plan in plans for name in plan.drainable}.isdisjoint(running_nodes(kubelets))


def test_order_of_the_nodes_decides_whether_a_drain_succeeds(tmp_path):
    """The small pod prefers the only node that the large one fits. Each pool drains its first two nodes."""
    orders = {"pool0": ["pool0-n0", "pool0-n1"], "pool1": ["pool1-n1", "pool1-n0"]}
    with ControlPlane(tmp_path) as server:
        kubelets = Kubelets(server)

        def create(*objects):
            (tmp_path / "objects.json").write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}))
            server.kubectl("create", "--validate=false", "-f", tmp_path / "objects.json")

        create(*({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": pool}} for pool in orders))
        for number, (name, cores) in enumerate({"small": 1, "large": 2}.items()):
            for pool in orders:
                create(node(pool, number, cores), single_pod(pool, name, cores))
            wait_until(lambda count=2 * number + 2: len(running_nodes(kubelets)) == count, "the pods", timeout=60)
        create(*(node(pool, 1 + cores, cores) for pool in orders for cores in (1, 2)))
        wait_until(lambda: not any(item["spec"].get("taints") for item in server.list("Node", "v1")), "the nodes")
        items = [item for kind, version in KINDS.items() for item in server.list(kind, version)]
        cluster = k8slab.ClusterWhatIf(items, progress=False)
        assert [cluster.drain(nodes).ok for nodes in orders.values()] == [False, True]
        for nodes in orders.values():
            server.kubectl("drain", *nodes)
        kubelets.settle(1)
        assert sorted(running_nodes(kubelets)) == ["pool0-n3", "pool1-n2", "pool1-n3"]
