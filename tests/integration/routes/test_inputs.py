"""The same input gives the same answer by every route, or a message that names the route that does.

Each kind of data has a table of routes and a table of cases. A test sends one case through all routes.
"""

import io
import json
import pickle
import threading
import warnings
from collections import Counter
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import numpy as np
import pandas as pd
import pytest
from typer.testing import CliRunner

import k8slab
from k8slab import Cluster, InputError, Workload, read_inputs
from k8slab.analysis import utilization_over_time
from k8slab.cli import app
from k8slab.errors import InputWarning
from k8slab.infrastructure import PrometheusSource
from k8slab.policies.profile import policy_from_configuration
from k8slab.simulation import RecordedLoad

pytestmark = pytest.mark.long


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("nodes.csv").write_text("node,cpu,memory,zone\nbig,64,256Gi,a\nsmall1,4,16Gi,b\nsmall2,4,16Gi,c\n")


def outcome(route, *arguments, **options):
    """Return a route's answer, or None for an error, and the text of its warnings and error."""
    with warnings.catch_warnings(record=True) as seen:
        warnings.simplefilter("always", InputWarning)
        try:
            return route(*arguments, **options), " ".join(str(warning.message) for warning in seen)
        except InputError as error:
            return None, str(error)


def check(routes, data, right, message="", **options):
    """Every route gives the right answer, and says `message`, or nothing if that is empty."""
    for name, route in routes.items():
        answer, said = outcome(route, data, **options)
        assert answer == right, (name, said)
        assert message in said if message else not said, (name, said)


def saved(data):
    data.save("saved.csv")
    return type(data).load("saved.csv")


# Manifests and dumps

WEB = {"app": "web"}
ZONE = "topology.kubernetes.io/zone"
CONTAINERS = [{"name": "c", "resources": {"requests": {"cpu": "250m", "memory": "1Gi"}}}]
TEMPLATE = {"metadata": {"labels": WEB}, "spec": {"containers": CONTAINERS}}
SPREAD = {"big": 2, "small1": 2, "small2": 2}


def item(kind, name="web", meta=None, **spec):
    return {"kind": kind, "metadata": {"name": name, **(meta or {})}, "spec": spec}


def controller(kind, **spec):
    return item(kind, **{"replicas": 6, "selector": {"matchLabels": WEB}, "template": TEMPLATE, **spec})


def six_pods(**meta):
    return [item("Pod", f"web-{n}", {"labels": WEB, **meta}, containers=CONTAINERS) for n in range(6)]


def manifest(items):
    Path("app.json").write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": items}))
    return "app.json"


def placed(cluster, workload, policy="kube-default"):
    return Counter(k8slab.schedule(cluster, workload, policy).to_frame()["node"].dropna())


def on_nodes(workload, policy="kube-default"):
    return placed(Cluster.load("nodes.csv"), workload, policy)


def simulated(workload, policy="kube-default"):
    run = k8slab.Simulation(Cluster.load("nodes.csv"), workload, policy=policy).run("1m")
    return Counter(run.frames.pods["node"].dropna())


def by_command(file):
    result = CliRunner().invoke(app, ["schedule", "--cluster", "nodes.csv", "--workload", file])
    assert result.exit_code == 0, result.output
    return Counter(pd.read_csv(io.StringIO(result.stdout))["node"].dropna())


TOGETHER = {
    "read_inputs": lambda file: placed(*read_inputs("nodes.csv", file)),
    "read_inputs, saved": lambda file: placed(*map(saved, read_inputs("nodes.csv", file))),
    "command": by_command,
}
SEPARATE = {
    "load": lambda file: on_nodes(Workload.load(file)),
    "parsed objects": lambda file: on_nodes(Workload.from_kubernetes(json.loads(Path(file).read_text()))),
    "saved": lambda file: on_nodes(saved(Workload.load(file))),
    "frame": lambda file: on_nodes(Workload.from_frame(Workload.load(file).to_frame())),
    "pickle": lambda file: on_nodes(pickle.loads(pickle.dumps(Workload.load(file)))),
    "loaded, then read_inputs": lambda file: placed(*read_inputs("nodes.csv", [Workload.load(file)])),
    "simulation": lambda file: simulated(Workload.load(file)),
}
MOVED = {
    "read for other nodes": lambda file: on_nodes(read_inputs(Cluster.synthetic(1), file)[1]),
    "all pods": lambda file: on_nodes(Workload.from_kubernetes(file, "all")),
    "one at a time": lambda file: simulated(Workload.load(file).with_times(np.arange(6) * 10**9)),
}
OWNER = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "controller": True}
OWNED = {
    "Deployment": ([controller("Deployment")], SPREAD),
    "StatefulSet": ([controller("StatefulSet")], SPREAD),
    "ReplicaSet": ([controller("ReplicaSet")], SPREAD),
    "ReplicationController": ([controller("ReplicationController", selector=WEB)], SPREAD),
    "absent owner": (six_pods(ownerReferences=[OWNER]), SPREAD),
    "Service": ([*six_pods(), item("Service", selector=WEB)], SPREAD),
    "Service elsewhere": ([*six_pods(namespace="shop"), item("Service", selector=WEB)], {"big": 6}),
    "bare pods": (six_pods(), {"big": 6}),
}


