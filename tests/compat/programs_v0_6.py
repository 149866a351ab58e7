"""What users do with the files of release 0.6.0, and small programs for the features that it added.

The results are those that a later correction should not move: what stored files hold, the inputs of the new suite, the
keys of documents, and the answers to questions so small that they have one right answer. Wording, leading outcomes, the
pods' `evictions`, means under changing capacity and an orchestrator's placement with failed nodes are left out.
"""

import json
import lzma
import pickle
import shutil
import subprocess
import sys
import tempfile
from contextlib import ExitStack, chdir, closing, contextmanager
from functools import partial
from pathlib import Path

import numpy as np
import pandas as pd

import k8slab
from k8slab import raft
from k8slab import simulation as sim
from k8slab.infrastructure import LocalNetwork, SqliteLogStore, SqlStorage, VirtualClock
from tests.compat.programs_v0_1_later import quietly
from tests.compat.programs_v0_3 import keys
from tests.compat.programs_v0_4 import suite_inputs, units, values
from tests.compat.programs_v0_5 import columns

STORED = Path(__file__).with_name("v0_6") / "stored"
SERIAL = {"workers": 1, "progress": False}
MEMBERS = ["a", "b", "c"]
GPU = "nvidia.com/gpu"
SECOND_NS = 10**9
SCORES = ("score", "replica_hours", "unserved_percent", "bound_replica_hours", "replica_hours_ratio")


@contextmanager
def in_a_copy():
    """Work in a copy of the stored files, with the databases unpacked."""
    with tempfile.TemporaryDirectory() as scratch, chdir(shutil.copytree(STORED, Path(scratch, "copy"))):
        for packed in Path().glob("*.db.xz"):
            Path(packed.stem).write_bytes(lzma.decompress(packed.read_bytes()))
        yield


def command(*words):
    done = subprocess.run(
        [sys.executable, "-m", "k8slab", *words, "--no-report", "--json"], capture_output=True, text=True, check=False
    )
    if not done.stdout:
        raise RuntimeError(done.stderr[-500:])
    return done.returncode, json.loads(done.stdout)


def nodes():
    return k8slab.Cluster.from_frame({"node": ["a", "b"], "cpu": 4, "memory": "16Gi", "label:feed": ["left", "right"]})


def measured(run, *names):
    return {"units": units(run.metrics, *names), **values(run.metrics, *names)}


# The orchestrator


def machines(large="large", gpu="gpu"):
    return k8slab.Cluster.from_frame({"node": [large, gpu], "cpu": [16, 4], "memory": "32Gi", GPU: [0, 2]})


def pods(**requests):
    """Each keyword gives a pod's cores and GPUs."""
    cores, gpus = zip(*requests.values(), strict=True)
    return k8slab.Workload.from_frame({"pod": list(requests), "cpu": cores, "memory": "1Gi", GPU: gpus})


def fill(service):
    """Only one node suits "wide", only the other suits "train", and none suits "huge"."""
    return service.schedule_workload(pods(wide=(8, 0), train=(1, 1), huge=(64, 0)))


def bindings(service):
    return service.frames.pods.set_index("pod")["node"].to_dict()


def scheduled():
    with k8slab.KubernetesOrchestrator(cluster=machines(), background=False) as service:
        bound, placement = fill(service), service.placement()
        names = ("pods", "nodes", "scaling", "healing", "replicas", "utilization", "roles")
        return {
            "bound": bound, "pods": bindings(service), "again": fill(service), "placed": placement.placed,
            "placement": placement.to_frame().set_index("pod")["node"].to_dict(),
            "columns": {name: keys(getattr(service.frames, name)) for name in names},
        }  # fmt: skip


def started_from_a_dump():
    with k8slab.KubernetesOrchestrator(
        cluster=k8slab.Cluster.from_kubernetes(STORED / "dump.json"), background=False
    ) as service:
        return bindings(service)


