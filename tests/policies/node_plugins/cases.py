"""Plugins that read every kind of input, and seeded clusters and workloads for them."""

from dataclasses import replace

import numpy as np

import k8slab
from k8slab.domain.cluster.columns import Codes
from k8slab.domain.cluster.pod_spec import HOSTNAME, ZONE


@k8slab.node_score(spot=k8slab.label("spot") == "true", watts=k8slab.array("watts", missing=250.0))
def mixed(node, pod, power=0.001):
    """Has negative scores, and many ties."""
    fill = (node.requested_cpu_milli + pod.cpu_milli) / node.allocatable_cpu_milli
    return fill - power * node.watts + (0.3 if node.spot and pod.priority == 0 else 0.0) - 0.1 * node.pod_count


@k8slab.node_score
def tiny(node, pod):
    """Is so small that adding it to the built-in scores rounds it."""
    return 1e-13 * node.free_memory_bytes / node.allocatable_memory_bytes


@k8slab.node_score
def by_pod(node, pod):
    return pod.iops * node.pod_count - min(pod.duration_s, 600.0) * node.free_cpu_milli / 1e4 * (node.time_s - 900)


@k8slab.node_score
def fullest_gpu(node, pod):
    best = 0.0
    for share in node.gpu_free:
        if share * 1000 >= pod.gpu_milli:
            best = max(best, 1.0 - share)
    return best - 0.01 * len(node.gpu_free)


@k8slab.node_score
def similar_end(node, pod):
    return -abs(node.remaining_s - pod.expected_s) - node.indefinite_pods if node.pod_count else -150.0


@k8slab.node_filter
def sparse(node, pod, limit=4):
    return node.pod_count < limit + pod.priority


@k8slab.node_score(zone=k8slab.pod_counts(["a", "b"], by=ZONE, label="tier"), here=k8slab.pod_counts("b", label="tier"))
def near_peers(node, pod):
    return (node.zone[1 - int(pod.zone)] % 3 if pod.zone >= 0 else 0.0) - 0.4 * node.here[0] + pod.here


@k8slab.node_filter(here=k8slab.pod_counts(["a", "b"], label="tier"))
def few_of_a_kind(node, pod):
    return pod.here < 0 or node.here[int(pod.here)] < 2


def cluster(rng, nodes, gpus=False):
    columns = {
        "node": [f"n{i}" for i in range(nodes)],
        "cpu": rng.choice([4, 8, 16], nodes),
        "memory_bytes": rng.choice([16, 64], nodes) * 2**30,
        "zone": rng.choice(["a", "b", "c"], nodes),
        "taints": rng.choice(["", "", "", "slow:PreferNoSchedule", "team=x:NoSchedule"], nodes),
        "label:spot": rng.choice(["true", "false"], nodes),
        "array:watts": rng.choice([200.0, 300.0], nodes),
    }
    return k8slab.Cluster.from_frame(columns | ({"gpu": rng.choice([0, 2, 4], nodes)} if gpus else {}))


def workload(rng, pods, gpus=False, priorities=False, spread=False):
    columns = {
        "pod": [f"p{i}" for i in range(pods)],
        "cpu_milli": rng.choice([250, 1000, 3000], pods),
        "memory_bytes": rng.choice([1, 6], pods) * 2**30,
        "tolerations": rng.choice(["", "team=x:NoSchedule"], pods),
        "priority": rng.choice([0, 1, 2] if priorities else [0], pods),
        "label:app": ["web"] * pods,
        "label:tier": ["abc"[i % 3] for i in range(pods)],
        "array:iops": rng.choice([0, 10, 500], pods),
        "arrival_ns": np.sort(rng.integers(0, 1800, pods)) * 10**9,
        "duration_ns": rng.integers(1, 900, pods) * 10**9,
    }
    if gpus:
        columns["gpu_milli"] = rng.choice([0, 300, 600, 2000], pods)
    result = k8slab.Workload.from_frame(columns)
    return replace(result, specs=Codes(rng.integers(-1, 1, pods).astype(np.int32), (_spread(),))) if spread else result


def _spread():
    selector = {"labelSelector": {"matchLabels": {"app": "web"}}, "maxSkew": 1, "whenUnsatisfiable": "ScheduleAnyway"}
    spec = {"containers": [{"name": "c", "resources": {"requests": {"cpu": "1", "memory": "1Gi"}}}]}
    spec["topologySpreadConstraints"] = [{**selector, "topologyKey": key} for key in (ZONE, HOSTNAME)]
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p", "labels": {"app": "web"}}, "spec": spec}
    return k8slab.Workload.from_kubernetes(pod).specs.values[0]


FIRST_FIT, DEFAULT = k8slab.policy("first-fit"), k8slab.policy("kube-default")
STRANDED = k8slab.policy("least-stranded")
# name -> (policy, options of `workload`)
CASES = {
    "score": (FIRST_FIT.with_score(mixed), {"priorities": True}),
    "random-ties": (FIRST_FIT.with_score(mixed, 0.7).with_ties("random"), {}),
    "filter-only": (FIRST_FIT.with_filter(sparse), {"priorities": True}),
    "rounding": (DEFAULT.with_score(tiny).with_score("BestFit", 0), {}),
    "preemption": (DEFAULT.with_score(mixed, 40).with_score(tiny), {"priorities": True}),
    "preemption-filter": (DEFAULT.with_filter(sparse).with_score(mixed, 40), {"priorities": True}),
    "pod-inputs": (FIRST_FIT.with_score(by_pod).with_ties("random"), {}),
    "gpus": (DEFAULT.with_score(fullest_gpu, 100), {"gpus": True, "priorities": True}),
    "spread": (DEFAULT.with_score(mixed, 40), {"spread": True}),
    "least-stranded": (STRANDED, {"gpus": True}),
    "lifetimes": (FIRST_FIT.with_score(similar_end), {}),
    "pod-counts": (FIRST_FIT.with_score(near_peers).with_filter(few_of_a_kind), {}),
    "trimaran": (k8slab.policy("trimaran"), {}),
}
