"""What users do with the files of release 0.3.0, and seeded programs for the features that it added.

The results are those that a later correction should not move: what stored files hold, the keys of documents, and the
answers to questions so small that they have one right answer. Wording, searches and Karpenter are left out.
"""

import json
import pickle
import shutil
import subprocess
import sys
import tempfile
from functools import partial
from pathlib import Path

import pandas as pd

import k8slab
from k8slab import simulation as sim
from tests.compat.programs_v0_1_later import quietly
from tests.compat.programs_v0_2 import JOB_COLUMNS, jobs, on_database, on_raft

STORED = Path(__file__).with_name("v0_3") / "stored"
ZONE, HOST, TYPE = "topology.kubernetes.io/zone", "kubernetes.io/hostname", "node.kubernetes.io/instance-type"
FLAGS = [
    "--cloud-provider=aws",
    "--expander=most-pods",
    "--scale-down-unneeded-time=4m",
    "--max-nodes-total=12",
    "--v=4",
]
TEXT_FILES = {
    "prices.csv": "instance_type,cpu,memory,price_per_hour\nsmall,4,16Gi,0.2\nlarge,8,32Gi,0.5\n",
    "usage.csv": "namespace,workload,cpu,memory\nshop,web,250m,256Mi\nshop,web,500m,128Mi\n",
    "top.txt": "NAMESPACE   NAME    CPU(cores)   MEMORY(bytes)\nshop        web-0   500m         256Mi\n",
    "loads.csv": "Time,shop/web\n2026-01-05 00:00:00,1\n2026-01-05 00:05:00,250m\n2026-01-05 00:10:00,4.5\n",
    "descheduler.yaml": """\
apiVersion: descheduler/v1alpha2
kind: DeschedulerPolicy
maxNoOfPodsToEvictTotal: 2
profiles:
- name: old-pods
  pluginConfig:
  - {name: PodLifeTime, args: {maxPodLifeTimeSeconds: 86400, namespaces: {include: [shop]}}}
  plugins: {deschedule: {enabled: [PodLifeTime]}}
""",
    "racks.yaml": """\
{apiVersion: kueue.x-k8s.io/v1beta2, kind: Topology, metadata: {name: hall},
 spec: {levels: [{nodeLabel: rack}, {nodeLabel: kubernetes.io/hostname}]}}
---
{apiVersion: kueue.x-k8s.io/v1beta2, kind: ResourceFlavor, metadata: {name: main},
 spec: {nodeLabels: {pool: main}, topologyName: hall}}
---
apiVersion: kueue.x-k8s.io/v1beta2
kind: ClusterQueue
metadata: {name: all}
spec:
  namespaceSelector: {}
  resourceGroups:
  - coveredResources: [cpu, memory]
    flavors: [{name: main, resources: [{name: cpu, nominalQuota: 32}, {name: memory, nominalQuota: 128Gi}]}]
---
{apiVersion: kueue.x-k8s.io/v1beta2, kind: LocalQueue, metadata: {name: default}, spec: {clusterQueue: all}}
""",
    "scenario.toml": """\
until = "15m"
loads = "loads.json"

[cluster]
file = "dump.json"
adopt = true
catalogue = "prices.csv"

[startups]
"shop/web" = "45s"

[[autoscaler]]
kind = "descheduler"
policy = "descheduler.yaml"
period = "10m"

[[fault]]
kind = "list"
events = [{ at = "2m", duration = "1m", node = "node-3", effect = "not_ready" }]
""",
    "flags.toml": f"""\
until = "10m"

[[deployment]]
name = "web"
replicas = 10
requests = {{ cpu = "1", memory = "1Gi" }}

[[autoscaler]]
kind = "cluster"
catalogue = "prices.csv"
flags = {json.dumps(FLAGS)}
groups = [{{ name = "pool", instance_type = "small", min_size = 1, max_size = 5 }}]
""",
}


