"""What users do with the files of release 0.8.0, and small programs for the features that it added.

The results are those that a later correction should not move: what stored files hold, and the answers to questions so
small that they have one right answer. Wording, verdicts, the layout of tables, the intervals of random samples and the
number of bins in a timeline are left out.
"""

import lzma
import pickle
import shutil
import tempfile
from contextlib import chdir, contextmanager
from functools import partial
from pathlib import Path

import pandas as pd

import k8slab
from k8slab import simulation as sim
from k8slab.errors import UnknownName
from k8slab.infrastructure import VirtualClock
from tests.compat.programs_v0_1_later import quietly
from tests.compat.programs_v0_3 import keys
from tests.compat.programs_v0_5 import columns
from tests.compat.programs_v0_6 import command, measured
from tests.compat.programs_v0_7 import (
    SECOND_NS,
    SERIAL,
    STORES,
    new_axes,
    nodes,
    orchestrator,
    pod,
    ready,
    states,
)

STORED = Path(__file__).with_name("v0_8") / "stored"
BOXES = {"columns": {"node": "box", "cpu": "size", "memory": "ram"}, "units": {"cpu": "64", "memory": "GiB"}}
TASKS = {
    "columns": ["pod", "", "cpu", "memory", "arrival", "duration"],
    "units": {"cpu": "milli", "memory": "MiB", "arrival": "min", "duration": "min"},
}
LOADS = {"columns": {"time": "t", "value": "used"}, "units": {"time": "min", "value": "milli"}}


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


# Questions


def planted(cache, size, seed):
    return {"latency": 100 + 5 * size - 3 * cache + seed, "score": cache * (4 + 2 * size) + seed}


def asked_sweep(**question):
    question = question or {"metric": "score", "baseline": {"cache": 1}, "better": "higher"}
    return k8slab.sweep(planted, {"size": [0, 1], "cache": [0, 1]}, seeds=8, **question, **SERIAL)


def marked(ax):
    """The positions on the x axis at which a plot has a marker."""
    marks = [one.get_offsets().tolist() for one in ax.collections]
    marks += [line.get_xydata().tolist() for line in ax.lines if line.get_marker() not in ("None", "")]
    return {round(x, 4) for one in marks for x, _ in one if x is not None}


def answered(result, *variant, plot=None):
    """The paired differences that the question asks for, and whether the plot marks them."""
    differences = columns(result.differences(), *variant, "metric", "difference")
    ax = (plot or result.plot.differences)(ax=new_axes())
    return {
        "leading": result.leading_metrics,
        "differences": differences,
        "drawn": marked(ax) >= set(differences["difference"]),
    }


def of_sweep(result):
    """Without the cache, the score is 4 or 6 lower, depending on the size. A question makes this the default plot."""
    return {**answered(result, "size", "cache", plot=result.plot), "runs": len(result.frame)}


def refocused():
    """A new question leaves the original alone, and an omitted argument keeps its value."""
    result = asked_sweep()
    return {
        "metric": answered(result.focus("latency"), "size", "cache"),
        "baseline": answered(result.focus(baseline={"size": 0}), "size", "cache"),
        "original": result.leading_metrics,
        "class": type(result.focus("latency")) is type(result),
    }


def unknown_metric():
    try:
        asked_sweep(metric="no_such_metric")
    except k8slab.InputError as error:
        return {"runs": len(error.partial.frame), "leading": error.partial.focus("latency").leading_metrics}


def small_pods():
    return k8slab.Workload.from_frame({"pod": ["p", "q", "r"], "cpu": 2, "memory": "4Gi"})


def asked_comparison():
    return k8slab.compare(
        nodes(), small_pods(), ["best-fit", "worst-fit"], seeds=2, metric="nodes_used", baseline="worst-fit", **SERIAL
    )


def of_comparison(result):
    """Best fit needs one node, and worst fit takes three."""
    return {**answered(result, "policy"), "baseline": result.baseline}