def scaled_and_healed():
    """Two busy replicas grow to their maximum of four. Then node a fails, and all of them end on b."""
    with k8slab.KubernetesOrchestrator(cluster=nodes(), clock=VirtualClock()) as service:
        service.deploy(
            "web", k8slab.Pod("web", "web", "shop", "", k8slab.PodPhase.PENDING, "web:1", cpu_request=0.9), replicas=2
        )
        service.configure_autoscaling(
            k8slab.AutoScalingConfig("web", "web", "shop", max_replicas=4, scale_up_cooldown=10)
        )
        service.run("1m")
        before = sorted(bindings(service).values())
        service.health.silence("a")
        service.run("3m")
        healing = columns(service.frames.healing, "reason", "action")
        return {
            "before": before,
            "after": sorted(bindings(service).values()),
            "steps": len(service.frames.scaling),
            "healing": healing,
        }


@contextmanager
def on_database(cluster):
    with (
        closing(SqlStorage("sqlite:///lab.db")) as storage,
        k8slab.KubernetesOrchestrator(cluster=cluster, storage=storage, clock=VirtualClock()) as service,
    ):
        yield service, [service]


@contextmanager
def on_raft(cluster, prefix="log", **settings):
    shared = {"cluster": cluster, "peers": MEMBERS, "network": LocalNetwork(), "clock": VirtualClock(), **settings}
    with ExitStack() as stack:
        stores = {name: stack.enter_context(closing(SqliteLogStore(f"{prefix}-{name}.db"))) for name in MEMBERS}
        members = [
            stack.enter_context(k8slab.KubernetesOrchestrator(name, store=store, **shared))
            for name, store in stores.items()
        ]
        members[0].run("30s", members)
        yield next(member for member in members if member.is_leader), members


STORES = {
    "database": on_database,
    "raft logs": on_raft,
    "raft snapshots": partial(on_raft, prefix="snapshot", snapshot_every=2),
}


def restarted(opener):
    """The stored nodes and pods take precedence over `cluster`, and one GPU is still free."""
    with in_a_copy(), opener(machines("new", "newer")) as (leader, members):
        before, bound = bindings(leader), leader.schedule_workload(pods(second=(1, 1), third=(1, 1)))
        leader.run("5s", members)
        return {
            "nodes": sorted(leader.frames.nodes["node"]),
            "before": before,
            "bound": bound,
            "after": list(map(bindings, members)),
        }


# The healer and Raft


class OwnTimeout:
    memory = 1

    def deadlines(self, arrivals_ns):
        return arrivals_ns + 25 * SECOND_NS


def detectors():
    return {
        "timeout": sim.FixedTimeout("25s"),
        "lease": sim.LeaseMonitor(grace="40s", period="5s"),
        "phi": sim.PhiAccrual(threshold=8),
    }


def deadlines(by_name):
    """Heartbeats arrive every ten seconds, until 100 s."""
    return {name: round(one.deadlines(np.arange(11) * 10 * SECOND_NS)[-1] / SECOND_NS) for name, one in by_name.items()}


def failing(detector):
    web = sim.Deployment("web", {"cpu": 1}, replicas=2)
    health = sim.Health(
        detector=detector,
        compare={"phi": sim.PhiAccrual()},
        probes={"web": sim.Probes(liveness={"period_seconds": "5s"})},
    )
    return k8slab.Simulation(
        nodes(), web, faults=[sim.ListedFailures(events=[{"at": "2m", "node": "a"}])], health=health, start_ready=True
    )


def detected(simulation):
    """The run ends 180 s after the failure, before the pod is evicted.

    The last heartbeat came at most 10.4 s before the failure.
    """
    run = simulation.run("5m", progress=False)
    names = (
        "false_alarms",
        "failed_jobs",
        "blocked_drains",
        "recoveries_unfinished",
        "recovery_mean_low",
        "recovery_max_low",
    )
    return {
        "in time": 14 < run.frames.detections["delay_s"].max() < 26,
        "detectors": len(run.frames.detectors),
        **measured(run, *names),
    }


def group_failure():
    """With constant times, the left feed is down from 120 s to 150 s."""
    fault = sim.GroupFailures(label="feed", values=["left"], mtbf="2m", repair="30s", shape=0, repair_shape=0)
    run = k8slab.Simulation(nodes(), sim.Deployment("web", {"cpu": 1}), faults=[fault]).run("4m", progress=False)
    return run.frames.faults.to_dict("list")


