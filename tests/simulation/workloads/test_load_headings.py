"""A load is in cores only if the caller or its heading says so, or if the heading is neutral."""

import io
import re

import pandas as pd
import pytest

import k8slab
from k8slab.errors import InputError, InputWarning
from k8slab.simulation import Deployment, RecordedLoad

CPU_RATE = "rate(container_cpu_usage_seconds_total{image=~'a/b'}[5m])"
CORES = [
    "load", "Value", "Value #A", "Total demand", "usage_p95", "cpu", "CPU [cores]", "web_cpu", "shop/web CPU usage",
    "Checkout (cores)", "vCPUs", "cpuUsage", "cpu_total", '{pod="web-0"}', f"sum({CPU_RATE})",
    f"sum by (namespace) ({CPU_RATE} * on (pod) group_left (workload) namespace_workload_pod:kube_pod_owner:relabel)",
    "node_namespace_pod_container:container_cpu_usage_seconds_total:sum_irate",
]  # fmt: skip
OTHERS = [
    "request_rate", "http_requests", "arrival_rate", "visitors", "count", "total", "Anfragen", "请求数", "web", "score",
    "load_rps", "Load (MW)", "CPU (%)", "%CPU", "cpu_util", "cpu_temperature", "cpu_seconds", "requests_per_core",
    "req/cpu", "Memory (MiB)", "memory_usage", "rss_bytes{pod=a}", "sum(rate(http_requests_total{app='cpu'}[5m]))",
    f"100 * sum({CPU_RATE})", f"sum({CPU_RATE}) / sum(machine_cpu_cores)", "increase(process_cpu_seconds_total[5m])",
    "rate(container_cpu_cfs_throttled_seconds_total[5m])",
]  # fmt: skip


def read(text, **options):
    return RecordedLoad.from_file(io.StringIO(text), **options).cpu_milli.tolist()


def read_each(text, **options):
    loads = RecordedLoad.by_workload(io.StringIO(text), **options)
    return {name: load.cpu_milli.tolist() for name, load in loads.items()}


def table(heading):
    return pd.DataFrame({"time": [0, 60], heading: [35, 20]}).to_csv(index=False)


@pytest.mark.mostly_long
@pytest.mark.parametrize("heading", CORES)
def test_heading_of_cpu_or_a_neutral_one_is_read_as_cores(heading):
    assert read(table(heading)) == [35_000, 20_000]
    assert RecordedLoad(pd.Series([35], [0.0], name=heading)).cpu_milli.tolist() == [35_000]


@pytest.mark.mostly_long
@pytest.mark.parametrize("heading", OTHERS)
def test_any_other_heading_is_refused_with_both_calls(heading):
    with pytest.raises(InputError, match="does not say that the values are cores") as error:
        read(table(heading))
    calls = re.findall(r"cpu_per_unit='(\w+)'", str(error.value))
    results = sorted(read(table(heading), cpu_per_unit=call)[0] for call in calls)
    assert results == [350 if "%" in heading else 175, 35_000]
    with pytest.raises(InputError, match="cpu_per_unit"):
        RecordedLoad(pd.Series([35], [0.0], name=heading))


@pytest.mark.parametrize("options", [{"cpu_per_unit": 1}, {"cpu_per_unit": "1"}, {"units": {"value": "cores"}}])
def test_caller_can_say_cores(options):
    assert read(table("web"), **options) == [35_000, 20_000]


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("text", "options"),
    [
        ("time,a,hits\n0,1,35\n", {"column": "hits"}),
        ("time,a,hits\n0,1,35\n", {"columns": {"value": "hits"}}),
        ("time,value\n0,35 req/s\n", {}),
        ("time,metric,value\n0,hits,35\n", {}),
        ("time,pod,metric,value\n0,a,cpu,1\n0,a,hits,35\n", {"where": {"metric": "hits"}, "column": "value"}),
        ("time,value,unit\n0,35,rps\n", {"column": "value"}),
        ("time,app,rps\n0,cpu,35\n", {"columns": {"series": "app", "value": "rps"}}),
    ],
)
def test_requests_are_refused_wherever_the_table_names_them(text, options):
    with pytest.raises(InputError, match="cpu_per_unit"):
        read(text, **options)
    assert read(text, **options, cpu_per_unit="5m") == [175]


def test_cells_can_say_cores():
    assert read("time,web\n0,250m\n60,2\n") == [250, 2000]


def test_names_of_workloads_say_nothing_about_the_unit():
    assert read_each("time,shop/web,requests\n0,1,2\n") == {"shop/web": [1000], "requests": [2000]}
    long = "time,app,{}\n0,web,35\n"
    assert read_each(long.format("cpu"), columns={"series": "app", "value": "cpu"}) == {"web": [35_000]}
    for text, columns in (long.format("hits"), {"series": "app", "value": "hits"}), ("time,web (rps)\n0,35\n", None):
        with pytest.raises(InputError, match="cpu_per_unit"):
            read_each(text, columns=columns)


def test_series_may_have_the_name_of_its_workload():
    cores = pd.DataFrame({"default/web": [2], "hits": [35]}, index=[0.0])
    assert Deployment("web", {"cpu": 1}, load=cores["default/web"]).load.cpu_milli.tolist() == [2000]
    web = Deployment("web", {"cpu": 1})
    simulation = k8slab.Simulation(k8slab.Cluster.synthetic(nodes=1), web, loads={"web": cores["default/web"]})
    assert simulation.loads["web"].cpu_milli.tolist() == [2000]
    with pytest.raises(InputError, match="'hits' does not say"):
        Deployment("web", {"cpu": 1}, load=cores["hits"])


def test_any_name_of_a_workload_can_head_its_load_in_a_simulation():
    cores = pd.DataFrame({"my_app": [2]}, index=[0.0])
    app = Deployment("my_app", {"cpu": 1}, load=cores["my_app"])
    simulation = k8slab.Simulation(k8slab.Cluster.synthetic(nodes=1), app, loads=cores)
    assert simulation.loads["my_app"].cpu_milli.tolist() == app.load.cpu_milli.tolist() == [2000]


def test_stored_metric_of_requests_is_refused():
    series = {"metric": {"__name__": "workload:requests:rate5m", "workload": "web"}, "values": [[0, "35"]]}
    response = {"data": {"resultType": "matrix", "result": [series]}}
    for reader in RecordedLoad.from_json, RecordedLoad.by_workload:
        with pytest.raises(InputError, match="workload:requests:rate5m"):
            reader(response)


def test_rows_that_the_caller_counts_without_their_cpu_give_a_warning():
    with pytest.warns(InputWarning, match="each row was counted as one core"):
        assert read("time,status\n0.1,200\n0.2,200\n1.7,500\n", columns={"value": ""}) == [2000, 1000]
