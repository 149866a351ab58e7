"""Run the commands that plans print on a real control plane."""

import json
import os
import shlex
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from types import SimpleNamespace

import pandas as pd
import pytest

import k8slab
from k8slab.operations.plans.commands.steps import Drain
from k8slab.simulation import InstanceCatalogue, InstanceType
from tests.support.kubernetes.cluster_objects import manifest, pod_spec
from tests.support.kubernetes.mixed_pools import PRIORITY_CLASSES, controller, pod_count, pool_objects, template
from tests.support.kubernetes.random_changes import ZONE, node
from tests.support.servers.control_plane import ControlPlane
from tests.support.servers.kubelets import Kubelets
from tests.support.servers.processes import program, wait_until
from tests.support.servers.webhook import Webhook
from tests.support.simulation import measured_usage

pytestmark = [pytest.mark.servers, pytest.mark.filterwarnings("ignore::UserWarning")]
KINDS = {
    **dict.fromkeys(["Node", "Pod", "PersistentVolume", "PersistentVolumeClaim"], "v1"),
    **dict.fromkeys(["Deployment", "ReplicaSet", "StatefulSet"], "apps/v1"),
    "Job": "batch/v1",
    "PodDisruptionBudget": "policy/v1",
    "PriorityClass": "scheduling.k8s.io/v1",
}


def single_pod(pool, name, cores, priority=None):
    return controller("Deployment", pool, 1, template(pool, name, str(cores), priority))


def preempted_namespaces(server):
    events = server.request("GET", "/api/v1/events?fieldSelector=reason%3DPreempted")["items"]
    return {event["involvedObject"]["namespace"] for event in events}


def claim_phases(server):
    return {claim["status"]["phase"] for claim in server.list("PersistentVolumeClaim")}


def namespace(name):
    return {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}


def create(server, *objects):
    path = server.folder / "objects.json"
    path.write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}))
    server.kubectl("create", "--validate=false", "-f", path)


def dump_of(server):
    return [item for kind, version in KINDS.items() for item in server.list(kind, version)]


def running_nodes(kubelets):
    pods = [pod for pod in list(kubelets.pods.values()) if "deletionTimestamp" not in pod["metadata"]]
    return [pod["spec"]["nodeName"] for pod in pods if pod["status"]["phase"] == "Running"]


def wait_for_pods(kubelets, count):
    wait_until(lambda: len(running_nodes(kubelets)) == count, f"{count} pods to run", timeout=240)


def start(plan, server):
    """Start the script in a shell whose kubectl has the server's kubeconfig."""
    kubectl = [program("kubectl"), "--kubeconfig", str(server.kubeconfig), "--cache-dir", str(server.folder / "cache")]
    script = "\n".join([f'kubectl() {{ {shlex.join(kubectl)} "$@"; }}', *plan.commands])
    pipes = {"stdin": subprocess.DEVNULL, "stdout": subprocess.DEVNULL, "stderr": subprocess.PIPE}
    return subprocess.Popen(["bash", "-c", script], text=True, start_new_session=True, **pipes)


@contextmanager
def running_script(plan, server):
    """Run the script during the block, and wait for its success afterward."""
    with start(plan, server) as script:
        try:
            yield script
            errors = script.communicate(timeout=600)[1]
            assert script.returncode == 0, errors
        finally:
            if script.poll() is None:
                os.killpg(script.pid, signal.SIGKILL)


def carry_out(plan, server):
    with running_script(plan, server):
        pass


def cordoned(server):
    return {item["metadata"]["name"] for item in server.list("Node", "v1") if item["spec"].get("unschedulable")}


def plan_for(pool, items):
    def belongs(item):
        metadata = item["metadata"]
        return item["kind"] == "PriorityClass" or pool in (metadata.get("namespace"), metadata["name"].split("-")[0])

    return k8slab.ClusterWhatIf(list(filter(belongs, items)), progress=False).consolidate()


