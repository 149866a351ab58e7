"""Kubernetes objects for benchmarks: nodes of six shapes in three zones, and the pods of several apps."""

from collections.abc import Callable
from dataclasses import replace
from typing import Any, Final, NamedTuple

import numpy as np

import k8slab
from k8slab.domain.cluster.columns import Names
from tests.reference.kube.scenario import expectation

ZONE, HOSTNAME = "topology.kubernetes.io/zone", "kubernetes.io/hostname"
REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
PREFERRED = "preferredDuringSchedulingIgnoredDuringExecution"
HARD: Final = {"whenUnsatisfiable": "DoNotSchedule"}
SOFT: Final = {"whenUnsatisfiable": "ScheduleAnyway"}
Object = dict[str, Any]
SpecFactory = Callable[[int], Object]


def selector(app: int) -> Object:
    return {"matchLabels": {"app": f"app-{app}"}}


def no_constraints(app: int) -> Object:
    return {}


def spread(*rules: Object) -> SpecFactory:
    """Topology spread constraints. Each rule gives `topologyKey` and `whenUnsatisfiable`."""
    return lambda app: {
        "topologySpreadConstraints": [{"maxSkew": 1, "labelSelector": selector(app), **rule} for rule in rules]
    }


def host_anti_affinity(app: int) -> Object:
    """Required anti-affinity: at most one pod of an app per host."""
    return {"podAntiAffinity": {REQUIRED: [{"topologyKey": HOSTNAME, "labelSelector": selector(app)}]}}


def zone_affinity(app: int) -> Object:
    """Preferred affinity: the pods of an app in one zone."""
    term = {"topologyKey": ZONE, "labelSelector": selector(app)}
    return {"podAffinity": {PREFERRED: [{"weight": 50, "podAffinityTerm": term}]}}


def disk_affinity(app: int) -> Object:
    """Preferred node affinity for one of two disk types."""
    rule = {"key": "disk", "operator": "In", "values": [("ssd", "hdd")[app % 2]]}
    return {"nodeAffinity": {PREFERRED: [{"weight": 10, "preference": {"matchExpressions": [rule]}}]}}


def affinity(*terms: SpecFactory) -> SpecFactory:
    """Combine several affinity terms."""
    return lambda app: {"affinity": {key: value for term in terms for key, value in term(app).items()}}


def nodes(count: int, tainted: bool = False) -> list[Object]:
    """Return nodes whose names sort in row order. With `tainted`, every fourth has a PreferNoSchedule taint."""
    taint = {"key": "old", "value": "", "effect": "PreferNoSchedule"}
    return [
        {
            "kind": "Node",
            "metadata": {
                "name": f"n{i:05}",
                "labels": {HOSTNAME: f"n{i:05}", ZONE: "abc"[i % 3], "disk": ("ssd", "hdd")[i % 5 > 1]},
            },
            "spec": {"taints": [taint]} if tainted and i % 4 == 0 else {},
            "status": {
                "allocatable": {"cpu": ("8", "16", "32")[i // 3 % 3], "memory": f"{32 * (1 + i % 2)}Gi", "pods": "110"}
            },
        }
        for i in range(count)
    ]


def services(apps: int) -> list[Object]:
    """Return one Service per app, which enables kube-scheduler's default topology spread."""
    return [
        {
            "kind": "Service",
            "metadata": {"name": f"s{app}", "namespace": "default"},
            "spec": {"selector": {"app": f"app-{app}"}},
        }
        for app in range(apps)
    ]


def pod(app: int, spec_of: SpecFactory) -> Object:
    """Return a pod of an app. There are up to 200 distinct requests."""
    requests = {"cpu": f"{50 * (1 + app % 20)}m", "memory": f"{128 * (1 + app // 20 % 10)}Mi"}
    spec = {"containers": [{"name": "c", "image": "app", "resources": {"requests": requests}}], **spec_of(app)}
    metadata = {"name": f"p{app}", "namespace": "default", "labels": {"app": f"app-{app}"}}
    return {"kind": "Pod", "metadata": metadata, "spec": spec, "status": {}}


class Deployments(NamedTuple):
    """A cluster and shuffled pods, as k8slab inputs and as objects for the reference scheduler."""

    cluster: k8slab.Cluster
    workload: k8slab.Workload
    objects: dict[str, list[Object]]
    apps: np.ndarray

    def place_by_reference(self, pods: int) -> list[int]:
        """Return the node rows that the plain Python reference scheduler chooses for the first pods."""
        kinds = self.objects["pods"]
        pending = [
            {**kinds[app], "metadata": {**kinds[app]["metadata"], "name": f"p{i}"}}
            for i, app in enumerate(self.apps[:pods].tolist())
        ]
        scenario: Object = {key: {"items": self.objects[key]} for key in ("nodes", "services")}
        scenario |= {"category": "sequence", "pluginConfig": [], "pods": {"items": []}, "pending": {"items": pending}}
        return [int(step["chosen"][1:]) for step in expectation(scenario)["steps"]]


def deployments(
    count: int, apps: int, pods: int, spec_of: SpecFactory, *, with_services: bool = False, tainted: bool = False
) -> Deployments:
    """Build `count` nodes, and `pods` pods that belong to `apps` apps."""
    objects = {"nodes": nodes(count, tainted), "services": services(apps) if with_services else []}
    objects["pods"] = [pod(app, spec_of) for app in range(apps)]
    order = np.random.default_rng(0).permutation(np.arange(pods) % apps)
    cluster = k8slab.Cluster.from_kubernetes({"kind": "List", "items": [*objects["nodes"], *objects["services"]]})
    kinds = k8slab.Workload.from_kubernetes({"kind": "List", "items": objects["pods"]})
    return Deployments(cluster, replace(kinds.take(order), names=Names(prefix="p", count=pods)), objects, order)
