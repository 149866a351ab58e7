"""A weight, request, plugin input or order that names an absent resource gets one warning with the likely resource."""

from dataclasses import replace

import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.datasets import load_trace
from k8slab.domain.cluster.resources import likely_resource
from k8slab.domain.notices import collected_warnings
from k8slab.errors import UnknownName

QUIET = {"workers": 1, "progress": False}
NODES = {"node": ["a", "b"], "cpu": [4, 16], "memory": "64Gi"}
POD = {"pod": ["train"], "cpu": 1, "memory": "1Gi", "duration_s": 10}
CLUSTER = k8slab.Cluster.from_frame({**NODES, "gpu": [8, 2]})
PODS = k8slab.Workload.from_frame({**POD, "gpu": 1})
NVIDIA_PODS = k8slab.Workload.from_frame({**POD, "nvidia.com/gpu": 1})
JOBS = pd.DataFrame({"submit": [0, 1, 2], "duration": 10, "processors": [1, 2, 1]})

ENTRY_POINTS = {
    "schedule": lambda pods, policy: k8slab.schedule(CLUSTER, pods, policy),
    "compare": lambda pods, policy: k8slab.compare(CLUSTER, pods, [policy, "first-fit"], seeds=2, **QUIET),
    "what_if": lambda pods, policy: k8slab.what_if(CLUSTER, pods, {"a": {"policy": policy}, "b": {"seed": 1}}),
    "simulation": lambda pods, policy: k8slab.Simulation(CLUSTER, pods, policy=policy).run("1m"),
    "replay": lambda pods, policy: k8slab.replay(pods, CLUSTER, policy=policy, **QUIET),
}


def weighted(resource, name="most-allocated"):
    return k8slab.policy(name, resources={"cpu": 1, resource: 5})


def warnings_of(function, *arguments, **options):
    with collected_warnings() as messages:
        function(*arguments, **options)
    return messages


@pytest.mark.mostly_long
@pytest.mark.parametrize("entry", ENTRY_POINTS)
def test_weight_of_an_absent_resource_warns_once(entry):
    assert warnings_of(ENTRY_POINTS[entry], PODS, weighted("nvidia.com/gpu", "kube-default")) == [
        "Policy 'kube-default' has a weight for nvidia.com/gpu, which no node has, so the weight has no effect. "
        "Did you mean 'gpu'?"
    ]


@pytest.mark.mostly_long
@pytest.mark.parametrize("entry", ENTRY_POINTS)
def test_request_under_another_name_warns_once(entry):
    (message,) = warnings_of(ENTRY_POINTS[entry], NVIDIA_PODS, weighted("nvidia.com/gpu"))
    assert "nvidia.com/gpu" in message
    assert "gpu" in message.partition("nodes have")[2]


def test_weight_of_the_manual_packs_the_gpus_of_a_table():
    assert k8slab.schedule(CLUSTER, PODS, weighted("gpu")).to_frame()["node"].tolist() == ["b"]


def test_orchestrator_warns_of_a_weight_outside_its_resources():
    options = {"policy": weighted("nvidia.com/gpu"), "resources": ["gpu"], "background": False}
    (message,) = warnings_of(k8slab.KubernetesOrchestrator, **options)
    assert message.endswith("Did you mean 'gpu'?")


def test_resource_that_an_autoscaler_can_add_is_not_absent():
    kind = sim.InstanceType(name="gpu", resources={"cpu": 8, "memory": "32Gi", "nvidia.com/gpu": 1}, price_per_hour=1)
    autoscaler = sim.ClusterAutoscaler(groups=[sim.NodeGroup(name="gpus", instance_type=kind, max_size=1)])
    pods, nodes = k8slab.Workload.from_frame(POD), k8slab.Cluster.from_frame(NODES)
    simulation = k8slab.Simulation(nodes, pods, policy=weighted("nvidia.com/gpu"), autoscalers=[autoscaler])
    assert warnings_of(simulation.run, "1m") == []


def test_error_for_gpu_suggests_the_vendors_name_and_not_cpu():
    cluster = k8slab.Cluster.from_frame({**NODES, "nvidia.com/gpu": 1})
    with pytest.raises(UnknownName, match=r"did you mean 'nvidia\.com/gpu'"):
        k8slab.schedule(cluster, NVIDIA_PODS, weighted("gpu"))


@pytest.mark.long
def test_plugin_input_that_is_always_zero_warns():
    @k8slab.node_score
    def by_gpus(node, pod):
        return pod.nvidia_com_gpu * node.free_cpu_milli

    @k8slab.node_score
    def by_any_gpus(node, pod):
        return pod.gpu_request * node.free_cpu_milli

    base = k8slab.policy("first-fit")
    both = k8slab.Cluster.from_frame({**NODES, "gpu": 2, "nvidia.com/gpu": 2})
    assert warnings_of(k8slab.schedule, both, PODS, replace(base, scores=((by_gpus, 1),))) == [
        "Plugin 'by_gpus' reads pod.nvidia_com_gpu, but no pod requests nvidia.com/gpu. Did you mean pod.gpu_milli?"
    ]
    with pytest.raises(UnknownName, match="did you mean 'gpu_milli'"):
        k8slab.schedule(CLUSTER, PODS, replace(base, scores=((by_gpus, 1),)))
    inputs = k8slab.Cluster.from_frame(NODES), k8slab.Workload.from_frame(POD)
    assert warnings_of(k8slab.schedule, *inputs, replace(base, scores=((by_any_gpus, 1),))) == [
        "Plugin 'by_any_gpus' reads pod.gpu_request, but the inputs have no GPUs."
    ]


def replay_warnings(queue):
    return warnings_of(k8slab.replay, load_trace(JOBS), queues=queue, processors=2, **QUIET)


@pytest.mark.long
def test_order_that_reads_absent_gpus_names_the_requests_of_the_jobs():
    # Only the second job takes the branch that reads the GPUs.
    assert replay_warnings(lambda job: job.gpus if job.cpu > 1 else 0) == [
        "No job requests GPUs, so job.gpus is always 0 in the order of the queue custom. "
        "The jobs request CPU (job.cpu)."
    ]


@pytest.mark.long
def test_built_in_order_that_falls_back_to_cores_does_not_warn():
    assert replay_warnings("srsf") == []


@pytest.mark.long
def test_suite_warns_once_for_all_inputs(tmp_path):
    JOBS.to_csv(tmp_path / "jobs.csv", index=False)
    file = tmp_path / "suite.toml"
    file.write_text("".join(f'[inputs.{name}]\ntrace = "jobs.csv"\nprocessors = 2\n' for name in "abc"))
    area = k8slab.QueuePolicy(lambda job: job.estimate_s * job.gpus, name="area")
    messages = warnings_of(k8slab.replay, suite=file, queues=[area, "fcfs"], seeds=2, **QUIET)
    (message,) = (message for message in messages if "job.gpus" in message)
    assert message.startswith("a and 2 more inputs: No job requests GPUs")


@pytest.mark.parametrize(
    ("name", "present", "expected"),
    [
        ("amd.com/gpu", "nvidia.com/gpu", "nvidia.com/gpu"),
        ("nvida.com/mig-1g.5gb", "nvidia.com/mig-1g.5gb", "nvidia.com/mig-1g.5gb"),
        ("nvidia.com/mig-2g.10gb", "nvidia.com/mig-1g.10gb", None),
        ("example.com/fpga", "example.com/nic", None),
    ],
)
def test_likely_resource_is_the_same_device_or_a_misspelling(name, present, expected):
    assert likely_resource(name, ["cpu", present]) == expected
