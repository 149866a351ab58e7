"""Write stored/ and expected.json with the installed k8slab.

Run `python -m tests.compat.record` once per release. Running it again to make a failing check pass
discards the baseline.
The TOML files and profile.json in stored/ are inputs; this script does not write them.
"""

import dataclasses
import json
import pickle

import numpy as np

import k8slab
from k8slab import raft
from k8slab.simulation import Deployment, HorizontalAutoscaler, InstanceCatalogue, Load
from tests.compat.programs import FORMATS, PROGRAMS, STORED, dumped_inputs, plain, stored_inputs

ZONE, HOST = "topology.kubernetes.io/zone", "kubernetes.io/hostname"
REQUIRED, PREFERRED = (f"{how}DuringSchedulingIgnoredDuringExecution" for how in ("required", "preferred"))
WEB = {"matchLabels": {"app": "web"}}


def item(kind, name, spec, status=None, version="v1", **metadata):
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name, **metadata}, "spec": spec, "status": status}


def node(number):
    taints = [{"key": "dedicated", "value": "gpu", "effect": "NoSchedule"}] if number == 4 else []
    allocatable = {"cpu": "4", "memory": "16Gi", "pods": "110", "nvidia.com/gpu": str(2 * len(taints))}
    status = {"allocatable": allocatable, "images": [{"names": ["web:1"], "sizeBytes": 400_000_000}][: number % 2]}
    labels = {ZONE: f"zone-{number % 3}", HOST: f"node-{number}", "empty": "", "rack": f"0{number}", "area": "NA"}
    return item("Node", f"node-{number}", {"taints": taints, "unschedulable": number == 5}, status, labels=labels)


def pod(name, cpu="500m", status=None, ports=(), limits=None, **spec):
    resources = {"requests": {"cpu": cpu, "memory": "1Gi"}, "limits": limits}
    containers = [{"name": "main", "image": "web:1", "resources": resources, "ports": list(ports)}]
    app = name.partition("-")[0]
    owners = [{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": app, "controller": True}]
    return item("Pod", name, {"containers": containers, **spec}, status, labels={"app": app}, ownerReferences=owners)


def dump():
    """An invented cluster with running and nominated pods, a budget, and the kinds of constraints that pods have."""
    running = {"phase": "Running", "startTime": "2024-01-01T00:00:00.123456789Z"}
    by_host, by_zone = ({"labelSelector": WEB, "topologyKey": key} for key in (HOST, ZONE))
    in_zone = {"matchExpressions": [{"key": ZONE, "operator": "In", "values": ["zone-1"]}]}
    apart = {"podAntiAffinity": {REQUIRED: [by_host]}}
    spread = [{**by_zone, "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}]
    items = [
        *map(node, range(6)),
        *(pod(f"web-{n}", "1", running, nodeName=f"node-{n}", affinity=apart) for n in range(3)),
        pod("db-0", "2", running, nodeName="node-3", volumes=[{"name": "scratch", "emptyDir": {}}]),
        pod("web-3", affinity=apart, topologySpreadConstraints=spread),
        pod("cache-0", affinity={"podAffinity": {PREFERRED: [{"weight": 50, "podAffinityTerm": by_zone}]}}),
        pod("zonal-0", affinity={"nodeAffinity": {REQUIRED: {"nodeSelectorTerms": [in_zone]}}}),
        pod("edge-0", ports=[{"containerPort": 80, "hostPort": 80}], nodeSelector={"rack": "02"}),
        pod("train-0", limits={"nvidia.com/gpu": "1"}, tolerations=[{"key": "dedicated", "operator": "Exists"}]),
        pod("promised-0", status={"nominatedNodeName": "node-0"}, priority=10),
        pod("urgent-0", "3500m", priority=1000),
        pod("huge-0", "64", tolerations=[{"key": "a", "effect": "NoExecute", "tolerationSeconds": 60}]),
        item("Namespace", "default", {}, labels={"team": "shop"}),
        item("Service", "web", {"selector": {"app": "web"}}),
        item("ReplicaSet", "web", {"selector": WEB}, version="apps/v1"),
        item(
            "PodDisruptionBudget", "web", {"selector": WEB, "minAvailable": 2}, {"disruptionsAllowed": 1}, "policy/v1"
        ),
    ]
    return {"apiVersion": "v1", "kind": "List", "items": items}


def write_json(path, value):
    path.write_text(json.dumps(value, indent=1) + "\n", encoding="utf-8")


def main():
    write_json(STORED / "dump.json", dump())
    cluster, workload = dumped_inputs()
    times = np.arange(1, len(workload) + 1) * (10**9 + 1)
    for suffix in FORMATS:
        cluster.save(STORED / f"nodes.{suffix}")
        workload.save(STORED / f"pods.{suffix}")
        dataclasses.replace(workload, arrival_ns=times, duration_ns=60 * times).save(STORED / f"trace.{suffix}")
        for loaded, saved in zip(stored_inputs(suffix), (cluster, workload), strict=True):
            assert loaded.content_hash() == saved.content_hash()
    InstanceCatalogue.example().save(STORED / "types.csv")
    comparison = k8slab.compare(cluster, workload, seeds=range(2), progress=False)
    write_json(STORED / "manifest.json", comparison.manifest())
    schedule = raft.random_schedule(5, 3)
    (STORED / "raft-schedule.txt").write_text(f"{schedule!r}\n", encoding="utf-8")
    api = Deployment("api", {"cpu": "200m"}, replicas=2, load=Load(cpu=1))
    pickles = {
        "cluster": cluster,
        "workload": workload,
        "comparison": comparison,
        "raft-schedule": schedule,
        "placement": k8slab.schedule(cluster, workload, progress=False),
        "simulation": k8slab.Simulation(cluster, api, autoscalers=[HorizontalAutoscaler("api", 1, 8)], seed=4),
    }
    for name, value in pickles.items():
        (STORED / f"{name}.pickle").write_bytes(pickle.dumps(value, protocol=4))
    write_json(STORED.with_name("expected.json"), {name: plain(program()) for name, program in PROGRAMS.items()})


if __name__ == "__main__":
    main()