def raft_outages():
    """There is no leader before the first election, and none with a majority from the isolation until the second."""
    run = raft.RaftLab(election_timeout="150ms", heartbeat="50ms").run(raft.Isolate("1s", raft.LEADER), until="2s")
    return {"violation": run.violation, "columns": keys(run.outages()), "from_ns": run.outages()["from_ns"].tolist()}


# Starts and checkpoints

START_METRICS = ("unavailable_mean", "overload_percent", "unavailable_after_start_mean", "overload_after_start_percent")


def started(start_ready):
    """The first start takes a fifth of the run."""
    web = sim.Deployment("web", {"cpu": 1}, replicas=4, startup="1m", load=sim.Load(cpu=2))
    return of_start(k8slab.Simulation(nodes(), web, start_ready=start_ready).run("5m", progress=False))


def of_start(run):
    loads = run.frames["loads"].drop_duplicates("load_cpu_milli")
    return {**measured(run, *START_METRICS), "loads": columns(loads, "workload", "load_cpu_milli", "load_replicas")}


def opened_run():
    with in_a_copy():
        return of_start(k8slab.load("run"))


def scenario():
    with in_a_copy():
        status, document = command("simulate", "scenario.toml", "--out", "out")
        files = sorted(file.name for file in Path("out").iterdir())
        return {
            "status": status,
            "summary": keys(document["summary"]),
            "files": keys(files),
            **of_start(k8slab.load("out")),
        }


def trace():
    return k8slab.datasets.load_trace(STORED / "jobs.csv", format="table")


def checkpointed(checkpoints):
    """A job of 1,000 s writes three checkpoints of 20 s."""
    run = k8slab.Simulation(*trace().pool(gpus=8), checkpoints=checkpoints).run("completion", progress=False)
    return {**columns(run.frames.jobs, "end_s", "overhead_s"), **measured(run, "overhead_mean", "useful_work_percent")}


def checkpoint_command():
    with in_a_copy():
        status, _ = command(
            "replay",
            "jobs.csv",
            "--gpus",
            "8",
            "-q",
            "fcfs",
            "--checkpoint-interval",
            "5m",
            "--checkpoint-cost",
            "20s",
            "--out",
            "out",
        )
        return {"status": status, **columns(k8slab.load("out").jobs, "end_s", "overhead_s")}


# Suites of loads


def loads():
    series = pd.Series(2.0, index=range(0, 1800, 60))
    return k8slab.suite_from_loads({"two": series, "four": "load.csv"}, startup="30s")


def backtest(suite):
    """Both autoscalers have a fixed size, and both loads are constant."""
    scalers = {
        name: sim.HorizontalAutoscaler("web", size, size, target=60) for name, size in (("three", 3), ("five", 5))
    }
    return k8slab.backtest(suite=suite, autoscalers=scalers, **SERIAL)


def scored(suite):
    """The rounding hides the first seconds, which depend on the initial replicas."""
    frame = backtest(suite).to_frame().query("policy in ('three', 'five')")
    return columns(frame.round({**dict.fromkeys(SCORES, 1), "unserved_percent": 0}), "input", "policy", *SCORES[1:4])


def scored_loads():
    with in_a_copy():
        return scored(loads())


def of_backtest(result):
    with tempfile.TemporaryDirectory() as scratch:
        result.save(scratch)
    has_words = all([repr(result), result.text, result.methods(), result.to_latex()])
    runs = columns(result.to_frame().query("policy in ('three', 'five')"), "input", "policy", *SCORES)
    tables = {name: keys(getattr(result, name)()) for name in ("summary", "by_input", "profile")}
    return {"metric": result.metric, "policies": keys(result.policies), "runs": runs, "has words": has_words, **tables}


def opened_backtest():
    with in_a_copy():
        return of_backtest(k8slab.load("backtest"))


def parts_of_loads():
    suite = k8slab.suite_from_loads(
        dict.fromkeys(("May", "June"), STORED / "load.csv"),
        startup="1m",
        cpu_per_replica="500m",
        tune=["May"],
        part="all",
    )
    return {part: list(suite.select(part).inputs) for part in ("tune", "report")}


