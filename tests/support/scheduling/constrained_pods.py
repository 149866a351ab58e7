"""Nodes and pods with affinity and spread constraints, and a checked way to place them."""

from typing import Any

from hypothesis import strategies as st

from k8slab import Cluster, Workload, policies
from k8slab.domain.cluster.columns import NodeColumns, PodColumns
from k8slab.experiments.scheduling.placement import build_columns
from k8slab.policies import Decisions, Policy
from tests.support.scheduling.scenarios import HOSTNAME, REQUIRED, ZONE

SEEDS = st.integers(0, 2**63 - 1)
TIES = st.sampled_from(["lowest", "random"])


def placed(policy: Policy, nodes: NodeColumns, pods: PodColumns, path: Any, **options: Any) -> Decisions:
    decisions = policy.place(nodes, pods, path=path, **options)
    assert decisions.path == path
    return decisions


def node(name: str, zone: str = "a", **allocatable: str) -> dict[str, Any]:
    amounts = {"cpu": "4", "memory": "8Gi", "pods": "110", **allocatable}
    labels = {HOSTNAME: name, ZONE: zone}
    return {"kind": "Node", "metadata": {"name": name, "labels": labels}, "status": {"allocatable": amounts}}


def pod(name: str, on: str = "", cpu: str = "1", priority: int = 0, **spec: Any) -> dict[str, Any]:
    container = {"name": "c", "image": "app", "resources": {"requests": {"cpu": cpu, "memory": "1Gi"}}}
    spec = {"containers": [container], "priority": priority, **({"nodeName": on} if on else {}), **spec}
    return {"kind": "Pod", "metadata": {"name": name, "namespace": "default", "labels": {"app": "x"}}, "spec": spec}


def inputs_of(there: list[dict[str, Any]], *waiting: dict[str, Any]) -> tuple[NodeColumns, PodColumns]:
    cluster = Cluster.from_kubernetes({"kind": "List", "items": there})
    return build_columns(cluster, Workload.from_kubernetes({"kind": "List", "items": list(waiting)}))


APP = {"matchLabels": {"app": "x"}}
APART = {"podAntiAffinity": {REQUIRED: [{"topologyKey": HOSTNAME, "labelSelector": APP}]}}
EVEN = [{"topologyKey": ZONE, "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule", "labelSelector": APP}]
KUBE = policies.policy("kube-default").with_ties("lowest")
