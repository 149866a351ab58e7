"""Input is used or named, and the advice of a message shows a call that works."""

import io
import json

import pytest

import k8slab
from k8slab.errors import InputError, InputWarning
from k8slab.experiments import manifest
from k8slab.experiments.released_inputs import recorded_inputs
from k8slab.simulation import RecordedLoad

SIZE = {"cpu": 4, "memory": "8Gi", "pods": 110}
SSD = {"nodeSelector": {"disk": "ssd"}}


def node(**status):
    return {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "lab-7"}, "status": status}


def pods(count=1, **columns):
    return k8slab.Workload.from_frame({"pod": list("pqr")[:count], "cpu": 1, "memory": "1Gi", **columns})


def chosen_nodes(workload):
    nodes = k8slab.Cluster.from_frame({"node": ["a", "b"], "cpu": 4, "memory": "8Gi", "label:disk": ["hdd", "ssd"]})
    return k8slab.schedule(nodes, workload, "first-fit").to_frame()["node"].tolist()


@pytest.mark.parametrize("missing", SIZE)
def test_node_object_without_a_size_is_named(missing):
    sized = {name: amount for name, amount in SIZE.items() if name != missing}
    with pytest.warns(InputWarning, match=rf"status.allocatable of 1 node as 0: lab-7 \({missing}\)"):
        k8slab.Cluster.from_kubernetes([node(allocatable=sized)])
    assert k8slab.Cluster.from_kubernetes([node(capacity=SIZE | {missing: 0})]).notices == ()


@pytest.mark.parametrize(
    "columns", [{"cpu": "256 cores"}, {"cores": 256}, {"vCPUs": "256"}, {"cpu": 256, "units": {"cpu": "cores"}}]
)
def test_stated_unit_ends_the_doubt(columns):
    sizes = {name: cell for name, cell in columns.items() if name != "units"}
    workload = k8slab.Workload.from_frame({"pod": ["p"], "memory": "512 bytes", **sizes}, units=columns.get("units"))
    assert workload.requests[0, :2].tolist() == [256_000, 512]


def test_number_without_a_unit_is_refused_if_it_can_be_millicores():
    with pytest.raises(InputError, match=r"for 0.256 cores.* for 256 cores"):
        pods(cpu="256")


@pytest.mark.long
@pytest.mark.parametrize("cell", [SSD, json.dumps(SSD), '{"node_selector":[["disk","ssd"]]}'])
def test_spec_may_have_the_syntax_of_a_manifest(cell):
    assert chosen_nodes(pods(3, spec=[cell, None, {}])) == ["b", "a", "a"]


