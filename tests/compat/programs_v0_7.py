"""What users do with the files of release 0.7.0, and small programs for the features that it added.

The results are those that a later correction should not move: what stored files hold, the nodes of seeded placements,
and the answers to questions so small that they have one right answer. Wording, leading outcomes, the choice of default
pictures, the `path` of a placement and the times at which a suite calls an autoscaler are left out.
"""

import lzma
import pickle
import shutil
import tempfile
from contextlib import ExitStack, chdir, closing, contextmanager
from functools import partial
from pathlib import Path

import numpy as np
import pandas as pd
from matplotlib.figure import Figure

import k8slab
from k8slab import raft
from k8slab import simulation as sim
from k8slab.infrastructure import LocalNetwork, SqliteLogStore, SqlStorage, VirtualClock
from tests.compat.programs import digest
from tests.compat.programs_v0_1_later import quietly
from tests.compat.programs_v0_3 import keys
from tests.compat.programs_v0_5 import columns
from tests.compat.programs_v0_6 import bindings, command, measured

STORED = Path(__file__).with_name("v0_7") / "stored"
SERIAL = {"workers": 1, "progress": False}
MEMBERS = ["a", "b", "c"]
SECOND_NS = 10**9


@contextmanager
def in_a_copy():
    """Work in a copy of the stored files, with the databases unpacked."""
    with tempfile.TemporaryDirectory() as scratch, chdir(shutil.copytree(STORED, Path(scratch, "copy"))):
        for packed in Path().glob("*.db.xz"):
            Path(packed.stem).write_bytes(lzma.decompress(packed.read_bytes()))
        yield


def opened(folder, look):
    with in_a_copy():
        return look(k8slab.load(folder))


def nodes():
    return k8slab.Cluster.from_frame({"node": ["a", "b", "c"], "cpu": 8, "memory": "16Gi"})


def new_axes():
    return Figure().subplots()


# The orchestrator


def orchestrator(**settings):
    return k8slab.KubernetesOrchestrator(cluster=nodes(), clock=VirtualClock(), **settings)


def pod(name, **fields):
    return k8slab.Pod(name, name, "shop", "", k8slab.PodPhase.PENDING, "web:1", cpu_request=1, **fields)


def ready(service, *deployments):
    return {name: service.rollout_status(name).ready for name in deployments}


def states(service):
    return {node: service.get_node_status(node).state.value for node in service.frames.nodes["node"]}


def horizontal(name):
    return sim.HorizontalAutoscaler(name, 1, 10, target=50, flags={"downscale_stabilization": "15s"})


def threshold(name):
    return sim.ThresholdAutoscaler(name, 1, 10, scale_up_cooldown="10s", scale_down_cooldown="10s", period="5s")


def autoscaled(autoscaler):
    """Three cores need six replicas at 50 %, or five below 70 %. Then the load falls to 0.4 cores, and one suffices."""
    with orchestrator() as service:
        service.deploy("web", pod("web"), replicas=2)
        service.autoscale(autoscaler("web"))
        service.set_load("web", pd.Series([3, 0.4], index=[0, 120]))
        service.run("110s")
        busy = ready(service, "web")
        service.run("2m")
        steps = service.frames.scaling.query("desired != replicas")
        return {
            "busy": busy,
            "idle": ready(service, "web"),
            "steps": columns(steps, "desired", "utilization_percent"),
            "replicas": columns(service.frames.replicas.tail(1), "workload", "ready", "desired"),
        }


def kinds_of_loads():
    """The time 0 of a load is that of the call."""
    with orchestrator() as service:
        service.deploy("web", pod("web"))
        for load in (2, "500m", pd.Series([1, 4], index=[0, 10]), sim.Load(2, swing=0.5, peak=0, period=20), None):
            service.set_load("web", load)
            service.run("15s")
            service.clock.advance(5)
        return columns(service.frames.loads, "time_ns", "workload", "cpu_milli")


def rule_on_a_deployment():
    """The rule raises one replica to its minimum of three, and all of them belong to the Deployment."""
    with orchestrator() as service:
        service.deploy("web", pod("web", cpu_limit=2), replicas=1)
        service.configure_autoscaling(k8slab.AutoScalingConfig("rule", "web", "shop", min_replicas=3))
        service.run("1m")
        return {**ready(service, "web"), "workloads": service.frames.pods["workload"].tolist()}