@pytest.mark.ci_cases(4)
@pytest.mark.parametrize("case", OWNED)
def test_pods_keep_their_default_spread(case):
    items, right = OWNED[case]
    for name, route in (TOGETHER | SEPARATE | MOVED).items():
        answer, said = outcome(route, manifest(items))
        assert answer == right, (name, said)
        assert "read_inputs" not in said


def test_default_spread_follows_the_policy():
    workload = Workload.load(manifest([controller("Deployment", replicas=60)]))
    assert list(on_nodes(workload.take(range(6)), "best-fit").values()) == [6]
    assert on_nodes(Workload.from_frame(workload.to_frame().drop(columns="default_selector").head(6))) == {"big": 6}
    rule = {"topologyKey": ZONE, "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}
    plugin = {"name": "PodTopologySpread", "args": {"defaultingType": "List", "defaultConstraints": [rule]}}
    strict = policy_from_configuration({"profiles": [{"pluginConfig": [plugin]}]})
    for route in (on_nodes, simulated):  # A small node holds 16 pods.
        assert outcome(route, workload, strict)[0] == {"big": 17, "small1": 16, "small2": 16}


def test_manifest_of_an_earlier_release_is_rerun_without_the_spread():
    cluster, workload = Cluster.load("nodes.csv"), Workload.load(manifest([controller("Deployment")]))
    frame = workload.to_frame().drop(columns="default_selector")
    earlier = k8slab.compare(cluster, Workload.from_frame(frame), ["kube-default"], seeds=1, workers=1)
    recorded = earlier.manifest()
    recorded["versions"]["k8slab"] = "0.10.0"
    again, said = outcome(k8slab.rerun, recorded, cluster, workload)
    assert "without the default spread" in said
    assert again.to_frame()["nodes_used"].tolist() == [1]


def test_orchestrator_says_that_it_does_not_spread_a_workload():
    service = k8slab.KubernetesOrchestrator(policy="kube-default")
    assert "(see apply)" in outcome(service.schedule_workload, Workload.load(manifest([controller("Deployment")])))[1]


def test_invalid_service_leaves_the_pods_readable():
    file = manifest([*six_pods(), item("Service", selector={"matchLabels": WEB})])
    check({"load": SEPARATE["load"]}, file, {"big": 6}, "Service")


IN_ZONE_B = {"nodeSelectorTerms": [{"matchExpressions": [{"key": ZONE, "operator": "In", "values": ["b"]}]}]}
BOUND = {"annotations": {"pv.kubernetes.io/bind-completed": "yes"}}
CLAIM = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
DB = item("Pod", "db", containers=CONTAINERS, volumes=[{"name": "d", "persistentVolumeClaim": {"claimName": "data"}}])
DISK = item("PersistentVolume", "disk", capacity={"storage": "1Gi"}, nodeAffinity={"required": IN_ZONE_B})
VOLUME = [DB, item("PersistentVolumeClaim", "data", BOUND, volumeName="disk", **CLAIM), DISK]
ZONAL = {
    "kind": "StorageClass",
    "metadata": {"name": "zonal"},
    "provisioner": "csi.example.com",
    "volumeBindingMode": "WaitForFirstConsumer",
    "allowedTopologies": [{"matchLabelExpressions": [{"key": ZONE, "values": ["b"]}]}],
}
TERM = {"topologyKey": ZONE, "labelSelector": {"matchLabels": WEB}, "namespaceSelector": {"matchLabels": WEB}}
APART = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [TERM]}}
APART_PODS = [{**pod, "spec": {**pod["spec"], "affinity": APART}} for pod in six_pods()]
FULL = item("Pod", "full", nodeName="big", containers=[{"name": "c", "resources": {"requests": {"cpu": "64"}}}])
BUDGET = item("PodDisruptionBudget", minAvailable=1, selector={"matchLabels": WEB})
DEPENDENT = {
    "PersistentVolumeClaim": (VOLUME, {"small1": 1}),
    "StorageClass": (
        [DB, item("PersistentVolumeClaim", "data", storageClassName="zonal", **CLAIM), ZONAL],
        {"small1": 1},
    ),
    "Namespace": ([*APART_PODS, item("Namespace", "default", {"labels": WEB})], dict.fromkeys(SPREAD, 1)),
    "running pod": ([*six_pods(), FULL], {"small1": 3, "small2": 3}),
    "PodDisruptionBudget": ([*six_pods(), BUDGET], {"big": 6}),
    "DaemonSet": ([item("DaemonSet", selector={"matchLabels": WEB}, template=TEMPLATE)], dict.fromkeys(SPREAD, 1)),
}