def item(kind, name, version="v1", namespace="shop", metadata=(), **parts):
    return {
        "apiVersion": version,
        "kind": kind,
        "metadata": {"name": name, "namespace": namespace, **dict(metadata)},
        **parts,
    }


def pod_spec(cpu, **more):
    resources = {"requests": {"cpu": cpu, "memory": "1Gi"}}
    return {"containers": [{"name": "main", "image": "app:1", "resources": resources}], **more}


def workload(name, cpu, nodes, old=()):
    """A ReplicaSet with one running pod on each of these nodes. The pods at the positions `old` are a week old."""
    labels = {"app": name}
    spec = {
        "replicas": len(nodes),
        "selector": {"matchLabels": labels},
        "template": {"metadata": {"labels": labels}, "spec": pod_spec(cpu)},
    }
    yield item("ReplicaSet", name, "apps/v1", metadata={"uid": name}, spec=spec)
    owner = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": name, "uid": name, "controller": True}
    for number, node in enumerate(nodes):
        started = "2025-12-29T00:00:00Z" if number in old else "2026-01-04T23:00:00Z"
        status = {"phase": "Running", "startTime": started, "conditions": [{"type": "Ready", "status": "True"}]}
        metadata = {"labels": labels, "ownerReferences": [owner], "creationTimestamp": started}
        yield item("Pod", f"{name}-{number}", metadata=metadata, spec=pod_spec(cpu, nodeName=node), status=status)


