"""What users do with the files of release 0.9.0, and small programs for the features that it added.

The results are those that a later correction should not move: what stored files hold, and the answers to questions so
small that they have one right answer. Wording, verdicts and the layout of tables and figures are left out.
"""

import lzma
import pickle
import shutil
import tempfile
from contextlib import chdir, contextmanager
from functools import partial
from pathlib import Path

import k8slab
from k8slab import raft
from k8slab import simulation as sim
from k8slab.infrastructure import VirtualClock
from tests.compat.programs_v0_1_later import quietly
from tests.compat.programs_v0_5 import columns
from tests.compat.programs_v0_6 import command, measured
from tests.compat.programs_v0_7 import SECOND_NS, SERIAL, new_axes, nodes, on_database, pod, ready
from tests.compat.programs_v0_8 import of_faults, of_load, of_nodes

STORED = Path(__file__).with_name("v0_9") / "stored"


@contextmanager
def in_a_copy():
    with tempfile.TemporaryDirectory() as scratch, chdir(shutil.copytree(STORED, Path(scratch, "copy"))):
        yield


# Readers


def json_records():
    return {
        "nodes": of_nodes(k8slab.Cluster.load(STORED / "nodes.json")),
        "load": of_load(sim.RecordedLoad.from_file(STORED / "load.json")),
        "jobs": columns(k8slab.load_trace(STORED / "jobs.json").jobs, "job", "submit_s", "duration_s", "cpu_milli"),
    }


def repeats(rule):
    (each,) = sim.RecordedLoad.by_workload(STORED / "requests.csv", repeats=rule).values()
    return [of_load(sim.RecordedLoad.from_file(STORED / "requests.csv", repeats=rule)), of_load(each)]


def selected_failures():
    """Only a fails. The row without a node is skipped."""
    failures = sim.ListedFailures.from_file(STORED / "outages.csv", where={"site": "north"})
    return of_faults(
        k8slab.Simulation(nodes(), sim.Deployment("web", {"cpu": 1}), faults=[failures]).run("2m", progress=False)
    )


def scenario():
    """Two cores meet a load of two and then of three, so a fifth of it is not served."""
    with in_a_copy():
        status, _ = command("simulate", "scenario.toml", "--out", "out")
        return {"status": status, **measured(k8slab.load("out"), "unserved_load_percent")}


# Metrics


def replicas():
    """Of two Deployments, the one with one of the four replicas fits nowhere."""
    workloads = [sim.Deployment("web", {"cpu": 1}, replicas=3), sim.Deployment("huge", {"cpu": 9})]
    run = k8slab.Simulation(nodes(), workloads, start_ready=True).run("30m", progress=False)
    return measured(run, "replica_hours", "downtime_percent", "scaling_actions", "unserved_replicas_percent")


def unfinished():
    """After 150 s, the Job has two of its five completions, and the first of two pods still runs."""
    pods = k8slab.Workload.from_frame(
        {"pod": ["long", "short"], "cpu": 1, "memory": "1Gi", "arrival_s": [0, 20], "duration_s": [600, 10]}
    )
    run = k8slab.Simulation(nodes(), [pods, sim.Job("batch", {"cpu": 1}, completions=5, durations="1m")]).run(
        "150s", progress=False
    )
    replay = k8slab.replay(pods, nodes(), ["fcfs"], warmup="10s", until="150s", **SERIAL)
    return {
        **measured(run, "completions_unfinished", "pods_unfinished"),
        **columns(replay.frame, "warmup_jobs_unfinished"),
    }


def false_alarm():
    """Node a works, but is silent for so long that its one pod is evicted. Node b is really down for 20 s."""
    events = [
        {"at": "1m", "node": "a", "duration": "8m", "effect": "silent"},
        {"at": "12m", "node": "b", "duration": "20s"},
    ]
    web = sim.Deployment("web", {"cpu": 1}, replicas=3)
    run = k8slab.Simulation(nodes(), web, faults=[sim.ListedFailures(events=events)], start_ready=True).run(
        "15m", progress=False
    )
    return measured(run, "pods_disrupted", "recoveries_of_false_alarms", "recovery_mean_of_failures")


def lab():
    """Nothing fails."""
    disk = raft.DiskModel(stall="2s")
    metrics = raft.RaftLab(3, seed=1, disk=disk).run(until="2s").metrics
    return {
        "stall": disk.stall_ns,
        "p99": "write_latency_p99_ms" in metrics,
        "unfinished": [metrics["writes_unfinished"], metrics["outages_unfinished"]],
    }


