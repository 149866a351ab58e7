"""Builders and checks for simulations with gangs and queue policies."""

from dataclasses import replace
from unittest import mock

import numpy as np
import pandas as pd

import k8slab
from k8slab.domain.cluster.columns import NEVER, Codes
from k8slab.domain.cluster.job_columns import DEPENDS_ON, GANG, JOB, TOPOLOGY_KEY, WORKFLOW
from k8slab.domain.cluster.resources import ResourceSchema

ZONE = "topology.kubernetes.io/zone"
GIB = 2**30


def nodes(*cores, zones=None, gpus=0, gib=1000):
    columns = {"node": [f"n{row}" for row in range(len(cores))], "cpu": cores, "memory": f"{gib}Gi"}
    columns |= {f"label:{ZONE}": list(zones)} if zones else {}
    return k8slab.Cluster.from_frame(pd.DataFrame(columns | ({"gpu": gpus} if gpus else {})))


def job(name, submit=0, run=100, cores=1, pods=1, **more):
    """Describe a job. `cores` is a number, or a list with one entry per pod."""
    return {
        "name": name,
        "submit": submit,
        "run": run,
        "cores": cores if isinstance(cores, list) else [cores] * pods,
        **more,
    }


def trace(*jobs):
    """Return the workload of these jobs, with a gang for each job that has several pods."""
    pods = [(item, cores) for item in jobs for cores in item["cores"]]

    def column(key, default=None):
        return [item.get(key, default) for item, _ in pods]

    requests = [[cores * 1000, item.get("gib", 1) * GIB, 1, item.get("gpu_milli", 0)] for item, cores in pods]
    has_gpus = any(request[3] for request in requests)
    return k8slab.Workload.of(
        [f"{item['name']}-{row}" for row, (item, _) in enumerate(pods)],
        np.array(requests)[:, : 3 + has_gpus],
        ResourceSchema.of(["gpu"] if has_gpus else []),
        namespaces=Codes.of(column("tenant", "default")),
        priority=column("priority", 0),
        labels={
            JOB: Codes.of(column("name")),
            GANG: Codes.of(item["name"] if len(item["cores"]) > 1 else None for item, _ in pods),
            TOPOLOGY_KEY: Codes.of(column("topology")),
        },
        arrival_ns=[submit * 10**9 for submit in column("submit")],
        duration_ns=[NEVER if run is None else run * 10**9 for run in column("run")],
    ).with_arrays(estimate_s=column("estimate", np.nan), min_count=column("min_count", np.nan))


def random_jobs(rng, count=60, *, gpus=False):
    """Return jobs of equal pods and a smaller remainder, with many ties and estimates that are upper bounds."""
    jobs = []
    for number in range(count):
        width, run = int(rng.choice([1, 2, 4, 6])), int(rng.integers(0, 12)) * 10
        cores = [width] * int(rng.choice([1, 1, 2, 3, 5])) + [1] * int(rng.random() < 0.3)
        jobs.append(
            job(
                f"j{number}",
                int(rng.integers(0, 60)) * 10,
                run,
                cores,
                estimate=run + int(rng.integers(0, 4)) * 20,
                tenant=f"t{rng.integers(3)}",
                gpu_milli=int(rng.choice([0, 300, 700, 1000, 2000])) if gpus else 0,
            )
        )
    return jobs


def with_parents(workload, rng):
    """Let each job depend on up to two others, in an order that is not that of the rows, and name workflows."""
    jobs = workload.labels[JOB]
    rank = np.argsort(rng.permutation(len(jobs.values)))
    parents = [rng.permutation(np.flatnonzero(rank < own))[: rng.choice([0, 0, 1, 2])] for own in rank]
    cells = Codes.of(";".join(jobs.values[parent] for parent in each) or None for each in parents)
    workflows = Codes.of(rng.choice([None, "u", "v", "w"], len(rank)))
    labels = {DEPENDS_ON: cells.take(jobs.codes), WORKFLOW: workflows.take(jobs.codes)}
    return replace(workload, labels={**workload.labels, **labels})


def run(cluster, workload, until="completion", **settings):
    return k8slab.Simulation(cluster, workload, **settings).run(until, progress=False)


def run_stepwise(cluster, workload, until="completion", **settings):
    """Like `run`, without the compiled queue loop."""
    with mock.patch("k8slab.simulation.runtime.loop_choice.queue_fast_forwarder", return_value=None):
        return run(cluster, workload, until, **settings)


def starts(result):
    return result.frames.jobs.set_index("job")["start_s"].dropna().to_dict()


def assert_no_partial_gang_or_overcommit(result):
    """Replay the journal, and check the nodes after each binding and the gangs at the end of each time step."""
    state, table = result._world.state, result.frames.job_outcomes.table
    journal = state.journal.to_frame().query("pod_row >= 0 and node_row >= 0")
    used, bound, done = np.zeros_like(state.allocatable), np.zeros(table.count, int), np.zeros(table.count, int)
    for _, entries in journal.groupby("time_ns"):
        for verb, pod, node in entries[["verb", "pod_row", "node_row"]].itertuples(index=False):
            sign = {"BOUND": 1, "UNBOUND": -1, "FINISHED": -1, "POD_REMOVED": -1}.get(verb, 0)
            used[:, node] += sign * state.pod_request[pod]
            assert (used[:, node] <= state.allocatable[:, node]).all()
            bound[table.job_of[pod]] += sign
            done[table.job_of[pod]] += verb == "FINISHED"
        assert ((bound == 0) | (bound + done >= table.min_count[: table.count])).all()
    state.check()
