"""What users do with the files of release 0.4.0, and small programs for the features that it added.

The results are those that a later correction should not move: what stored files hold, the inputs of the built-in
suites, the keys of documents, and the answers to questions so small that they have one right answer. Wording, the
choice of remedies, computed intervals, searches and random draws of interruptions or usage are left out.
"""

import json
import pickle
import shutil
import subprocess
import sys
import tempfile
from contextlib import chdir, contextmanager
from functools import partial
from pathlib import Path

import pandas as pd

import k8slab
from k8slab import simulation as sim
from k8slab.analysis import Energy, ResponseTime, Traffic
from k8slab.simulation import changes
from tests.compat.programs_v0_1_later import quietly
from tests.compat.programs_v0_2 import jobs, quotas
from tests.compat.programs_v0_3 import STORED as EARLIER
from tests.compat.programs_v0_3 import ZONE, cluster, item, keys, large_job, of_plan

STORED = Path(__file__).with_name("v0_4") / "stored"
SPOT = {"karpenter.sh/capacity-type": "spot"}
SUITES = ("gpu", "packing", "services", "queues")
# Calls as `Run.remedies` prints them, which users paste into their programs.
PRINTED_REMEDIES = {
    "more_nodes": ("full", "2, like=['a']"),
    "larger_nodes": ("full", "2"),
    "packing": ("fragmented", "'most-allocated'"),
    "tolerate": ("tainted", "'dedicated'"),
    "without_constraint": ("selector", "'node selector', workloads=['web']"),
    "ready_nodes": ("unready", ""),
    "no_drains": ("drained", ""),
}


@contextmanager
def in_a_copy():
    """Work in a copy of the stored files, because the manifest of a suite names its file by a relative path."""
    with tempfile.TemporaryDirectory() as scratch, chdir(shutil.copytree(STORED, Path(scratch, "copy"))):
        yield


def units(metrics, *names):
    return {name: metrics[name][1] for name in names}


def values(metrics, *names):
    return {name: round(float(metrics[name][0]), 4) for name in names}


def command(*words):
    with in_a_copy():
        done = subprocess.run(
            [sys.executable, "-m", "k8slab", *words, "--json"], capture_output=True, text=True, check=False
        )
        if not done.stdout:
            raise RuntimeError(done.stderr[-500:])
        return done.returncode, json.loads(done.stdout), keys(sorted(file.name for file in Path().glob("out/*")))


# Suites


def suite_inputs(name):
    """A released suite never changes, and `rerun` compares these digests with those in a manifest."""
    suite = k8slab.datasets.load_suite(f"{name}:all")
    found = {key: getattr(suite, key) for key in ("name", "command", "metric", "higher_is_better", "seeds")}
    parts = {part: list(suite.select(part).inputs) for part in ("tune", "report")}
    return {**found, **parts, "digests": {one: suite.digest(one)[:12] for one in suite.inputs}}


def run_suite(name):
    if name == "suite":
        return k8slab.compare(suite="suite.toml:all", policies=["best-fit", "worst-fit"], workers=1, progress=False)
    return k8slab.replay(suite="traces.toml", queues=["sjf", "fcfs"], workers=1, progress=False)


def of_suite(result):
    tables = {name: keys(getattr(result, name)()) for name in ("summary", "by_input", "profile", "differences")}
    found = {
        name: getattr(result, name) for name in ("metric", "higher_is_better", "inputs", "policies", "seeds", "subject")
    }
    manifest = result.manifest()
    return {
        **found,
        **tables,
        "columns": keys(result.frame),
        "runs": result.frame[["input", "policy", "seed", result.metric]].to_dict("list"),
        "ranked": result.ranked(),
        "manifest": {**keys(manifest), "suite": keys(manifest["suite"])},
        "has text": bool(result.text),
    }


def suite_file(name):
    with in_a_copy():
        return of_suite(run_suite(name))


def opened_suite(name):
    with in_a_copy():
        result = k8slab.load(name)
        if name == "suite":
            result.to_html("again.html")
        return {**of_suite(result), "frame": result.frame}


def repeated_suite(name):
    with in_a_copy():
        return of_suite(k8slab.rerun(f"{name}/manifest.json", workers=1, progress=False))


def suite_command():
    status, document, files = command(
        "replay", "--suite", "traces.toml", "-q", "sjf", "-q", "fcfs", "--no-report", "--out", "out"
    )
    return {"status": status, "keys": keys(document), "files": files}


# Remedies