# Results with the user's own metrics


def comparison():
    """Without its filter, a policy puts both pods on the tainted node."""
    cluster = k8slab.Cluster.from_frame({"node": ["a"], "cpu": 4, "memory": "16Gi", "taints": "own=yes:NoSchedule"})
    pods = k8slab.Workload.from_frame({"pod": ["p", "q"], "cpu": 1, "memory": "1Gi"})
    careless = k8slab.policy("best-fit").without("TaintToleration").renamed("careless")
    return k8slab.compare(
        cluster,
        pods,
        [careless, "best-fit"],
        seeds=1,
        metrics={"broken": lambda placement: placement.constraint_violations},
        **SERIAL,
    )


def of_comparison(result):
    return {
        **columns(result.frame, "policy", "constraint_violations", "broken"),
        "records": records(result, "broken", "constraint_violations", "placed"),
    }


def records(result, *names):
    return {
        name: {"direction": result.trials.record(name).direction, "own": name in result.trials.user_metrics}
        for name in names
    }


def served(size, seed):
    web = sim.Deployment("web", {"cpu": "137m"}, replicas=size + seed)
    return k8slab.Simulation(nodes(), web, start_ready=True, seed=seed).run("30m", progress=False)


def pod_count(run):
    return len(run.frames.pods)


def sweep(seeds=2, **settings):
    """The user's `replica_hours` counts pods, and displaces the built-in metric."""
    return k8slab.sweep(
        served,
        {"size": [2, 4]},
        seeds,
        metrics={"replica_hours": pod_count},
        metric="replica_hours",
        better="higher",
        **settings,
        **SERIAL,
    )


def of_sweep(result):
    names = ("replica_hours", "k8slab.replica_hours")
    curves = [result.plot.cdf(ax=new_axes()), result.plot.cdf(names[1], where={"size": 4}, ax=new_axes())]
    return {
        **columns(result.frame, "size", "seed", *names),
        "custom": result.custom_metrics,
        "records": records(result, *names),
        "cdf": [[sorted(dict(line.get_xydata().tolist()).items()) for line in ax.lines] for ax in curves],
        "states the request": "137" in result.methods(),
    }


def resumed():
    """The stored journal has clauses. A later release may repeat its runs, but keeps its lines."""
    with in_a_copy():
        before = Path("sweep/runs.jsonl").read_bytes()
        sweep(3, out="sweep")
        again = sweep(3, out="sweep", resume=True)  # All of these runs come from the journal.
        return {**of_sweep(again), "kept": Path("sweep/runs.jsonl").read_bytes().startswith(before)}


# The orchestrator


def restarted():
    with in_a_copy():
        Path("lab.db").write_bytes(lzma.decompress(Path("lab.db.xz").read_bytes()))
        with on_database(VirtualClock(60 * SECOND_NS)) as (service, _):
            rules = sorted(one.config_id for one in service.autoscaler.configs)
            service.deploy("web", pod("web"))
            service.run("20s")
            return {"rules": rules, **ready(service, "web")}


def opened(name, look):
    with in_a_copy():
        return look(k8slab.load(name))


def unpickled(name, look):
    return look(pickle.loads(lzma.decompress((STORED / f"{name}.pickle.xz").read_bytes())))


LOOKS = {"sweep": of_sweep, "comparison": of_comparison}
PROGRAMS = {
    "json records": json_records,
    **{f"repeats {rule}": partial(repeats, rule) for rule in ("merge", "sum")},
    "series with their own times": lambda: {
        name: of_load(load) for name, load in sim.RecordedLoad.by_workload(STORED / "shifted.csv", gaps="error").items()
    },
    "selected failures": selected_failures,
    "stored scenario.toml": scenario,
    "metrics of replicas": replicas,
    "unfinished work": unfinished,
    "false alarm": false_alarm,
    "metrics of the lab": lab,
    "constraint violations": lambda: of_comparison(comparison()),
    "stored journal": resumed,
    "stored database": restarted,
    **{f"stored {name}": partial(opened, name, look) for name, look in LOOKS.items()},
    **{f"pickled {name}": partial(unpickled, name, look) for name, look in LOOKS.items()},
}
PROGRAMS = {name: partial(quietly, program) for name, program in PROGRAMS.items()}
