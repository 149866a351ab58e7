"""Run the timelines that were recorded on a Kubernetes 1.34.3 control plane, and compare their counts.

A case has a dump, or manifests with a demand; faults and changes; and recordings of counts as [time, value] steps.
"""

import gzip
import json
from collections import defaultdict
from functools import cache
from pathlib import Path

import numpy as np
import pandas as pd

import k8slab
from k8slab import simulation as sim

STEP_S = 5
# A count may be outside the tolerance for this long in total.
ALLOWED_S = 10


@cache
def cases():
    with gzip.open(Path(__file__).parents[1] / "recorded/timelines/cases.jsonl.gz", "rt") as lines:
        return {case["id"]: case for case in map(json.loads, lines)}


def _changes(case, operation):
    return [step for step in case["changes"] if step["op"] == operation]


def _value_at(points, time_s):
    return ([points[0][1]] + [value for at, value in points if at <= time_s])[-1]


def _disturbances(case, prefix, offset):
    """Return the faults, updates and drains of a case. The recordings call a partition "silent"."""
    events = [
        {**fault, "at": fault["at"] + offset, "effect": fault["effect"].replace("silent", "partition")}
        for fault in case["faults"]
    ]
    for step in _changes(case, "delete_node"):
        events.append({"at": step["at"] + offset, "node": step["node"], "effect": "delete"})
    updates = []
    for step in _changes(case, "scale"):
        updates.append(sim.WorkloadUpdate(prefix + step["workload"], step["at"] + offset, replicas=step["replicas"]))
    for step in _changes(case, "restart"):
        updates.append(sim.WorkloadUpdate(prefix + step["workload"], step["at"] + offset, restart=True))
    drains = [sim.Drain(node=step["node"], at=step["at"] + offset) for step in _changes(case, "drain")]
    return {
        "faults": [sim.ListedFailures(events=events)] if events else [],
        "updates": updates,
        "health": sim.Health(drains=drains) if drains else None,
    }


def _deployment(case, item):
    name = item["metadata"]["name"]
    pod = item["spec"]["template"]
    load = None
    if points := case["demand"].get(name):
        # The imitated metrics server reported each demand from its own instant on, so the change precedes that scrape.
        load = pd.Series({0: points[0][1], **{at + case["warm_up"] - 1e-6: cores for at, cores in points}})
    return sim.Deployment(
        name,
        pod["spec"]["containers"][0]["resources"]["requests"],
        replicas=item["spec"]["replicas"],
        namespace="shop",
        labels=pod["metadata"]["labels"],
        spec={key: value for key, value in pod["spec"].items() if key in ("nodeSelector", "topologySpreadConstraints")},
        startup=case["startup"][name],
        load=load,
    )


def _autoscaler(case, item):
    spec = item["spec"]
    metrics = [dict(metric) for metric in spec["metrics"]]
    for metric in metrics:
        if metric["type"] != "Resource":
            points = case["metrics"][metric[metric["type"].lower()]["metric"]["name"]]
            metric["source"] = lambda ns, points=points: _value_at(points, ns / 1e9 - case["warm_up"])
    name = item["metadata"]["name"]
    return sim.HorizontalAutoscaler(
        name, spec["minReplicas"], spec["maxReplicas"], metrics, behavior=spec.get("behavior")
    )


def simulation_of(case, seed):
    if "dump" in case:
        settings = _disturbances(case, "shop/", 0)
        return k8slab.Simulation.from_kubernetes(case["dump"], job_duration=case["job_duration"], seed=seed, **settings)
    by_kind = defaultdict(list)
    for item in case["manifests"]:
        by_kind[item["kind"]].append(item)
    quotas = [sim.Quota(hard=item["spec"]["hard"]) for item in by_kind["ResourceQuota"]]
    return k8slab.Simulation(
        k8slab.Cluster.from_kubernetes(case["nodes"]),
        [_deployment(case, item) for item in by_kind["Deployment"]],
        autoscalers=[_autoscaler(case, item) for item in by_kind["HorizontalPodAutoscaler"]],
        namespaces=[sim.Namespace(name="shop", quotas=quotas)] if quotas else [],
        seed=seed,
        **_disturbances(case, "", case["warm_up"]),
    )


def _counts(view):
    counts = {"nodes not ready": sum(node.state in ("unknown", "not_ready") for node in view.nodes())}
    for workload in view.workloads():
        app = workload.name.removeprefix("shop/")
        counts[f"{app} replicas"] = workload.replicas
        counts[f"{app} pods"] = sum(not pod.terminating for pod in view.pods(workload=workload.name))
        counts[f"{app} ready"] = workload.ready
        counts[f"{app} unscheduled"] = workload.pending
        if workload.kind == "Job":
            succeeded = view.pods(workload=workload.name, phase="succeeded")
            counts[f"{app} succeeded"] = sum(not pod.terminating for pod in succeeded)
    return counts


def simulate(case, seed):
    """Return the simulated timeline, in the form of a recorded one."""
    offset = case.get("warm_up", 0)
    run = simulation_of(case, seed).start(offset + case["until"] + 1, progress=False).advance(offset)
    timeline = defaultdict(list)
    for time_s in range(0, case["until"], STEP_S):
        counts = _counts(run.view)
        state = run._world.state
        taints = [state.node_taints(state.node_row(node.name)) for node in run.view.nodes()]
        counts["nodes tainted"] = sum(any(taint.effect == "NoExecute" for taint in own) for own in taints)
        for name, count in counts.items():
            timeline[name].append([time_s, count])
        run.advance(STEP_S)
    return timeline


def _per_second(points, until):
    times, values = np.array(points, dtype=float).T
    return values[np.searchsorted(times, np.arange(until), side="right") - 1]


def _outside(one, other, seconds):
    """Return the seconds at which `one` is outside the range that `other` covers within `seconds` of that time."""
    windows = np.lib.stride_tricks.sliding_window_view(np.pad(other, seconds, mode="edge"), 2 * seconds + 1)
    return ((one < windows.min(axis=1)) | (one > windows.max(axis=1)))[:-seconds]


def differences(case, seed):
    """Return the seconds outside the tolerance of each count that has too many, for the closest recording."""
    simulated = simulate(case, seed)
    tolerance_s = case["tolerance"]["seconds"]
    results = []
    for recording in case["recordings"]:
        wrong = {}
        for name, points in recording["timeline"].items():
            real = _per_second(points, case["until"])
            model = _per_second(simulated[name], case["until"])
            wrong[name] = int((_outside(real, model, tolerance_s) | _outside(model, real, tolerance_s)).sum())
        results.append({name: seconds for name, seconds in wrong.items() if seconds > ALLOWED_S})
    return min(results, key=lambda wrong: sum(wrong.values()))
