"""Replay the recordings of the VerticalPodAutoscaler 1.7.1.

A case has the parameters of its usage, and what was recorded: the last target and bounds as [mCPU, bytes], and each
eviction or resize as [second, mCPU, bytes].
"""

import gzip
import json
import math
import random
import warnings

import pandas as pd

import k8slab
from k8slab import simulation as sim
from tests.support.paths import ROOT

with gzip.open(ROOT / "tests/recorded/vpa/cases.json.gz", "rt") as file:
    CASES = {case["name"]: case for case in json.load(file)["cases"]}
NODE_BYTES = 2**38


def samples(shape, minutes):
    """Return one whole amount for each minute, from minute 0."""
    rng = random.Random(shape["seed"])
    amounts, burst_end = [], 0
    for minute in range(minutes + 1):
        swing = shape.get("swing", 0) * math.sin(2 * math.pi * minute / 1440)
        factor = 1 + swing + shape.get("growth", 0) * minute / 1440
        if rng.random() < shape.get("burst_chance", 0):
            burst_end = minute + shape["burst_minutes"]
        if minute < burst_end or minute >= shape.get("step_minute", math.inf):
            factor *= shape["burst_factor"]
        amounts.append(round(shape["base"] * factor * (1 + shape["noise"] * (2 * rng.random() - 1))))
    return amounts


def quantities(*amounts):
    """Return the sums of mappings of mCPU and bytes."""
    totals = {key: sum(item[key] for item in amounts) for key in amounts[0]}
    return {key: f"{value}m" if key == "cpu" else value for key, value in totals.items()}


def usage_table(case):
    minutes, tables = case["minutes"], []
    for item in case["containers"]:
        cores = [milli / 1000 for milli in samples(item["cpu"], minutes)]
        columns = {
            case["clock"]: range(0, 60 * minutes + 1, 60),
            "cpu": cores,
            "memory": samples(item["memory"], minutes),
        }
        tables.append(pd.DataFrame({"workload": "web", "container": item["name"], **columns}))
    return pd.concat(tables) if len(tables) > 1 else tables[0].drop(columns="container")


def simulate(case):
    usage, load, spec, others = usage_table(case), None, {}, []
    if case.get("as_load"):
        load = pd.Series(usage.pop("cpu").to_numpy() * case["replicas"], index=usage["time"].to_numpy())
    if free := case.get("free_memory"):  # Each pod has a node of its own, of which an agent uses all other memory.
        apart = {"labelSelector": {"matchLabels": {"app": "web"}}, "topologyKey": "kubernetes.io/hostname"}
        spec = {"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [apart]}}}
        others = [sim.DaemonSet("agent", {"cpu": "100m", "memory": "1Gi"}, priority=2_000_001_000)]
        agent = {"workload": ["agent"], case["clock"]: 0, "cpu": 0.1, "memory": NODE_BYTES - free}
        usage = pd.concat([usage, pd.DataFrame(agent)])
    cluster = k8slab.Cluster.from_frame({"node": [f"n{i}" for i in range(12)], "cpu": 128, "memory": NODE_BYTES})
    requests, limits = (quantities(*(item[key] for item in case["containers"])) for key in ("requests", "limits"))
    options = {"labels": {"app": "web"}, "spec": spec, "load": load, "limits": limits or None}
    web = sim.Deployment("web", requests, replicas=case["replicas"], **options)
    sizer = sim.VerticalAutoscaler(
        "web", case["mode"], quantities(case["min_allowed"]), quantities(case["max_allowed"])
    )
    with warnings.catch_warnings():
        warnings.filterwarnings("ignore", category=k8slab.errors.InputWarning)
        simulation = k8slab.Simulation(cluster, [web, *others], autoscalers=[sizer], usage=usage)
        return simulation.run(60 * case["minutes"] + 1, progress=False)


def replay(case):
    """Return the same values as `case["recorded"]`, from the public frames of a run."""
    frames = simulate(case).frames
    last = frames.recommendations[frames.recommendations["time_ns"] == case["minutes"] * 60 * 10**9]
    kinds = ("target", "lower", "upper")
    seen = {kind: last[[f"{kind}_cpu_milli", f"{kind}_memory_bytes"]].to_numpy().tolist() for kind in kinds}
    if len(case["containers"]) > 1:
        return seen
    updates = frames.right_sizing.assign(second=frames.right_sizing["time_ns"] // 10**9)
    listed = updates[["second", "cpu_milli", "memory_bytes"]].to_numpy().tolist()
    return {kind: amounts for kind, (amounts,) in seen.items()} | {"updates": listed}