@pytest.mark.parametrize(
    "pools",
    [{"pool0": 30}, pytest.param({"pool1": 34, "pool2": 38, "pool3": 44, "pool4": 50}, marks=pytest.mark.release)],
)
def test_planned_drains_preempt_no_pod_fail_no_job_and_leave_no_pod_pending(pools, tmp_path):
    objects = [item for pool, size in pools.items() for item in pool_objects(pool, size)]
    with ControlPlane(tmp_path) as server:
        kubelets = Kubelets(server)
        # kube-scheduler can retry a pod before its cache has the bound claim. Its next attempt is five minutes later.
        create(server, *PRIORITY_CLASSES, *(item for item in objects if not pod_count([item])))
        wait_until(lambda: claim_phases(server) == {"Bound"}, "the claims to be bound", interval=0.5)
        create(server, *(item for item in objects if pod_count([item])))
        wait_for_pods(kubelets, pod_count(objects))

        def allows_disruptions():
            return all(one["status"]["disruptionsAllowed"] for one in server.list("PodDisruptionBudget", "policy/v1"))

        wait_until(allows_disruptions, "the budgets", interval=0.5)
        items = dump_of(server)
        plans = [plan_for(pool, items) for pool in pools]
        for plan, size in zip(plans, pools.values(), strict=True):
            assert plan.ok, plan.text
            assert len(plan.drainable) >= 0.4 * size
        with ThreadPoolExecutor(len(plans)) as pool:
            list(pool.map(lambda plan: carry_out(plan, server), plans))
        wait_for_pods(kubelets, pod_count(objects))
        assert not preempted_namespaces(server)
        assert [job["status"].get("conditions") for job in server.list("Job", "batch/v1")] == [None] * 2 * len(pools)
        assert {name for plan in plans for name in plan.drainable}.isdisjoint(running_nodes(kubelets))


def test_commands_make_room_and_then_move_all_pods_to_the_cheapest_nodes(tmp_path):
    with ControlPlane(tmp_path) as server:
        kubelets = Kubelets(server)
        web = controller("Deployment", "shop", 6, template("shop", "web", "1"))
        create(server, namespace("shop"), *(node("shop", number, 4) for number in range(3)), web)
        wait_for_pods(kubelets, 6)
        create(server, single_pod("shop", "big", 3))
        kubelets.settle(1)
        room = k8slab.ClusterWhatIf(dump_of(server), progress=False).make_room("big")
        assert (room.ok, len(room.moves)) == (True, 1)
        carry_out(room, server)
        wait_for_pods(kubelets, 7)
        assert not any(item["spec"].get("taints") for item in server.list("Node", "v1"))

        shell = {"apiVersion": "v1", "kind": "Pod", **template("shop", "shell", "0")}
        shell["metadata"] |= {"name": "shell", "namespace": "shop"}
        create(server, shell)
        wait_for_pods(kubelets, 8)

        catalogue = InstanceCatalogue(
            [InstanceType(name="five", resources={"cpu": "5", "memory": "64Gi"}, price_per_hour=1)]
        )
        cheapest = k8slab.ClusterWhatIf(dump_of(server), progress=False).cheapest_nodes(catalogue, effort=0.1)
        assert (cheapest.ok, cheapest.by_hand) == (True, ["shop/shell"])
        with running_script(cheapest, server):
            for number, zone in enumerate([*cheapest.nodes["zone"], *cheapest.spare["zone"]], start=3):
                kubelets.settle(1)
                assert not cordoned(server)
                new = node("shop", number, 5)
                new["metadata"]["labels"][ZONE] = zone
                create(server, new)
            wait_until(lambda: cordoned(server) == set(cheapest.replaced), "the cordon")
            kubelets.settle(2)
            assert set(running_nodes(kubelets)) <= set(cheapest.replaced)
            server.kubectl("delete", "pod", "shell", "-n", "shop")
        wait_for_pods(kubelets, 7)
        assert set(cheapest.replaced).isdisjoint(running_nodes(kubelets))