def budget():
    """The budget lets one of its two pods go, and does not cover the third."""
    with orchestrator(
        budgets=[sim.DisruptionBudget(name="web", namespace="shop", labels={"app": "web"}, min_available=1)]
    ) as service:
        labels = {"first": {"app": "web"}, "second": {"app": "web"}, "other": {}}
        for name, own in labels.items():
            service.schedule_pod(pod(name, labels=own))
        return {name: service.evict(name) for name in labels}


def reopened():
    """Nodes a and b fail and return, but b was drained before."""
    with orchestrator() as service:
        service.drain("b")
        found = {}
        for stage, change in {"silent": service.health.silence, "returned": service.health.start_heartbeats}.items():
            for node in ("a", "b"):
                change(node)
            service.run("1m")
            found[stage] = {"states": states(service), "failed": service.frames.nodes["failed"].tolist()}
        return found


@contextmanager
def on_database(clock):
    with (
        closing(SqlStorage("sqlite:///lab.db")) as storage,
        k8slab.KubernetesOrchestrator(cluster=nodes(), storage=storage, clock=clock) as service,
    ):
        yield service, [service]


@contextmanager
def on_raft(clock, prefix="log", **settings):
    shared = {"cluster": nodes(), "peers": MEMBERS, "network": LocalNetwork(), "clock": clock, **settings}
    with ExitStack() as stack:
        stores = {name: stack.enter_context(closing(SqliteLogStore(f"{prefix}-{name}.db"))) for name in MEMBERS}
        members = [
            stack.enter_context(k8slab.KubernetesOrchestrator(name, store=store, **shared))
            for name, store in stores.items()
        ]
        members[0].run("20s", members)
        yield next(member for member in members if member.is_leader), members


STORES = {
    "database": on_database,
    "raft logs": on_raft,
    "raft snapshots": partial(on_raft, prefix="snapshot", snapshot_every=2),
}


def restarted(opener):
    """After five minutes, node c sends heartbeats again. After fifteen, the stored autoscalers follow their loads."""
    with in_a_copy(), opener(VirtualClock(300 * SECOND_NS)) as (leader, members):
        leader.run("10s", members)
        found = {
            "nodes": leader.frames.nodes["node"].tolist(),
            "states": states(leader),
            "pods": bindings(leader),
            "busy": ready(leader, "web", "api"),
        }
    with in_a_copy(), opener(VirtualClock(900 * SECOND_NS)) as (leader, members):
        leader.run("90s", members)
        return {**found, "idle": [ready(member, "web", "api") for member in members]}


# Placements


def least_used(policy):
    """The score ignores the pod itself. So "first" takes the small node, which least-allocated would avoid."""
    cluster = k8slab.Cluster.from_frame({"node": ["small", "large"], "cpu": [2, 16], "memory": ["2Gi", "16Gi"]})
    workload = k8slab.Workload.from_frame({"pod": ["first", "second", "third"], "cpu": 1, "memory": "1Gi"})
    return k8slab.schedule(cluster, workload, policy, ties="lowest", progress=False).to_frame()["node"].tolist()


def distinct_inputs():
    """No two pods have the same size, and together they request more than the cluster has."""
    node, number = np.arange(1200), np.arange(4800)
    cluster = k8slab.Cluster.from_frame(
        {"node": [f"n{one}" for one in node], "cpu": 4 + 4 * (node % 2), "memory_bytes": (8 + 8 * (node % 3)) * 2**30}
    )
    sizes = {"cpu_milli": 100 + number * 1237 % 3001, "memory_bytes": (128 + number * 2741 % 7001) * 2**20}
    return cluster, k8slab.Workload.from_frame({"pod": [f"p{one}" for one in number], **sizes})


def distinct_sizes(policy, ties):
    placement = k8slab.schedule(*distinct_inputs(), policy, ties=ties, seed=3, progress=False)
    return {"placed": placement.placed, "nodes": digest(placement.node_rows.tolist())}


# A user's autoscaler


class Five:
    period = "1m"
    scaled_workloads = ["web"]  # noqa: RUF012

    def reconcile(self, cluster, actions):
        actions.scale("web", 5)


def service_with(autoscaler):
    web = sim.Deployment("web", {"cpu": 1}, replicas=2, load=sim.Load(cpu=1))
    return k8slab.Simulation(nodes(), web, autoscalers=[autoscaler], start_ready=True)


def own_autoscaler():
    run = service_with(Five()).run("5m", progress=False)
    return {
        "steps": columns(run.frames.scaling, "time_ns", "replicas", "desired"),
        "built in": [one("web").scaled_workloads for one in (horizontal, threshold)],
    }


