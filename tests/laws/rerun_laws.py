"""A study gives the same result in whichever way it is run."""

import json
import pickle
import subprocess
import sys
import tempfile
from collections import Counter
from pathlib import Path

import numpy as np
import pandas as pd

import k8slab
from tests.laws.building import has_partition, is_elastic, of_kind, run_of, services, toml, types_of
from tests.laws.evidence import differ, exceeds, frames_differ, runs_differ
from tests.laws.facts import SMALL, Described
from tests.laws.registry import law
from tests.laws.studies import TRACKING_QUEUES, Choices


@law(Described, share=0.35)
def prefix(x):
    if "stream" in x.study or of_kind(x.study, "node", "zone"):  # Their draws depend on the duration.
        return
    half = x.end / 2
    if any(row["submit_s"] >= half for row in x.study.get("pods", ())):  # So do random ties, through the pods' rows.
        return
    short = run_of(x.study | {"until": half})
    for name in "pod_intervals", "availability", "healing", "health", "scaling", "node_scaling", "right_sizing":
        cut = []
        for frame in short.frames[name], x.frames[name]:
            frame = frame[["start_s", "pod", "node"]] if name == "pod_intervals" else frame
            cut.append(frame[frame.iloc[:, 0] < half * (1e9 if "time_ns" in frame else 1)])
        yield "events", (found := frames_differ(*cut)) and f"{name}: {found}"


@law(Described, share=0.4)
def completion(x):
    """A run to completion completes every job that a run with a duration does, at the same time."""
    done = x.frames.jobs[x.frames.jobs.status == "completed"].set_index("job").end_s
    if (
        0 < len(done) == len(x.frames.jobs)
        and not {"stream", "namespace"} & set(x.study)
        and not of_kind(x.study, "node", "zone")
        and all(x.completions(job) == job.get("completions", 1) for job in x.study.get("job", ()))
    ):
        jobs = run_of(x.study | {"until": "completion"}).frames.jobs.set_index("job")
        yield "ends of jobs", differ(jobs.end_s.reindex(done.index), done)


@law(SMALL, share=0.25)
def stepped(x):
    rng = Choices(x.study["seed"])
    run = pickle.loads(pickle.dumps(x.run.simulation)).start(x.end, progress=False)
    held = x.by_node(x.active)
    for at in sorted({rng.moment() + rng.pick(0, 0.5, 400.5) for _ in range(8)}):
        if not 0 < at < x.end:
            continue
        run.advance(at - run.time_s)
        now = np.searchsorted(x.edges, at, side="right") - 1
        seen = Counter(pod.node for pod in run.view.pods(phase="running"))
        starting = Counter(pod.node for pod in run.view.pods(phase="pending") if pod.node)
        yield "view of delays", exceeds([starting[name] for name in x.nodes.index], x.by_node(x.delayed)[:, now])
        seen += starting
        yield "view of pods", differ([seen[name] for name in x.nodes.index], held[:, now])
        for part in services(x.study):
            status = run.view.workload(part["name"])
            if not x.leaderless[now]:  # The frame has the endpoints, which then lag behind the pods.
                yield "view of ready replicas", differ(status.ready, x.replicas(part["name"], "ready")[now])
            yield "view of desired replicas", differ(status.replicas, x.desired(part)[now])
    yield "equals whole", runs_differ((run.fork() if rng.chance(0.3) else run).finish(), x.run)


class Idle:
    period = 50

    def reconcile(self, cluster, actions):
        cluster.pods()


