"""Clusters like those of EKS, and a price list with invented prices in the form of a comparison site."""

from tests.support.kubernetes.cluster_objects import node, pod_spec, running

TYPE = "node.kubernetes.io/instance-type"
ARCH = "kubernetes.io/arch"
# By type: the cores, the memory capacity in MiB, the allocatable millicores and MiB, and the pod limit.
MACHINES = {
    "t3.medium": (2, 3800, 1930, 3258, 17),
    "m5.large": (2, 7700, 1930, 7026, 29),
    "m5.xlarge": (4, 15700, 3920, 14707, 58),
    "m6g.xlarge": (4, 15700, 3920, 14707, 58),
    "g5.xlarge": (4, 15700, 3920, 14707, 58),
    "m5.4xlarge": (16, 63000, 15890, 60071, 234),
}
SIZES = {
    "t4g.nano": (2, 0.5, 0.004),
    "t3.medium": (2, 4, 0.04),
    "t3.large": (2, 8, 0.08),
    "t4g.large": (2, 8, 0.06),
    "m5.large": (2, 8, 0.1),
    "m6g.large": (2, 8, 0.07),
    "m5.xlarge": (4, 16, 0.21),
    "m6g.xlarge": (4, 16, 0.15),
    "m5.4xlarge": (16, 64, 0.9),
    "m5.metal": (96, 384, 5),
    "g4dn.xlarge": (4, 16, 0.5),
    "g5.xlarge": (4, 16, 1),
    "g5.2xlarge": (8, 32, 1.2),
    "mac2.metal": (8, 16, 0.001),
}


def eks_node(name, instance_type="m5.xlarge", zone="eu-west-1a", labels=None, **allocatable):
    cores, memory_mib, cpu_milli, free_mib, pods = MACHINES[instance_type]
    platform = {"kubernetes.io/os": "linux", ARCH: "arm64" if "6g" in instance_type else "amd64"}
    made = node(name, zone, labels={TYPE: instance_type, **platform, **(labels or {})})
    devices = {"nvidia.com/gpu": "1"} if instance_type.startswith("g") else {}
    made["status"] = {
        "capacity": {"cpu": str(cores), "memory": f"{memory_mib}Mi", "pods": str(pods), **devices},
        "allocatable": {"cpu": f"{cpu_milli}m", "memory": f"{free_mib}Mi", "pods": str(pods), **devices, **allocatable},
    }
    return made


def deployment(name, nodes, cpu="100m", more=None, **spec):
    template = pod_spec(cpu, **spec)
    template["containers"][0]["resources"]["requests"] |= {"memory": "16Mi", **(more or {})}
    return running("Deployment", name, nodes, template)


def price_list(folder, *names):
    """Write a list of some types, or of all, and return its path."""
    lines = ["API Name,vCPUs,Instance Memory,GPUs,On Demand"]
    for name in names or SIZES:
        cores, gib, price = SIZES[name]
        lines.append(f"{name},{cores} vCPUs,{gib} GiB,{int(name.startswith('g'))},${price} hourly")
    path = folder / "prices.csv"
    path.write_text("\n".join(lines) + "\n", encoding="utf-8")
    return path