def nodes(count=1, **columns):
    return k8slab.Cluster.from_frame({"node": list("ab"[:count]), "cpu": 4, "memory": "16Gi", **columns})


def waiting(obstacle):
    """A run with one obstacle. Without it, no pod waits."""
    web = partial(sim.Deployment, "web", {"cpu": 3})
    pods = {"pod": ["one", "two", "three"], "cpu": [2, 2, 4], "memory": "1Gi", "submit_s": [0, 1, 2], "duration_s": 600}
    simulations = {
        "full": lambda: k8slab.Simulation(nodes(), k8slab.Workload.from_frame(pods)),
        "fragmented": lambda: k8slab.Simulation(nodes(2), k8slab.Workload.from_frame(pods), policy="least-allocated"),
        "tainted": lambda: k8slab.Simulation(nodes(taints="dedicated=gpu:NoSchedule"), web()),
        "selector": lambda: k8slab.Simulation(nodes(), web(spec={"nodeSelector": {"disk": "ssd"}})),
        "unready": lambda: k8slab.Simulation(nodes(state="not_ready"), web()),
        "drained": lambda: k8slab.Simulation(nodes(), web(), health=sim.Health(drains=[sim.Drain(node="a", at="1m")])),
    }
    return simulations[obstacle]().run("30m", progress=False)


def waits_with(code, run):
    """Return whether pods wait before and after a change that is given as Python."""
    result = eval(code, {"k8slab": k8slab, "run": run})
    return [bool(one.frames.pods["pending_s"].sum() > 0) for one in (result.base, result.other)]


def printed_remedies():
    found = {}
    for function, (obstacle, arguments) in PRINTED_REMEDIES.items():
        code = f"run.counterfactual(**k8slab.simulation.changes.{function}(run.simulation, {arguments}))"
        found[function] = waits_with(code, waiting(obstacle))
    return found


def remedies():
    run = waiting("tainted")
    found = run.remedies("web", kind="workload", max_runs=2, workers=1, progress=False)
    best = found.iloc[0]
    return {
        "columns": keys(found.frame),
        "best": best[["wait_removed_percent", "wait_s", "waiting_longer", "still_waiting"]].to_dict(),
        "code": waits_with(best["code"], run),
        "has text": bool(found.text),
    }


def remedies_command():
    words = ["replay", "jobs.csv", "--gpus", "8", "-q", "fcfs", "--remedies", "--max-runs", "1", "--workers", "1"]
    status, document, files = command(*words, "--usage", "cpu=0.4", "--no-report", "--out", "out")
    return {"status": status, "keys": keys(document), "columns": keys(document["remedies"][0]), "files": files}


def stored_remedies():
    """The Python in a stored remedies.csv still runs."""
    result = k8slab.replay(STORED / "jobs.csv", queues=["fcfs"], gpus=8, workers=1, progress=False)
    codes = pd.read_csv(STORED / "remedies.csv")["code"]
    return [eval(code, {"k8slab": k8slab, "result": result}).other.frames.jobs["start_s"].tolist() for code in codes]


def changed_settings():
    group = sim.NodeGroup(name="pool", instance_type=box(), min_size=1, max_size=3)
    web = sim.Deployment("web", {"cpu": 1, "memory": "1Gi"}, priority=5)
    scaled = k8slab.Simulation(
        sim.cluster_of([group]), web, autoscalers=[sim.ClusterAutoscaler(groups=[group])], usage="workloads"
    )
    queued = k8slab.Simulation(*k8slab.datasets.load_trace(jobs()).pool(gpus=16), kueue=quotas())

    def autoscaler(arguments):
        return scaled.replaced(**arguments).autoscalers[0]

    arguments = {
        "higher_memory_requests": changes.higher_memory_requests(scaled, 2),
        "equal_priorities": changes.equal_priorities(scaled),
        "no_grace_period": changes.no_grace_period(scaled),
        "queue_order": changes.queue_order(queued, "easy"),
        "more_quota": changes.more_quota(queued, 2, ["vision"], with_nodes=True),
        "best_effort_fifo": changes.best_effort_fifo(queued),
    }
    return {
        "maximum": autoscaler(changes.higher_maximum(scaled, 2)).groups[0].max_size,
        "boot": autoscaler(changes.instance_settings(scaled, boot="30s")).groups[0].instance_type.boot,
        "scale_down": autoscaler(changes.autoscaler_settings(scaled, scale_down=False)).scale_down,
        **{name: keys(found) for name, found in arguments.items()},
    }


