"""The facts of a study, recomputed from its frames of events."""

import re
from functools import cached_property

import numpy as np
import pandas as pd
import pytest

import k8slab
from tests.laws.action_studies import Acted
from tests.laws.building import simulation_of
from tests.laws.evidence import EPS, differ
from tests.support.simulation import feature_pairs

AMOUNTS = {"cpu": "cpu_milli", "memory": "memory_bytes", "gpu": "gpu_milli"}
FRAMES_WITH_TIMES = (
    "pods", "pod_intervals", "nodes", "healing", "health", "faults", "right_sizing", "availability", "scaling",
    "node_intervals", "leaderless", "start_delays",
)  # fmt: skip


class Timed:
    """A run, cut into K slices in which nothing changes. It has S stays of pods on N nodes."""

    def __init__(self, study, simulation):
        self.study, self.end, self.simulation = study, study["until"], simulation
        self.run = simulation.run(self.end, progress=False)
        self.frames = self.run.frames
        self.metric = {name: value for name, (value, _) in self.run.metrics.items()}
        self.pods, self.nodes = self.frames.pods, self.frames.nodes.set_index("node")
        self.stays = self.frames.pod_intervals.join(self.pods.drop(columns=["pod", "node"]), on="pod_row")
        self.amounts = {resource: column for resource, column in AMOUNTS.items() if column in self.pods}
        times = [[0, self.end], [row["time"] for row in study.get("spot_prices", ())]]
        for name in set(FRAMES_WITH_TIMES) & set(self.frames):
            for column, values in self.frames[name].items():
                if re.fullmatch("(time|start|end|bound|ended|arrived|added|removed|launched)_n?s", column):
                    times.append(values.to_numpy(float) / (1e9 if column.endswith("_ns") else 1))
        times = np.unique(np.concatenate(times).round(9))
        self.edges = times[times <= self.end]
        self.at, self.width = (self.edges[1:] + self.edges[:-1]) / 2, np.diff(self.edges)
        self.active = self.during(self.stays.start_s, self.stays.end_s)  # [S, K]
        self.alive = self.during(self.pods.arrived_s, self.pods.ended_s)
        self.present = self.during(self.nodes.added_s, self.nodes.removed_s)  # [N, K]
        self.host = self.nodes.index.get_indexer(self.stays.node)  # [S]

    def during(self, start, end):
        """Return which slices are in each interval. A missing end is never."""
        return (np.asarray(start)[:, None] <= self.at) & ~(np.asarray(end)[:, None] <= self.at)

    def steps(self, times, values, first=0):
        return np.append(first, values)[np.searchsorted(np.asarray(times), self.at)]

    def slice_after(self, times):
        return np.minimum(np.searchsorted(self.at, times), len(self.at) - 1)

    def by_node(self, values, nodes=None):
        total = np.zeros(self.present.shape)
        np.add.at(total, self.host if nodes is None else self.nodes.index.get_indexer(nodes), values)
        return total

    def integral(self, values, start, end):
        overlap = np.minimum(np.asarray(end)[:, None], self.edges[1:]) - np.maximum(
            np.asarray(start)[:, None], self.edges[:-1]
        )
        return (overlap.clip(0) * values).sum(axis=1)

    def mean(self, values):
        return values @ self.width / self.end

    def actions(self, *names):
        return self.frames.healing[self.frames.healing.action.isin(names)]

    def of(self, workload):
        return (self.stays.workload == workload).to_numpy(bool)

    def held(self, column):
        """[S, K]: the request of each stay. The frame of pods has only the request after the last resize."""
        amount = self.stays[column].to_numpy(float)[:, None] * np.ones_like(self.at)
        for row in reversed(self.frames.right_sizing.to_dict("records")):
            if row["action"] == "resize" and column in row:
                at_s = row["time_ns"] / 1e9
                # An earlier pod of a StatefulSet has the same name.
                is_own = (self.stays.pod == row["pod"]) & ~(self.stays.ended_s < at_s)
                amount[np.ix_(is_own, self.at < at_s)] = row[f"{column}_before"]
        return amount * self.active

    def physical(self, resource):
        """[N]: the amount of a resource that each node has, without any overcommit."""
        ratios = self.nodes.get(f"label:k8slab.io/{resource}-overcommit", pd.Series(1, self.nodes.index))
        return (self.nodes[f"allocatable_{AMOUNTS[resource]}"] / ratios.astype(float).fillna(1)).to_numpy()

    def completions(self, job):
        """As in Kubernetes, a pod that succeeds after its eviction does not count for its Job."""
        done = self.stays[self.of(job["name"]) & (self.stays.ended_by == "succeeded")]
        return (~done.pod.isin(self.actions("evict", "preempt").pod)).sum()

    def replicas(self, name, column):
        own = self.frames.availability[self.frames.availability.workload == name]
        return self.steps(own.time_s, own[column])

    def desired(self, part):
        own = self.frames.scaling[self.frames.scaling.workload == part["name"]]
        return self.steps(own.time_ns / 1e9, own.desired, part.get("replicas", 1))

    def node_flag(self, events, is_set):
        node, at, is_set = events.node.to_numpy(), events.time_ns.to_numpy() / 1e9, is_set.to_numpy()
        flags = [self.steps(at[node == name], is_set[node == name]) for name in self.nodes.index]
        return np.array(flags, bool).reshape(self.present.shape)

    @cached_property
    def delayed(self):
        """[S, K]: the pod is bound, and waits for its items. After an aborted start, it waits for its node's return."""
        delayed = np.zeros_like(self.active)
        for row in self.frames.start_delays.itertuples() if "start_delays" in self.study else ():
            stays = self.stays
            is_own = (stays.pod == row.pod) & (stays.node == row.node) & (stays.start_s <= row.bound_s + EPS)
            later = self.at >= row.bound_s
            delayed[np.flatnonzero(is_own)[-1], later] = ~(self.at[later] >= row.start_s)
        return delayed & self.active

    @cached_property
    def down(self):
        faults = self.frames.faults[self.frames.faults.detail == "down"]
        return self.by_node(self.during(faults.start_ns / 1e9, faults.end_ns / 1e9), faults.node) > 0

    @cached_property
    def earlier_outages(self):
        """The rows of `faults` that began before the run."""
        return self.frames.faults.query("start_ns == 0 and fault in ['node', 'zone']")

    @cached_property
    def leaderless(self):
        """[K]: the store has no leader."""
        if not self.simulation.store:
            return np.zeros(len(self.at), bool)
        return self.during(self.frames.leaderless.start_ns / 1e9, self.frames.leaderless.end_ns / 1e9).any(axis=0)

    @cached_property
    def abandoned(self):
        """[S, K]: the pod of a workload was evicted, and since then its node was lost or its replacement was bound."""
        stays, faults = self.stays, self.frames.faults.query("detail in ['down', 'partition']")
        lost = self.by_node(self.during(faults.start_ns / 1e9, faults.end_ns / 1e9), faults.node) > 0
        evicted_s = stays.pod.map(self.actions("evict", "preempt").groupby("pod").time_ns.min()).astype(float) / 1e9
        is_evicted = (evicted_s.to_numpy()[:, None] <= self.at) & stays.workload.notna().to_numpy()[:, None]
        is_over = lost[self.host]
        for row in np.flatnonzero(is_evicted.any(axis=1) & stays.job.notna()):
            later = (stays.job == stays.job.iloc[row]) & (stays.arrived_s >= evicted_s.iloc[row])
            is_over[row] |= self.at >= stays.start_s[later & (stays.pod_row > stays.pod_row.iloc[row])].min()
        return np.logical_or.accumulate(is_evicted & is_over, axis=1)

    @cached_property
    def usable(self):
        """[N, K]: the node is ready and not cordoned."""
        health, drains = self.frames.health[self.frames.health.pod.isna()], self.actions("drain", "uncordon")
        health = pd.concat([self.earlier_outages.assign(time_ns=0, condition="Unknown"), health])
        deleted = self.frames.faults[self.frames.faults.detail == "delete"].rename(columns={"start_ns": "time_ns"})
        is_out = self.node_flag(health, health.condition != "Ready") | self.node_flag(drains, drains.action == "drain")
        return self.present & ~is_out & ~self.node_flag(deleted, deleted.node.notna())

    @cached_property
    def knows_usable(self):
        """Autoscalers can cordon a node without a row in `healing`, and a store delays the effect of a row."""
        return not differ(self.nodes.ready_s, self.usable @ self.width)


