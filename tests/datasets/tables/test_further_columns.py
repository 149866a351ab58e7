"""Limits, accelerators and the optional columns of price lists: their headings, and their unreadable cells."""

import re
import warnings
from dataclasses import replace

import pandas as pd
import pytest

import k8slab
from k8slab.analysis import Energy
from k8slab.datasets.tables.measures import CheckedTable
from k8slab.datasets.tables.usage_logs import measure_of
from k8slab.errors import InputError, InputWarning
from k8slab.experiments import manifest
from k8slab.experiments.released_inputs import recorded_inputs
from k8slab.simulation import Deployment, InstanceCatalogue, Karpenter, NodePool, RecordedUsage, cluster_of

ARCH = "kubernetes.io/arch"
# A heading and a valid cell for each such column.
EXAMPLES = {
    "AcceleratorCount": "1",
    "CPU limit (m)": "4000",
    "memory_limit": "32Gi",
    "default_selector": '[{"key":"app","operator":"In","values":["web"]}]',
    "Pricing": "0.5",
    "Region": "eu-west-1",
    "Zone": "eu-west-1a",
    "Burstable": "yes",
    "Architecture": "arm64",
    "ENIs": "3",
    "IPs per ENI": "10",
    "Max IPs": "30",
    "SpotPrice": "0.2",
    "empty_watts": "5",
}


def read_nodes(columns, folder):
    return k8slab.Cluster.from_frame({"node": ["a"], "cpu": 2, "memory": "8Gi", **columns})


def read_pods(columns, folder):
    return k8slab.Workload.from_frame({"pod": ["a"], "cpu": 2, "memory": "8Gi", **columns})


def read_types(columns, folder):
    frame = pd.DataFrame({"instance_type": ["a"], "cpu": 2, "memory": "8Gi", "Price/h": 0.5, **columns})
    frame.to_csv(folder / "prices.csv", index=False)
    return InstanceCatalogue.load(folder / "prices.csv")


def read_power(columns, folder):
    return Energy({"node_type": ["a"], "idle_watts": 40, "max_watts": 130, **columns}).power


def contents(data):
    if isinstance(data, CheckedTable):
        return data.frame.dropna(axis="columns").to_csv()
    return list(data.values()) if isinstance(data, InstanceCatalogue) else data.content_hash()


READERS = {"NODES": read_nodes, "PODS": read_pods, "INSTANCE_TYPES": read_types, "POWER": read_power}
OPTIONAL = ["Zone", "Burstable", "Architecture", "ENIs", "IPs per ENI", "Max IPs", "SpotPrice"]
CASES = [
    ("NODES", "AcceleratorCount"),
    *(("PODS", heading) for heading in ("AcceleratorCount", "CPU limit (m)", "memory_limit", "default_selector")),
    ("INSTANCE_TYPES", "AcceleratorCount"),
    ("POWER", "empty_watts"),
]


def test_usage_tables_read_the_usual_words_around_a_resource():
    usual = ["usage", "used", "working set", "mean", "average", "avg", "max", "maximum", "peak", "p50", "p999"]
    skipped = [
        "min",
        "median",
        "p5",
        "p9999",
        "q95",
        "use",
        "load",
        "rss",
        "sum",
        "top",
    ]
    for form in "{} memory", "cpu_{}", "GPU {} (m)":
        assert [word for word in usual + skipped if measure_of(form.format(word))] == usual


@pytest.mark.filterwarnings("ignore::UserWarning")
@pytest.mark.parametrize(("name", "heading"), [case for case in CASES if case[0] in ("NODES", "PODS")])
def test_rerun_can_remove_the_columns_that_its_release_skipped(name, heading):
    earlier = {"NODES": read_nodes({}, None), "PODS": read_pods({}, None)}
    later = earlier | {name: READERS[name]({heading: EXAMPLES[heading]}, None)}
    recorded = {"versions": {"k8slab": "0.3.0"}, **manifest.inputs(*earlier.values())}
    manifest.check_inputs(recorded, *recorded_inputs(recorded, *later.values()))
    recorded["versions"]["k8slab"] = k8slab.__version__
    with pytest.raises(InputError, match="does not match the manifest"):
        manifest.check_inputs(recorded, *recorded_inputs(recorded, *later.values()))