@law(Described, share=0.6)
def inert(x):
    study, late = x.study, x.end + 100

    def adding(key, item):
        return study | {key: [*study.get(key, ()), item]}, {}

    power = pd.DataFrame([{"node_type": "*", "idle_watts": 40, "max_watts": 130}])
    variants = {"reporter": (study, {"reporters": [k8slab.analysis.Energy(power)]})}
    if "store" not in study:  # Each call of a controller draws a commit latency.
        variants["idle controller"] = study, {"controllers": [Idle()]}
        variants["late job"] = adding("job", {"name": "late", "requests": {"cpu": 1}, "at": late})
        for node in list(x.run.simulation.cluster.names)[:1]:
            variants["late failure"] = adding(
                "fault", {"kind": "list", "name": "late", "events": [{"node": node, "at": late, "duration": 60}]}
            )
            variants["late drain"] = adding("drain", {"node": node, "at": late})
        if "namespace" not in study:
            variants["huge quota"] = adding("namespace", {"quotas": [{"hard": {"pods": 100000}}]})
        for part in study.get("deployment", [])[:1]:
            name, count = part["name"], part.get("replicas", 1)
            variants["late update"] = adding("update", {"workload": name, "at": late, "restart": True})
            if not {"budget", "actions"} & set(study):  # Even this budget can forbid the move of an unready pod.
                variants["loose budget"] = adding("budget", {"name": "loose", "workload": name, "min_available": 0})
            if not of_kind(study, "vertical") and "actions" not in study:
                variants["VPA that is off"] = adding(
                    "autoscaler", {"kind": "vertical", "name": "off", "deployment": name, "update_mode": "off"}
                )
            if count and "update" not in study and not of_kind(study, "horizontal", "threshold"):
                variants["HPA with min = max"] = adding(
                    "autoscaler",
                    {
                        "kind": "horizontal",
                        "name": "pinned",
                        "deployment": name,
                        "min_replicas": count,
                        "max_replicas": count,
                    },
                )
    can_fail_probes = of_kind(study, "pod-hang") or any("startup" in update for update in study.get("update", ()))
    if services(study) and not can_fail_probes and not {"health", "store"} & set(study):
        # A startup probe with this period passes exactly when a pod without probes becomes ready.
        probes = {"startup": {"period_seconds": 1, "failure_threshold": 100}, "liveness": {}}
        readiness = {"readiness": {"period_seconds": 1}}
        for name, own in ("liveness probe", probes), ("readiness probe", readiness):
            variants[name] = study | {"health": {"probes": {part["name"]: own for part in services(study)}}}, {}
    name = min(variants, key=lambda name: Choices(f"{name} {study['seed']}").random())  # The choice survives shrinking.
    changed, settings = variants[name]
    yield (
        name,
        runs_differ(run_of(changed, **settings), x.run, ["pods", "pod_intervals", "availability", "utilization"]),
    )


@law(Described, share=0.02)
def scenario(x):
    if is_elastic(x.study) or "actions" in x.study:  # A scenario has no range of sizes, and no controller.
        return
    study = json.loads(json.dumps(x.study))
    owner, types = study.get("cluster") or of_kind(study, "cluster", "karpenter")[0], types_of(study)
    owner["catalogue"] = "types.toml"
    for group in owner.get("groups", ()):
        group["instance_type"] = group["instance_type"]["name"]
    for pool in owner.get("node_pools", ()):
        pool["instance_types"] = [item["name"] for item in types]
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "types.toml").write_text(f"instance_type = {toml(types)}")
        if "pods" in study:
            pd.DataFrame(study.pop("pods")).to_csv(Path(folder, "trace.csv"), index=False)
            study["trace"] = [{"file": "trace.csv"}]
        if "spot_prices" in study:
            pd.DataFrame(study["spot_prices"]).to_csv(Path(folder, "prices.csv"), index=False)
            study["spot_prices"] = "prices.csv"
        Path(folder, "study.toml").write_text("".join(f"{key} = {toml(value)}\n" for key, value in study.items()))
        command = [sys.executable, "-m", "k8slab", "simulate", "study.toml", "--out", "out", "--no-report"]
        done = subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=600)
        yield (
            "equals Python",
            done.stderr[-400:] if done.returncode else runs_differ(k8slab.load(Path(folder, "out")), x.run),
        )


@law(Described)
def queues(x):
    """Equal schedules give equal metrics, whether or not the queue tracks the progress of jobs."""
    if {"actions", "schedulers"} & set(x.study):  # A job queue refuses moves and decision times.
        return
    if not len(x.frames.jobs) or "checkpoints" in x.study:
        return
    is_tracking = x.study.get("queue") in TRACKING_QUEUES
    queue = "fcfs" if is_tracking or has_partition(x.study) else Choices(x.study["seed"]).pick("srtf", "priority")
    other = run_of(x.study | {"queue": queue})
    if frames_differ(other.frames.pod_intervals, x.frames.pod_intervals):
        return
    # With tracked progress, the rest of a broken gang works on until the store has committed its requeue.
    tolerance = 0.1 if "store" in x.study else 1e-5
    yield "jobs", frames_differ(other.frames.jobs, x.frames.jobs, tolerance)
    # These count the work of the scheduler, and not its results.
    effort = {"attempts", "events_told", "commits", "commit_latency_p50", "commit_latency_p99"}
    # Without a queue policy, the backlog is that of all pods, which includes the replicas of services.
    of_other_items = {"backlog_grows"} if other.waiting_kind != x.run.waiting_kind else set()
    for name in sorted(x.metric.keys() & other.metrics.keys() - effort - of_other_items):
        yield name, differ(other.metrics[name][0], x.metric[name], tolerance)