def own_autoscaler_in_a_backtest():
    """The variant replaces the HPA, which would keep two replicas. So five run for the last four of five minutes."""
    result = k8slab.backtest(
        service_with(horizontal("web")), {"current": [], "five": Five()}, until="5m", seeds=1, **SERIAL
    )
    return columns(result.to_frame(), "autoscaler", "running_mean")


def suite_backtest():
    """The load rises from two to four cores after ten minutes. Both autoscalers have a fixed size."""
    suite = k8slab.suite_from_loads(
        {"step": pd.Series([2.0] * 10 + [4.0] * 10, index=range(0, 1200, 60))}, startup="30s"
    )
    scalers = {
        name: sim.HorizontalAutoscaler("web", size, size, target=60) for name, size in (("three", 3), ("five", 5))
    }
    return k8slab.backtest(suite=suite, autoscalers=scalers, **SERIAL)


def of_suite(result):
    with tempfile.TemporaryDirectory() as scratch:
        result.save(scratch)
        curves = pd.read_csv(Path(scratch, "replicas.csv")).query("policy in ('three', 'five')")
    summary = result.summary().set_index("policy").loc[["three", "five"]]
    return {
        "geomean": summary["geomean"].round(1).to_dict(),
        "peaks": curves.groupby("policy")[["load_cores", "serving"]].max().to_dict(),
        "draws": result.plot.replicas("step", ax=new_axes()).has_data(),
    }


# Detectors


def failing(detector, seed=0):
    """Node a is down for two minutes. Node b is down for five seconds, which no detector here can notice."""
    outages = sim.ListedFailures(
        events=[{"at": "1m", "node": "a", "duration": "2m"}, {"at": "1m", "node": "b", "duration": "5s"}]
    )
    web, health = sim.Deployment("web", {"cpu": 1}, replicas=2), sim.Health(detector=detector)
    return k8slab.Simulation(
        nodes(), web, policy="least-used", faults=[outages], health=health, start_ready=True, seed=seed
    ).run("5m", progress=False)


def of_run(run, earliest_s, latest_s):
    """The delay depends on the last heartbeat, which came at most 10.4 s before the failure."""
    (delay, unit), ax = run.metrics["detection_delay_mean"], new_axes()
    return {
        "unit": unit,
        "in time": earliest_s < delay <= latest_s,
        "as in the frame": np.isclose(delay, run.frames.detections["delay_s"].mean()),
        **measured(run, "undetected_outages", "false_alarms", "nodes_occupied_mean"),
        "draws": run.plot(ax=ax) is ax and ax.has_data(),
    }


def of_scenario(run):
    return {**of_run(run, 39, 56), "pods": run.frames.pods["node"].tolist()}


def scenario():
    with in_a_copy():
        status, document = command("simulate", "scenario.toml", "--out", "out")
        return {"status": status, "summary": keys(document["summary"]), **of_scenario(k8slab.load("out"))}


class Impatient:
    """Waits 1 s after the first heartbeat that it sees, and 15 s after the others."""

    memory = 2

    def deadlines(self, arrivals_ns):
        return arrivals_ns + np.where(np.arange(len(arrivals_ns)), 15, 1) * SECOND_NS


def false_alarms(heartbeat_history):
    """Without a history, the detector suspects each of the three nodes once."""
    health = sim.Health(detector=Impatient(), heartbeat_history=heartbeat_history)
    run = k8slab.Simulation(nodes(), sim.Deployment("web", {"cpu": 1}), health=health).run("2m", progress=False)
    return columns(run.frames.detectors, "found", "wrong")


def detector_sweep():
    return k8slab.sweep(
        failing, {"detector": {"25s": sim.FixedTimeout("25s"), "45s": sim.FixedTimeout("45s")}}, seeds=2, **SERIAL
    )


def points(ax):
    """The marked points of a plot, from left to right."""
    marks = [one.get_offsets().tolist() for one in ax.collections if len(getattr(one, "get_sizes", list)())]
    marks += [line.get_xydata().tolist() for line in ax.lines if line.get_marker() not in ("None", "")]
    return sorted(point for one in marks for point in one)


def of_detector_sweep(result):
    """With the same heartbeats, a timeout that is 20 s longer detects the failure 20 s later."""
    means = result.means(["detection_delay_mean", "false_alarms"])[["detection_delay_mean", "false_alarms"]]
    return {
        "effects": columns(result.effects("detection_delay_mean"), "parameter", "from_value", "to_value", "effect"),
        "plots the means": np.allclose(points(result.plot.tradeoff(ax=new_axes())), means),
    }