def test_usual_heading_prevails_over_a_further_one():
    with pytest.warns(InputWarning, match="skipped 1 column: AcceleratorCount"):
        nodes = read_nodes({"AcceleratorCount": 8, "GPUs": 2}, None)
    assert nodes.to_frame()["gpu_milli"].tolist() == [2000]


@pytest.mark.parametrize("cell", ["Intel Xeon", "AMD EPYC", "x86_64, arm64", "armv7", "Charm"])
def test_unclear_architecture_gives_no_label(cell, tmp_path):
    with pytest.warns(InputWarning, match=f"line 2: Architecture is '{cell}'; expected one architecture"):
        assert read_types({"Architecture": cell}, tmp_path)["a"].labels == {}


@pytest.mark.parametrize(
    ("cell", "label"), [("ARM", "arm64"), ("arm64_mac", "arm64"), ("x86-64", "amd64"), ("s390x", "s390x")]
)
def test_clear_architecture_gives_its_label(cell, label, tmp_path):
    assert read_types({"Architecture": cell}, tmp_path)["a"].labels == {ARCH: label}


@pytest.mark.long
def test_amd64_pods_run_on_types_whose_architecture_names_the_processor(tmp_path):
    with pytest.warns(InputWarning, match="Architecture is 'Intel Xeon'"):
        types = read_types({"Architecture": "Intel Xeon"}, tmp_path)
    karpenter = Karpenter(node_pools=[NodePool(instance_types=list(types.values()))])
    web = Deployment("web", {"cpu": 1}, replicas=3, spec={"nodeSelector": {ARCH: "amd64"}})
    run = k8slab.Simulation(cluster_of(karpenter.groups), web, autoscalers=[karpenter]).run("10m", progress=False)
    assert run.metrics["pods_placed"][0] == 3


@pytest.mark.parametrize("cell", ["1.5", "2, 4", "10.0.0.1", "2 x 10GbE", "0"])
def test_unclear_number_of_interfaces_gives_no_pod_limit(cell, tmp_path):
    with pytest.warns(InputWarning, match="line 2: ENIs is .*; expected a whole number"):
        assert read_types({"ENIs": cell, "IPs per ENI": 10}, tmp_path)["a"].amounts()["pods"] == 110


@pytest.mark.parametrize("columns", [{"Zone": "rack-1"}, {"Region": "basement"}])
def test_own_catalog_with_a_location_keeps_its_free_types(columns, tmp_path):
    assert read_types({"Price/h": 0, "pods": 50, **columns}, tmp_path)["a"].price_per_hour == 0


def test_types_that_only_other_regions_have_are_reported(tmp_path):
    rows = "a,1,1Gi,9,1,east\nb,1,1Gi,9,1,west\nc,1,1Gi,9,1,n/a\n"
    (tmp_path / "types.csv").write_text("name,cpu,memory,pods,price/h,region\n" + rows)
    with pytest.warns(InputWarning, match="skipped 1 instance type of other regions: b"):
        assert list(InstanceCatalogue.load(tmp_path / "types.csv", region="east")) == ["a", "c"]


def test_rerun_accepts_pods_that_have_gained_a_stage():
    table = {"pod": ["map", "end"], "cpu": 1, "memory": "1Gi", "count": [2, 1], "depends_on": [None, "map"]}
    cluster, pods = k8slab.Cluster.synthetic(1), k8slab.Workload.from_frame(table)
    labels = dict(pods.labels)
    del labels["k8slab.io/stage"]
    recorded = {"versions": {"k8slab": "0.15.0"}, **manifest.inputs(cluster, replace(pods, labels=labels))}
    manifest.check_inputs(recorded, *recorded_inputs(recorded, cluster, pods))


def test_fault_in_the_only_amount_or_price_is_an_error(tmp_path):
    with pytest.raises(InputError, match="row 0: CPU max is 'high'"):
        RecordedUsage(pd.DataFrame({"workload": ["web"], "CPU max": "high"}))
    (tmp_path / "types.csv").write_text("name,cpu,Pricing,PricePerUnit\na,1,2,3\n")
    with pytest.raises(InputError, match="both 'PricePerUnit' and 'Pricing'"):
        InstanceCatalogue.load(tmp_path / "types.csv")