def test_script_replaces_one_node_and_leaves_the_pods_of_matching_nodes_alone(tmp_path):
    def machine(number, cores):
        made = node("shop", number, cores)
        made["metadata"]["labels"] |= {ZONE: "zone-0", "node.kubernetes.io/instance-type": f"c{cores}"}
        return made

    types = [InstanceType(name=f"c{n}", resources={"cpu": n, "memory": "64Gi"}, price_per_hour=n**2) for n in (4, 5)]
    with ControlPlane(tmp_path) as server:
        kubelets = Kubelets(server)
        web = controller("Deployment", "shop", 4, template("shop", "web", "3"))
        create(server, namespace("shop"), *(machine(number, 4) for number in range(3)), machine(3, 5), web)
        wait_for_pods(kubelets, 4)
        before = {pod["metadata"]["uid"] for pod in server.list("Pod")}
        plan = k8slab.ClusterWhatIf(dump_of(server), progress=False).cheapest_nodes(InstanceCatalogue(types))
        assert (plan.ok, plan.to_create[["nodes", "instance_type"]].to_numpy().tolist()) == (True, [[1, "c4"]])
        with running_script(plan, server):
            kubelets.settle(2)
            assert not cordoned(server)
            create(server, machine(4, 4))
        wait_for_pods(kubelets, 4)
        assert (cordoned(server), "shop-n4" in running_nodes(kubelets)) == ({"shop-n3"}, True)
        assert len(before & {pod["metadata"]["uid"] for pod in server.list("Pod")}) == 3


def test_refused_eviction_stops_the_moves_and_leaves_no_taint(tmp_path):
    with ControlPlane(tmp_path) as server:
        kubelets = Kubelets(server)
        web = controller("Deployment", "shop", 6, template("shop", "web", "1"))
        create(server, namespace("shop"), *(node("shop", number, 4) for number in range(3)), web)
        wait_for_pods(kubelets, 6)
        create(server, single_pod("shop", "big", 3))
        kubelets.settle(1)
        room = k8slab.ClusterWhatIf(dump_of(server), progress=False).make_room("big")
        server.kubectl("create", "pdb", "web", "-n", "shop", "--selector=app=web", "--max-unavailable=0")
        with start(room, server) as script:
            assert "disruption budget" in script.communicate(timeout=120)[1]
        assert script.returncode == 1
        assert not any(item["spec"].get("taints") for item in server.list("Node", "v1"))


def test_order_of_the_nodes_decides_whether_a_drain_succeeds(tmp_path):
    """The small pod prefers the only node that the large one fits. Each pool drains its first two nodes.

    In pool2, the large pod has a higher priority. That saves it in a simultaneous drain, but with kubectl it preempts.
    """
    orders = {"pool0": ["pool0-n0", "pool0-n1"], "pool1": ["pool1-n1", "pool1-n0"], "pool2": ["pool2-n0", "pool2-n1"]}
    with ControlPlane(tmp_path) as server:
        kubelets = Kubelets(server)
        create(server, *PRIORITY_CLASSES, *map(namespace, orders))
        for number, (name, cores) in enumerate({"small": 1, "large": 2}.items()):
            for pool in orders:
                priority = "urgent" if (pool, name) == ("pool2", "large") else None
                create(server, node(pool, number, cores), single_pod(pool, name, cores, priority))
            wait_for_pods(kubelets, 3 * number + 3)
        create(server, *(node(pool, 1 + cores, cores) for pool in orders for cores in (1, 2)))
        wait_until(lambda: not any(item["spec"].get("taints") for item in server.list("Node", "v1")), "the nodes")
        cluster = k8slab.ClusterWhatIf(dump_of(server), progress=False)
        assert [cluster.drain(nodes).ok for nodes in orders.values()] == [False, True, True]
        for nodes in orders.values():
            server.kubectl("drain", *nodes)
        wait_for_pods(kubelets, 5)
        kubelets.settle(1)
        assert sorted(running_nodes(kubelets)) == ["pool0-n3", "pool1-n2", "pool1-n3", "pool2-n2", "pool2-n3"]
        assert preempted_namespaces(server) == {"pool2"}