def asked_replay():
    jobs = {
        "pod": ["first", "long", "short"],
        "cpu": 4,
        "memory": "1Gi",
        "arrival_s": [0, 1, 2],
        "duration_s": [60, 100, 10],
    }
    cluster = k8slab.Cluster.from_frame({"node": ["a"], "cpu": 4, "memory": "16Gi"})
    return k8slab.replay(
        k8slab.Workload.from_frame(jobs), cluster, ["sjf", "fcfs"], metric="wait_mean", baseline="fcfs", **SERIAL
    )


def of_replay(result):
    """The jobs wait 0, 59 and 158 s in their order, or 0, 69 and 58 s with the shortest first."""
    return answered(result, "queue")


def asked_backtest():
    """The load rises from two to four cores after two minutes. Both autoscalers have a fixed size."""
    web = sim.Deployment(
        "web", {"cpu": 1}, replicas=3, load=sim.RecordedLoad(pd.Series([2.0, 4.0, 4.0, 4.0], index=[0, 120, 240, 360]))
    )
    scalers = {
        name: sim.HorizontalAutoscaler("web", size, size, target=60) for name, size in (("three", 3), ("five", 5))
    }
    simulation = k8slab.Simulation(nodes(), web, start_ready=True)
    return k8slab.backtest(
        simulation, scalers, until="6m", seeds=1, metric="overload_percent", baseline="five", **SERIAL
    )


def of_backtest(result):
    """Three replicas miss one of four cores for four minutes, which is a fifth of the whole demand."""
    with tempfile.TemporaryDirectory() as scratch:
        result.save(scratch)
        saved = pd.read_csv(Path(scratch, "timeline.csv"))
    late = (
        result.timeline.query("time_s >= 180")
        .groupby("autoscaler", sort=False)[["replicas", "load_replicas", "nodes"]]
        .mean()
    )
    return {
        **answered(result, "autoscaler"),
        "columns": keys(saved),
        "saved whole": len(saved) == len(result.timeline),
        "late": late.round(4).to_dict(),
        "early load": result.timeline.query("time_s < 100")["load_replicas"].mean(),
        "draws": result.plot.timeline(ax=new_axes()).has_data(),
    }


def overfilled():
    """A policy without filters puts all three pods on the node that it prefers, which holds only two."""
    cluster = k8slab.Cluster.from_frame({"node": ["a", "b"], "cpu": 4, "memory": "16Gi"})
    careless = k8slab.policy("best-fit").without("NodeResourcesFit").renamed("careless")
    result = k8slab.compare(cluster, small_pods(), [careless, "worst-fit"], seeds=1, **SERIAL)
    return {
        "impossible": result.impossible,
        "ranked": result.ranked(),
        "overfilled": result.frame["nodes_overfilled_by_policy"].tolist(),
    }


def compare_command():
    """Both policies place both pods."""
    words = "--cluster boxes.csv --cluster-column node,cpu,memory --cluster-unit cpu=64 --cluster-unit memory=GiB"
    words += " --workload tasks.csv --workload-column pod,,cpu,memory --workload-unit cpu=milli"
    words += " --workload-unit memory=MiB -p best-fit -p random --seeds 1 --workers 1"
    with in_a_copy():
        status, _ = command(
            "compare",
            *words.split(),
            "--metric",
            "placed",
            "--baseline",
            "random",
            "--better",
            "higher",
            "--out",
            "out",
            "--no-report",
        )
        result = k8slab.load("out")
        return {"status": status, **answered(result, "policy"), "nodes": of_nodes(result.cluster)}


# Columns and units


def of_nodes(cluster):
    return columns(cluster.to_frame(), "node", "cpu_milli", "memory_bytes")


def of_load(load):
    return {"seconds": load.times_ns / SECOND_NS, "milli": load.at(load.times_ns)}


def mapped_nodes():
    return {
        "file": of_nodes(k8slab.Cluster.load(STORED / "boxes.csv", **BOXES)),
        "frame": of_nodes(k8slab.Cluster.from_frame(pd.read_csv(STORED / "boxes.csv"), **BOXES)),
    }