@pytest.mark.parametrize("case", DEPENDENT)
def test_objects_that_pods_depend_on_are_applied_or_named(case):
    items, right = DEPENDENT[case]
    for name, route in TOGETHER.items():
        assert outcome(route, manifest(items))[0] == right, name
    for name, route in SEPARATE.items():
        _, said = outcome(route, manifest(items))
        assert "read_inputs" in said, (name, said)
        assert case in said, (name, said)


def test_objects_that_no_pod_depends_on_need_no_warning():
    check(SEPARATE, manifest([*six_pods(namespace="shop"), DISK, BUDGET, item("Namespace", "shop")]), {"big": 6})


def test_pods_of_a_dump_can_leave_their_volumes_with_a_warning():
    size = {"allocatable": {"cpu": "4", "memory": "8Gi", "pods": "9"}}
    dump = manifest([*VOLUME, {**item("Node", "old", {"labels": {ZONE: "b"}}), "status": size}])
    assert placed(Cluster.load(dump), Workload.load(dump)) == {"old": 1}
    check(SEPARATE, dump, {"big": 1}, "read_inputs")


# Tables of nodes and pods

FORMATS = {
    "csv": pd.DataFrame.to_csv,
    "parquet": pd.DataFrame.to_parquet,
    "xlsx": pd.DataFrame.to_excel,
    "json": lambda frame, file, index: frame.to_json(file, orient="records"),
}


def written(columns, suffix="csv"):
    pytest.importorskip({"parquet": "pyarrow", "xlsx": "openpyxl"}.get(suffix, "pandas"))
    FORMATS[suffix](pd.DataFrame(columns), f"table.{suffix}", index=False)
    return f"table.{suffix}"


def totals(data):
    return data.totals()[:2].tolist()


def table_routes(kind):
    return {
        "frame": lambda table, **options: totals(kind.from_frame(table, **options)),
        "saved": lambda table, **options: totals(saved(kind.from_frame(table, **options))),
        **{
            suffix: lambda table, suffix=suffix, **options: totals(kind.load(written(table, suffix), **options))
            for suffix in FORMATS
        },
    }


def over_time(table, **options):
    means = utilization_over_time(pd.DataFrame(table), [0, 0], [1, 1], [0, 1], **options)
    return means.loc[0, ["cpu_requested_milli", "memory_requested_bytes"]].tolist()


GI = 2**30
NAMED = {"name": ["a", "b"]}
SIZES = {**NAMED, "cpu": [2, 1], "memory": "1Gi"}
REQUESTS = {**NAMED, "CPU REQUESTS": "500m", "memory": "1Gi"}
# Each case has a table, the reader's arguments, the total CPU and memory, and a part of the message.
BOTH = {
    "floats": ({**NAMED, "cpu": [0.3, 1.0001], "Memory (GiB)": [0.5, 1.5]}, {}, [1301, 2 * GI], ""),
    "count": ({**SIZES, "count": [8, 0]}, {}, [16_000, 8 * GI], "skipped 1 row"),
    "no unit": ({**SIZES, "memory": 512}, {}, None, "units={'memory': 'Mi'}"),
    "unit": ({**SIZES, "memory": 512}, {"units": {"memory": "Mi"}}, [3000, GI], ""),
    "chosen requests": (REQUESTS, {"columns": {"cpu": "CPU REQUESTS"}}, [1000, 2 * GI], ""),
    "negative": ({**SIZES, "cpu": [1.5, -0.5]}, {}, None, "0 or more"),
}
NODE_TABLES = BOTH | {
    "requests": (REQUESTS, {}, None, "columns={'cpu': 'CPU REQUESTS'}"),
    "capacity": ({**REQUESTS, "CPU capacity": 4}, {}, [8000, 2 * GI], "skipped 1 column: CPU REQUESTS"),
    "allocatable": ({**REQUESTS, "capacity_cpu": 4, "allocatable_cpu": 3}, {}, [6000, 2 * GI], "skipped 2 columns"),
}
POD_TABLES = BOTH | {
    "requests": (REQUESTS, {}, [1000, 2 * GI], ""),
    "pods": ({**SIZES, "pods": [8, 1]}, {}, [3000, 2 * GI], "columns={'count': 'pods'}"),
    "pods as count": ({**SIZES, "pods": [8, 1]}, {"columns": {"count": "pods"}}, [17_000, 9 * GI], ""),
    "usage": ({**NAMED, "CPU(cores)": "5m", "MEMORY(bytes)": "1Gi"}, {}, None, "kubectl top"),
}


