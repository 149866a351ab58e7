"""Instance types, node groups and instance catalogs: contents, files and validation."""

import dataclasses

import numpy as np
import pytest

from k8slab.analysis.frames import check_frame
from k8slab.errors import InputError, OutputError, UnknownName
from k8slab.simulation.distributions import Exponential, Fixed, LogNormal, as_distribution
from k8slab.simulation.node_autoscaling.instance_catalogue import InstanceCatalogue
from k8slab.simulation.node_autoscaling.instance_types import InstanceType, NodeGroup, cluster_of

SMALL = InstanceType(name="small", resources={"cpu": 4, "memory": "16Gi"}, price_per_hour=0.2)
TABLE = '[[instance_type]]\nname = "a"\n'
ROW = "instance_type,cpu,memory,price_per_hour,boot,boot_sigma,limit,labels,taints\n"


def test_the_example_has_four_families_and_a_frame():
    catalogue = InstanceCatalogue.example()
    assert {one.family for one in catalogue.values()} == {"general", "compute", "memory", "gpu"}
    frame = catalogue.to_frame()
    check_frame("instance_types", frame)
    assert len(frame) == len(catalogue) == 16
    assert catalogue["gpu-8"].amounts()["nvidia.com/gpu"] == 8
    assert catalogue.family("memory")[0].name == "memory-4"
    assert "general-2" in catalogue._repr_html_()
    with pytest.raises(UnknownName, match=r"unknown instance type 'genral-4'; did you mean 'general-4'"):
        catalogue["genral-4"]
    with pytest.raises(UnknownName, match=r"unknown family 'gpus'; did you mean 'gpu'"):
        catalogue.family("gpus")


def test_csv_and_toml_load_the_same_type(tmp_path):
    (tmp_path / "a.csv").write_text(ROW + "big,8,32Gi,0.4,90s,0.5,3,disk=ssd,gpu:NoSchedule\n")
    (tmp_path / "a.toml").write_text(
        '[[instance_type]]\nname = "big"\nprice_per_hour = 0.4\nlimit = 3\ntaints = ["gpu:NoSchedule"]\n'
        'resources = {cpu = "8", memory = "32Gi"}\nlabels = {disk = "ssd"}\n'
        'boot = {kind = "lognormal", median = "90s", sigma = 0.5}\n'
    )
    by_csv, by_toml = (InstanceCatalogue.load(tmp_path / name)["big"] for name in ("a.csv", "a.toml"))
    assert by_csv.amounts() == by_toml.amounts() == {"cpu": 8000, "memory": 2**35, "pods": 110}
    assert by_csv.boot == by_toml.boot == LogNormal("90s", 0.5)
    groups = [NodeGroup(name="g", instance_type=one) for one in (by_csv, by_toml)]
    assert groups[0].node_taints() == groups[1].node_taints()
    assert groups[0].node_labels() == groups[1].node_labels()
    assert by_csv.limit == by_toml.limit == 3
    assert as_distribution(SMALL.boot) == Fixed("60s")