# Variants and plans


def named_and_decreasing():
    """With the largest pods first, first-fit needs two nodes, not three.

    A key is only a name, even that of a built-in policy.
    """
    cluster = k8slab.Cluster.from_frame({"node": ["a", "b", "c", "d"], "cpu": 4, "memory": "16Gi"})
    workload = k8slab.Workload.from_frame({"pod": ["p", "q", "r", "s"], "cpu": [1, 1, 3, 3], "memory": "1Gi"})
    return k8slab.compare(
        cluster, workload, {"ffd": "first-fit", "best-fit": "worst-fit"}, seeds=2, order="decreasing", **SERIAL
    )


def nodes_used(read):
    with in_a_copy():
        return columns(read().means("nodes_used"))


def named_queues():
    jobs = pd.DataFrame(
        {"job": ["first", "long", "short"], "submit": [0, 1, 2], "duration": [100, 1000, 10], "gpus": 8}
    )
    result = k8slab.replay(k8slab.datasets.load_trace(jobs), queues={"today": "fcfs", "fcfs": "sjf"}, gpus=8, **SERIAL)
    return columns(result.means("wait_mean"))


def named_values():
    result = k8slab.sweep(lambda size, seed: {"twice": 2 * size}, {"size": {"small": 1, "large": 5}}, seeds=2, **SERIAL)
    return columns(result.means("twice"))


def excluded(questions):
    """With their usage as requests, the three pods fit on one node. With their current requests, they need two."""
    plans = {
        "all": questions.consolidate(requests=STORED / "usage.csv"),
        "excluded": questions.consolidate(requests=STORED / "usage.csv", exclude="shop/w*"),
    }
    return {
        name: {"drainable": len(plan.drainable), "patches": len(plan.patches), "left alone": len(plan.left_alone) > 0}
        for name, plan in plans.items()
    }


def script():
    with in_a_copy():
        status, document = command("what-if", "dump.json", "--consolidate", "--script", "plan.sh")
        return {
            "status": status,
            "keys": keys(document),
            "drains": "kubectl drain" in Path("plan.sh").read_text(encoding="utf-8"),
        }


PICKLES = {
    "detectors": deadlines, "failing": detected, "checkpoints": checkpointed, "loads": scored,
    "backtest": of_backtest, "displayed-backtest": of_backtest, "questions": excluded,
}  # fmt: skip


def unpickled(name):
    with in_a_copy():
        return PICKLES[name](pickle.loads(Path(f"{name}.pickle").read_bytes()))


PROGRAMS = {
    "orchestrator with a workload": scheduled,
    "orchestrator from a dump": started_from_a_dump,
    "orchestrator over time": scaled_and_healed,
    **{f"stored {name}": partial(restarted, opener) for name, opener in STORES.items()},
    "deadlines of detectors": lambda: deadlines(detectors()),
    "own detector": lambda: detected(failing(OwnTimeout())),
    "failure of a group": group_failure,
    "raft outages": raft_outages,
    "start": partial(started, False),
    "start ready": partial(started, True),
    "stored run": opened_run,
    "stored scenario.toml": scenario,
    "checkpoint cost": lambda: checkpointed(k8slab.Checkpoints("5m", cost="20s")),
    "checkpoint command": checkpoint_command,
    "suite autoscaling-v1": partial(suite_inputs, "autoscaling-v1"),
    "parts of loads": parts_of_loads,
    "backtest on loads": scored_loads,
    "stored backtest": opened_backtest,
    "named policies in decreasing order": partial(nodes_used, named_and_decreasing),
    "stored comparison": partial(nodes_used, lambda: k8slab.load("comparison")),
    "named queues": named_queues,
    "named values of a sweep": named_values,
    "excluded workloads": lambda: excluded(k8slab.ClusterWhatIf(STORED / "dump.json", progress=False)),
    "script of a plan": script,
    **{f"pickled {name}": partial(unpickled, name) for name in PICKLES},
}
PROGRAMS = {name: partial(quietly, program) for name, program in PROGRAMS.items()}
