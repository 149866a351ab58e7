"""Device taints, partitionable devices, consumable capacity and extended resources backed by DRA."""

import pickle

import pytest

import k8slab
from k8slab.domain.claims.objects import Attribute, ClaimObjects, Device
from k8slab.errors import InputWarning
from k8slab.policies.claims.cel import selects_device
from tests.support.claims import builders as make
from tests.support.claims.random_devices import (
    POLICIES,
    RESOURCE,
    extended_class,
    part_of,
    partition,
    partitioned_pool,
    random_devices,
    shared,
    with_limit,
)
from tests.support.kubernetes.cluster_objects import manifest

BASE = [make.node("a"), make.node("b", "b"), extended_class()]
HALVES = [partition("whole", "40Gi"), partition("half-0", "20Gi"), partition("half-1", "20Gi")]
SMALL = f'device.capacity["{make.GPU}"].memory.compareTo(quantity("20Gi")) == 0'


def place(*objects):
    placement = k8slab.schedule(*k8slab.read_inputs([*BASE, *objects]), progress=False)
    return [placement.cluster.names[row] if row >= 0 else None for row in placement.node_rows]


def fitting(objects, *requests, constraints=()):
    """Return how many of 12 pods fit, each with its own claim."""
    claims = [make.resource_claim(f"c{k}", *requests, constraints=constraints) for k in range(12)]
    return sum(map(bool, place(*objects, *claims, *(make.pod(f"p{k}", claims=[f"c{k}"]) for k in range(12)))))


def on_a(*devices):
    return [make.resource_slice("a", list(devices), on="a")]


def taint_rule(effect="NoSchedule", **selector):
    spec = {"taint": {"key": "hot", "effect": effect}, "deviceSelector": selector}
    return make.api_object("resource.k8s.io/v1beta2", "DeviceTaintRule", "rule", spec=spec)


@pytest.mark.long
@pytest.mark.parametrize(
    ("effect", "toleration", "expected"),
    [
        ("NoSchedule", None, 0),
        ("NoExecute", None, 0),
        ("None", None, 1),
        ("NoSchedule", {"key": "hot"}, 0),
        ("NoSchedule", {"key": "hot", "value": "1"}, 1),
        ("NoExecute", {"operator": "Exists"}, 1),
        ("NoExecute", {"operator": "Exists", "effect": "NoSchedule"}, 0),
    ],
)
def test_tainted_device_needs_a_toleration(effect, toleration, expected):
    device = {**make.device("gpu"), "taints": [{"key": "hot", "value": "1", "effect": effect}]}
    assert fitting(on_a(device), {**make.request(), "tolerations": [toleration] if toleration else []}) == expected


@pytest.mark.parametrize(
    ("selector", "expected"), [({}, 0), ({"pool": "a"}, 2), ({"device": "gpu-0"}, 2), ({"driver": "other"}, 4)]
)
def test_taint_rule_taints_the_devices_that_it_selects(selector, expected):
    assert fitting([*(make.resource_slice(name, 2, on=name) for name in "ab"), taint_rule(**selector)]) == expected


def test_eviction_for_a_device_taint_is_reported():
    objects = [
        make.resource_slice("a", 1, on="a"),
        make.allocated_claim("c", "a", ["gpu-0"], "a", "p"),
        make.pod("p", claims=["c"], on="a"),
        taint_rule("NoExecute"),
    ]
    with pytest.warns(InputWarning, match="evicts 1 running pod for a NoExecute taint.*default/p"):
        k8slab.Cluster.from_kubernetes([*BASE, *objects])


@pytest.mark.long
def test_partitions_share_the_counters_of_their_pool():
    pool = partitioned_pool("a", HALVES)
    assert [fitting(pool, make.request(*arguments)) for arguments in ([1], [1, SMALL], [2])] == [1, 2, 1]
    assert fitting(pool, make.request(3)) == fitting(pool[1:]) == 0
    holder = [make.allocated_claim("held", "a", ["half-0"], "a", "old"), make.pod("old", claims=["held"], on="a")]
    assert fitting([*pool, *holder]) == 1


def test_slice_can_select_nodes_per_device():
    source = make.resource_slice("rack", [{"name": "left", "nodeName": "a"}, {"name": "right"}])
    source["spec"] |= {"allNodes": None, "perDeviceNodeSelection": True}
    source["spec"]["devices"][1]["nodeSelector"] = make.node_selector(make.ZONE, "b")
    pods = [make.pod(f"p{k}", templates=["one"]) for k in range(3)]
    assert sorted(place(source, make.claim_template("one"), *pods), key=str) == [None, "a", "b"]


@pytest.mark.parametrize(
    ("policy", "memory", "expected"),
    [
        (0, "10Gi", 4),
        (0, None, 1),
        (0, "41Gi", 0),
        (1, None, 5),
        (1, "9Gi", 2),
        (1, "17Gi", 0),
        (2, "1Gi", 10),
        (2, "5Gi", 4),
        (2, "29Gi", 0),
    ],
)
def test_shares_are_rounded_up_by_the_request_policy(policy, memory, expected):
    assert fitting(on_a(shared("gpu", POLICIES[policy])), part_of(memory) if memory else make.request()) == expected


def test_capacity_request_only_filters_devices_that_are_not_shared():
    assert fitting(on_a(make.device("small", "16Gi"), make.device("large", "40Gi")), part_of("20Gi")) == 1