@pytest.mark.long
def test_saved_catalog_round_trips(tmp_path):
    odd = InstanceType(
        name="odd",
        resources={"cpu": 4, "memory": 2**33},
        price_per_hour=0.5,
        labels={"disk": "ssd", "spot": ""},
        taints=["gpu:NoSchedule", "a=b:NoExecute"],
        boot=90,
        launch_failure=0.25,
        limit=3,
    )
    types = [*InstanceCatalogue.example().values(), odd]
    file = tmp_path / "types.csv"
    InstanceCatalogue(types).save(file)
    again = InstanceCatalogue.load(file)
    assert list(again) == [one.name for one in types]
    for one, read in zip(types, again.values(), strict=True):
        assert read.amounts() == one.amounts()
        boots = [as_distribution(each.boot).draw(5, np.random.default_rng(0)).tolist() for each in (one, read)]
        assert boots[0] == boots[1]
        groups = [NodeGroup(name="g", instance_type=each) for each in (one, read)]
        assert groups[0].node_taints() == groups[1].node_taints()
        for key in ("family", "price_per_hour", "labels", "launch_failure", "limit"):
            assert getattr(read, key) == getattr(one, key), (one, key)
    with pytest.raises(InputError, match=r"types\.toml': expected a \.csv file"):
        again.save(tmp_path / "types.toml")
    strange = InstanceType(name="x", resources={"cpu": 1, "memory": "1Gi"}, price_per_hour=1, boot=Exponential("60s"))
    with pytest.raises(InputError, match=r"instance type 'x': .*boot=Exponential.*a duration or a LogNormal"):
        InstanceCatalogue([strange]).save(file)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("a,4,16Gi,,,,,,", r"line 2: instance type 'a' has no price_per_hour; expected a number, 0 or more"),
        ("a,4,16Gi,-1,,,,,", r"line 2: instance type 'a': price_per_hour=-1.0; expected a number, 0 or more"),
        ("a,4,16Gi,cheap,,,,,", r"line 2: instance type 'a', price_per_hour: cannot parse 'cheap'"),
        ("a,4,16Gx,1,,,,,", r"line 2, column memory: '16Gx' is not a quantity"),
        ("a,4,16Gi,nan,,,,,", r"price_per_hour=nan; expected a number"),
        ("a,,16Gi,1,,,,,", r"line 2: instance type 'a': resources has no cpu"),
        ("a,4,16Gi,1,soon,,,,", r"line 2: .*'soon'"),
        ("a,4,16Gi,1,,,-1,,", r"limit=-1; expected an integer, 0 or more"),
        ("a,4,16Gi,1,,,,,gpu:Never", r"taint 'gpu:Never'; expected key=value:Effect"),
        (",4,16Gi,1,,,,,", r"line 2: instance_type is empty"),
        ("a,0,16Gi,1,,,,,", r"line 2: instance type 'a': cpu='0'; expected more than 0"),
        ("a,4,16Gi,1,,,,spot,", r"line 2: instance type 'a', labels: 'spot'; expected key=value"),
        ("a,4,16Gi,1,,,,,\na,4,16Gi,1,,,,,", r"two instance types are named 'a'"),
        ("", r"has 0 rows"),
    ],
)
def test_invalid_csv_row_is_reported_with_line_number(tmp_path, text, message):
    file = tmp_path / "bad.csv"
    file.write_text(ROW + text + "\n")
    with pytest.raises(InputError, match=message):
        InstanceCatalogue.load(file)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (TABLE + "resources = {cpu = 1, memory = 1}", r"\[\[instance_type\]\] 'a': price_per_hour is missing"),
        (TABLE + "price = 1", r"unknown key 'price'; did you mean 'price_per_hour'"),
        ("[[instances]]\nname = 1", r"unknown key 'instances'; did you mean 'instance_type'"),
        ("x =", r"not TOML"),
        (
            TABLE + 'price_per_hour = 1\nresources = {cpu = 1, memory = 1}\nboot = {kind = "slow"}',
            r"boot: kind='slow'; expected one of fixed",
        ),
    ],
)
def test_invalid_toml_table_is_reported_with_name(tmp_path, text, message):
    file = tmp_path / "bad.toml"
    file.write_text(text)
    with pytest.raises(InputError, match=message):
        InstanceCatalogue.load(file)


def test_byte_order_mark_is_ignored(tmp_path):
    (tmp_path / "a.csv").write_text(ROW + "a,4,16Gi,1,,,,,\n", encoding="utf-8-sig")
    assert list(InstanceCatalogue.load(tmp_path / "a.csv")) == ["a"]


def test_invalid_columns_and_files_are_rejected(tmp_path):
    file = tmp_path / "bad.csv"
    file.write_text("instance_type,cpu,memory,prise_per_hour\n")
    with pytest.raises(InputError, match="unknown column 'prise_per_hour'; did you mean 'price_per_hour'"):
        InstanceCatalogue.load(file)
    file.write_text("instance_type,cpu,memory\n")
    with pytest.raises(InputError, match="expected rows with instance_type, price_per_hour"):
        InstanceCatalogue.load(file)
    with pytest.raises(InputError, match="no such file"):
        InstanceCatalogue.load(tmp_path / "none.csv")
    with pytest.raises(InputError, match=r"expected a name that ends in \.csv"):
        InstanceCatalogue.load(__file__)