# Plans and verdicts


def of_steps(plan, *attributes):
    found = {name: hasattr(plan, name) for name in ("orders", "harm", *attributes)}
    described = of_plan(plan)
    # Whether a plan needs spare nodes depends on its search.
    for part in ("keys", "tables"):
        described[part].pop("spare", None)
    return {**described, **found, "verified": plan.orders > 0 and not plan.harm}


def consolidated():
    """Half of the 16 cores are in use, so a reserve of 20 % needs three of the four nodes."""
    plan = cluster().consolidate(headroom=0.2, allow=["other-os"])
    return {**of_steps(plan, "given_up", "stranded"), "drainable": len(plan.drainable)}


def cheapest():
    plan = cluster().cheapest_nodes(EARLIER / "prices.csv", allow=["burstable", "special", "other-architecture"])
    return of_steps(plan, "spare", "drain_cost_per_hour", "by_hand", "left_out")


def unknown_kind():
    return item("Widget", "front", "example.com/v1", spec={"size": 1})


def accepted():
    dump = str(EARLIER / "dump.json")
    status, document, _ = command("what-if", dump, "--apply", "widget.json", "--accept", "Widget/front", "--no-report")
    found = {name: document[name] for name in ("version", "ok", "verdict", "report")}
    return {
        "status": status,
        **found,
        "accepted": len(document["accepted"]),
        "without": cluster().apply(unknown_kind()).ok,
    }


def undrainable():
    budget = item(
        "PodDisruptionBudget",
        "web",
        "policy/v1",
        spec={"selector": {"matchLabels": {"app": "web"}}, "maxUnavailable": 0},
    )
    answer = cluster().change(apply=budget, fail_on=["undrainable", "other-os", "other-architecture", "virtual-node"])
    return {"ok": answer.ok, "findings": sorted(set(answer.findings["finding"])), "nodes": keys(answer.nodes)}


# Spot nodes


def box(name="box", price=0.2, **more):
    return sim.InstanceType(name=name, resources={"cpu": 4, "memory": "16Gi"}, price_per_hour=price, **more)


def on_spot(**settings):
    """One spot node in zone a, and room for one more."""
    group = sim.NodeGroup(
        name="pool", instance_type=box("box-spot", 0.07, labels=SPOT), zone="a", min_size=1, max_size=2
    )
    autoscalers = [sim.ClusterAutoscaler(groups=[group])]
    return k8slab.Simulation(
        sim.cluster_of([group]), sim.Deployment("web", {"cpu": 1}), autoscalers=autoscalers, **settings
    )


def spot_prices(name):
    """An hour at 0.07 and an hour at 0.15."""
    prices = sim.SpotPrices(STORED / name)
    run = on_spot(spot_prices=prices).run("2h", progress=False)
    return {
        "prices": prices.frame[["instance_type", "time_s", "price_per_hour"]].to_dict("list"),
        **values(run.metrics, "cost"),
    }


def interruptions():
    faults = [sim.SpotInterruptions(per_hour=30), sim.UnavailableOfferings(at="20m", duration="5m", nodes=SPOT)]
    metrics = on_spot(faults=faults).run("30m", progress=False).metrics
    names = (
        "spot_interruptions",
        "spot_pods_lost",
        "spot_pods_killed",
        "spot_work_lost",
        "cost_spot",
        "cost_on_demand",
    )
    return {
        "units": units(metrics, *names),
        "interrupted": metrics["spot_interruptions"][0] > 0,
        **values(metrics, "cost_on_demand"),
    }


# Usage and the reporters


def using(usage, **settings):
    return k8slab.Simulation(
        nodes(), sim.Deployment("web", {"cpu": 1, "memory": "1Gi"}, replicas=2, **settings), usage=usage
    )


def used(simulation):
    return simulation.run("2h", progress=False).node_usage("1h")["cpu_used_percent"].round(4).tolist()


def overcommitted():
    """The pods want twice their CPU limit. In a second run, they want twice their memory limit."""
    run = using({"web": sim.Usage(cpu=2)}, limits={"cpu": 1}).run("10m", progress=False)
    killed = using(sim.Usage(memory=2), limits={"memory": "1Gi"}).run("10m", progress=False)
    pods = run.pod_usage("10m", "web")
    return {
        "columns": keys(pods),
        "cpu": pods[["cpu_demand_milli", "cpu_used_milli"]].round().to_dict("list"),
        "units": units(run.metrics, "cpu_throttled_percent", "oom_kills", "memory_evictions"),
        **values(run.metrics, "cpu_throttled_percent", "oom_kills"),
        "killed": killed.metrics["oom_kills"][0] > 0,
    }


