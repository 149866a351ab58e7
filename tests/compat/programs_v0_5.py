"""What users do with the files of release 0.5.0, and small programs for the features that it added.

The results are those that a later correction should not move: what stored files hold, the inputs of the new suite, the
keys of documents, and the answers to questions so small that they have one right answer. Wording, error messages, hints
for wrong names, private modules, computed intervals, searches and sampled response times are left out.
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
from k8slab import raft
from k8slab import simulation as sim
from k8slab.analysis import Elasticity, ResponseTime
from tests.compat.programs_v0_1_later import quietly
from tests.compat.programs_v0_3 import HOST, TYPE, ZONE, item, keys, pod_spec
from tests.compat.programs_v0_4 import SPOT, suite_inputs, units, values

STORED = Path(__file__).with_name("v0_5") / "stored"
RECOVERY_METRICS = (
    "recovery_mean",
    "recovery_max",
    "recoveries_completed",
    "recoveries_unfinished",
    "lost_replica_seconds",
)
ELASTICITY_METRICS = tuple(
    f"elasticity_{side}_{name}" for name in ("accuracy", "timeshare") for side in ("under", "over")
)
PLAN_KEYS = (
    "overview",
    "explanations",
    "notes",
    "outages",
    "possible_outages",
    "restarted_jobs",
    "lost_local_data",
    "given_up",
)
# Three jobs that each fill the machine arrive at the start of each hour. The last row completes the fourth hour.
LOG = [
    (3600 * hour + at, duration) for hour in range(4) for at, duration in enumerate((100, 1000, 10 * (hour + 1)))
] + [(14300, 10)]


@contextmanager
def in_a_copy():
    """Work in a copy of the stored files, because the manifest of a suite names its file by a relative path."""
    with tempfile.TemporaryDirectory() as scratch, chdir(shutil.copytree(STORED, Path(scratch, "copy"))):
        yield


def command(*words):
    with in_a_copy():
        done = subprocess.run(
            [sys.executable, "-m", "k8slab", *words, "--json"], capture_output=True, text=True, check=False
        )
        if not done.stdout:
            raise RuntimeError(done.stderr[-500:])
        return done.returncode, json.loads(done.stdout), keys(sorted(file.name for file in Path().glob("out/*")))


def columns(frame, *names):
    return frame[list(names or frame.columns)].round(4).to_dict("list")


def nodes():
    return k8slab.Cluster.load(STORED / "nodes.csv")


# The healer and the autoscalers


def failing(toleration="node.kubernetes.io/unreachable:NoExecute@60"):
    """Node a fails for good. It has two of the four web pods, which start again, and one db pod, which does not."""
    web = sim.Deployment("web", {"cpu": 1}, replicas=4, startup="20s", tolerations=[toleration])
    db = sim.StatefulSet("db", {"memory": "1Gi"}, spec={"nodeSelector": {HOST: "a"}})
    cluster = k8slab.Cluster.from_frame({"node": ["a", "b"], "cpu": 8, "memory": "32Gi", f"label:{HOST}": ["a", "b"]})
    return k8slab.Simulation(cluster, [web, db], faults=[sim.ListedFailures(events=[{"at": "10m", "node": "a"}])])


def recoveries(simulation):
    run = simulation.run("20m", progress=False)
    rows = run.recoveries.set_index("workload").to_dict("index")
    return {"rows": rows, "units": units(run.metrics, *RECOVERY_METRICS), **values(run.metrics, *RECOVERY_METRICS)}


def manifest_toleration():
    return {
        "key": "node.kubernetes.io/unreachable",
        "operator": "Exists",
        "effect": "NoExecute",
        "tolerationSeconds": 60,
    }


def stepped_load(**settings):
    """Three replicas serve a load of two cores for half an hour, and then one of five cores."""
    web = sim.Deployment("web", {"cpu": 1}, replicas=3, load=sim.RecordedLoad(pd.Series([2, 5], index=[0, 1800])))
    return k8slab.Simulation(nodes(), web, reporters=[Elasticity("web", **settings)])


def elasticity(simulation):
    run = simulation.run("1h", progress=False)
    names = (*ELASTICITY_METRICS, "elasticity_jitter")
    return {
        "columns": keys(run.frames["elasticity"]),
        "units": units(run.metrics, *names),
        **values(run.metrics, *names),
    }


def backtest():
    """Both autoscalers have a fixed size, so their supply is known."""
    scalers = {
        name: sim.HorizontalAutoscaler("web", size, size, target=60) for name, size in (("three", 3), ("five", 5))
    }
    return k8slab.backtest(stepped_load(warmup="10m"), scalers, until="1h", seeds=1, workers=1, progress=False)


def of_backtest(result):
    return result.means(list(ELASTICITY_METRICS)).round(4).to_dict("list")


def hpa_target():
    """Three cores at 60 % of one core need five replicas."""
    web = sim.Deployment("web", {"cpu": 1}, load=sim.Load(cpu=3))
    run = k8slab.Simulation(nodes(), web, autoscalers=[sim.HorizontalAutoscaler("web", 1, 8, target=60)]).run(
        "20m", progress=False
    )
    return int(run.frames.autoscaling["replicas"].iloc[-1])


def recommendations():
    usage = pd.DataFrame(
        {
            "workload": "api",
            "container": ["app", "proxy"],
            "age": 0,
            "cpu": ["600m", "40m"],
            "memory": ["500Mi", "20Mi"],
        }
    )
    api = sim.Deployment("api", {"cpu": 2, "memory": "4Gi"})
    run = k8slab.Simulation(nodes(), api, autoscalers=[sim.VerticalAutoscaler("api", "off")], usage=usage).run(
        "30m", progress=False
    )
    frame = run.frames.recommendations
    return {
        "columns": keys(frame),
        "targets": frame.groupby("container")[["target_cpu_milli", "target_memory_bytes"]].last().to_dict(),
    }


def response_times():
    """Each replica has one thread and a load of 0.5. The mean is 20 ms with exponential times, and else 15 ms."""
    web = sim.Deployment("web", {"cpu": 1}, replicas=4, load=sim.Load(cpu=2))
    reporter = partial(ResponseTime, "web", cpu_time="10ms", goal="100ms", threads=1, balancer="random")
    run = k8slab.Simulation(nodes(), web, reporters=[reporter(), reporter(sigma=0, name="equal_response_time")]).run(
        "5m", progress=False
    )
    added = [f"response_time_{name}" for name in ("throttled_periods_percent", "p99_low", "p99_high")]
    means = {name: 5 * round(run.metrics[f"{name}_mean"][0] / 5) for name in ("response_time", "equal_response_time")}
    return {"means to 5 ms": means, "units": units(run.metrics, *added), **values(run.metrics, added[0])}


def raft_with_units():
    """Times with units give the same run as nanoseconds."""
    lab = raft.RaftLab(members=3, seed=1, network=raft.NetworkModel(delay=("1ms", "5ms")))
    run = lab.run(raft.Crash("900ms", raft.LEADER, down="500ms"), until="2s")
    same_lab = raft.RaftLab(members=3, seed=1, network=raft.NetworkModel(delay_ns=(10**6, 5 * 10**6)))
    same = same_lab.run(raft.Crash(900 * 10**6, raft.LEADER, down_ns=500 * 10**6), until_ns=2 * 10**9)
    setup = raft.ElectionSetup(5, dead=1, timeout=("150ms", "300ms"), delay=("5ms", "10ms"))
    same_setup = raft.ElectionSetup(5, dead=1, timeout=(150, 300), delay=(5, 10))
    return {
        "violation": run.violation, "same run": run.roles().equals(same.roles()), "same setup": setup == same_setup,
        "metrics": keys(run.metrics), "columns": keys(run.to_frame()),
    }  # fmt: skip


def opened_run():
    """Open a copy of a stored run, and render its report. All results are read from the files."""
    with in_a_copy():
        run = k8slab.load("run")
        run.to_html("again.html")
        frames = {
            "recoveries": run.recoveries,
            **{name: run.frames[name] for name in ("elasticity", "recommendations")},
        }
        return {**frames, "metrics": {name: value for name, (value, _) in run.metrics.items()}}


def opened_backtest():
    with in_a_copy():
        return of_backtest(k8slab.load("backtest"))


def scenario():
    status, document, files = command("simulate", "scenario.toml", "--no-report", "--out", "out")
    return {"status": status, "summary": keys(document["summary"]), "files": files}


# Members that results share


def twice(size, seed):
    return {"twice": 2 * size}


def shared_members():
    """Best-fit puts two pods on one node, and worst-fit on two. The three jobs wait 0, 99 and 1,098 s in turn."""
    pods = k8slab.Workload.from_frame({"pod": ["one", "two"], "cpu": 2, "memory": "1Gi"})
    simulation = k8slab.Simulation(nodes(), sim.Deployment("web", {"cpu": 1}, replicas=2))
    run = simulation.run("1m", progress=False)
    quiet = {"workers": 1, "progress": False}
    results = {
        "compare": (k8slab.compare(nodes(), pods, ["best-fit", "worst-fit"], seeds=2, **quiet), "nodes_used"),
        "replay": (k8slab.replay(log().window(0, "1h"), queues=["fcfs", "sjf"], gpus=8, **quiet), "wait_mean"),
        "sweep": (k8slab.sweep(twice, {"size": [1, 2]}, seeds=2, **quiet), "twice"),
        "counterfactual": (run.counterfactual(policy="most-allocated"), "pods_placed"),
    }
    found = {
        name: {"means": columns(result.means(metric)), "columns": keys(result.to_frame())}
        for name, (result, metric) in results.items()
    }
    return {**found, "run": keys(run.to_frame()), "summary": keys(run.summary())}


def score_as_policy():
    fullest = k8slab.node_score(lambda node, pod: -node.free_cpu_milli)
    pods = k8slab.Workload.from_frame({"pod": ["one", "two"], "cpu": 2, "memory": "1Gi"})
    return k8slab.schedule(nodes(), pods, fullest, progress=False).to_frame()["node"].nunique()


# Queues and suites


def log():
    return k8slab.datasets.load_trace(STORED / "log.csv", format="table")


def order(queue):
    """While "first" fills the machine, three jobs arrive: narrow and long, wide and short, and narrow and short."""
    jobs = {
        "job": ["first", "long", "wide", "short"],
        "submit": [0, 100, 101, 102],
        "duration": [500, 5000, 100, 100],
        "gpus": [8, 5, 8, 5],
    }
    result = k8slab.replay(
        k8slab.datasets.load_trace(pd.DataFrame(jobs)), queues=[queue], gpus=8, workers=1, progress=False
    )
    return result.jobs.set_index("job")["start_s"].to_dict()


def blocked(when_blocked):
    """With "hold", "wide" keeps its turn, although the shorter job that arrives later would fit."""
    jobs = {"job": ["first", "wide", "short"], "submit": [0, 1, 2], "duration": [500, 100, 10], "gpus": [4, 8, 4]}
    queue = k8slab.QueuePolicy(lambda job: job.estimate_s, when_blocked=when_blocked, name="shortest")
    result = k8slab.replay(
        k8slab.datasets.load_trace(pd.DataFrame(jobs)), queues=[queue], gpus=8, workers=1, progress=False
    )
    return result.jobs.set_index("job")["start_s"].to_dict()


def run_suite(suite="windows.toml", **settings):
    return k8slab.replay(suite=suite, queues=["sjf", "fcfs"], workers=1, progress=False, **settings)


def of_suite(result):
    runs = columns(result.to_frame(), "input", "policy", result.metric)
    ratios = columns(result.summary(), "policy", "geomean_ratio")
    return {
        "metric": result.metric,
        "runs": runs,
        "ratios": ratios,
        "without waits": result.inputs_without_waits,
        "ranked": result.ranked(),
    }


def suite_of(read):
    with in_a_copy():
        return of_suite(read())


def windows():
    suite = k8slab.datasets.window_suite({"log": log()}, "1h", part="all", gpus=8, warmup=0)
    parts = {part: list(suite.select(part).inputs) for part in ("tune", "report")}
    return {**parts, **of_suite(run_suite(suite, metric="wait_max"))}


def scaled_windows():
    with in_a_copy():
        suite = k8slab.datasets.load_suite("loaded.toml:all")
        return {name: round(suite.load(name, seed=0)[1].offered_load(gpus=8), 3) for name in suite.inputs}


# Usage, plans and verdicts


def web(**spec):
    """The Deployment of the dump. Its pods have two containers."""
    labels = {"app": "web"}
    pods = pod_spec("1")
    pods["containers"][0]["ports"] = [{"name": "http", "containerPort": 80}]
    pods["containers"].append(
        {"name": "proxy", "image": "proxy:1", "resources": {"requests": {"cpu": "500m", "memory": "256Mi"}}}
    )
    pods["containers"][0] |= spec.pop("main", {})
    template = {"metadata": {"labels": labels}, "spec": pods}
    return item(
        "Deployment",
        "web",
        "apps/v1",
        spec={"replicas": 3, "selector": {"matchLabels": labels}, "template": template, **spec},
    )


def service(app="web"):
    return item("Service", "web", spec={"selector": {"app": app}, "ports": [{"port": 80, "targetPort": "http"}]})


def dump():
    """Three spot nodes of 4 cores, each with one web pod of 1.5 cores, and a Service."""
    ready = [{"type": "Ready", "status": "True"}]
    deployment = web()
    deployment["metadata"]["uid"] = "deployment"
    owner = {"apiVersion": "apps/v1", "name": "web", "controller": True}
    metadata = {"uid": "set", "ownerReferences": [{**owner, "kind": "Deployment", "uid": "deployment"}]}
    items = [deployment, item("ReplicaSet", "web", "apps/v1", metadata=metadata, spec=deployment["spec"]), service()]
    for number in range(3):
        name = f"node-{number}"
        labels = {HOST: name, ZONE: "a", TYPE: "small", "eks.amazonaws.com/nodegroup": "pool", **SPOT}
        status = {"allocatable": {"cpu": "4", "memory": "16Gi", "pods": "110"}, "conditions": ready}
        items.append(item("Node", name, namespace="", metadata={"labels": labels}, status=status))
        metadata = {"labels": {"app": "web"}, "ownerReferences": [{**owner, "kind": "ReplicaSet", "uid": "set"}]}
        spec = {**deployment["spec"]["template"]["spec"], "nodeName": name}
        items.append(
            item("Pod", f"web-{number}", metadata=metadata, spec=spec, status={"phase": "Running", "conditions": ready})
        )
    return {
        "apiVersion": "v1",
        "kind": "List",
        "metadata": {"annotations": {"k8slab.io/time": "2026-01-05T00:00:00Z"}},
        "items": items,
    }


def range_query(samples):
    series = [
        {"metric": {"namespace": "shop", "pod": "web-0", "container": name},
 "values": [[1767567600 + 600 * step, str(value)] for step, value in enumerate(row)],}
        for name, row in samples.items()
    ]  # fmt: skip
    return {"status": "success", "data": {"resultType": "matrix", "result": series}}


def cluster():
    return k8slab.ClusterWhatIf(STORED / "dump.json", progress=False)


def by_resource(pattern):
    return sim.RecordedUsage({name: STORED / pattern.format(name) for name in ("cpu", "memory")})


def resized(requests, **rule):
    """The pods fit on one node with each of these requests."""
    plan = cluster().consolidate(requests=requests, **rule)
    rows = plan.resized.set_index("container")[["pods", "cpu_milli", "memory_bytes"]].to_dict("index")
    patches = [patch["spec"]["template"]["spec"] for patch in plan.patches]
    return {
        "ok": plan.ok,
        "drainable": len(plan.drainable),
        "resized": rows,
        "patches": patches,
        "replay": keys(plan.replay),
    }


def container_limit():
    """The pod stays below the sum of its limits, but "main" exceeds its own limit of 300Mi from the tenth minute."""
    limited = web(main={"resources": {"requests": {"cpu": "1"}, "limits": {"memory": "300Mi"}}}, replicas=1)
    limited["spec"]["template"]["spec"]["containers"][1]["resources"]["limits"] = {"memory": "1Gi"}
    objects = [limited, *(one for one in dump()["items"] if one["kind"] == "Node")]
    usage = pd.DataFrame(
        {
            "workload": "shop/web",
            "container": ["main", "main", "proxy"],
            "time": [0, 600, 0],
            "memory": ["200Mi", "400Mi", "20Mi"],
        }
    )
    simulation = k8slab.Simulation.from_kubernetes(objects, usage=usage)
    return {until: simulation.run(until, progress=False).metrics["oom_kills"][0] > 0 for until in ("9m", "11m")}


def spot_saving(name):
    """One of the three nodes can go, and its spot price is 0.06."""
    plan = cluster().consolidate(STORED / name)
    document = plan.to_dict()
    return {
        "drainable": len(plan.drainable), "saving": round(plan.drain_saving_per_hour, 4), "keys": keys(document),
        "members": {name: hasattr(plan, name) for name in PLAN_KEYS}, "node groups": keys(plan.node_groups),
        "has overview": 1 <= len(plan.overview) <= 10, "outages": document["outages"], "unpriced": document["unpriced"],
    }  # fmt: skip


def cheapest():
    """Two small spot nodes are the cheapest that hold the three pods."""
    plan = cluster().cheapest_nodes(STORED / "prices.csv", max_types=1)
    return {
        "ok": plan.ok,
        "cost": round(plan.cost_per_hour, 4),
        "keys": keys(plan.to_dict()),
        "to create": keys(plan.to_create),
    }


def requests_command():
    rule = ["--percentile", "50", "--margin", "10%", "--floor", "cpu=10m"]
    status, document, _ = command(
        "what-if", "dump.json", "--consolidate", "--requests", "containers.csv", *rule, "--no-report"
    )
    return {
        "status": status,
        "keys": keys(document),
        "patches": [patch["spec"]["template"]["spec"] for patch in document["patches"]],
    }


def harmful_changes():
    reader = web(main={"env": [{"name": "KEY", "valueFrom": {"secretKeyRef": {"name": "web", "key": "absent"}}}]})
    unsized = web()
    del unsized["spec"]["replicas"]
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}
    hpa = item(
        "HorizontalPodAutoscaler",
        "web",
        "autoscaling/v2",
        spec={"scaleTargetRef": target, "minReplicas": 1, "maxReplicas": 3},
    )
    return {
        "no-endpoints": [service("other")],
        "never-ready": [web(main={"readinessProbe": {"tcpSocket": {"port": "absent"}}})],
        "missing-key": [reader, item("Secret", "web", stringData={"present": "example"})],
        "replica-drop": [unsized, hpa],
    }


def verdict(finding):
    objects = harmful_changes()[finding]
    answer = cluster().apply(objects)
    return {
        "ok": answer.ok, "found": finding.replace("-", " ") in set(answer.findings["finding"]),
        "has scope": bool(answer.to_dict()["scope"]),
        "ok without": cluster().change(apply=objects, fail_on=["default", f"-{finding}"]).ok,
    }  # fmt: skip


def accept_to_pass():
    widget = item("Widget", "front", "example.com/v1", spec={"size": 1})
    answer = cluster().apply(widget)
    return {"before": answer.ok, "after": cluster().apply(widget, accept=answer.to_dict()["accept_to_pass"]).ok}


def of_results(results):
    found = {}
    for metric, result in results.items():
        with tempfile.TemporaryDirectory() as scratch:
            result.save(scratch)
        has_words = all([repr(result), result.text, result.methods(), result.to_latex()])
        found[metric] = {"means": columns(result.means(metric)), "has words": has_words}
    return found


def unpickled(name):
    value = pickle.loads((STORED / f"{name}.pickle").read_bytes())
    if name == "queue":
        return order(k8slab.QueuePolicy(value, name="own"))
    return {"failing": recoveries, "elasticity": elasticity, "usage": resized, "results": of_results}[name](value)


PROGRAMS = {
    "recoveries": lambda: recoveries(failing()),
    "elasticity": lambda: elasticity(stepped_load()),
    "elasticity with options": lambda: elasticity(stepped_load(cpu_per_replica="500m", warmup="10m")),
    "elasticity in a backtest": lambda: of_backtest(backtest()),
    "target of an HPA": hpa_target,
    "recommendations": recommendations,
    "response times": response_times,
    "raft with units": raft_with_units,
    "stored run": opened_run,
    "stored backtest": opened_backtest,
    "stored scenario.toml": scenario,
    "shared members": shared_members,
    "score as a policy": score_as_policy,
    **{f"queue {name}": partial(order, name) for name in ("wfp3", "f1")},
    "queue that holds": lambda: {rule: blocked(rule) for rule in ("hold", "wait")},
    "suite queues-v2": partial(suite_inputs, "queues-v2"),
    "windows": windows,
    "stored windows.toml": partial(suite_of, run_suite),
    "stored loaded.toml": scaled_windows,
    "stored windows": partial(suite_of, lambda: k8slab.load("windows")),
    "stored windows/manifest.json": partial(
        suite_of, lambda: k8slab.rerun("windows/manifest.json", workers=1, progress=False)
    ),
    "stored containers.csv": lambda: resized(STORED / "containers.csv"),
    "stored exports of Grafana": lambda: resized(by_resource("grafana-{}.csv")),
    "stored replies of Prometheus": lambda: resized(by_resource("{}.json")),
    "requests by a rule": lambda: resized(
        STORED / "containers.csv", percentile={"cpu": 50}, margin=0.1, floor={"cpu": "10m", "memory": "64Mi"}
    ),
    "requests command": requests_command,
    "limit of a container": container_limit,
    **{f"stored {name}": partial(spot_saving, name) for name in ("prices.csv", "skypilot.csv")},
    "cheapest spot nodes": cheapest,
    **{f"verdict {name}": partial(verdict, name) for name in harmful_changes()},
    "verdict accept to pass": accept_to_pass,
    **{f"pickled {name}": partial(unpickled, name) for name in ("failing", "elasticity", "usage", "queue", "results")},
}
PROGRAMS = {name: partial(quietly, program) for name, program in PROGRAMS.items()}