def mapped_pods():
    """The file has no header."""
    trace = k8slab.load_trace(
        STORED / "tasks.csv",
        columns=["job", "", "cpu", "", "submit", "duration"],
        units={"cpu": "milli", "submit": "min", "duration": "min"},
    )
    pods = k8slab.Workload.load(STORED / "tasks.csv", **TASKS).to_frame()
    return {
        "pods": columns(pods, "pod", "cpu_milli", "memory_bytes", "arrival_ns", "duration_ns"),
        "jobs": columns(trace.jobs, "job", "submit_s", "duration_s"),
    }


def mapped_loads():
    each = sim.RecordedLoad.by_workload(
        STORED / "loads.csv", columns={**LOADS["columns"], "series": "app"}, units=LOADS["units"]
    )
    return {
        "where": of_load(sim.RecordedLoad.from_file(STORED / "loads.csv", where={"app": "web"}, **LOADS)),
        "step": of_load(sim.RecordedLoad.from_file(STORED / "values.csv", columns=["value"], step="5m")),
        "clock": of_load(sim.RecordedLoad.from_file(STORED / "night.csv", time_unit="clock")),
        "each": {name: of_load(load) for name, load in each.items()},
    }


def mapped_usage():
    usage = sim.RecordedUsage(
        STORED / "usage.csv",
        columns={"workload": "who", "time": "t", "cpu": "used"},
        units={"time": "ms", "cpu": "milli"},
    )
    return columns(usage.frame)


def mapped_failures():
    """The outage of b is in progress at the start."""
    failures = sim.ListedFailures.from_file(
        STORED / "outages.csv", columns={"node": "box", "at": "from", "end": "to"}, start="2024-01-01 10:00:00"
    )
    return of_faults(
        k8slab.Simulation(nodes(), sim.Deployment("web", {"cpu": 1}), faults=[failures]).run("5m", progress=False)
    )


def of_faults(run):
    return columns(run.frames.faults.sort_values("node"), "node", "start_ns", "end_ns")


def of_scenario(run):
    return {
        "faults": of_faults(run),
        "nodes": run.frames.nodes["node"].tolist(),
        "has": "misrouted_traffic_percent" in run.metrics,
    }


def scenario():
    with in_a_copy():
        status, document = command("simulate", "scenario.toml", "--out", "out")
        return {"status": status, "summary": keys(document["summary"]), **of_scenario(k8slab.load("out"))}


def series_as_a_metric():
    """At ten messages for each replica, 40 messages need four replicas, and 70 need seven."""
    scaler = sim.HorizontalAutoscaler(
        "web",
        1,
        10,
        [sim.Metric(kind="External", name="messages", average=10, source=pd.Series([40, 70], index=[0, 120]))],
    )
    run = k8slab.Simulation(
        nodes(), sim.Deployment("web", {"cpu": 1}, replicas=2), autoscalers=[scaler], start_ready=True
    ).run("5m", progress=False)
    return columns(run.frames.scaling.query("desired != replicas"), "desired")


# Faults


def down_at_the_start(fault):
    """In a steady state, a quarter of the 400 nodes is down, with a standard deviation of 9."""
    cluster = k8slab.Cluster.from_frame({"node": [f"n{one}" for one in range(400)], "cpu": 1, "memory": "1Gi"})
    faults = (
        k8slab.Simulation(cluster, sim.Deployment("web", {"cpu": 1}), faults=[fault])
        .run("1s", progress=False)
        .frames.faults
    )
    down = int((faults["start_ns"] == 0).sum())
    return {"any": down > 0, "a quarter": 60 < down < 140}


def outages(steady_state):
    return sim.NodeFailures(mtbf="30d", repair="10d", steady_state=steady_state)