@pytest.mark.mostly_long
@pytest.mark.parametrize("cell", ["(see notes)", "-1 ?", "['a', 'b']"])
@pytest.mark.parametrize("heading", OPTIONAL)
def test_unreadable_cell_in_an_optional_column_of_a_price_list_is_skipped(heading, cell, tmp_path):
    with warnings.catch_warnings(record=True, action="always") as caught:
        found = read_types({heading: [cell]}, tmp_path)
        messages = [str(item.message) for item in caught]
        assert contents(found) == contents(read_types({heading: [None]}, tmp_path))
    assert any("skipped" in text.lower() and heading in text for text in messages)


@pytest.mark.parametrize("heading", OPTIONAL)
def test_optional_column_that_appears_twice_is_skipped(heading, tmp_path):
    with pytest.warns(InputWarning, match=f"skipped 2 columns: {re.escape(heading)}"):
        found = read_types(dict.fromkeys([f"{heading}.", f"{heading}:"], EXAMPLES[heading]), tmp_path)
    assert contents(found) == contents(read_types({}, tmp_path))


@pytest.mark.parametrize(("name", "heading"), CASES)
def test_unreadable_or_repeated_amount_is_refused(name, heading, tmp_path):
    assert contents(READERS[name]({heading: [EXAMPLES[heading]]}, tmp_path)) != contents(READERS[name]({}, tmp_path))
    with pytest.raises(InputError, match=r"(row 0|line 2).*see notes"):
        READERS[name]({heading: ["(see notes)"]}, tmp_path)
    with pytest.raises(InputError, match="both"):
        READERS[name](dict.fromkeys([f"{heading}.", f"{heading}:"], EXAMPLES[heading]), tmp_path)


def pods_with(column):
    return k8slab.Workload.from_frame({"pod": ["api", "worker"], "cpu": 1, "memory": "1Gi", **column})


@pytest.mark.parametrize("none", [None, 0, "n/a", "<none>", "unlimited", "max", "Inf", float("inf")])
def test_cell_that_states_no_limit_gives_none(none):
    pods = pods_with({"cpu_limit": [none, 2]})
    assert [spec and dict(spec.limits)["cpu"] for spec in pods.specs.to_array()] == [None, 2000]


@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
@pytest.mark.parametrize(
    ("column", "message"),
    [
        ({"CPU Limits": ["2 (50%)", "0 (0%)"]}, r"row 0, column CPU Limits: .*2 \(50%\)"),
        ({"memory_limit": [2048, 4096]}, "row 0, column memory_limit: '2048' means"),
        ({"cpu_limit": [2, -1]}, "row 1.*cpu_limit"),
        ({"cpu_limit": [2**63 - 1, 2]}, "row 0.*cpu_limit"),
        ({"cpu_limit": [[1, 2], 2]}, "'cpu_limit' holds lists"),
        ({"cpu_limit": [True, False]}, "row 0.*cpu_limit"),
    ],
)
def test_impossible_limit_is_refused(column, message):
    with pytest.raises(InputError, match=message):
        pods_with(column)


@pytest.mark.parametrize(
    ("columns", "message"),
    [
        ({"memory peak": "80%"}, "what 100 % is in 'memory peak'"),
        ({"mem": 512}, "row 0: mem is 512, which is less than 1Mi"),
        ({"memory p95": "1Gi", "memory max": "2Gi"}, "'memory p95' and 'memory max' could each"),
    ],
)
def test_unclear_amount_in_a_usage_table_is_refused(columns, message):
    with pytest.raises(InputError, match=message):
        RecordedUsage(pd.DataFrame({"workload": ["web"], "CPU": 2, **columns}))


@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
@pytest.mark.parametrize("heading", ["cpu", "cpu_percent"])
def test_negative_usage_is_refused(heading):
    with pytest.raises(InputError, match="expected 0 or more"):
        RecordedUsage(
            pd.DataFrame({"pod": "a", "time": [0, 60], heading: [-1, 50], "memory": "1Gi"}), columns={"cpu": heading}
        )


@pytest.mark.filterwarnings("ignore::UserWarning")
def test_published_format_keeps_its_units_if_a_time_is_mapped():
    tasks = pd.DataFrame({"id": [1], "workflow_id": 1, "ts_submit": 0, "runtime": 5000, "resource_amount_requested": 9})
    for columns in (None, {"submit": "ts_submit"}):
        jobs = k8slab.datasets.load_trace(tasks, columns=columns).jobs
        assert jobs[["duration_s", "cpu_milli"]].to_numpy().tolist() == [[5, 9000]]