@pytest.mark.parametrize("case", NODE_TABLES)
def test_table_of_nodes_has_one_reading(case):
    table, options, right, message = NODE_TABLES[case]
    together = {"read_inputs": lambda table: totals(read_inputs(written(table), six_pods())[0])}
    check(table_routes(Cluster) | ({} if options else together), table, right, message, **options)


@pytest.mark.parametrize("case", POD_TABLES)
def test_table_of_pods_has_one_reading(case):
    table, options, right, message = POD_TABLES[case]
    together = {"read_inputs": lambda table: totals(read_inputs("nodes.csv", written(table))[1])}
    routes = table_routes(Workload) | {"over time": over_time} | ({} if options else together)
    check(routes, table, right, message, **options)


def test_every_route_skips_totals_and_reports_usage_for_nodes():
    with_total = {"node": ["a", "b", "Total"], "cpu": [1, 2, 3], "Memory (GiB)": [1, 1, 2]}
    for name, route in table_routes(Cluster).items():
        assert outcome(route, with_total) == ([3000, 2 * GI], ""), name
        assert "kubectl top" in outcome(route, POD_TABLES["usage"][0])[1], name


def test_jobs_of_a_trace_request_what_its_pods_do():
    trace = k8slab.datasets.load_trace(pd.DataFrame({**SIZES, "submit": 0, "duration": 60, "workers": [8, 1]}))
    assert over_time(trace.jobs) == totals(trace.workload()) == [17_000, 9 * GI]


def test_workbook_is_read_from_the_sheet_with_the_chosen_headings():
    pytest.importorskip("openpyxl")
    with pd.ExcelWriter("book.xlsx") as book:
        pd.DataFrame({"VM": ["a", "b"], "cpu": 2, "memory": "1Gi"}).to_excel(book, sheet_name="guests", index=False)
        pd.DataFrame({**SIZES, "gpu": 0}).to_excel(book, sheet_name="metal", index=False)
    pods, _ = outcome(Workload.load, "book.xlsx", columns={"pod": "VM"})
    assert (totals(pods), pods.source) == ([4000, 2 * GI], "book.xlsx")
    assert totals(outcome(Cluster.load, "book.xlsx")[0]) == [3000, 2 * GI]


def test_error_about_a_workbook_names_the_sheet():
    readers = (
        Cluster.load,
        Workload.load,
        k8slab.datasets.load_trace,
        RecordedLoad.from_file,
        RecordedLoad.by_workload,
    )
    jobs = {**SIZES, "submit": 0, "duration": 1}
    check(dict(enumerate(readers)), written({**jobs, "cpu": "many"}, "xlsx"), None, "table.xlsx, sheet 'Sheet1'")
    assert k8slab.datasets.load_trace(written(jobs, "xlsx")).card.file == "table.xlsx"


# Loads

START = 1_800_000_000


def peak(load):
    return int(load.cpu_milli.max())


