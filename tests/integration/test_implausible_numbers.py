"""A number that is implausible in its unit is refused. One that a manifest can have warns, and keeps its meaning."""

from fractions import Fraction

import pytest

import k8slab
from k8slab import raft
from k8slab import simulation as sim
from k8slab.datasets.kubernetes.dump import Dump
from k8slab.domain.notices import collected_warnings
from k8slab.errors import InputError, InputWarning
from k8slab.infrastructure import VirtualClock
from k8slab.simulation.adoption.node_descriptions import node_type
from k8slab.units import parse_quantity
from tests.support.simulation.measured_usage import controller_spec

NODE = k8slab.Cluster.from_frame({"node": ["a"], "cpu": 8, "memory": "2Gi"})


def instance_type(cpu=4, memory="16Gi", **others):
    return sim.InstanceType(name="small", resources={"cpu": cpu, "memory": memory, **others}, price_per_hour=1)


@pytest.mark.parametrize(
    ("make", "implausible", "meaning", "plausible"),
    [
        (lambda x: sim.Deployment("web", {"memory": x}), 512, '512 bytes.*"512Mi"', ["512Mi", "1Ki", 2**29, 0]),
        (lambda x: sim.Job("job", {"memory": x}), "512m", '0.512 bytes.*"512Mi"', ["512M"]),
        (lambda x: sim.DaemonSet("log", {"cpu": x}), 500, '500 cores.*"500m"', [64, "500m", "500000m"]),
        (lambda x: sim.StatefulSet("db", {}, limits={"memory": x}), "2", '2 bytes.*"2Gi"', ["2Gi"]),
        (lambda x: sim.WorkloadUpdate("web", "1m", requests={"memory": x}), 512, "512 bytes", ["512Mi"]),
        (lambda x: instance_type(memory=x), 16, '16 bytes.*"16Gi"', [2**34]),
        (lambda x: instance_type(cpu=x), 4000, "4,000 cores", [448]),
        (lambda x: sim.Usage(cpu=x), 60, "6,000 %.*pass 0.6", [0.6, 1.5, 3]),
        (lambda x: sim.RandomUsage(memory=x), 80, "8,000 %.*pass 0.8", [0.8]),
        (lambda x: sim.NodePool(limits={"cpu": 5000, "memory": x}), 1000, "1,000 bytes", ["1000Gi"]),
        (lambda x: sim.VerticalAutoscaler("web", max_allowed={"memory": x}), 512, "512 bytes", ["512Mi"]),
        (lambda x: sim.Metric(resource="memory", average=x), 512, "512 bytes", ["512Mi"]),
        (lambda x: raft.Crash(x, "n1"), 2, "means 2 ns", ["2s", "2ns", 2 * 10**9, 0]),
        (lambda x: raft.Crash("1s", "n1", x), 1500, "means 1500 ns", ["1500ms"]),
        (lambda x: raft.NetworkModel(delay_ns=x), (1, 5), "means 5 ns", [(20_000, 50_000), (0, 0), "5ns"]),
        (lambda x: raft.ClockModel(tick_ns=x), 20, "means 20 ns", ["20ms", 20 * raft.MS]),
        (lambda x: instance_type(**{"ephemeral-storage": x}), 100, '100 bytes.*"100Mi"', ["100Gi", 2**37]),
    ],
)
def test_only_an_impossible_number_is_refused(make, implausible, meaning, plausible):
    with pytest.raises(InputError, match=meaning):
        make(implausible)
    for value in plausible:
        make(value)


@pytest.mark.long
def test_early_action_is_accepted_if_it_is_computed_or_names_its_unit():
    assert any(0 < raft.random_schedule(seed).actions[0].at_ns < raft.MS for seed in range(500))
    assert raft.Crash(at_ns=2, member="n1") == raft.Crash("2ns", "n1")


@pytest.mark.parametrize(("average", "meaning"), [("512", 512), ("512m", Fraction(512, 1000))])
def test_target_in_the_manifest_of_an_autoscaler_keeps_its_meaning(average, meaning):
    source = {"name": "memory", "target": {"type": "AverageValue", "averageValue": average}}
    with pytest.warns(InputWarning, match="averageValue.*bytes"):
        scaler = sim.HorizontalAutoscaler("web", max_replicas=3, metrics=[{"type": "Resource", "resource": source}])
    assert parse_quantity(scaler.metrics[0].average) == meaning


NODE_OBJECT = {
    "apiVersion": "v1",
    "kind": "Node",
    "metadata": {"name": "a"},
    "status": {"allocatable": {"cpu": "8", "memory": "2Gi", "pods": "110"}},
}
READERS = {
    "workload": k8slab.Workload.from_kubernetes,
    "inputs": lambda app: k8slab.read_inputs([NODE_OBJECT, app]),
    "simulation": lambda app: k8slab.Simulation.from_kubernetes([NODE_OBJECT, app]),
    "orchestrator": lambda app: k8slab.KubernetesOrchestrator(cluster=NODE, clock=VirtualClock()).apply(app),
}


def manifest(**resources):
    spec = controller_spec({"app": "web"}, replicas=2)
    spec["template"]["spec"]["containers"] = [{"name": "main", "image": "web", "resources": resources}]
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": spec}


@pytest.mark.mostly_long
@pytest.mark.parametrize("reader", READERS)
@pytest.mark.parametrize("key", ["requests", "limits"])
def test_manifest_warns_once_of_memory_without_a_unit(reader, key):
    def messages(memory):
        with collected_warnings() as found:
            READERS[reader](manifest(**{key: {"memory": memory}}))
        return [message for message in found if "bytes" in message]

    for memory, meaning in (512, "512 is 512 bytes"), ("256m", "256m is 0.256 bytes"):
        (message,) = messages(memory)
        assert f"1 request: Deployment default/web (container main: memory {meaning})" in message
    assert not any(map(messages, ["512Mi", "100Ki", 2**29, "1288490188800m", 0]))


def test_memory_in_a_manifest_keeps_its_meaning():
    with pytest.warns(InputWarning, match="512 bytes"):
        pods = k8slab.Workload.from_kubernetes(manifest(requests={"memory": 512}))
    assert pods.to_frame()["memory_bytes"].tolist() == [512, 512]


def test_tiny_disk_of_a_node_object_keeps_its_meaning():
    status = {"allocatable": {**NODE_OBJECT["status"]["allocatable"], "ephemeral-storage": "100"}}
    node = {**NODE_OBJECT, "status": status | {"capacity": status["allocatable"]}}
    dump = Dump()
    dump.add_source([node])
    with collected_warnings() as warned:
        kind = node_type(k8slab.Cluster.from_kubernetes(node), 0, {one.name: one for one in dump.of("Node")})
    assert kind.amounts()["ephemeral-storage"] == kind.capacity_amounts()["ephemeral-storage"] == 100
    assert any("means 100 bytes" in message for message in warned)
