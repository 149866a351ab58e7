"""Small clusters for plans, and a check of a placement that shares no code with the package.

A case has nodes, apps with the node of each pod, one DaemonSet and instance types. Sizes are millicores and MiB. In the
recorded cases, `removable` is the optimum from an exact solver, and `cheapest_known` a price from column generation.
"""

import gzip
import json
from collections import Counter, defaultdict

import numpy as np

import k8slab
from k8slab.simulation import InstanceCatalogue, InstanceType
from tests.support.paths import ROOT

ZONE = "topology.kubernetes.io/zone"
HOST = "kubernetes.io/hostname"
TYPE = "node.kubernetes.io/instance-type"
TYPES = [["small", 2000, 8000, 0.1], ["medium", 4000, 16000, 0.19], ["large", 8000, 32000, 0.36]]
RECORDED = [
    json.loads(line)
    for line in gzip.decompress((ROOT / "tests/recorded/plans/cases.jsonl.gz").read_bytes()).splitlines()
]


def app(name, cpu, nodes, **fields):
    """Return an app. A pod whose node is "" is Pending. `spec` is merged into the pod spec."""
    return {"name": name, "size": [cpu, 100], "nodes": list(nodes), "apart": False, "zone": "", "bare": False, **fields}


def case_of(zones, *apps, daemon=0):
    """Return a case with a medium node for each entry of `zones`, named a, b, c and so on."""
    nodes = [
        {"name": chr(97 + number), "type": "medium", "zone": zone, "size": [4000, 16000]}
        for number, zone in enumerate(zones)
    ]
    return {"nodes": nodes, "apps": list(apps), "daemon": [daemon, 0], "types": TYPES}


def amounts(size):
    return {"cpu": f"{size[0]}m", "memory": f"{size[1]}Mi"}


def pod_spec(size):
    return {"containers": [{"name": "main", "image": "app", "resources": {"requests": amounts(size)}}]}


def workload(kind, name, spec, nodes):
    """Yield a controller, unless `kind` is empty, and its pods."""
    labels = {"app": name}
    owner = {"apiVersion": "apps/v1", "kind": kind, "name": name, "uid": name, "controller": True}
    if kind:
        body = {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": spec}}
        if kind == "ReplicaSet":
            body["replicas"] = len(nodes)
        yield {"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name, "uid": name}, "spec": body}
    for index, node in enumerate(nodes):
        metadata = {"name": f"{name}-{index}", "labels": labels, "ownerReferences": [owner] if kind else []}
        pod = {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec, "status": {"phase": "Pending"}}
        if node:
            pod["spec"] = {**spec, "nodeName": node}
            pod["status"] = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
        yield pod


def job(nodes, cpu=100, **fields):
    """Return the Job train and its pods."""
    controller, *pods = workload("Job", "train", pod_spec([cpu, 100]) | {"restartPolicy": "Never"}, nodes)
    controller["apiVersion"] = "batch/v1"
    controller["spec"] |= {"parallelism": len(nodes), **fields}
    for pod in pods:
        pod["metadata"]["ownerReferences"][0]["apiVersion"] = "batch/v1"
    return [controller, *pods]


def objects_of(case):
    items = []
    for node in case["nodes"]:
        metadata = {"name": node["name"], "labels": {HOST: node["name"], ZONE: node["zone"], TYPE: node["type"]}}
        status = {"allocatable": {**amounts(node["size"]), "pods": "110"}}
        items.append({"apiVersion": "v1", "kind": "Node", "metadata": metadata, "status": status})
    items += workload("DaemonSet", "agent", pod_spec(case["daemon"]), [node["name"] for node in case["nodes"]])
    for one in case["apps"]:
        spec = pod_spec(one["size"]) | one.get("spec", {})
        if one["zone"]:
            spec["nodeSelector"] = {ZONE: one["zone"]}
        if one["apart"]:
            term = {"topologyKey": HOST, "labelSelector": {"matchLabels": {"app": one["name"]}}}
            spec["affinity"] = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
        items += workload("" if one["bare"] else "ReplicaSet", one["name"], spec, one["nodes"])
    return items


def what_if(case, *more, **settings):
    return k8slab.ClusterWhatIf([*objects_of(case), *more], progress=False, **settings)


def catalogue_of(case):
    return InstanceCatalogue(
        InstanceType(name=name, resources=amounts([cpu, memory]), price_per_hour=price)
        for name, cpu, memory, price in case["types"]
    )


def is_valid(case, moves, nodes):
    """Return whether all rules hold after some moves, by pod. `nodes` maps the names of all nodes to size and zone."""
    held = defaultdict(list)
    for one in case["apps"]:
        for index, node in enumerate(one["nodes"]):
            held[moves.get(f"default/{one['name']}-{index}", node)].append(one)
    for node, apps in held.items():
        if node not in nodes:
            return False
        size, zone = nodes[node]
        fits = (np.sum([case["daemon"], *(one["size"] for one in apps)], axis=0) <= size).all()
        is_apart = max(Counter(one["name"] for one in apps if one["apart"]).values(), default=1) == 1
        if not (fits and is_apart and all(one["zone"] in ("", zone) for one in apps)):
            return False
    return True


def destinations(frame):
    return dict(zip(frame["pod"], frame["to_node"], strict=True))


def nodes_of(case, without=()):
    return {node["name"]: (node["size"], node["zone"]) for node in case["nodes"] if node["name"] not in without}


def new_nodes_of(case, plan):
    sizes = {name: [cpu, memory] for name, cpu, memory, _ in case["types"]}
    return {node: (sizes[kind], zone) for node, kind, zone in plan.nodes[["node", "instance_type", "zone"]].to_numpy()}
