"""What users do with the files of release 0.10.0, and small programs for the features that it added.

The results are those that a later correction should not move: what stored files hold, and the answers to questions so
small that they have one right answer. Wording is left out, and so is the effect of editing a global between the steps
of a run, or a result's frame. No stored pickle has a user's function, whose bytecode suits only one version of Python.
"""

import lzma
import pickle
import shutil
import tempfile
from functools import partial
from pathlib import Path

import pandas as pd

import k8slab
from k8slab import analysis, raft
from k8slab import simulation as sim
from tests.compat.programs_v0_1_later import quietly
from tests.compat.programs_v0_5 import columns
from tests.compat.programs_v0_7 import SERIAL
from tests.compat.programs_v0_8 import of_load

STORED = Path(__file__).with_name("v0_10") / "stored"


def nodes():
    return k8slab.Cluster.from_frame({"node": ["small", "large"], "cpu": [4, 16], "memory": ["16Gi", "64Gi"]})


def pods():
    return k8slab.Workload.from_frame(
        {"pod": ["web", "db", "huge"], "cpu": [2, 8, 20], "memory": ["8Gi", "32Gi", "1Gi"]}
    )


def dumped():
    return k8slab.Cluster.from_kubernetes(STORED / "dump.yaml"), k8slab.Workload.from_kubernetes(STORED / "dump.yaml")


# Scores


def cores(milli):
    return milli / 1000


def cores_left(node, pod):
    return cores(node.free_cpu_milli - pod.cpu_milli)


def tightest():
    """A score whose plain helper calls another."""

    @k8slab.node_score
    def tightest(node, pod):
        return -cores_left(node, pod)

    return tightest


def scores(policy):
    """Each pod is scored as if it came first. Only the large node holds db, and none holds huge."""
    frame = k8slab.score_nodes(nodes(), pods(), policy)
    return {"axes": [frame.index.name, frame.columns.name], "pods": list(frame.index), "scores": columns(frame)}


def helpers():
    placed = k8slab.schedule(nodes(), pods(), tightest(), progress=False)
    copy = pickle.loads(pickle.dumps(placed))
    return {
        **scores(tightest()),
        "placed": of_placement(placed),
        "unpickled": {**of_placement(copy), **scores(copy.policy)},
    }


# Utilization


def utilization_of_a_cluster():
    """One core and 4 GiB are requested on the large node. The pending pod does not count."""
    cluster, _ = dumped()
    names = ("cpu_requested_milli", "cpu_utilization_percent", "memory_utilization_percent")
    groups = {"node": names, "zone": names, "namespace": names[:1]}
    return {by: columns(analysis.utilization(cluster, by=by), by, *shown) for by, shown in groups.items()}


def utilization_of_a_frame(origin):
    """One pod never ends, one runs for 30 minutes of one hour and 15 of the next, and one never starts."""
    frame = pd.DataFrame({"team": ["web", "ml", "ml"], "cpu": ["500m", 4, 2], "memory": "1Gi"})
    start, end, edges = (
        origin + pd.to_timedelta(pd.Series(minutes), unit="min")
        for minutes in ([0, 30, None], [None, 75, None], [0, 60, 120])
    )
    means = analysis.utilization_over_time(frame, start, end, edges, group=frame["team"], by="team")
    return columns(means, "start_ns", "end_ns", "team", "cpu_requested_milli", "memory_requested_bytes")


# Logs of requests


def request_log(value, **options):
    """Of web's four requests, two are in the first second, and none is in the third."""
    options = {"columns": {"value": value}, "repeats": "sum", **options}
    each = sim.RecordedLoad.by_workload(STORED / "requests.csv", **options)
    web = sim.RecordedLoad.from_file(STORED / "requests.csv", where={"series": "web"}, **options)
    return {"web": of_load(web), "each": {name: of_load(load) for name, load in each.items()}}


# Raft's lab


def clients():
    return raft.ClientModel(retry="20ms", finds_leader=1)


def of_clients(model):
    return {"retry_ns": model.retry_ns, "finds_leader": float(model.finds_leader)}


def lab(model):
    """A follower is down. Only a client that sends its write there waits for a retry."""
    writes = [raft.Request(f"{2000 + 20 * i}ms", client=i, kind="put", key=f"k{i}") for i in range(10)]
    return raft.RaftLab(3, seed=1, clients=model).run(
        raft.Transfer("1s", "n1"), raft.Crash("1500ms", "n3"), *writes, until="6s"
    )


def of_lab(run):
    return {
        "unfinished": run.metrics["writes_unfinished"],
        "waited for a retry": run.metrics["write_latency_p99_ms"] > 400,
    }


# Pickles and folders


def placement():
    """The large node stays emptier, but the default spread of the absent ReplicaSet prefers the small one."""
    return k8slab.schedule(*dumped(), progress=False)


def of_placement(result):
    return {
        **columns(result.to_frame(), "pod", "node"),
        "placed": result.metrics["placed"],
        **columns(result.utilization(), "cpu_requested_milli"),
    }


def comparison():
    """Only least-allocated puts both pods on the large node."""
    return k8slab.compare(*dumped(), ["kube-default", "least-allocated"], seeds=1, **SERIAL)


def of_comparison(result):
    return columns(result.frame, "policy", "placed", "nodes_used")


def twice(size, seed):
    return {"twice": 2 * size + seed}


def sweep():
    return k8slab.sweep(twice, {"size": [1, 2]}, 2, **SERIAL)


def of_sweep(result):
    return columns(result.frame, "size", "seed", "twice")


def opened(name, look):
    with tempfile.TemporaryDirectory() as scratch:
        return look(k8slab.load(shutil.copytree(STORED / name, Path(scratch, name))))


def unpickled(name, look):
    return look(pickle.loads(lzma.decompress((STORED / f"{name}.pickle.xz").read_bytes())))


PICKLES = {
    "placement": (placement, of_placement), "comparison": (comparison, of_comparison), "sweep": (sweep, of_sweep),
    "clients": (clients, of_clients), "lab": (lambda: lab(clients()), of_lab),
}  # fmt: skip
FOLDERS = ("placement", "comparison")
PROGRAMS = {
    "scores of nodes": partial(scores, "most-allocated"),
    "plain helpers": helpers,
    "utilization of a cluster": utilization_of_a_cluster,
    "utilization over dates": partial(utilization_of_a_frame, pd.Timestamp("2026-03-02 09:00")),
    "utilization over timedeltas": partial(utilization_of_a_frame, pd.Timedelta(0)),
    "counted requests": partial(request_log, ""),
    "summed requests": partial(request_log, "cost"),
    "requests in steps": partial(request_log, "", step="2s"),
    "default clients": lambda: of_clients(raft.ClientModel()),
    "clients that find the leader": lambda: of_lab(lab(clients())),
    "clients that guess": lambda: of_lab(lab(raft.ClientModel(finds_leader=0))),
    "absent owner": lambda: of_placement(placement()),
    "rerun with an absent owner": lambda: of_comparison(
        k8slab.rerun(STORED / "comparison/manifest.json", *dumped(), **SERIAL)
    ),
    **{f"stored {name}": partial(opened, name, PICKLES[name][1]) for name in FOLDERS},
    **{f"pickled {name}": partial(unpickled, name, look) for name, (_, look) in PICKLES.items()},
}
PROGRAMS = {name: partial(quietly, program) for name, program in PROGRAMS.items()}
