"""What users do with the files of release v0_1_later, and seeded programs for the features that it added."""

import pickle
import shutil
import tempfile
import warnings
from functools import partial
from pathlib import Path

import numpy as np

import k8slab
from k8slab import simulation as sim
from k8slab.infrastructure import SqlStorage, VirtualClock

STORED = Path(__file__).with_name("v0_1_later") / "stored"
QUEUES = ("fcfs", "sjf", "easy", "easy-sjbf", "drf")


def inputs():
    return k8slab.Cluster.synthetic(8, seed=1), k8slab.Workload.synthetic(120, seed=1)


def simulation():
    web = sim.Deployment("web", {"cpu": "500m"}, replicas=4, load=sim.Load(cpu=3, swing=0.5))
    job = sim.Job("batch", {"cpu": "1"}, completions=12, parallelism=3, durations=sim.Exponential("2m"))
    return k8slab.Simulation(inputs()[0], [web, job], autoscalers=[sim.HorizontalAutoscaler("web", 2, 20)], seed=2)


def opened(name):
    """Open a copy of a stored folder, and render its report."""
    with tempfile.TemporaryDirectory() as scratch:
        result = k8slab.load(shutil.copytree(STORED / name, Path(scratch, name)))
        if name == "placement":
            return {"pods": result.to_frame()}
        result.to_html(Path(scratch, "again.html"))
        if name in ("run", "replay"):
            return {key: result.frames[key] for key in (("pods", "nodes") if name == "run" else ("jobs", "summary"))}
        return {"runs": result.frame.drop(columns="seconds", errors="ignore")}


def database():
    with tempfile.TemporaryDirectory() as scratch:
        url = f"sqlite:///{shutil.copy(STORED / 'lab.db', scratch)}"
        with k8slab.KubernetesOrchestrator(storage=SqlStorage(url), clock=VirtualClock()) as lab:
            before = sorted((pod.pod_id, pod.node_id) for pod in lab.pods.list_pods())
            lab.scale("web", 5)
            lab.step()
            return {"before": before, "after": sorted(pod.pod_id for pod in lab.pods.list_pods())}


def unpickled(name):
    value = pickle.loads((STORED / f"{name}.pickle").read_bytes())
    if name == "simulation":
        return value.run("20m", progress=False).frames.pods
    return value.jobs if name == "trace" else {"bins": value.bins}


def replayed(queue):
    cluster, jobs = k8slab.datasets.example_trace(jobs=200).pool()
    return k8slab.Simulation(cluster, jobs, queue=queue, load_factor=1.5).run("completion", progress=False).frames.jobs


def packed(algorithm):
    sizes = np.random.default_rng(0).integers(10, 60, (80, 3))
    return k8slab.pack(sizes, [100, 100, 100], algorithm=algorithm)


def own_score():
    @k8slab.node_score
    def tetris(node, pod):
        return pod.cpu_milli * node.free_cpu_milli / node.allocatable_cpu_milli**2

    return k8slab.schedule(*inputs(), k8slab.policy("first-fit").with_score(tetris), progress=False).to_frame()


def snapshot():
    answer = k8slab.ClusterWhatIf(k8slab.datasets.example_snapshot()).add_nodes(2)
    outcomes = answer.pods["outcome"].value_counts().to_dict()
    return {"ok": answer.ok, "keys": dict.fromkeys(answer.to_dict(), True), "outcomes": outcomes}


def quietly(program):
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")
        return program()


PROGRAMS = {
    **{f"stored {name}": partial(opened, name) for name in ("placement", "comparison", "run", "sweep", "replay")},
    **{f"pickled {name}": partial(unpickled, name) for name in ("simulation", "trace", "packing")},
    **{f"queue {name}": partial(replayed, name) for name in QUEUES},
    "stored lab.db": database,
    "pack ffd-l2": lambda: {"assignment": list(packed("ffd-l2").assignment)},
    "node_score": own_score,
    "what-if add_nodes": snapshot,
}
PROGRAMS = {name: partial(quietly, program) for name, program in PROGRAMS.items()}