# The effects of a grid


def planted(cache, size, idle, seed):
    return {"latency": 100 + 5 * size - 3 * cache + seed, "cost": cache * (10 - 18 * idle) + size}


def grid_sweep():
    return k8slab.sweep(planted, {"cache": [0, 1], "size": [0, 1, 2], "idle": [0, 1]}, seeds=10, **SERIAL)


def of_grid_sweep(result):
    """The latency is additive. The effect of the cache on the cost is 10 or -8, depending on `idle`."""
    latency, cost = result.effects("latency"), result.effects("cost").set_index("parameter")
    return {
        "columns": keys(latency),
        "latency": columns(latency, "parameter", "effect", "low", "high", "distinguishable"),
        "cost": cost.loc["cache", ["effect", "depends_on", "strongest", "weakest"]].to_dict(),
        "tradeoff": points(result.plot.tradeoff("latency", "cost", ax=new_axes())),
    }


# A user's variant of Raft


class PrefersThird(raft.Raft):
    def draw_election_timeout(self):
        return self.draw_ticks(10, 12) if self.member_id == "n3" else 50


class RefusesVotes(raft.Raft):
    def grants_vote(self, request):
        return False


def leaders(protocol):
    """The preferred member wins again after its crash. Without votes, nobody wins."""
    run = raft.RaftLab(protocol=protocol).run(raft.Crash("500ms", raft.LEADER, down="50ms"), until="1s")
    return {
        "protocol": run.protocol.__name__,
        "leaders": run.elections()["leader"].tolist(),
        "violated": run.violation and run.violation.rule,
    }


def of_lab_run(run):
    """Only the first election is without a leader."""
    metrics = run.metrics
    return {
        "protocol": run.protocol.__name__,
        "after the start": metrics["availability_after_start_percent"],
        "less in all": metrics["availability_percent"] < 100,
    }


def of_soak(soak):
    return {"protocol": soak.protocol, "schedules": soak.schedules, "ok": soak.ok}


# Pickles


PICKLES = {
    "policy": least_used,
    "health": lambda health: false_alarms(health.heartbeat_history),
    "lab-run": of_lab_run,
    "soak": of_soak,
    "suite-backtest": of_suite,
    "grid-sweep": of_grid_sweep,
    "detector-sweep": of_detector_sweep,
}


def unpickled(name):
    return PICKLES[name](pickle.loads((STORED / f"{name}.pickle").read_bytes()))


FOLDERS = {
    "run": of_scenario,
    "suite-backtest": of_suite,
    "grid-sweep": of_grid_sweep,
    "detector-sweep": of_detector_sweep,
}
PROGRAMS = {
    "orchestrator with an HPA": partial(autoscaled, horizontal),
    "orchestrator with a threshold autoscaler": partial(autoscaled, threshold),
    "kinds of loads": kinds_of_loads,
    "rule on a deployment": rule_on_a_deployment,
    "orchestrator with a budget": budget,
    "reopened nodes": reopened,
    **{f"stored {name}": partial(restarted, opener) for name, opener in STORES.items()},
    "least-used": partial(least_used, "least-used"),
    **{
        f"distinct sizes under {policy} with {ties} ties": partial(distinct_sizes, policy, ties)
        for policy in ("kube-default", "best-fit", "least-used")
        for ties in ("lowest", "random")
    },
    "own autoscaler": own_autoscaler,
    "own autoscaler in a backtest": own_autoscaler_in_a_backtest,
    "replicas in a suite": lambda: of_suite(suite_backtest()),
    "detection delay": lambda: of_run(failing(sim.FixedTimeout("25s")), 14, 25),
    "with heartbeat history": partial(false_alarms, True),
    "without heartbeat history": partial(false_alarms, False),
    "stored scenario.toml": scenario,
    "sweep of detectors": lambda: of_detector_sweep(detector_sweep()),
    "effects of a grid": lambda: of_grid_sweep(grid_sweep()),
    "raft with own timeouts": partial(leaders, PrefersThird),
    "raft with own votes": partial(leaders, RefusesVotes),
    "soak of a variant": lambda: of_soak(raft.soak_raft(1, protocol=PrefersThird, **SERIAL)),
    **{f"stored {name}": partial(opened, name, look) for name, look in FOLDERS.items()},
    **{f"pickled {name}": partial(unpickled, name) for name in PICKLES},
}
PROGRAMS = {name: partial(quietly, program) for name, program in PROGRAMS.items()}