LOAD_FILES = {
    "by_workload": lambda table, **options: peak(*RecordedLoad.by_workload(written(table), **options).values()),
    **{
        suffix: lambda table, suffix=suffix, **options: peak(RecordedLoad.from_file(written(table, suffix), **options))
        for suffix in FORMATS
    },
}
LOAD_FRAMES = {
    "series": lambda table, gaps: peak(RecordedLoad(pd.Series(table["load"], table["time"]), gaps=gaps)),
    "frame": lambda table, gaps: peak(
        RecordedLoad.by_workload(pd.DataFrame(table).set_index("time"), gaps=gaps)["load"]
    ),
}
# Three requests in each second, and 40 in one.
LOG = [second + k / 50 for second in range(20) for k in range(40 if second == 9 else 3)]
LOADS = {
    "log of sizes": ({"time": [0, 0.01, 1, 3, 3.5, 9], "load": 7}, {}, None, "log of requests"),
    "sum": ({"time": LOG, "load": 1}, {"repeats": "sum"}, 40_000, ""),
    "confirmed samples": ({"time": LOG, "load": 1}, {"repeats": "merge"}, 1000, ""),
    "counted rows": ({"time": LOG, "status": 200}, {"columns": {"value": ""}, "cpu_per_unit": 1}, 40_000, ""),
    "counted and merged": ({"time": LOG}, {"columns": {"value": ""}, "repeats": "merge"}, None, "repeats='sum'"),
    "only text": ({"time": LOG, "path": "/"}, {"repeats": None}, None, "repeats='sum'"),
    "only times": ({"time": LOG}, {"repeats": None}, None, "repeats='sum'"),
    "fast samples": ({"time": [0, 0.1, 0.2, 0.3], "load": 1}, {}, 1000, ""),
    "samples with jitter": ({"time": [0, 15.2, 29.9, 45, 50, 65.1], "load": 1}, {}, 1000, ""),
    "samples with gaps": ({"time": [0, 60, 180, 420, 900], "load": 1}, {}, 1000, ""),
    "irregular samples": ({"time": [0, 7, 31, 100], "load": [1, 3, 2, 1]}, {}, 3000, ""),
}


@pytest.mark.parametrize("case", LOADS)
def test_table_of_a_load_has_one_reading(case):
    table, options, right, message = LOADS[case]
    check(LOAD_FILES | ({} if options else LOAD_FRAMES), table, right, message, gaps="zero", **options)


def test_file_with_a_log_of_requests_is_summed_and_a_series_is_refused():
    check(LOAD_FILES, {"time": LOG, "load": 1}, 40_000, gaps="zero")
    check(LOAD_FRAMES, {"time": LOG, "load": 1}, None, "resample('1s').sum()", gaps="zero")


def reply(metric, values):
    samples = [[START + 60 * n, str(value)] for n, value in enumerate(values)]
    series = {"metric": {"job": "web"} | ({"__name__": metric} if metric else {}), "values": samples}
    Path("reply.json").write_text(
        json.dumps({"status": "success", "data": {"resultType": "matrix", "result": [series]}})
    )
    return Path("reply.json")


@pytest.fixture
def server():
    """A source that answers each query with the last result of `reply`."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\n" + Path("reply.json").read_bytes())

    with HTTPServer(("127.0.0.1", 0), Handler) as http:
        thread = threading.Thread(target=http.serve_forever, args=(0.01,))
        thread.start()
        yield PrometheusSource(f"http://127.0.0.1:{http.server_port}")
        http.shutdown()
        thread.join()


COUNTER = [9000, 9300, 9600]
QUERIES = {
    "cpu_seconds_total": ("cpu_seconds_total", COUNTER, 5000, "is a counter, so"),
    '{job="web"} offset 1h': ("cpu_seconds_total", COUNTER, 5000, "is a counter, so"),
    "rate(cpu_seconds_total[5m])": ("", [5, 4, 5], 5000, ""),
    "requests_total": ("requests_total", COUNTER, None, "cpu_per_unit="),
    'web_millicores{job="web"}': ("web_millicores", [50, 40, 50], 50, ""),
}


@pytest.mark.parametrize("query", QUERIES)
def test_range_query_has_one_reading(server, query):
    metric, values, right, message = QUERIES[query]
    routes = {
        "server": lambda _: peak(RecordedLoad.from_prometheus(server, query, START, START + 120)),
        "query_range": lambda _: peak(RecordedLoad(server.query_range(query, START, START + 120))),
        "from_json": lambda file: peak(RecordedLoad.from_json(json.loads(file.read_text()))),
        "from_file": lambda file: peak(RecordedLoad.from_file(io.BytesIO(file.read_bytes()))),
        "where": lambda file: peak(RecordedLoad.from_file(file, where={"job": "web"})),
    }
    check(routes, reply(metric, values), right, message)


def test_rate_that_the_user_computes_is_not_converted_again(server):
    reply("requests_total", COUNTER)
    counter = server.query_range("requests_total", START, START + 120)
    assert peak(RecordedLoad(counter.diff().dropna() / 60, cpu_per_unit=1)) == 5000