@pytest.mark.long
def test_spec_may_be_a_struct_with_the_keys_of_other_rows():
    pl, pa = pytest.importorskip("polars"), pytest.importorskip("pyarrow")
    term = {"topologyKey": "disk", "labelSelector": {}, "matchLabelKeys": ["app"]}
    apart = {"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}}
    term["labelSelector"] = {"matchExpressions": [{"key": "app", "operator": "Exists"}]}
    columns = {"pod": list("pqr"), "cpu": [1] * 3, "memory": ["1Gi"] * 3, "label:app": list("xxy")}
    columns["spec"] = [SSD, apart, apart]
    expected = k8slab.Workload.from_frame(columns)
    assert chosen_nodes(expected) == ["b", "a", "a"]
    for table in (pa.table(columns), pl.from_arrow(pa.table(columns))):
        assert k8slab.Workload.from_frame(table).content_hash() == expected.content_hash()


@pytest.mark.parametrize("cell", [{**SSD, "volumes": []}, {"nodeSelektor": {}}, {"nodeSelector": "ssd"}])
def test_invalid_spec_is_refused_with_its_row(cell):
    with pytest.raises(InputError, match=r"row 0 \(pod 'p'\): spec is .*or a manifest's affinity, nodeSelector"):
        pods(spec=[cell])


@pytest.mark.parametrize(("heading", "advice"), [("node_selector", "the column spec"), ("team", "label:KEY")])
def test_skipped_constraint_leads_to_spec_and_not_to_a_label(heading, advice):
    with pytest.warns(InputWarning, match=f"skipped 1 column: {heading}. [^.]*{advice}"):
        assert pods(**{heading: "disk=ssd"}).specs[0] is None


def test_running_pods_lead_to_a_call_that_reads_them():
    running = [{"kind": "Pod", "metadata": {"name": "p"}, "spec": {"nodeName": "a", "containers": [{"name": "c"}]}}]
    with pytest.raises(InputError, match=r'from_kubernetes\(..., which="all"\)'):
        k8slab.Workload.from_kubernetes(running)
    assert len(k8slab.Workload.from_kubernetes(running, which="all")) == 1


@pytest.mark.filterwarnings("ignore:.*skipped 2 columns")
def test_repeated_names_lead_to_another_column():
    table = {"vm_name": ["ant", "bee"], "vm_id": [1, 2], "instance_type": "large", "cpu": 4, "memory": "8Gi"}
    with pytest.raises(InputError, match=r"columns={'node': 'HEADING'}"):
        k8slab.Cluster.from_frame(table)
    assert list(k8slab.Cluster.from_frame(table, columns={"node": "vm_name"}).names) == ["ant", "bee"]


@pytest.mark.long
@pytest.mark.parametrize(
    "time",
    [
        "Mon Mar  2 21:00:30 UTC 2026",
        "Mon Mar  2 21:00:30 2026",
        "Mon Mar  2 09:00:30 PM UTC 2026",
        "Mon  2 Mar 22:00:30 CET 2026",
        "Tue Mar  3 00:00:30 +03 2026",
        "Tue Mar  3 02:30:30 +0530 2026",
        "Mon Mar 2 22:00:30 2026 +0100",
    ],
)
def test_times_are_read_as_date_writes_them(time):
    text = f"time,cpu\nMon Mar  2 21:00:00 UTC 2026,1\n{time},2\n"
    assert RecordedLoad.from_file(io.StringIO(text)).times_ns.tolist() == [0, 30 * 10**9]


@pytest.mark.parametrize("time", ["Mon Mar  2 09:00:00", "Mon Mar  2 09:00:00 IST 2026", "Mon Feb 30 09:00:00 2026"])
def test_time_without_a_year_a_clear_zone_or_a_valid_day_is_refused(time):
    with pytest.raises(InputError, match="line 2: time is"):
        RecordedLoad.from_file(io.StringIO(f"time,cpu\n{time},1\n"))


def daemon_set(name, seconds):
    toleration = {"key": "node.kubernetes.io/unreachable", "operator": "Exists", "effect": "NoExecute"}
    spec = {"containers": [{"name": "main"}], "tolerations": [{**toleration, "tolerationSeconds": seconds}]}
    return {
        "apiVersion": "apps/v1",
        "kind": "DaemonSet",
        "metadata": {"name": name},
        "spec": {"template": {"spec": spec}},
    }


@pytest.mark.long
def test_rerun_restores_the_toleration_seconds_of_daemon_sets_for_earlier_manifests():
    def read(*seconds):
        return k8slab.read_inputs([node(capacity=SIZE), *map(daemon_set, "ab", seconds, strict=False)])

    cluster, workload = read(30, 0)
    assert workload.content_hash() == read(None, None)[1].content_hash()
    recorded = {"versions": {"k8slab": "0.11.0"}, **manifest.inputs(cluster, workload)}
    # The hash of these pods in release 0.11.0.
    recorded["workload"]["sha256"] = "ddfa520640de0c71209aa51e8361458928978f3f33162ca4806a9d49ab4e9b1d"
    restored = recorded_inputs(recorded, cluster, workload)
    manifest.check_inputs(recorded, *restored)
    assert [restored[1].tolerations[row][0].seconds for row in (0, 1)] == [30, 0]
    with pytest.raises(InputError, match="does not match the manifest"):
        manifest.check_inputs(recorded, *recorded_inputs(recorded, *read(31, 0)))


def test_listed_failures_take_times_as_date_writes_them():
    events = [{"at": f"Mon Mar  2 09:0{minute}:00 UTC 2026", "node": "a"} for minute in (0, 1)]
    assert [event["at"] for event in k8slab.simulation.ListedFailures(events=events).events] == [0, 60]


@pytest.mark.long
def test_tolerations_may_be_lists_of_arrow():
    table = {"pod": ["p"], "cpu": [1], "memory": ["1Gi"], "tolerations": [["a=b:NoSchedule"]]}
    assert k8slab.Workload.from_frame(pytest.importorskip("pyarrow").table(table)).tolerations[0][0].key == "a"
