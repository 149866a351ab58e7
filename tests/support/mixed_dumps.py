"""Seeded small dumps that mix the features on which plans have gone wrong. All objects are in the namespace default."""

import copy
import random
from typing import NamedTuple

from k8slab.simulation import InstanceCatalogue, InstanceType
from tests.support.kubernetes.cluster_objects import budget, live_pod, node, running

FEATURES = ("operator", "sidecar", "cron-job", "zero-replicas", "no-requests", "finalizer", "gpu", "spot")
GPU = "nvidia.com/gpu"
TYPE = "node.kubernetes.io/instance-type"
CAPACITY_TYPE = "karpenter.sh/capacity-type"
# By instance type: the cores, the GPUs and the price. Each core comes with 4 GiB.
TYPES = {
    "cpu-2": (2, 0, 0.11),
    "cpu-4": (4, 0, 0.2),
    "cpu-8": (8, 0, 0.39),
    "cpu-16": (16, 0, 0.76),
    "gpu-4": (4, 1, 0.9),
}
SPOT_SHARE = 0.3
SIDECAR_MILLI = 200
_AGENT_MILLI = 100


class MixedDump(NamedTuple):
    """A generated cluster.

    objects  : the dump, in which every pod runs and no node is overcommitted
    features : those of `FEATURES` that it has. Each has a workload or pod of its own name, such as default/sidecar.
               There are also the Deployments web0 and web1, and the DaemonSet agent
    """

    objects: list[dict]
    features: frozenset[str]

    def of(self, kind):
        return [item for item in self.objects if item["kind"] == kind]

    def prices(self):
        """Return the price per hour of each node."""
        labels = {item["metadata"]["name"]: item["metadata"]["labels"] for item in self.of("Node")}
        shares = {"spot": SPOT_SHARE, "on-demand": 1}
        return {name: TYPES[own[TYPE]][2] * shares[own[CAPACITY_TYPE]] for name, own in labels.items()}


def catalogue():
    """Return the types of all mixed dumps, with spot prices."""
    return InstanceCatalogue(
        InstanceType(
            name=name, resources=_resources(name), price_per_hour=price, spot_price_per_hour=price * SPOT_SHARE
        )
        for name, (_, _, price) in TYPES.items()
    )


def mixed_dump(seed, features=None):
    """Return a cluster of 4 to 8 nodes in one or two zones. By default, each feature has a chance of 60%."""
    rng = random.Random(seed)
    if features is None:
        features = [name for name in FEATURES if rng.random() < 0.6]
    assert set(features) <= set(FEATURES), features
    cluster = _Cluster(rng, features)
    if "gpu" in features:
        spec = _spec(1000, tolerations=[{"key": GPU, "operator": "Exists"}])
        spec["containers"][0]["resources"]["limits"] = {GPU: "1"}
        cluster.objects += running("Deployment", "gpu", ["gpu-0"], spec)
    if "spot" in features:
        cluster.objects += running("Deployment", "spot", ["node-0"], _spec(500, nodeSelector={CAPACITY_TYPE: "spot"}))
        cluster.free["node-0"] -= 500
    if "operator" in features:
        controller, *_ = cluster.add("StatefulSet", "operator", rng.choice([1000, 1500]))
        owner = {"apiVersion": "example.test/v1", "kind": "Database", "name": "db", "uid": "db", "controller": True}
        controller["metadata"]["ownerReferences"] = [owner]
    if "sidecar" in features:
        _, *pods = cluster.add("Deployment", "sidecar", 500, injected_milli=SIDECAR_MILLI)
        is_native = rng.random() < 0.5
        for pod in pods:  # A webhook has added the container, so the template lacks it.
            proxy = _container("proxy", SIDECAR_MILLI)
            if is_native:
                pod["spec"]["initContainers"] = [{**proxy, "restartPolicy": "Always"}]
            else:
                pod["spec"]["containers"].append(proxy)
    for name in ("web0", "web1"):
        cluster.add("Deployment", name, rng.choice([250, 500, 900]))
    cluster.objects.append(budget("web0", maxUnavailable=1))
    if "no-requests" in features:
        cluster.add("Deployment", "no-requests", 0)
    if "zero-replicas" in features:
        cluster.objects += running("Deployment", "zero-replicas", [], _spec(1000))
    if "cron-job" in features:
        job = {"spec": {"template": {"spec": _spec(rng.choice([500, 1500]), restartPolicy="Never")}}}
        metadata = {"name": "cron-job", "namespace": "default", "uid": "cron-job"}
        spec = {"schedule": "0 * * * *", "jobTemplate": job}
        cluster.objects.append({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": metadata, "spec": spec})
    if "finalizer" in features:
        pod = live_pod("finalizer", rng.choice(list(cluster.free)), _spec(100))
        pod["metadata"] |= {"finalizers": ["example.test/cleanup"], "deletionTimestamp": "2026-01-01T00:00:00Z"}
        cluster.objects.append({**pod, "status": {"phase": "Failed"}})
    return MixedDump([copy.deepcopy(item) for item in cluster.objects], frozenset(features))


class _Cluster:
    """The objects so far, and the free millicores of each node without GPUs."""

    def __init__(self, rng, features):
        self.rng = rng
        self.objects = []
        self.free = {}
        zones = rng.choice(["a", "ab"])
        for number in range(rng.randint(4, 6)):
            name = f"node-{number}"
            kind = rng.choice(["cpu-4", "cpu-4", "cpu-8"])
            self.objects.append(_node(name, kind, zones[number % len(zones)], "spot" in features and number < 2))
            self.free[name] = 1000 * TYPES[kind][0] - _AGENT_MILLI
        if "gpu" in features:
            taints = [{"key": GPU, "effect": "NoSchedule"}]
            self.objects += [_node(f"gpu-{n}", "gpu-4", "a", False, taints=taints) for n in range(rng.randint(1, 2))]
        names = [item["metadata"]["name"] for item in self.objects]
        self.objects += running("DaemonSet", "agent", names, _spec(_AGENT_MILLI, tolerations=[{"operator": "Exists"}]))

    def add(self, kind, name, milli, injected_milli=0):
        """Add a workload with two or three pods on random nodes that have room, and return its objects."""
        hosts = []
        for _ in range(self.rng.randint(2, 3)):
            host = self.rng.choice([host for host, free in self.free.items() if free >= milli + injected_milli])
            self.free[host] -= milli + injected_milli
            hosts.append(host)
        added = [copy.deepcopy(item) for item in running(kind, name, hosts, _spec(milli))]
        self.objects += added
        return added


def _resources(kind):
    cores, gpus, _ = TYPES[kind]
    return {"cpu": str(cores), "memory": f"{4 * cores}Gi", "pods": "110", **({GPU: str(gpus)} if gpus else {})}


def _node(name, kind, zone, is_spot, **spec):
    made = node(name, zone, labels={TYPE: kind, CAPACITY_TYPE: "spot" if is_spot else "on-demand"}, **spec)
    made["status"] = {"allocatable": _resources(kind), "conditions": [{"type": "Ready", "status": "True"}]}
    return made


def _container(name, milli):
    """Return a container that requests 1 MiB for each millicore, or nothing."""
    resources = {"requests": {"cpu": f"{milli}m", "memory": f"{milli}Mi"}} if milli else {}
    return {"name": name, "image": f"example.test/{name}:1", "resources": resources}


def _spec(milli, **fields):
    return {"containers": [_container("main", milli)], **fields}
