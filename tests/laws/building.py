"""Turn a study into the objects of the public API."""

import json

import pandas as pd

import k8slab
from k8slab import simulation as sim
from tests.support.simulation.pod_actions import RandomActions

KINDS = {
    "horizontal": sim.HorizontalAutoscaler, "threshold": sim.ThresholdAutoscaler, "vertical": sim.VerticalAutoscaler,
    "descheduler": sim.Descheduler, "cluster": sim.ClusterAutoscaler, "karpenter": sim.Karpenter,
    "list": sim.ListedFailures, "node": sim.NodeFailures, "zone": sim.ZoneFailures, "pod-crash": sim.PodCrashes,
    "pod-hang": sim.PodHangs, "spot": sim.SpotInterruptions, "poisson": sim.Poisson, "exponential": sim.Exponential,
    "images": sim.ImagePulls, "files": sim.FileTransfers, "containers": sim.ColdStarts,
}  # fmt: skip
CLASSES = {
    "deployment": sim.Deployment, "statefulset": sim.StatefulSet, "job": sim.Job, "daemonset": sim.DaemonSet,
    "stream": sim.PodStream, "update": sim.WorkloadUpdate, "budget": sim.DisruptionBudget, "drain": sim.Drain,
    "namespace": sim.Namespace, "quotas": sim.Quota, "store": sim.Store, "checkpoints": sim.Checkpoints,
    "groups": sim.NodeGroup, "node_pools": sim.NodePool, "instance_type": sim.InstanceType,
    "instance_types": sim.InstanceType, "load": sim.Load, "schedulers": sim.Schedulers, "usage": sim.Usage,
    "pods": lambda requests: k8slab.Workload.from_frame(pd.DataFrame([{"pod": "shape", **requests}])),
}  # fmt: skip


def build(key, value):
    """Return the object for the value of a key of a scenario."""
    if isinstance(value, list):
        return [build(key, item) for item in value]
    if not isinstance(value, dict) or not (key in CLASSES or "kind" in value):
        return value
    make = KINDS[value["kind"]] if "kind" in value else CLASSES[key]
    return make(**{name: build(name, item) for name, item in value.items() if name != "kind"})


def services(study):
    return [*study.get("deployment", ()), *study.get("statefulset", ())]


def of_kind(study, *kinds):
    return [item for key in ("autoscaler", "fault") for item in study.get(key, ()) if item["kind"] in kinds]


def has_partition(study):
    return any(event.get("effect") == "partition" for fault in of_kind(study, "list") for event in fault["events"])


def types_of(study):
    owner = study.get("cluster") or of_kind(study, "cluster", "karpenter")[0]
    return [group["instance_type"] for group in owner.get("groups", ())] or owner["node_pools"][0]["instance_types"]


def cluster_of(study):
    if "cluster" in study:
        return sim.cluster_of(build("groups", study["cluster"]["groups"]))
    return sim.cluster_of(build("autoscaler", of_kind(study, "cluster", "karpenter")[0]).groups)


def is_elastic(study):
    return any("max_pods" in row for row in study.get("pods", ()))


def trace_of(study):
    table = pd.DataFrame(study["pods"])
    sizes = {
        name: table.pop(name).repeat(table["count"]).to_numpy() for name in ("min_pods", "max_pods") if name in table
    }
    trace = k8slab.Workload.from_frame(table)
    return trace.with_arrays(**sizes) if sizes else trace


def simulation_of(study, cluster=None, **settings):
    def each(key):
        return build(key, study.get(key, []))

    parts = [trace_of(study)] if study.get("pods") else []
    parts += [part for key in ("stream", "deployment", "statefulset", "job", "daemonset") for part in each(key)]
    plain = ("seed", "policy", "start_ready", "usage", "queue", "checkpoints", "store", "schedulers", "start_delays")
    settings |= {key: each(key) for key in plain if key in study}
    if {"health", "budget", "drain"} & set(study):
        probes = {name: sim.Probes(**value) for name, value in study.get("health", {}).get("probes", {}).items()}
        settings["health"] = sim.Health(budgets=each("budget"), drains=each("drain"), probes=probes)
    settings |= {f"{key}s": each(key) for key in ("autoscaler", "fault", "update", "namespace")}
    if "actions" in study:
        actions = RandomActions(fixed=[item["deployment"] for item in of_kind(study, "vertical")])
        settings["controllers"] = [*settings.get("controllers", ()), actions]
    if "spot_prices" in study:
        settings["spot_prices"] = pd.DataFrame(study["spot_prices"])
    return k8slab.Simulation(cluster_of(study) if cluster is None else cluster, parts, **settings)


def run_of(study, **settings):
    return simulation_of(study, **settings).run(study["until"], progress=False)


def toml(value):
    if isinstance(value, dict):
        return "{" + ", ".join(f"{json.dumps(key)} = {toml(item)}" for key, item in value.items()) + "}"
    return "[" + ", ".join(map(toml, value)) + "]" if isinstance(value, list) else json.dumps(value)
