"""What the system reserves on the machines of a catalog, without a dump and with one."""

import io
import pickle

import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.datasets.kubernetes.dump import Dump
from k8slab.errors import InputWarning
from k8slab.simulation.node_autoscaling.instance_catalogue import as_catalogue
from tests.support.kubernetes.cluster_objects import node

MIB = 2**20
EC2 = """\
API Name,Instance Memory,vCPUs,On Demand
m5.large,8 GiB,2 vCPUs,$0.096 hourly
m5.xlarge,16 GiB,4 vCPUs,$0.192 hourly
"""


def catalogue_of(text):
    return sim.InstanceCatalogue.load(io.StringIO(text))


def size(item):
    amounts = item.amounts()
    return amounts["cpu"], amounts["memory"] // MIB, amounts["pods"]


@pytest.mark.parametrize(
    ("name", "cpu", "expected"),
    [
        # The node reports 92.5 % of 8 GiB, which is 7,577 MiB. All providers keep 100 MiB for evictions.
        ("m5.large", "2", (1930, 7577 - 255 - 11 * 29 - 100, 29)),
        ("n2-standard-2", "2", (1930, 5757, 110)),  # a quarter of the first 4 GiB, and a fifth of the rest
        ("Standard_D2s_v5", "2", (1900, 5583, 110)),  # a quarter of the memory
        ("m5.large", "1900m", (1900, 8192, 110)),
        ("small", "2", (2000, 8192, 110)),
        ("general.large", "2", (2000, 8192, 110)),
        ("m1.large", "2", (2000, 8192, 110)),
    ],
)
def test_only_a_whole_machine_of_a_provider_gets_its_reservation(name, cpu, expected):
    assert size(catalogue_of(f"name,cpu,memory,price_per_hour\n{name},{cpu},8Gi,0.1\n")[name]) == expected


def test_name_that_openstack_uses_too_is_a_machine_of_aws_among_others():
    assert catalogue_of(EC2 + "m1.large,8 GiB,2 vCPUs,$0.175 hourly\n")["m1.large"].amounts()["cpu"] == 1930


def test_table_with_pod_limits_is_allocatable():
    assert size(catalogue_of("name,cpu,memory,pods,price_per_hour\nm5.large,2,8Gi,50,0.1\n")["m5.large"]) == (
        2000,
        8192,
        50,
    )


def test_saved_catalog_is_read_as_it_was_saved(tmp_path):
    own = sim.InstanceType(name="c5.large", resources={"cpu": 2, "memory": "4Gi"}, price_per_hour=1)
    for catalogue in catalogue_of(EC2), sim.InstanceCatalogue([own]):
        catalogue.save(tmp_path / "saved.csv")
        saved = sim.InstanceCatalogue.load(tmp_path / "saved.csv")
        assert [*map(size, saved.values())] == [*map(size, catalogue.values())]


def test_machine_that_is_smaller_than_its_reservation_is_skipped():
    with pytest.warns(InputWarning, match="skipped f1-micro"):
        catalogue = catalogue_of("name,cpu,memory,price_per_hour\nf1-micro,1,614Mi,0.01\ne2-medium,2,4Gi,0.03\n")
    assert {name: item.amounts()["cpu"] for name, item in catalogue.items()} == {"e2-medium": 940}


def test_dump_gets_the_listed_sizes_of_a_loaded_catalog():
    loaded = pickle.loads(pickle.dumps(catalogue_of(EC2)))
    subset = sim.InstanceCatalogue([loaded["m5.large"]])
    assert size(as_catalogue(subset, "", Dump.read([node("a")]))["m5.large"]) == (2000, 8192, 110)


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
@pytest.mark.parametrize("source", ["Karpenter", "cluster-autoscaler", "dump without such a node"])
def test_pod_of_two_cores_needs_a_machine_of_four_for_itself(source):
    catalogue = catalogue_of(EC2)
    web = sim.Deployment("web", {"cpu": 2, "memory": "4Gi"}, replicas=6)
    if source == "Karpenter":
        scaler = sim.Karpenter(catalogue=catalogue)
    else:
        scaler = sim.ClusterAutoscaler([sim.NodeGroup(name="web", instance_type=catalogue["m5.xlarge"])])
    simulation = k8slab.Simulation(sim.cluster_of(scaler.groups), web, autoscalers=[scaler])
    if source.startswith("dump"):
        pool = {"apiVersion": "karpenter.sh/v1", "kind": "NodePool", "metadata": {"name": "main"}, "spec": {}}
        simulation = k8slab.Simulation.from_kubernetes([node("a", cpu="1"), pool], workload=web, catalogue=catalogue)
    nodes = simulation.run("10m", progress=False).frames.node_intervals
    assert nodes["instance_type"].tolist() == ["m5.xlarge"] * 6