def measured():
    """Each web pod uses half of its one core. The db pod is in the other zone, and uses nothing."""
    east, west = ({"nodeSelector": {ZONE: zone}} for zone in ("east", "west"))
    web = sim.Deployment("web", {"cpu": 1}, limits={"cpu": 1}, replicas=4, load=sim.Load(cpu=2), spec=east)
    db = sim.Deployment("db", {"cpu": 4}, usage=sim.Usage(cpu=0), spec=west)
    reporters = [
        ResponseTime("web", cpu_time="10ms", goal="100ms"),
        Energy(STORED / "power.csv", STORED / "carbon.csv"),
        Traffic(STORED / "flows.csv", price_between_zones=0.02),
    ]
    return k8slab.Simulation(nodes(2, zone=["east", "west"]), [web, db], reporters=reporters, usage="workloads")


REPORTED_FRAMES = ("response_time", "response_time_total", "energy", "energy_by_workload", "power", "traffic")


def reported(simulation):
    """The nodes draw 100 W and 40 W, 5 MB/s cross the zones, and each replica uses half of its CPU quota."""
    run = simulation.run("1h", progress=False)
    exact = (
        "energy",
        "carbon",
        "traffic_within_nodes",
        "traffic_between_nodes",
        "traffic_between_zones",
        "traffic_cost",
    )
    times = [f"response_time_{name}" for name in ("mean", "p95", "p99", "missed_percent", "unchecked_percent")]
    return {
        "values": values(run.metrics, *exact),
        "mean_ms": round(run.metrics["response_time_mean"][0]),
        "units": units(run.metrics, *exact, *times, "overload_percent"),
        "columns": {name: keys(run.frames[name]) for name in REPORTED_FRAMES},
    }


def opened_run():
    """Open a copy of a stored run, and render its report. All results are read from the files."""
    with in_a_copy():
        run = k8slab.load("run")
        run.to_html("again.html")
        frames = {name: run.frames[name] for name in (*REPORTED_FRAMES, "faults", "node_intervals")}
        return {
            **frames,
            "metrics": {name: value for name, (value, _) in run.metrics.items()},
            "has methods": bool(run.methods()),
        }


def scenario():
    status, document, files = command("simulate", "scenario.toml", "--no-report", "--out", "out")
    return {"status": status, "summary": keys(document["summary"]), "files": files}


def unpickled(name):
    simulation = pickle.loads((STORED / f"{name}.pickle").read_bytes())
    if name == "spot":
        return values(simulation.run("2h", progress=False).metrics, "cost")
    return reported(simulation)["values"] if name == "reporters" else used(simulation)


PROGRAMS = {
    **{f"suite {name}": partial(suite_inputs, name) for name in SUITES},
    **{f"stored {name}.toml": partial(suite_file, name) for name in ("suite", "traces")},
    **{f"stored {name}": partial(opened_suite, name) for name in ("suite", "traces")},
    **{f"stored {name}/manifest.json": partial(repeated_suite, name) for name in ("suite", "traces")},
    "suite command": suite_command,
    "remedies": remedies,
    "remedies command": remedies_command,
    "printed remedies": printed_remedies,
    "stored remedies.csv": stored_remedies,
    "changed settings": changed_settings,
    "steps of consolidate": consolidated,
    "steps of cheapest nodes": cheapest,
    "steps of make room": lambda: of_steps(cluster().make_room(large_job("3"), allow=["virtual-node"])),
    "verdict accepted": accepted,
    "verdict undrainable": undrainable,
    **{f"stored {name}": partial(spot_prices, name) for name in ("spot.csv", "spot.json")},
    "spot interruptions": interruptions,
    **{f"stored {name}": lambda name=name: used(using(STORED / name)) for name in ("usage.csv", "ages.csv")},
    "stored cpu.json": lambda: used(using(sim.RecordedUsage({"cpu": STORED / "cpu.json"}))),
    "usage as fractions": lambda: used(using(sim.Usage(cpu=0.4))),
    "overcommit": overcommitted,
    "reporters": lambda: reported(measured()),
    "stored run": opened_run,
    "stored scenario.toml": scenario,
    **{f"pickled {name}": partial(unpickled, name) for name in ("reporters", "usage", "spot")},
}
PROGRAMS = {name: partial(quietly, program) for name, program in PROGRAMS.items()}
