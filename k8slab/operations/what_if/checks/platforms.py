"""Find the pods that land on another operating system or architecture than they ran on, or on a virtual node.

The scheduler does not look at images, so it makes such a move unless a selector or a taint prevents it.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping
from functools import cached_property
from typing import NamedTuple

import numpy as np
import pandas as pd

from k8slab.application.runtime.labels import WORKLOAD
from k8slab.datasets.cluster import Cluster
from k8slab.domain.cluster.columns import NodeColumns
from k8slab.domain.cluster.pod_spec import PLAIN, PodSpec
from k8slab.domain.ports import ClusterStatePort
from k8slab.operations.what_if.findings.kinds import OTHER_ARCHITECTURE, OTHER_OS, VIRTUAL_NODE
from k8slab.operations.what_if.findings.table import Finding
from k8slab.operations.what_if.outcomes import MOVED, SCHEDULED, Outcome, Pod
from k8slab.operations.what_if.reasons import Reason
from k8slab.simulation.node_autoscaling.node_labels import (
    ARCH,
    LINUX,
    OS,
    VIRTUAL_LABELS,
    Platform,
    node_labels,
    platforms_of,
    selects_node,
)


class Landing(NamedTuple):
    """A pod that gets a node. `pod` is the name of the pod that it replaces, if any."""

    pod: str
    workload: str
    spec: PodSpec
    node: str


class Origins:
    """The nodes on which the pods of a dump run, as rows of `cluster`.

    platforms : the platform of each node
    """

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.platforms = platforms_of(cluster)
        self._selects_linux: dict[PodSpec, bool] = {}

    @cached_property
    def of_pods(self) -> dict[str, int]:
        """The node of each running pod."""
        bound = self.cluster.bound
        return {} if bound is None else dict(zip(bound.names, self.cluster.bound_node.tolist(), strict=True))

    @cached_property
    def workloads(self) -> dict[str, str]:
        """The workload of each running pod that has one."""
        bound = self.cluster.bound
        if bound is None or WORKLOAD not in bound.labels:
            return {}
        return {pod: name for pod, name in zip(bound.names, bound.labels[WORKLOAD].to_array(), strict=True) if name}

    @cached_property
    def _of_workloads(self) -> dict[str, dict[Platform, int]]:
        """By workload, one of its nodes for each platform on which it runs."""
        nodes: defaultdict[str, dict[Platform, int]] = defaultdict(dict)
        for pod, workload in self.workloads.items():
            nodes[workload].setdefault(self.platforms[self.of_pods[pod]], self.of_pods[pod])
        return dict(nodes)

    def of(self, pod: str, workload: str) -> list[int]:
        """Return the node of a pod, or else a node of each platform on which its workload runs."""
        if pod in self.of_pods:
            return [self.of_pods[pod]]
        return list(self._of_workloads.get(workload, {}).values())

    def selects_linux(self, spec: PodSpec) -> bool:
        """Return whether a pod accepts some Linux machine. If it has never run, it is then taken to need Linux."""
        if spec not in self._selects_linux:
            rows = (row for row, item in enumerate(self.platforms) if item.os == LINUX and not item.is_virtual)
            self._selects_linux[spec] = any(selects_node(spec, node_labels(self.cluster, row)) for row in rows)
        return self._selects_linux[spec]


def findings_of_change(
    cluster: Cluster, state: ClusterStatePort, outcomes: Iterable[Outcome], pods: Mapping[str, Pod]
) -> dict[Finding, Reason]:
    """Return the findings of the outcomes of a change to `cluster`. `state` and `pods` are those after it."""

    def landings() -> Iterator[Landing]:
        landed = [item for item in outcomes if item.outcome in (MOVED, SCHEDULED)]
        rows = np.array([pods[item.replacement or item.pod].row for item in landed], dtype=np.int64)
        specs = state.pod_columns(rows).specs
        for index, item in enumerate(landed):
            yield Landing(item.pod, item.workload, specs[index] or PLAIN, item.to_node)

    return platform_findings(Origins(cluster), state.node_columns(), landings())


def findings_of_replicas(
    cluster: Cluster, state: ClusterStatePort, workload: str, spec: PodSpec, nodes: Iterable[str]
) -> dict[Finding, Reason]:
    """Return the findings of new replicas, one on each entry of `nodes`."""
    landings = (Landing("", workload, spec, node) for node in nodes)
    return platform_findings(Origins(cluster), state.node_columns(), landings)


def findings_of_removals(cluster: Cluster, moves: pd.DataFrame) -> dict[Finding, Reason]:
    """Return the findings of `RemovalAnswer.moves`."""
    origins = Origins(cluster)
    # These pods are unchanged, so none of them rules out the platform that it runs on.
    landings = (
        Landing(pod, origins.workloads.get(pod, ""), PLAIN, node)
        for pod, node in zip(moves["pod"], moves["target"], strict=True)
    )
    return platform_findings(origins, cluster, landings)


def platform_findings(
    origins: Origins, nodes: Cluster | NodeColumns, landings: Iterable[Landing]
) -> dict[Finding, Reason]:
    """Return one finding for each workload and kind of difference. The pods land on `nodes`."""
    platforms = dict(zip(nodes.names, platforms_of(nodes), strict=True))
    if len({*origins.platforms, *platforms.values()}) < 2:
        return {}
    # Both are by workload and kind of finding: the first cause, and the node of each pod.
    causes: dict[tuple[str, str], str] = {}
    targets: defaultdict[tuple[str, str], list[str]] = defaultdict(list)
    for landing in landings:
        ran_on = [origins.platforms[row] for row in origins.of(landing.pod, landing.workload)]
        target = platforms[landing.node]
        if target in ran_on or landing.spec.node_name:
            continue
        # A pod of a workload that has never run is taken to need a Linux machine of any architecture.
        if not ran_on:
            if not origins.selects_linux(landing.spec):
                continue
            ran_on = [Platform(LINUX, target.architecture, is_virtual=False)]
        labels = node_labels(nodes, nodes.names.row(landing.node))
        for kind, cause in _differences(landing.spec, ran_on, target, labels):
            key = landing.workload or landing.pod, kind
            causes.setdefault(key, cause)
            targets[key].append(landing.node)
    return {
        Finding(*key, len(names), ", ".join(dict.fromkeys(names)), causes[key]): Reason(causes[key])
        for key, names in targets.items()
    }


def _differences(
    spec: PodSpec, ran_on: Collection[Platform], target: Platform, labels: Mapping[str, str]
) -> Iterator[tuple[str, str]]:
    """Yield the kind and the cause of each difference, unless the pod's selectors ask for it."""
    for kind, key, old_values, new in (
        (OTHER_OS, OS, {item.os for item in ran_on}, target.os),
        (OTHER_ARCHITECTURE, ARCH, {item.architecture for item in ran_on}, target.architecture),
    ):
        # If the pod would also accept this node with the old value, its selectors do not ask for the new one.
        old = min(old_values)
        if new not in old_values and selects_node(spec, {**labels, key: old, f"beta.{key}": old}):
            yield kind, f"its images may not run on {new}, and it does not select {key}={old}"
    if target.is_virtual and not any(item.is_virtual for item in ran_on):
        as_machine = {key: value for key, value in labels.items() if key not in VIRTUAL_LABELS}
        if selects_node(spec, as_machine):
            yield VIRTUAL_NODE, "a virtual node runs no DaemonSet pods, supports fewer features and has its own prices"