def misrouted(probes):
    """The only pod hangs for good after 100 of 400 s. A readiness probe takes it out of service within 30 s."""
    faults, health = (
        [sim.PodHangs(mtbf="100s", shape=0, duration=None)],
        sim.Health(probes={"web": probes} if probes else {}),
    )
    run = k8slab.Simulation(
        nodes(), sim.Deployment("web", {"cpu": 1}), faults=faults, health=health, start_ready=True
    ).run("400s", progress=False)
    percent, unit = run.metrics["misrouted_traffic_percent"]
    return {
        "unit": unit,
        "percent": 5 <= percent <= 7.5 if probes else round(percent),
        **measured(run, "unavailable_mean"),
    }


# The orchestrator


def rule(name):
    return k8slab.AutoScalingConfig(f"{name}-rule", name, "shop", min_replicas=3, max_replicas=3)


def removed_rule():
    """The replicas stay when the rule goes, and nothing restores its minimum."""
    with orchestrator() as service:
        service.deploy("web", pod("web"))
        service.configure_autoscaling(rule("web"))
        service.run("1m")
        service.remove_autoscaling("web-rule")
        service.run("1m")
        kept = ready(service, "web")
        service.scale("web", 1)
        service.run("2m")
        try:
            service.remove_autoscaling("web-rule")
        except UnknownName:
            return {"kept": kept, "scaled": ready(service, "web")}


def worker(name):
    return k8slab.Node(name, name, k8slab.NodeState.READY)


def restarted(opener):
    """Only the node that must report its own heartbeats fails, although it is added again without that choice."""
    with in_a_copy(), opener(VirtualClock(300 * SECOND_NS)) as (leader, members):
        found = {
            "added": leader.add_node(worker("reporting")),
            "rules": [[one.config_id for one in member.autoscaler.configs] for member in members],
        }
        leader.run("1m", members)
        found |= {"states": states(leader), "in the cooldown": ready(leader, "web", "api", "busy")}
    with in_a_copy(), opener(VirtualClock(900 * SECOND_NS)) as (leader, members):
        leader.run("1m", members)
        return {**found, "after the cooldown": ready(leader, "busy")}


# Pickles and folders

RESULTS = {
    "sweep": (asked_sweep, of_sweep),
    "comparison": (asked_comparison, of_comparison),
    "replay": (asked_replay, of_replay),
    "backtest": (asked_backtest, of_backtest),
}
PICKLES = {"sweep": of_sweep, "comparison": of_comparison, "backtest": of_backtest, "outages": down_at_the_start}


def unpickled(name):
    return PICKLES[name](pickle.loads((STORED / f"{name}.pickle").read_bytes()))


def fresh(make, look):
    return look(make())


PROGRAMS = {
    **{f"{name} with a question": partial(fresh, *pair) for name, pair in RESULTS.items()},
    "focus": refocused,
    "unknown metric": unknown_metric,
    "rerun with a question": lambda: of_comparison(
        k8slab.rerun(STORED / "comparison/manifest.json", nodes(), small_pods(), **SERIAL)
    ),
    "overfilled nodes": overfilled,
    "compare with columns and a question": compare_command,
    "mapped nodes": mapped_nodes,
    "mapped pods": mapped_pods,
    "mapped loads": mapped_loads,
    "mapped usage": mapped_usage,
    "mapped failures": mapped_failures,
    "stored scenario.toml": scenario,
    "series as a metric": series_as_a_metric,
    "steady state": lambda: down_at_the_start(outages(True)),
    "new nodes": lambda: down_at_the_start(outages(False)),
    "misrouted traffic": partial(misrouted, {}),
    "misrouted traffic with a probe": partial(misrouted, {"readiness": {}}),
    "removed rule": removed_rule,
    **{f"stored {name}": partial(restarted, opener) for name, opener in STORES.items()},
    **{f"stored {name}": partial(opened, name, look) for name, (_, look) in RESULTS.items()},
    **{f"pickled {name}": partial(unpickled, name) for name in PICKLES},
}
PROGRAMS = {name: partial(quietly, program) for name, program in PROGRAMS.items()}
