"""Small programs for what release 0.16.0 added, and files that it saved.

Each program's docstring says why its result is right. Wording, warnings, measured times and the order of ties are left
out. stored/renamed holds fields, Raft commands and keywords under the names that 0.16.0 gave them.
"""

import pickle
import shutil
import subprocess
import sysconfig
import tempfile
import time
from collections.abc import Mapping
from contextlib import chdir
from functools import partial
from pathlib import Path

import numpy as np
import pandas as pd

import k8slab
from k8slab import simulation as sim
from k8slab.infrastructure import LocalNetwork, SqliteLogStore
from tests.compat.programs_v0_1_later import quietly

STORED = Path(__file__).with_name("v0_16") / "stored"
WORKFLOWS = {"workflow": "workflow"}


def plain(value):
    """JSON data, in which it does not matter whether a number is an integer."""
    if isinstance(value, Mapping):
        return {str(key): plain(one) for key, one in value.items()}
    if isinstance(value, pd.Series | np.ndarray | np.generic):
        return plain(value.tolist())
    if isinstance(value, list | tuple):
        return [plain(one) for one in value]
    return round(value, 4) if isinstance(value, float) else value


def opened(read):
    """Read a copy of the stored files, so that no check can change them."""
    with tempfile.TemporaryDirectory() as scratch, chdir(shutil.copytree(STORED, Path(scratch, "stored"))):
        return read()


def unpickled(name):
    return pickle.loads(Path(f"{name}.pickle").read_bytes())


def nodes_of(*cores):
    return k8slab.Cluster.from_frame({"node": list("abc")[: len(cores)], "cpu": list(cores), "memory": "16Gi"})


def pods_of(count, cpu=1):
    table = {"pod": ["p"], "count": count, "cpu": cpu, "memory": "1Gi", "submit_s": 0, "duration_s": 3600}
    return k8slab.Workload.from_frame(table)


def values(metrics, *names):
    return {name: metrics[name][0] for name in names}


# Workflows


def stages():
    """The workflow etl has four maps of 10 s and then a reduce of 20 s. At 1 s, query brings two lookups of 4 s."""
    names = ["map", "reduce", "lookup"]
    table = {"pod": names, "job": names, "count": [4, 1, 2], "workflow": ["etl", "etl", "query"]}
    times = {"depends_on": [None, "map", None], "submit_s": [0, 0, 1], "duration_s": [10, 20, 4]}
    return k8slab.Workload.from_frame({**table, **times, "cpu": 1, "memory": "1Gi"}, columns=WORKFLOWS)


def of_workflows(frame):
    return {row.workflow: [row.jobs, row.jct_s] for row in frame.itertuples()}


def replayed(workload):
    shortest = k8slab.QueuePolicy(lambda job: job.workflow_work_left_s, name="shortest")
    return k8slab.replay(workload, nodes_of(2), ["fcfs", shortest], workers=1, progress=False)


def of_replay(replay):
    """On two cores, fcfs ends the maps at 20 s, the lookups at 28 s and the reduce at 40 s, so the mean is 33.5 s.

    The other queue prefers the lookups at 10 s. They end at 14 s, the maps at 24 s and the reduce at 44 s: 28.5 s.
    """
    means = replay.to_frame().set_index("queue")["workflow_jct_mean"]
    return {name: {**of_workflows(run.frames.workflows), "mean": means[name]} for name, run in replay.runs.items()}


def starts_under(order):
    """On one core, the longest chain goes first: a has 10 + 30 s, then b has 30 s, c has 20 s, and d has 5 s.

    If the later workflow takes precedence, d starts when a ends at 10 s, and delays b and c by 5 s.
    """
    table = {"pod": list("cabd"), "workflow": list("wwwv"), "depends_on": [None, None, "a", None]}
    table |= {"submit_s": [0, 0, 0, 1], "duration_s": [20, 10, 30, 5], "cpu": 1, "memory": "1Gi"}
    workload = k8slab.Workload.from_frame(table, columns=WORKFLOWS)
    run = k8slab.Simulation(nodes_of(1), workload, queue=k8slab.QueuePolicy(order)).run("completion", progress=False)
    return dict(zip(run.frames.jobs["job"], run.frames.jobs["start_s"], strict=True))


def critical_paths():
    return {
        "longest chain": starts_under(lambda job: -job.critical_path_s),
        "latest workflow": starts_under(lambda job: (-job.workflow_row, -job.critical_path_s)),
    }


def same_names():
    """Each reduce of 5 s waits for the map of its own workflow, which takes 10 s in early and 100 s in late."""
    table = {"job": ["map", "reduce"] * 2, "workflow": ["early", "early", "late", "late"], "cpu": 1}
    table |= {"depends_on": [None, "map"] * 2, "submit": [0, 0, 20, 20], "duration": [10, 5, 100, 5]}
    return k8slab.datasets.load_trace(pd.DataFrame(table), columns=WORKFLOWS)


