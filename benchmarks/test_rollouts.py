"""A rollout of every Deployment in a dump, against the loss of one of its zones."""

from typing import Any

import pytest

import k8slab
from benchmarks.figures import publish_duration
from benchmarks.measuring import cpu_seconds, report
from benchmarks.sizes import assert_full_size, check_answer, sized
from tests.support.kubernetes.cluster_objects import manifest, node, pod_spec, running

NODES, DEPLOYMENTS = sized(100, 9), sized(200, 10)


@pytest.mark.published
def test_rollout_of_every_deployment_costs_at_most_five_zone_losses(benchmark: Any) -> None:
    objects = [node(f"node-{number}", "abc"[number % 3], cpu="16") for number in range(NODES)]
    manifests, pods = [], 0
    for number in range(DEPLOYMENTS):
        name, replicas, cpu = f"app-{number}", (2, 3, 5, 10, 30)[number % 5], f"{100 * (1 + number % 7)}m"
        nodes = [f"node-{(pods + replica) % NODES}" for replica in range(replicas)]
        objects += running("Deployment", name, nodes, pod_spec(cpu))
        manifests.append(manifest("Deployment", name, pod_spec(cpu), replicas=replicas))
        manifests[-1]["spec"]["template"]["spec"]["containers"][0]["image"] = "app:2"
        pods += replicas
    for item in objects:
        if item["kind"] == "Node":
            item["status"]["allocatable"]["memory"] = "64Gi"
    cluster = k8slab.ClusterWhatIf(objects)
    cluster.lose_zone("a")
    # As in the command, each answer includes reading the dump and simulating it without the change.
    lost, lost_s = cpu_seconds(lambda: k8slab.ClusterWhatIf(objects).lose_zone("a"), rounds=1)
    benchmark.pedantic(cluster.apply, (manifests[:1],), rounds=1)
    rolled, rolled_s = cpu_seconds(lambda: k8slab.ClusterWhatIf(objects).apply(manifests), rounds=1)
    _, further_s = cpu_seconds(lambda: cluster.lose_zone("a"), rounds=1)
    assert (lost.ok, rolled.ok) == (True, True)
    assert len(rolled.moved) == pods
    assert rolled.rollouts["rollout"].tolist() == ["complete"] * DEPLOYMENTS
    check_answer(rolled.pods[["pod", "outcome", "to_node"]])
    report("Read the dump and lose a zone", f"{lost_s:.2f} s, or {further_s:.2f} s as a further question")
    case = f"What-if: read a dump of {NODES} nodes, and roll out its {DEPLOYMENTS} Deployments ({pods:,} pods)"
    publish_duration(case, rolled_s, limit=45)
    assert_full_size(rolled_s <= 5 * lost_s)
