"""Node templates have the same custom array values as the nodes that are launched from them."""

import numpy as np
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.domain.node_autoscaling.node_template import NodeTemplate, template_columns, with_templates
from k8slab.experiments.scheduling.placement import build_columns


def test_templates_have_missing_values_and_nodes_keep_theirs():
    cluster = k8slab.Cluster.synthetic(2).with_arrays(iops=np.array([1, 2]))
    nodes, _ = build_columns(cluster, k8slab.Workload.synthetic(1))
    template = NodeTemplate("new", nodes.allocatable[:, 0], np.zeros_like(nodes.allocatable[:, 0]))
    assert k8slab.array("iops", missing=7).read(with_templates(nodes, [template])).tolist() == [1, 2, 7]
    alone = template_columns([template], nodes.schema)
    assert k8slab.array("iops", missing=7).read(alone).tolist() == [7]
    assert np.isnan(k8slab.array("iops").read(alone)).tolist() == [True]


@pytest.mark.long
@pytest.mark.ci_cases(4)
@pytest.mark.parametrize(("missing", "placed"), [(9_000, 4), (1_000, 1), (None, 1)])
@pytest.mark.parametrize("karpenter", [False, True])
def test_node_autoscaler_evaluates_filter_that_reads_an_array(karpenter, missing, placed):
    @k8slab.node_filter(iops=k8slab.array("iops", missing=missing))
    def fast_disk(node, pod):
        return node.iops >= 5_000

    kind = sim.InstanceCatalogue.example()["general-16"]
    if karpenter:
        autoscaler = sim.Karpenter(node_pools=[sim.NodePool(instance_types=[kind], initial={"general-16": 1})])
    else:
        autoscaler = sim.ClusterAutoscaler(groups=[sim.NodeGroup(name="g", instance_type=kind, initial=1, max_size=9)])
    cluster = sim.cluster_of(autoscaler.groups).with_arrays(iops=np.array([20_000]))
    pods = k8slab.Workload.from_frame({"pod": list("abcd"), "cpu": [10] * 4, "memory": ["1Gi"] * 4})
    policy = k8slab.policy("first-fit").with_filter(fast_disk)
    run = k8slab.Simulation(cluster, pods, policy=policy, autoscalers=[autoscaler]).run("20m", progress=False)
    assert run.metrics["pods_placed"][0] == placed