def test_script_with_new_requests_an_operator_and_an_injected_sidecar_leaves_no_pod_pending(tmp_path):
    """The database keeps its 3 times 3 cores, and the sidecars their 4 times 500m, so 13.5 cores need 4 nodes."""
    workloads = {"db": ("StatefulSet", 3, "3"), "web": ("Deployment", 4, "2"), "bare": ("ReplicaSet", 2, "1")}
    objects = [
        manifest(kind, name, pod_spec(cpu), replicas=count) | {"apiVersion": "apps/v1"}
        for name, (kind, count, cpu) in workloads.items()
    ]
    nodes = [measured_usage.node(f"node-{number}", "4") for number in range(8)]
    proxy = measured_usage.container("proxy", {"cpu": "500m"})
    with (
        ControlPlane(tmp_path) as server,
        Webhook(server, lambda _: [{"op": "add", "path": "/spec/containers/-", "value": proxy}]) as injector,
    ):
        kubelets = Kubelets(server)
        rule = {"apiGroups": [""], "resources": ["pods"], "operations": ["CREATE"]}
        create(server, injector.configuration("mesh", rule, objectSelector={"matchLabels": {"app": "web"}}))
        probe = ["run", "probe", "--image=app", "--labels=app=web", "--dry-run=server", "-o", "json"]
        wait_until(lambda: "proxy" in server.kubectl(*probe), "the webhook")
        # A ConfigMap stands for the operator's custom resource.
        owner = server.create({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "db"}})
        reference = {"apiVersion": "v1", "kind": "ConfigMap", "name": "db", "uid": owner["metadata"]["uid"]}
        objects[0]["metadata"]["ownerReferences"] = [reference | {"controller": True}]
        create(server, *nodes, *objects)
        wait_for_pods(kubelets, 9)
        rows = [("db", "main", "300m"), ("web", "main", "500m"), ("web", "proxy", "10m"), ("bare", "main", "250m")]
        usage = pd.DataFrame(rows, columns=["workload", "container", "cpu"])
        plan = k8slab.ClusterWhatIf(dump_of(server), progress=False).consolidate(requests=usage)
        assert plan.ok
        assert len(plan.with_current_requests.drainable) < len(plan.drainable) <= 4
        carry_out(plan, server)
        wait_for_pods(kubelets, 9)
        pods = server.list("Pod")
        assert {pod["status"]["phase"] for pod in pods} == {"Running"}
        assert set(running_nodes(kubelets)).isdisjoint(plan.drainable)
        requests = [[item["resources"]["requests"]["cpu"] for item in pod["spec"]["containers"]] for pod in pods]
        assert sorted(requests) == [["250m"]] * 2 + [["3"]] * 3 + [["500m", "500m"]] * 4


def test_drain_of_a_pod_that_is_stuck_terminating_ends(tmp_path):
    """The limits of the script are shortened. The drain fails for a newly stuck pod, and passes over an old one."""
    stuck = {"apiVersion": "v1", "kind": "Pod", **template("shop", "stuck", "0", nodeName="shop-n0")}
    stuck["metadata"] |= {"name": "stuck", "namespace": "shop", "finalizers": ["example.test/cleanup"]}
    with ControlPlane(tmp_path) as server:
        kubelets = Kubelets(server)
        create(server, namespace("shop"), node("shop", 0, 4), single_pod("shop", "web", 1))
        wait_for_pods(kubelets, 1)
        create(server, stuck)
        wait_for_pods(kubelets, 2)
        server.kubectl("delete", "pod", "stuck", "-n", "shop", "--wait=false")
        kubelets.settle(1)
        assert not k8slab.ClusterWhatIf([*dump_of(server), node("shop", 1, 4)], progress=False).drain("shop-n0").ok
        (drain,) = Drain(["shop-n0"]).lines()
        with start(SimpleNamespace(commands=[drain.replace("=30m", "=2s")]), server) as script:
            errors = script.communicate(timeout=60)[1]
        assert (script.returncode, '"stuck"' in errors) == (1, True)
        carry_out(SimpleNamespace(commands=[drain.replace("=3600", "=1")]), server)
