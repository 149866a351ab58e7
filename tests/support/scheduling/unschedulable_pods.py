"""Clusters with one unschedulable pod, as inputs for `smallest_change`."""

from typing import Any

from k8slab import Workload
from k8slab.experiments.scheduling.placement import build_columns
from tests.reference.kube.objects import REQUIRED
from tests.reference.naive_smallest_change import Json
from tests.support.scheduling.scenarios import complete_cluster

ZONE, HOSTNAME = "topology.kubernetes.io/zone", "kubernetes.io/hostname"


def node(name: str, zone: str = "", cpu: str = "2", pods: int = 10, **spec: Any) -> Json:
    labels = {HOSTNAME: name, **({ZONE: zone} if zone else {}), **spec.pop("labels", {})}
    allocatable = {"cpu": cpu, "memory": "8Gi", "pods": str(pods)}
    metadata = {"name": name, "labels": labels}
    return {"kind": "Node", "metadata": metadata, "spec": spec, "status": {"allocatable": allocatable}}


def pod(name: str, on: str = "", cpu: str = "", app: str = "web", port: int = 0, **spec: Any) -> Json:
    container: Json = {"name": "c", "image": "app", "resources": {"requests": {"cpu": cpu} if cpu else {}}}
    if port:
        container["ports"] = [{"containerPort": port, "hostPort": port}]
    status = {"nominatedNodeName": spec.pop("nominated")} if "nominated" in spec else {}
    labels = {"app": app}
    return {
        "kind": "Pod",
        "metadata": {"name": name, "namespace": "default", "labels": labels},
        "spec": {"containers": [container], **({"nodeName": on} if on else {}), **spec},
        "status": {"phase": "Running" if on else "Pending", **status},
    }


def term(app: str, key: str) -> Json:
    return {"topologyKey": key, "labelSelector": {"matchLabels": {"app": app}}}


def near(*terms: Json) -> Json:
    return {"podAffinity": {REQUIRED: list(terms)}}


def far(*terms: Json) -> Json:
    return {"podAntiAffinity": {REQUIRED: list(terms)}}


def spread(key: str = ZONE, skew: int = 1, app: str = "web", **more: Any) -> Json:
    made = {"topologyKey": key, "maxSkew": skew, "labelSelector": {"matchLabels": {"app": app}}}
    return {**made, "whenUnsatisfiable": "DoNotSchedule", **more}


def inputs(objects: list[Json], asked: Json) -> tuple[Any, Any]:
    items = {"kind": "List", "apiVersion": "v1", "items": objects}
    workload = Workload.from_kubernetes({"kind": "List", "apiVersion": "v1", "items": [asked]}, "given")
    return build_columns(complete_cluster(items), workload)


APPS, KEYS = ("web", "db"), (ZONE, HOSTNAME)


def large(spec: Json) -> tuple[Any, Any]:
    """5,000 nodes with 50 taints in 3 zones, each with two pods; a 6th of the cpu is free."""
    nodes, pods = [], []
    for number in range(5_000):
        taints = [{"key": "team", "value": f"t{number % 50}", "effect": "NoSchedule"}]
        nodes.append(node(f"n{number}", f"z{number % 3}", "3", taints=taints))
        pods += [
            pod(f"e{number}-{i}", f"n{number}", "900m", APPS[i], affinity=far(term("x", HOSTNAME))) for i in range(2)
        ]
    return inputs([*nodes, *pods], pod("p", cpu="1", **spec))


# A pod spec for `large`; the size and number of its smallest changes; whether the search is complete.
LARGE_CASES = [
    ({}, 1, 50, True),
    # The label, the two terms, and one of the taints.
    (
        {"nodeSelector": {"disk": "ssd"}, "affinity": {**near(term("x", ZONE)), **far(term("web", HOSTNAME))}},
        4,
        50,
        True,
    ),
    # Among nodes with the same taint, the zones hold 33, 34 and 33 pods.
    ({"topologySpreadConstraints": [spread(nodeTaintsPolicy="Honor")]}, 1, 50, True),
    # Taint, zone and spread. The 50 taints affect the spread counts, so the search is incomplete.
    (
        {"nodeSelector": {ZONE: "z9"}, "topologySpreadConstraints": [spread(nodeTaintsPolicy="Honor", minDomains=9)]},
        3,
        5,
        False,
    ),
]
LARGE_IDS = ["plain", "affinity", "spread", "interaction"]
