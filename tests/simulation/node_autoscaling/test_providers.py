"""The providers' published rules, with values from their documentation."""

import pytest

from k8slab.simulation import InstanceType
from k8slab.simulation.node_autoscaling import providers
from k8slab.simulation.node_autoscaling.providers import MIB, RESERVATION_RULES, Machine, Provider

POD_LIMITS = """
    t4g.nano=4 t3.micro=4 t3.small=11 t3a.small=8 t3a.medium=17 t3.large=35 t2.xlarge=44 t3.2xlarge=58 m4.large=20
    m6g.medium=8 m5.large=29 c7i-flex.xlarge=58 r5.2xlarge=58 m5.4xlarge=234 c5.12xlarge=234 m5.16xlarge=737
    d3.xlarge=10 d3en.4xlarge=38 g4ad.2xlarge=8 g4dn.4xlarge=29 g4dn.16xlarge=58 inf1.2xlarge=38 x1e.xlarge=29
    m8a.large=59 c8a.2xlarge=158 m8i.xlarge=118 c8in.large=78 m8azn.medium=11 z1d.3xlarge=234 g5.4xlarge=234
"""


def test_pod_limits_are_those_of_the_network_interfaces():
    limits = {name: int(pods) for name, pods in (entry.split("=") for entry in POD_LIMITS.split())}
    assert {name: providers.interface_pod_limit(name) for name in limits} == limits
    for unknown in ("m5.metal", "p5.48xlarge", "g5.48xlarge", "m1.small", "Standard_D4s_v5", "m5.huge"):
        assert providers.interface_pod_limit(unknown) is None


@pytest.mark.parametrize(
    ("rule", "names", "others"),
    [
        (providers.is_burstable, "t3a.large t4g.nano e2-medium Standard_B2ms", "trn1.2xlarge e2-standard-2 t3.own"),
        (providers.is_special, "g5.xlarge inf2.xlarge m5.metal c3.large hpc7a.12xlarge a2-highgpu-1g", "m6g.large"),
        (providers.is_special, "Standard_NC6s_v3 m7i.metal-24xl", "c3-standard-4 Standard_D4s_v5 g2-own"),
        (providers.runs_macos, "mac1.metal mac-m4.metal", "m5.metal"),
    ],
)
def test_names_tell_the_kind_of_a_type(rule, names, others):
    assert all(map(rule, names.split()))
    assert not any(map(rule, others.split()))


def named(name):
    listed = InstanceType(name=name, resources={"cpu": 4, "memory": "8Gi", "nvidia.com/gpu": 1}, price_per_hour=1)
    return providers.with_named_hardware(listed)


def test_names_tell_the_architecture_and_the_kind_of_accelerator():
    for name in ("m6g.large", "a1.large", "im4gn.large", "g5g.xlarge", "t2a-standard-4", "Standard_D4ps_v5"):
        assert named(name).labels == {"kubernetes.io/arch": "arm64"}
    for name in ("g5.xlarge", "m6a.large", "t2d-standard-4", "Standard_D4as_v5", "m6g.own"):
        assert named(name).labels == {}
    devices = [list(named(name).resources)[-1] for name in ("g4dn.xlarge", "g4ad.xlarge", "inf1.xlarge")]
    assert devices == ["nvidia.com/gpu", "amd.com/gpu", "aws.amazon.com/neuron"]


@pytest.mark.parametrize(
    ("provider", "name", "cores", "gib", "pods", "expected"),
    [
        (Provider.AWS, "m5.large", 2, 8, 110, [(70, 674), (70, 1565)]),
        (Provider.AWS, "m5.metal", 96, 384, 737, [(310, 8462), (310, 8462)]),
        (Provider.GOOGLE, "n2-standard-64", 64, 256, 110, [(230, 12265)]),
        (Provider.GOOGLE, "e2-micro", 2, 0.5, 110, [(1060, 355)]),
        (Provider.AZURE, "Standard_D8s_v5", 8, 32, 30, [(180, 750), (180, 4395)]),
        (Provider.AZURE, "Standard_F2s_v2", 2, 4, 70, [(100, 1124), (100, 1774)]),
    ],
)
def test_reservations_follow_the_published_rules(provider, name, cores, gib, pods, expected):
    machine = Machine(name, cores * 1000, int(gib * 1024 * MIB), pods)
    found = [rule(machine) for rule in RESERVATION_RULES[provider]]
    assert [(item.cpu_milli, item.memory_bytes // MIB) for item in found] == expected


def test_attach_limits_depend_on_the_type_and_the_driver():
    names = ("m5.large", "m5d.large", "g5.xlarge", "d3.8xlarge", "own")
    assert [providers.attach_limit(name, 2, "ebs.csi.aws.com") for name in names] == [25, 17, 17, 1, None]
    assert providers.attach_limit("m5.large", 2, "efs.csi.aws.com") is None
    assert [providers.attach_limit("Standard_D2s_v5", cores, "disk.csi.azure.com") for cores in (2, 64)] == [4, 32]