def test_requests_of_a_claim_share_a_device_unless_it_must_be_distinct():
    requests, distinct = [part_of("10Gi")] * 2, [{"distinctAttribute": f"{make.GPU}/index"}]
    one, two = (on_a(*(shared(f"gpu-{k}", index=k) for k in range(count))) for count in (1, 2))
    assert fitting(one, *requests) == 2
    assert [fitting(devices, *requests, constraints=distinct) for devices in (one, two)] == [0, 4]


def test_shares_in_a_dump_count():
    claim = make.allocated_claim("held", "a", ["gpu"], "a", "old")
    claim["status"]["allocation"]["devices"]["results"][0] |= {"shareID": "1", "consumedCapacity": {"memory": "25Gi"}}
    assert fitting([*on_a(shared("gpu")), claim, make.pod("old", claims=["held"], on="a")], part_of("5Gi")) == 3


def extended_pods(count, **arguments):
    pods = [make.pod(f"x{k}") for k in range(count)]
    return [{**pod, "spec": with_limit(pod["spec"], **arguments)} for pod in pods]


@pytest.mark.parametrize("resource", [RESOURCE, "deviceclass.resource.kubernetes.io/gpu"])
def test_extended_resources_and_claims_compete_for_the_same_devices(resource):
    claiming = [make.claim_template("one"), make.pod("first", templates=["one"])]
    found = place(make.resource_slice("a", 3, on="a"), *claiming, *extended_pods(3, resource=resource))
    assert found == ["a", "a", "a", None]


def test_node_with_a_device_plugin_serves_the_resource_without_devices():
    plugin = make.node("plugin")
    plugin["status"]["allocatable"][RESOURCE] = "2"
    assert sorted(place(plugin, make.resource_slice("a", 1, on="a"), *extended_pods(4)), key=str) == [
        None,
        "a",
        "plugin",
        "plugin",
    ]


def test_running_pod_keeps_the_claim_of_its_extended_resource_and_can_move():
    old = make.owned(make.pod("old", on="a"))
    with_limit(old["spec"])
    old["status"] = {"phase": "Running", "extendedResourceClaimStatus": {"resourceClaimName": "held"}}
    claim = make.allocated_claim("held", "a", ["gpu-0"], "a", "old")
    claim["metadata"]["ownerReferences"] = [{"kind": "Pod", "name": "old"}]
    objects = [*(make.resource_slice(name, 2, on=name) for name in "ab"), claim, old]
    assert fitting(objects) == 3
    found = k8slab.removable_nodes(k8slab.Cluster.from_kubernetes([*BASE, *objects]), progress=False)
    assert found.moves["target"].tolist() == ["b"]


@pytest.mark.mostly_long
@pytest.mark.parametrize("feature", ["shares", "partitions", "extended"])
def test_finished_pods_free_their_devices_in_a_simulation(feature):
    devices = {"shares": on_a(shared("gpu")), "partitions": partitioned_pool("a", HALVES)}.get(feature)
    template = make.claim_template("one", part_of("20Gi") if feature == "shares" else make.request(1, SMALL))
    spec = make.pod_spec(templates=["one"]) if devices else with_limit(make.pod_spec())
    job = manifest("Job", "train", spec, parallelism=6, completions=6)
    objects = [*BASE, *(devices or [make.resource_slice("a", 2, on="a")]), template, job]
    simulation = k8slab.Simulation.from_kubernetes(objects, job_duration="1m")
    started = simulation.run("10m", progress=False).frames.pods["bound_s"]
    assert sorted(started // 60) == [0, 0, 1, 1, 2, 2]


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:kube-scheduler can miss an allocation")
def test_saved_and_pickled_inputs_give_the_same_placement(tmp_path):
    objects, pods = random_devices(0)
    cluster, workload = k8slab.read_inputs([*objects, taint_rule(pool="n0"), *(x for pair in pods for x in pair if x)])
    cluster.save(tmp_path / "cluster.csv")
    workload.save(tmp_path / "workload.csv")
    loaded = k8slab.Cluster.load(tmp_path / "cluster.csv"), k8slab.Workload.load(tmp_path / "workload.csv")
    expected = k8slab.schedule(cluster, workload, progress=False).node_rows.tolist()
    assert loaded[0].content_hash() == cluster.content_hash()
    for inputs in loaded, pickle.loads(pickle.dumps((cluster, workload))):
        assert k8slab.schedule(*inputs, progress=False).node_rows.tolist() == expected


def test_new_fields_change_the_hashed_text_only_if_they_are_set():
    assert repr(Device("d")) == "Device(name='d', attributes=())"
    assert "shared=True" in repr(Device("d", shared=True))
    assert repr(ClaimObjects()).endswith("instance_types={})")


@pytest.mark.parametrize(
    ("expression", "expected"),
    [
        ("'gpu.example.com' in device.attributes", True),
        ("'gpu.example.com' in device.capacity", False),
        ("'model' in device.attributes['other'] || 'other' in device.attributes", False),
        ("device.attributes['gpu.example.com'] == {}", False),
        ("device.allowMultipleAllocations", False),
    ],
)
def test_selector_sees_the_domains_of_attributes_that_it_does_not_name(expression, expected):
    device = Device("gpu", (Attribute("gpu.example.com/uuid", "string", "1"),))
    assert selects_device(expression, "gpu.example.com", device) is expected