def unfinished_workflow():
    """The workflows take 15 s and 105 s. In a run of 60 s, the second counts from 20 s to the end, so as 40 s."""
    nodes = nodes_of(4)
    simulation = k8slab.Simulation(nodes, same_names().workload(nodes), queue="fcfs")
    names = ("workflows_completed", "workflows_unfinished", "workflow_jct_mean")
    return {until: values(simulation.run(until, progress=False).metrics, *names) for until in ("completion", "60s")}


# Overcommitted nodes


def offered(cluster):
    """Of two nodes with 4 cores and 16 GiB, a offers twice its CPU, and both 1.5 times their memory. 12 pods fit."""
    frame = cluster.to_frame()
    placed = k8slab.schedule(cluster, pods_of(14), progress=False).placed
    return {"cpu_milli": frame["cpu_milli"], "GiB": frame["memory_bytes"] / 2**30, "placed": placed}


def mixed_ratios():
    return nodes_of(4, 4).with_overcommit(cpu=[2, 1], memory=1.5)


def crowded(replicas):
    web = sim.Deployment("web", {"cpu": 1}, replicas=replicas, usage=sim.Usage(cpu=0.75, spread=0))
    return k8slab.Simulation(nodes_of(4).with_overcommit(cpu=2), web, usage="workloads", start_ready=True)


def of_overcommit(metrics):
    """A node of 4 cores offers 8. Four pods request 50 % of those, and use 3 cores, which is 75 % of the real ones.

    Eight pods request 100 %, and get 4 of the 6 cores that they want, so a third is throttled.
    """
    return values(metrics, "cpu_requested_mean", "cpu_used_mean", "cpu_throttled_percent", "nodes_overloaded_percent")


def physical_size():
    """The node a offers 8 cores but has 2, so a filter on the real size sends a pod of 3 cores to b."""

    @k8slab.node_filter
    def really_fits(node, pod):
        return pod.cpu_milli <= node.physical_cpu_milli

    cluster = nodes_of(2, 4).with_overcommit(cpu=[4, 1])
    first_fit = k8slab.policy("first-fit")
    policies = {"first-fit": first_fit, "filtered": first_fit.with_filter(really_fits)}
    pod = pods_of(1, cpu=3)
    return {name: k8slab.schedule(cluster, pod, one, progress=False).node_rows for name, one in policies.items()}


def growing(ratio):
    size = {"cpu": 4, "memory": "16Gi"}
    machine = sim.InstanceType(name="m4", resources=size, price_per_hour=0.2, cpu_overcommit=ratio)
    pool = sim.NodeGroup(name="pool", instance_type=machine, initial=1, max_size=6)
    web = sim.Deployment("web", {"cpu": 1}, replicas=14)
    autoscalers = [sim.ClusterAutoscaler([pool])]
    return k8slab.Simulation(sim.cluster_of([pool]), web, autoscalers=autoscalers, usage="workloads")


def launched(simulation):
    """Fourteen pods of one core need four nodes of 4 cores, or two with a ratio of 2. One node exists."""
    return values(simulation.run("30m", progress=False).metrics, "nodes_launched", "pods_never_placed")


# Schedulers


def racing(count, decision_time="2s", policy="first-fit"):
    schedulers = sim.Schedulers(count=count, decision_time=decision_time)
    return k8slab.Simulation(nodes_of(1, 1, 1), pods_of(3), policy=policy, schedulers=schedulers)


def of_schedulers(metrics):
    """Three pods each fill one of three nodes, in a run of 60 s. A decision of first-fit takes 2 s.

    One scheduler binds them at 2, 4 and 6 s, and is busy for 10 % of the run. Three schedulers all choose the same
    node, so they are no faster: two fail at 2 s, and one at 4 s. They decide six times, so for 12 of their 180 s.
    """
    return values(metrics, "pending_mean", "pending_max", "bind_conflicts", "scheduler_busy_percent")


def a_minute(simulation):
    return simulation.run("60s", progress=False)


def slow_solver():
    """One round for three pods takes 2 + 3 s, which is a twelfth of the run, and binds them all."""

    @k8slab.batch_policy
    def in_order(nodes, pods):
        return np.arange(len(pods.cpu_milli))

    return of_schedulers(a_minute(racing(1, lambda pods: 2 + pods, in_order)).metrics)


# Stored files


def stored_scenario():
    """Nodes a and b have one core and offer two. Two schedulers bind two pods to a at 3 s, and the third to b at 6 s.

    They decide for 9 of their 120 s. Node a is overloaded for 57 s, and b runs its pod for 54 s: 57 / 111.
    """
    command = [shutil.which("k8slab", path=sysconfig.get_path("scripts")), "simulate", "scenario.toml", "--out", "out"]
    subprocess.run([*command, "--no-report"], capture_output=True, timeout=900, check=True)
    metrics = k8slab.load("out").metrics
    return of_schedulers(metrics) | values(metrics, "nodes_overloaded_percent")