class Described(Timed):
    """A small run whose study lists all its inputs."""

    def __init__(self, study):
        super().__init__(study, simulation_of(study))


class Large(Timed):
    """A run that is too large to interpret, to repeat or to draw."""

    def __init__(self, study):
        with pytest.MonkeyPatch.context() as environment:
            environment.setenv("K8SLAB_INTERPRET", "0")
            super().__init__(study, simulation_of(study))


class Combined(Timed):
    """A small run with some features of `feature_pairs`, such as a dump, Kueue and volumes."""

    def __init__(self, study):
        simulation, self.plan = feature_pairs.build(study["features"], study["seed"])
        super().__init__(study, simulation)


SMALL = (Described, Combined)


class Static:
    """A placement and a comparison."""

    def __init__(self, study):
        self.study = study
        self.cluster = k8slab.Cluster.from_frame(pd.DataFrame(study["nodes"]))
        self.workload = k8slab.Workload.from_frame(pd.DataFrame(study["pods"]))
        inputs = self.cluster, self.workload
        self.placements = [
            k8slab.schedule(*inputs, name, seed=study["seed"], progress=False) for name in study["policies"]
        ]
        self.comparison = k8slab.compare(*inputs, study["policies"], seeds=2, workers=1, progress=False)


def facts_of(study):
    """Run a study."""
    if "nodes" in study:
        return Static(study)
    if "verbs" in study:
        return Acted(study)
    if "features" in study:
        return Combined(study)
    return Large(study) if study["until"] > 86_400 else Described(study)