@pytest.mark.parametrize(
    ("given", "message"),
    [
        ({"min_size": 5, "max_size": 3}, "node group 'g': min_size=5 is above max_size=3"),
        ({"initial": 11}, "initial=11 is not within min_size=0 and max_size=10"),
        ({"max_size": 0}, "max_size=0; expected an integer, 1 or more"),
        ({"utilization_threshold": 2}, "utilization_threshold=2; expected a number from 0 to 1"),
        ({"all_or_nothing": True, "initial": 3}, "initial=3 with all_or_nothing; expected 0 or 10"),
        ({"instance_type": "small"}, "instance_type='small'; expected an InstanceType"),
        ({"unneeded_time": "soon"}, "node group 'g': unneeded_time: 'soon' is not a duration"),
        ({"labels": {"team": 1}}, "node group 'g': labels: 'team'=1; expected strings"),
        ({"labels": "team=a"}, "node group 'g': labels: 'team=a'; expected a mapping"),
        ({"taints": None}, "node group 'g': taints: None; expected a list of strings"),
        ({"all_or_nothing": "no"}, "node group 'g': all_or_nothing: 'no'; expected True or False"),
        ({"zone": ["a", "b"]}, r"node group 'g': zone: \['a', 'b'\]; expected a string"),
        ({"unneeded_time": ""}, "node group 'g': unneeded_time: '' is not a duration"),
    ],
)
def test_invalid_node_group_is_rejected(given, message):
    with pytest.raises(InputError, match=message):
        NodeGroup(**{"name": "g", "instance_type": SMALL, **given})


@pytest.mark.parametrize(
    ("make", "error", "message"),
    [
        (lambda: dataclasses.replace(SMALL, resources=None), InputError, "resources: None; expected a mapping"),
        (lambda: dataclasses.replace(SMALL, boot=[60]), InputError, r"'small', boot: \[60\] is not a distribution"),
        (lambda: dataclasses.replace(SMALL, boot="soon"), InputError, "instance type 'small', boot: .*not a duration"),
        (lambda: cluster_of(NodeGroup(name="g", instance_type=SMALL)), InputError, "groups: a single NodeGroup"),
        (lambda: InstanceCatalogue(["small"]), InputError, "types contains 'small'; expected a list of InstanceTypes"),
        (lambda: InstanceCatalogue.load(None), InputError, "cannot read the catalogue None: expected a file path"),
        (
            lambda: InstanceCatalogue([SMALL]).save("/no/such/folder/types.csv"),
            OutputError,
            "cannot write the catalogue to '/no/such/folder/types.csv': No such file or directory",
        ),
    ],
)
def test_invalid_instance_type_or_catalog_is_rejected(make, error, message):
    with pytest.raises(error, match=message):
        make()


def test_cluster_of_builds_initial_nodes_of_groups():
    gpu = InstanceType(
        name="gpu", resources={"cpu": 8, "memory": "32Gi", "nvidia.com/gpu": 1}, price_per_hour=1, taints="gpu", limit=2
    )
    groups = [
        NodeGroup(name="web", instance_type=SMALL, initial=2, zone="a"),
        NodeGroup(name="ml", instance_type=gpu, min_size=1, labels={"team": "ml"}),
    ]
    cluster = cluster_of(groups)
    assert list(cluster.names) == ["web-0", "web-1", "ml-0"]
    assert cluster.schema.names == ("cpu", "memory", "pods", "nvidia.com/gpu")
    np.testing.assert_array_equal(cluster.allocatable[3], [0, 0, 1])
    assert cluster.labels["node-group"].to_array().tolist() == ["web", "web", "ml"]
    assert cluster.zones == ("a",)
    assert cluster.labels["team"].to_array().tolist() == [None, None, "ml"]
    with pytest.raises(InputError, match="two node groups are named 'web'"):
        cluster_of([groups[0], groups[0]])
    assert len(cluster_of([NodeGroup(name="web", instance_type=SMALL)])) == 0
    with pytest.raises(InputError, match="start with 3 nodes of instance type 'gpu', above its limit of 2"):
        cluster_of([NodeGroup(name="ml", instance_type=gpu, initial=3)])
