"""Price lists in the forms in which they are published, with invented rows."""

import pytest

from k8slab.datasets.kubernetes.dump import Dump
from k8slab.errors import InputError, InputWarning
from k8slab.simulation import InstanceCatalogue
from k8slab.simulation.node_autoscaling.instance_catalogue import as_catalogue
from tests.support.kubernetes.cluster_objects import node

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")  # the skipped columns
ARCH = "kubernetes.io/arch"
BY_ZONE = """\
InstanceType,AcceleratorName,AcceleratorCount,vCPUs,MemoryGiB,GpuInfo,Price,SpotPrice,Region,AvailabilityZone,Arch
q1.large,,,2.0,4.0,,0.05,0.02,eu-west-1,euw1-az1,arm64
q1.large,,,2.0,4.0,,0.05,0.03,eu-west-1,euw1-az2,arm64
q1.large,,,2.0,4.0,,0.04,0.02,us-east-1,use1-az1,arm64
g4ad.xlarge,Radeon,1.0,4.0,16.0,"{'Gpus': [1, 2]}",0.4,0.1,eu-west-1,euw1-az1,x86_64
q2.large,,,2.0,4.0,,,0.02,eu-west-1,euw1-az1,i386
q3.large,,,2.0,4.0,,0.0,0.02,eu-west-1,euw1-az1,i386
,T4,1,,,T4,0.35,0.1,eu-west-1,euw1-az1,
"""
CONSOLE = """\
Instance type,Availability zones,vCPUs,Architecture,Cores,Memory (MiB),Maximum number of network interfaces,\
IPv4 addresses per interface,GPUs,Burstable Performance support,On-Demand Linux pricing,On-Demand Windows pricing
q1.large,"eu-west-2a, eu-west-2b",2,"i386, x86_64",1,8192,3,12,-,true,0.09 USD per Hour,0.1 USD per Hour
q2.large,eu-west-2a,2,arm64,2,8192,3,10,-,-,0.07 USD per Hour,-
q3.large,eu-west-2a,2,arm64,2,8192,3,10,-,-,-,-
"""
COMPARISON = """\
API Name,Memory,vCPUs,Arch,Max IPs,Max ENIs,Linux On Demand cost
q1.large,8.0 GiB,2 vCPUs for a 7h burst,64-bit,36,3,$0.09 hourly
m6g.large,8.0 GiB,2 vCPUs,64-bit,N/A,unknown,$0.07 hourly
"""


@pytest.fixture
def path(tmp_path):
    def write(text):
        (tmp_path / "prices.csv").write_text(text, encoding="utf-8")
        return tmp_path / "prices.csv"

    return write


def facts(catalogue):
    return [
        (
            name,
            item.capacity_amounts()["cpu"],
            item.amounts()["pods"],
            item.labels.get(ARCH),
            item.zones,
            item.burstable,
        )
        for name, item in catalogue.items()
    ]


@pytest.mark.long
def test_rows_of_one_region_are_merged_over_its_zones(path):
    with pytest.warns(
        InputWarning, match="skipped 3 instance types without a price or size: q2.large, q3.large and no"
    ):
        catalogue = InstanceCatalogue.load(path(BY_ZONE), region="eu-west-1")
    assert facts(catalogue) == [
        ("q1.large", 2000, 110, "arm64", ("euw1-az1", "euw1-az2"), False),
        ("g4ad.xlarge", 4000, 8, "amd64", ("euw1-az1",), False),
    ]
    assert (catalogue["q1.large"].price_per_hour, catalogue["g4ad.xlarge"].amounts()["amd.com/gpu"]) == (0.05, 1)


@pytest.mark.long
@pytest.mark.parametrize(
    "made", [node("a", "us-east-1b"), node("a", labels={"topology.kubernetes.io/region": "us-east-1"})]
)
def test_dump_chooses_the_region(made, path):
    assert as_catalogue(path(BY_ZONE), "", Dump.read([made]))["q1.large"].price_per_hour == 0.04


@pytest.mark.long
def test_message_says_which_region_to_choose(path):
    with pytest.raises(InputError, match=r"2 regions \(eu-west-1 and us-east-1\)\. Keep only the rows of one region"):
        as_catalogue(path(BY_ZONE), "", Dump.read([node("a", "us-east-1a"), node("b", "eu-west-1a")]))
    with pytest.raises(InputError, match="but not ap-south-1"):
        InstanceCatalogue.load(path(BY_ZONE), region="ap-south-1")
    with pytest.warns(InputWarning, match="the prices are those of eu-west-1, and not of ap-south-1"):
        InstanceCatalogue.load(path("\n".join(BY_ZONE.splitlines()[:3])), region="ap-south-1")


@pytest.mark.long
def test_interfaces_give_the_pod_limit(path):
    assert facts(InstanceCatalogue.load(path(CONSOLE))) == [
        ("q1.large", 2000, 35, "amd64", ("eu-west-2a", "eu-west-2b"), True),
        ("q2.large", 2000, 29, "arm64", ("eu-west-2a",), False),
    ]
    assert facts(InstanceCatalogue.load(path(COMPARISON))) == [
        ("q1.large", 2000, 35, None, (), True),
        ("m6g.large", 2000, 29, "arm64", (), False),
    ]


def test_own_columns_prevail_and_half_of_a_pair_is_reported(path):
    text = (
        "name,cpu,memory,price/h,pods,ENIs,IPs per ENI,arch,labels\nq,2,4Gi,1,9,3,10,s390x,kubernetes.io/arch=ppc64le\n"
    )
    assert facts(InstanceCatalogue.load(path(text))) == [("q", 2000, 9, "ppc64le", (), False)]
    with pytest.warns(InputWarning, match="skipped 1 column: ENIs"):
        InstanceCatalogue.load(path("name,cpu,memory,price/h,ENIs\nq,2,4Gi,1,3\n"))


@pytest.mark.long
def test_saved_catalog_keeps_zones_and_bursts(path, tmp_path):
    catalogue = InstanceCatalogue.load(path(CONSOLE))
    catalogue.save(tmp_path / "saved.csv")
    assert facts(InstanceCatalogue.load(tmp_path / "saved.csv")) == facts(catalogue)


def test_type_with_two_prices_is_an_error(path):
    with pytest.raises(InputError, match=r"line 4: .* another price_per_hour. Keep one"):
        InstanceCatalogue.load(path(COMPARISON + "m6g.large,8.0 GiB,2 vCPUs,64-bit,,,$0.2 hourly\n"))
