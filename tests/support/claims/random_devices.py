"""Random clusters with device taints, partitions, shared devices and extended resources."""

import random

from tests.support.claims import builders as make

RESOURCE = "example.com/gpu"
PODS_PER_NODE = 5
TAINTS = [{"key": key, "value": "1", "effect": effect} for key, effect in (("hot", "NoSchedule"), ("old", "NoExecute"))]
POLICIES = [
    {},
    {"default": "8Gi", "validValues": ["8Gi", "16Gi"]},
    {"default": "4Gi", "validRange": {"min": "4Gi", "max": "28Gi", "step": "6Gi"}},
]


def partition(name, memory, gpu="gpu-0", **attributes):
    consumed = [{"counterSet": gpu, "counters": {"memory": {"value": memory}}}]
    return {**make.device(name, memory, **attributes), "consumesCounters": consumed}


def partitioned_pool(on, devices, gpus=("gpu-0",)):
    """Return the two slices of a pool whose GPUs have 40Gi each."""
    counters = make.resource_slice(f"{on}-counters", [], on=on, pool=on, slices=2)
    counters["spec"]["sharedCounters"] = [{"name": gpu, "counters": {"memory": {"value": "40Gi"}}} for gpu in gpus]
    return [counters, make.resource_slice(on, devices, on=on, slices=2)]


def shared(name, policy=None, **attributes):
    capacity = {"memory": {"value": "40Gi", **({"requestPolicy": policy} if policy else {})}}
    return {**make.device(name, **attributes), "capacity": capacity, "allowMultipleAllocations": True}


def part_of(memory, count=1):
    return {**make.request(count), "capacity": {"requests": {"memory": memory}}}


def extended_class():
    made = make.device_class()
    made["spec"]["extendedResourceName"] = RESOURCE
    return made


def with_limit(spec, count=1, resource=RESOURCE):
    """Make a pod's spec request an extended resource."""
    spec["containers"][0]["resources"]["limits"] = {resource: count}
    return spec


def random_devices(seed, nodes=8):
    """Return the objects of a cluster, and pods that each fit on one node at most, with their claims."""
    rng = random.Random(seed)
    objects, pods = [extended_class()], []
    for number in range(nodes):
        name = f"n{number}"
        objects += [make.node(name), *_slices(rng, name, number % 4)]
        for k in range(PODS_PER_NODE):
            pod = make.pod(f"{name}-{k}", claims=[f"{name}-{k}"] if k != 2 else [], nodeSelector={make.HOSTNAME: name})
            if k == 2:
                with_limit(pod["spec"], 1 if number % 4 == 2 else rng.randint(1, 2))
            pods.append((pod, None if k == 2 else _claim(rng, f"{name}-{k}", style=number % 4)))
    return objects, pods


def _slices(rng, on, style):
    if style == 1:
        sizes = [(gpu, size) for gpu in ("gpu-0", "gpu-1") for size in rng.choices(["10Gi", "20Gi", "40Gi"], k=4)]
        devices = [partition(f"p{k}", size, gpu, parent=gpu) for k, (gpu, size) in enumerate(sizes)]
        counters, _ = partitioned_pool(on, devices, ("gpu-0", "gpu-1"))
        # Kubernetes 1.34 wants the counters in the slice of the devices.
        source = make.resource_slice(on, devices, on=on)
        return [{**source, "spec": {**source["spec"], "sharedCounters": counters["spec"]["sharedCounters"]}}]
    if style == 2:
        devices = [shared("s0", rng.choice(POLICIES), parent="gpu-0")]
    else:
        devices = [make.device(f"d{k}", rng.choice(["16Gi", "40Gi"]), parent=f"gpu-{k % 2}") for k in range(6)]
        devices = [{**device, "taints": rng.sample(TAINTS, rng.choice([0, 0, 1, 2]))} for device in devices]
    return [make.resource_slice(on, devices, on=on)]


def _claim(rng, name, style):
    requests, is_shared = [], style == 2
    for _ in range(rng.choice([1, 1, 2])):
        # Unlike later releases, 1.34 compares a request with the capacity of the wrong device, and can give one
        # request two shares of a device.
        request = make.request(1 if is_shared else rng.choice([1, 1, 2]))
        if is_shared and rng.random() < 0.8:
            request = part_of(rng.choice(["1Gi", "5Gi", "12Gi", "20Gi"]))
        tolerations = [{"key": "hot", "value": "1"}, {"operator": "Exists", "effect": "NoExecute"}]
        requests.append({**request, "tolerations": rng.sample(tolerations, rng.randint(0, 2))})
    # In 1.34, distinctAttribute never rejects a device, and a partition that fails a constraint keeps its counters.
    constraints = [{"matchAttribute": f"{make.GPU}/parent"}] if rng.random() < 0.4 and style != 1 else []
    return make.resource_claim(name, *requests, constraints=constraints)