def stored_results():
    """The same results as those of the runs that have not been pickled."""
    results = unpickled("results")
    return {
        "workflows": of_workflows(results["workflows"]),
        "overcommit": of_overcommit(results["overcommit"]),
        "schedulers": of_schedulers(results["schedulers"]),
    }


def stored_simulations():
    """The same results as those of the simulations that have not been pickled."""
    simulations = unpickled("simulations")
    return {
        "workflows": of_workflows(simulations["workflows"].run("completion", progress=False).frames.workflows),
        "overcommit": of_overcommit(a_minute(simulations["overcommit"]).metrics),
        "instance type": launched(simulations["instance type"]),
        "schedulers": of_schedulers(a_minute(simulations["schedulers"]).metrics),
    }


def stored_run():
    """The same run as that of scenario.toml. Its frame of nodes has their ratios."""
    run = k8slab.load("run")
    ratios = run.frames.nodes["label:k8slab.io/cpu-overcommit"].astype(float)
    return of_schedulers(run.metrics) | values(run.metrics, "nodes_overloaded_percent") | {"ratios": ratios}


def stored_cluster():
    """The ratios are stored too. Setting them to 1 gives the physical sizes back."""
    cluster = k8slab.Cluster.load("nodes.csv")
    return offered(cluster) | {"physical": cluster.with_overcommit(cpu=1, memory=1).to_frame()["cpu_milli"]}


def renamed_fields():
    objects = pickle.loads(Path("renamed/objects.pickle").read_bytes())
    evaluation, explanation, state = (objects[name] for name in ("evaluation", "explanation", "state"))
    return {
        "unattributed": [objects["cluster"].unattributed[0], state.unattributed[0]],
        "terminating": [objects["workload"].terminating, state.pod_terminating],
        "lost_nominations": [objects["placement"].lost_nominations, k8slab.load("renamed/placement").lost_nominations],
        "evaluation": [evaluation.rejected_by, evaluation.scored, evaluation.nominated],
        "explanation": [explanation.nominated, explanation.preempted_by],
        "operator_repairs": objects["soak"].operator_repairs,
        "event types": [change.event_type for change in objects["changes"]],
    }


def renamed_commands():
    """The log adds a node with 7m of unattributed CPU, sets 500m on the first, and marks two pods as terminating."""
    settings = {"peers": list("abc"), "network": LocalNetwork(), "background": True}
    cluster = k8slab.Cluster.from_frame({"node": ["x", "y"], "cpu": 4, "memory": "8Gi"})
    members = [
        k8slab.KubernetesOrchestrator(
            name, store=SqliteLogStore(f"renamed/raft/{name}.db"), cluster=cluster, **settings
        )
        for name in "abc"
    ]
    try:
        deadline = time.monotonic() + 30
        while len(members[0].pods.state.pod_terminating) < 2 and time.monotonic() < deadline:
            time.sleep(0.1)
        time.sleep(1)
        state = members[0].pods.state
        return {"unattributed": state.unattributed[0], "terminating": state.pod_terminating}
    finally:
        for member in members:
            member.close()


READERS = {
    "stored fields with earlier names": renamed_fields,
    "stored Raft commands with earlier names": renamed_commands,
    "stored workload with workflows": lambda: of_replay(replayed(k8slab.Workload.load("stages.csv"))),
    "stored replay with workflows": lambda: of_replay(k8slab.load("replay")),
    "stored cluster with ratios": stored_cluster,
    "stored scenario with schedulers and ratios": stored_scenario,
    "stored run with schedulers and ratios": stored_run,
    "pickled simulations": stored_simulations,
    "pickled frames and metrics": stored_results,
}
PROGRAMS = {
    "queues for workflows": lambda: of_replay(replayed(stages())),
    "critical paths and rows of workflows": critical_paths,
    "same stages, and an unfinished workflow": unfinished_workflow,
    "ratios by node": lambda: offered(mixed_ratios()),
    "throttling on an overcommitted node": lambda: {n: of_overcommit(a_minute(crowded(n)).metrics) for n in (4, 8)},
    "filter on the physical size": physical_size,
    "overcommitted instance type": lambda: {ratio: launched(growing(ratio)) for ratio in (1, 2)},
    "decision time": lambda: of_schedulers(a_minute(racing(1)).metrics),
    "conflicts of schedulers": lambda: of_schedulers(a_minute(racing(3)).metrics),
    "decision time of a batch policy": slow_solver,
    **{name: partial(opened, read) for name, read in READERS.items()},
}
PROGRAMS = {name: lambda program=program: plain(quietly(program)) for name, program in PROGRAMS.items()}