def dump():
    """Four nodes of 4 cores with 2 cores in use on each, a budget, a VPA and cluster-autoscaler."""
    nodes = [f"node-{number}" for number in range(4)]
    items = []
    for number, name in enumerate(nodes):
        labels = {HOST: name, ZONE: "ab"[number % 2], TYPE: "small", "eks.amazonaws.com/nodegroup": "pool"}
        status = {
            "allocatable": {"cpu": "4", "memory": "16Gi", "pods": "110"},
            "conditions": [{"type": "Ready", "status": "True"}],
        }
        items.append(item("Node", name, namespace="", metadata={"labels": labels}, status=status))
    items += [*workload("web", "1", nodes, old=[1]), *workload("api", "1", nodes)]
    budget = {"selector": {"matchLabels": {"app": "api"}}, "maxUnavailable": 1}
    healthy = {"expectedPods": 4, "currentHealthy": 4, "desiredHealthy": 3, "disruptionsAllowed": 1}
    items.append(item("PodDisruptionBudget", "api", "policy/v1", spec=budget, status=healthy))
    target = {
        "targetRef": {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web"},
        "updatePolicy": {"updateMode": "Off"},
    }
    recommendation = {
        "containerRecommendations": [{"containerName": "main", "target": {"cpu": "500m", "memory": "256Mi"}}]
    }
    items.append(
        item(
            "VerticalPodAutoscaler",
            "web",
            "autoscaling.k8s.io/v1",
            spec=target,
            status={"recommendation": recommendation},
        )
    )
    health = {"nodeCounts": {"registered": {"total": 4}}, "cloudProviderTarget": 4, "minSize": 4, "maxSize": 6}
    status = json.dumps({"nodeGroups": [{"name": "pool", "health": health}]})
    items.append(item("ConfigMap", "cluster-autoscaler-status", namespace="kube-system", data={"status": status}))
    return {
        "apiVersion": "v1",
        "kind": "List",
        "metadata": {"annotations": {"k8slab.io/time": "2026-01-05T00:00:00Z"}},
        "items": items,
    }


def range_query():
    values = [[1767571200 + 300 * step, value] for step, value in enumerate(["1", "0.25", "NaN", "4.5"])]
    series = {"metric": {"namespace": "shop", "workload": "web"}, "values": values}
    return {"status": "success", "data": {"resultType": "matrix", "result": [series]}}


def crowded():
    """Two nodes of 4 cores. "split" finds 2 cores free on each, and "late" finds none."""
    cluster = k8slab.Cluster.from_frame({"node": ["a", "b"], "cpu": 4, "memory": "16Gi"})
    pods = {
        "pod": ["one", "two", "split", "four", "late", "giant"], "cpu": [2, 2, 3, 4, 4, 9], "memory": "1Gi",
        "submit_s": [0, 1, 10, 1000, 1100, 3000], "duration_s": [600, 900, 1200, 600, 60, 60],
    }  # fmt: skip
    return k8slab.Simulation(cluster, k8slab.Workload.from_frame(pods), policy="least-allocated")


def keys(document):
    """Later releases may add keys, but not remove them."""
    return dict.fromkeys(document, True)


def waits(frame):
    return dict(zip(frame["cause"], frame["wait_s"], strict=True))


def explained():
    run = crowded().run("1h", progress=False)
    why = run.explain("split")
    return {
        "causes": {name: run.explain(name).cause for name in ("split", "late", "giant")},
        "longest": run.longest_waits()["name"].tolist(),
        "waits": waits(run.wait_causes()),
        "columns": {
            "history": keys(why.history),
            "causes": keys(run.wait_causes()),
            "longest": keys(run.longest_waits()),
        },
        "has text": bool(why.answer and why.text and run.explain("a").answer),
        "intervals": run.frames.pod_intervals[["pod", "start_s", "end_s", "wait_s"]],
        "bound at": {time: sorted(run.at(time).bound.names) for time in ("5m", "20m")},
    }


def first_difference():
    difference = crowded().run("1h", progress=False).counterfactual(policy="most-allocated").first_difference()
    return {"has text": bool(difference.answer)}


def is_page(explorer):
    with tempfile.TemporaryDirectory() as scratch:
        return "<script" in explorer.save(Path(scratch, "view.html")).read_text(encoding="utf-8")


def explored():
    placement = k8slab.schedule(
        k8slab.Cluster.synthetic(4, seed=1), k8slab.Workload.synthetic(30, seed=1), progress=False
    )
    views = {
        "run": crowded().run("1h", progress=False).explore(start="5m", end="30m"),
        "replay": k8slab.replay(jobs(), queues=["fcfs", "easy"], gpus=16, workers=1).explore(),
        "placement": placement.explore(),
    }
    return {name: is_page(view) for name, view in views.items()}


def opened(name):
    """Open a copy of a stored folder, and render its report. All results are read from the files."""
    with tempfile.TemporaryDirectory() as scratch:
        result = k8slab.load(shutil.copytree(STORED / name, Path(scratch, name)))
        result.to_html(Path(scratch, "again.html"))
        if name == "run":
            frames = {key: result.frames[key] for key in ("pods", "nodes", "pod_intervals")}
            return {
                **frames,
                "waits": waits(result.wait_causes()),
                "cause": result.explain("split").cause,
                "view": is_page(result.explore()),
            }
        runs = {"runs": result.frame.drop(columns="seconds", errors="ignore")}
        if name == "counterfactual":
            return {**runs, "has difference": bool(result.first_difference().answer)}
        return {**runs, "jobs": result.jobs, "waits": result.wait_causes()[["queue", "cause", "wait_s"]]}


def cluster():
    return k8slab.ClusterWhatIf(STORED / "dump.json", progress=False)


def large_job(cpu):
    return item("Job", "report", "batch/v1", spec={"template": {"spec": pod_spec(cpu, restartPolicy="Never")}})


def of_plan(plan, *names):
    tables = {name: keys(frame) for name, frame in plan.tables.items()}
    result = {"ok": plan.ok, "keys": keys(plan.to_dict()), "summary": keys(plan.summary), "tables": tables}
    return {**result, "has commands": bool(plan.commands), **{name: plan.summary[name] for name in names}}


def resized(requests):
    plan = cluster().consolidate(requests=requests)
    return plan.resized[["workload", "container", "pods", "cpu_milli", "memory_bytes"]].to_dict("list")


def command(*words):
    with tempfile.TemporaryDirectory() as scratch:
        folder = Path(scratch)
        for name in (*TEXT_FILES, "dump.json", "loads.json"):
            shutil.copy(STORED / name, folder)
        done = subprocess.run(
            [sys.executable, "-m", "k8slab", *words, "--json"], cwd=folder, capture_output=True, text=True, check=False
        )
        if not done.stdout:
            raise RuntimeError(done.stderr[-500:])
        return done.returncode, json.loads(done.stdout), keys(file.name for file in folder.glob("out/*"))


def verdict(*words):
    status, document, _ = command("what-if", "dump.json", *words)
    findings = sorted({row["finding"] for row in document.get("findings", ())})
    found = {name: document[name] for name in ("version", "ok", "verdict")}
    return {"status": status, **found, "findings": findings, "keys": keys(document)}


def scenario(name, *words):
    status, document, files = command("simulate", name, "--out", "out", *words)
    return {"status": status, "summary": keys(document["summary"]), "files": files}


def losses():
    answer = cluster().lose_any("node")
    return {"verdict": answer.verdict, "losses": len(answer.losses), "columns": keys(answer.losses)}


def with_autoscalers():
    """No node has 3 cores free, and one new node has."""
    answer = cluster().change(apply=large_job("3"), with_autoscalers=True, catalogue=STORED / "prices.csv")
    return {"without": cluster().apply(large_job("3")).verdict, "with": answer.verdict, "keys": keys(answer.to_dict())}


def from_flags():
    small = sim.InstanceCatalogue.load(STORED / "prices.csv")["small"]
    autoscaler = sim.ClusterAutoscaler.from_flags(FLAGS, groups=[sim.NodeGroup(name="pool", instance_type=small)])
    return {name: getattr(autoscaler, name) for name in ("expander", "unneeded_time", "max_nodes_total")}


def adopted_groups():
    simulation = k8slab.Simulation.from_kubernetes(STORED / "dump.json", catalogue=STORED / "prices.csv")
    groups = next(one for one in simulation.autoscalers if isinstance(one, sim.ClusterAutoscaler)).groups
    return [(group.name, group.min_size, group.max_size, group.initial) for group in groups]


def descheduled():
    evictions = cluster().apply(STORED / "descheduler.yaml").evictions
    return {"evicted": evictions[["pod", "node", "strategy"]].to_dict("list"), "columns": keys(evictions)}


def loads(name):
    found = sim.RecordedLoad.by_workload(STORED / name, gaps="interpolate")
    return {key: {"times_ns": load.times_ns, "cpu_milli": load.cpu_milli} for key, load in found.items()}


def baseline(queue):
    nodes, pods = k8slab.datasets.load_trace(jobs()).pool(gpus=16)
    frame = k8slab.Simulation(nodes, pods, queue=queue).run("completion", progress=False).frames.jobs
    # Only conservative backfilling has been compared start by start with its reference.
    return frame[JOB_COLUMNS] if queue == "conservative" else {"ended": int(frame["end_s"].notna().sum())}


def samples():
    trace = k8slab.datasets.load_trace(jobs())
    return {
        "window": trace.window("20m", "1h").jobs[["job", "submit_s"]],
        "load": round(trace.with_load(0.5, gpus=16).offered_load(gpus=16), 3),
        "resample": trace.resample(3, block="20m").jobs[["job", "submit_s", "duration_s"]],
    }


def racks(**settings):
    """One node is free in each of two racks when "train" arrives."""
    nodes = {
        "node": ["a1", "a2", "b1", "b2"],
        "cpu": 8,
        "memory": "32Gi",
        "label:rack": list("aabb"),
        "label:pool": "main",
    }
    table = pd.DataFrame(
        {"job": ["one", "two", "three", "train"], "submit": [0, 0, 0, 200], "duration": [600, 100, 900, 1200]}
    )
    table = table.assign(
        pods=[1, 1, 1, 2], cpu=8, memory="1Gi", **({"topology_key": "rack"} if "kueue" in settings else {})
    )
    speed = sim.LocalitySpeed(across_nodes=1, levels={"rack": 0.6})
    result = k8slab.replay(
        k8slab.datasets.load_trace(table), k8slab.Cluster.from_frame(nodes), speed=speed, workers=1, **settings
    )
    return result.jobs.query("job == 'train'")[["start_s", "end_s"]].to_dict("list")


def rack_queues():
    return [
        k8slab.QueuePolicy(name=how, topology=k8slab.Topology(["rack"], **{how: "rack"}))
        for how in ("preferred", "required")
    ]


def pickles():
    return {
        "simulation": crowded(), "queues": rack_queues(),
        "adopted": k8slab.Simulation.from_kubernetes(STORED / "dump.json", loads=STORED / "loads.csv"),
    }  # fmt: skip


def unpickled(name):
    value = pickle.loads((STORED / f"{name}.pickle").read_bytes())
    if name == "queues":
        return racks(queues=value)
    pods = value.run("1h" if name == "simulation" else "5m", progress=False).frames.pods
    return pods[["pod", "pending_s"]] if name == "simulation" else sorted(pods["pod"])


def reopened(opener):
    """The stored cluster has a drained node, whose cordon has an owner."""

    def state(lab):
        pods = lab.pods.list_pods()
        return {
            "images": sorted(pod.container_image for pod in pods),
            "on the drained node": sum(pod.node_id == "node-1" for pod in pods),
        }

    with (
        tempfile.TemporaryDirectory() as scratch,
        opener(shutil.copytree(STORED / "orchestrator", Path(scratch, "copy"))) as (lab, wait),
    ):
        found = {"before": state(lab), "node": lab.get_node_status("node-1").state.value}
        if opener is on_raft:
            found["entries"] = [entry["image"] for entry in lab.get_raft_state().log if "image" in entry]
        lab.scale("web", 6)
        wait(), wait()
        found["scaled"] = state(lab)
        lab.uncordon("node-1")
        return {**found, "uncordoned": lab.get_node_status("node-1").state.value}


PROGRAMS = {
    **{f"stored {name}": partial(opened, name) for name in ("run", "replay", "counterfactual")},
    **{f"pickled {name}": partial(unpickled, name) for name in ("simulation", "queues", "adopted")},
    **{f"stored {name}": partial(loads, name) for name in ("loads.csv", "loads.json")},
    **{f"stored {name}": partial(resized, STORED / name) for name in ("usage.csv", "top.txt")},
    "stored scenario.toml": partial(scenario, "scenario.toml", "--explore"),
    "stored flags.toml": partial(scenario, "flags.toml"),
    "stored descheduler.yaml": descheduled,
    "stored racks.yaml": lambda: racks(kueue=STORED / "racks.yaml"),
    "stored database": partial(reopened, on_database),
    "stored raft logs": partial(reopened, on_raft),
    "explain": explained,
    "first difference": first_difference,
    "explore": explored,
    "consolidate": lambda: of_plan(cluster().consolidate(STORED / "prices.csv"), "nodes", "removed", "saving_per_hour"),
    "consolidate with vpa": partial(resized, "vpa"),
    "cheapest nodes": lambda: of_plan(
        cluster().cheapest_nodes(STORED / "prices.csv"), "cost_per_hour", "current_cost_per_hour"
    ),
    "make room": lambda: of_plan(cluster().make_room(large_job("3")), "fits", "moves"),
    "verdict safe": partial(verdict, "--drain", "node-0", "--fail-on", "default,outage"),
    "verdict unsafe": partial(verdict, "--lose-node", "node-0,node-1,node-2"),
    "verdict of a plan": partial(verdict, "--cheapest-nodes", "prices.csv", "--headroom", "20%", "--survive", "zone"),
    "lose any": losses,
    "with autoscalers": with_autoscalers,
    "from_flags": from_flags,
    "groups of a dump": adopted_groups,
    **{f"queue {name}": partial(baseline, name) for name in ("conservative", "optimus", "gavel-las", "themis")},
    "samples of a trace": samples,
    "topology": lambda: racks(queues=rack_queues()),
}
PROGRAMS = {name: partial(quietly, program) for name, program in PROGRAMS.items()}
