"""The queries for usage, on a real Prometheus server with two days of what cAdvisor and dcgm-exporter report."""

import json
import re
import time

import numpy as np
import pytest

import k8slab
from k8slab.errors import InputError, InputWarning
from k8slab.infrastructure import PrometheusSource
from k8slab.simulation import RecordedUsage
from tests.support.paths import ROOT
from tests.support.servers.prometheus import Prometheus
from tests.support.simulation.measured_usage import MIB, container, deployment, node

pytestmark = pytest.mark.servers
HOUR_S = 3600
END_S = int(time.time()) // 300 * 300
START_S = END_S - 48 * HOUR_S
OLD, NEW = "cart-66f9b-x7k2p", "cart-5c8d7-bcdf4"
ROLLOUT_S, RESTART_S, OUTAGE_S = (START_S + hours * HOUR_S + 130 for hours in (10, 20, 30))
# The cores and MiB of each container while it runs.
USAGE = {"setup": (2, 900), "main": (0.5, 1300), "logs": (0.1, 50)}


def store_pod(server, pod, attempts):
    """Store containers that each run from one time to another, the pause container, and the total of the pod."""
    times_s = np.arange(min(item[1] for item in attempts), max(item[2] for item in attempts), 60)
    is_scraped = (times_s < OUTAGE_S) | (times_s > OUTAGE_S + HOUR_S)
    total = np.zeros((2, len(times_s)))

    def store(usage, runs, **labels):
        kept, labels = runs & is_scraped, {"namespace": "shop", "pod": pod, "job": "kubelet", **labels}
        server.write("container_cpu_usage_seconds_total", times_s[kept], np.cumsum(usage[0] * 60)[kept], **labels)
        server.write("container_memory_working_set_bytes", times_s[kept], usage[1][kept] * MIB, **labels)

    for number, (name, from_s, until_s) in enumerate(attempts):
        runs = (from_s <= times_s) & (times_s < until_s)
        usage = np.outer(USAGE[name], runs)
        total += usage
        store(usage, runs, container=name, id=f"/{pod}/{number}", image=name)
        store(usage, runs, container=name, id=f"/{pod}/{number}", image=name, job="cadvisor")
    always = np.ones(len(times_s), dtype=bool)
    store(np.outer([0, 0.4], always), always, container="POD" if pod == OLD else "", id=f"/{pod}/pause", image="pause")
    store(total, always, id=f"/{pod}")


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with Prometheus(tmp_path_factory.mktemp("prometheus")) as started:
        before_s, ready_s, after_s = START_S - HOUR_S + 10, ROLLOUT_S + 360, END_S + 60
        store_pod(started, OLD, [("main", before_s, ready_s + 60), ("logs", before_s, ready_s + 60)])
        attempts = [("main", ready_s, RESTART_S), ("main", RESTART_S, after_s), ("logs", ready_s, after_s)]
        store_pod(started, NEW, [("setup", ROLLOUT_S, ready_s), *attempts])
        times_s = np.arange(END_S - HOUR_S, END_S, 60)
        for device, percent in (("a", 40), ("b", 100)):
            labels = {"pod": "dcgm-x7k2p", "exported_namespace": "ml", "exported_pod": "train-0", "UUID": device}
            started.write("DCGM_FI_DEV_GPU_UTIL", times_s, np.full(len(times_s), percent), **labels)
        yield started


def queried(server, **queries):
    times = {"start": START_S, "end": END_S, "step": 300}
    replies = {name: server.request("/api/v1/query_range", query=query, **times) for name, query in queries.items()}
    return RecordedUsage({name: json.loads(reply) for name, reply in replies.items()})


def simulation(usage):
    limits = {"main": {"cpu": "1", "memory": "2Gi"}, "logs": {"cpu": "200m", "memory": "64Mi"}}
    containers = [container(name, amounts, amounts) for name, amounts in limits.items()]
    return k8slab.Simulation.from_kubernetes([node(), *deployment("cart", containers=containers)], usage=usage)


def test_queries_of_the_manual_give_what_the_source_fetches(server):
    page = (ROOT / "docs/reference/tables.md").read_text()
    cpu, memory = re.findall(r"(?m)^max by .*$", page)
    fetched = PrometheusSource(server.url()).usage("2d", END_S, selector='namespace="shop"')
    assert queried(server, cpu=cpu, memory=memory) == RecordedUsage(fetched)


def test_fetched_usage_replays_without_kills_or_warnings(server):
    run = simulation(PrometheusSource(server.url()).usage(START_S, END_S)).run("2d")
    pods = run.pod_usage("1h")
    assert run.metrics["oom_kills"][0] == 0
    assert pods["memory_used_bytes"].max() == pytest.approx(1350 * MIB)
    steady = pods.drop(index=[10, 20, 30, 31])
    assert steady["memory_used_bytes"].to_numpy() == pytest.approx(1350 * MIB)
    assert steady["cpu_used_milli"].to_numpy() == pytest.approx(600)


def test_unfiltered_series_count_each_container_once(server):
    with pytest.warns(InputWarning, match="pause containers and whole pods"):
        usage = queried(server, memory="container_memory_working_set_bytes")
    assert set(usage.frame["memory"] / MIB) == {900, 1350}


def test_sum_by_pod_is_doubted_after_a_restart(server):
    usage = queried(
        server, memory='sum by (namespace, pod) (container_memory_working_set_bytes{job="kubelet",container!=""})'
    )
    with pytest.warns(InputWarning) as caught:
        simulation(usage).run("1m")
    assert "exceeds a limit in the dump" in " ".join(str(item.message) for item in caught)


def test_summed_counter_is_rejected(server):
    with pytest.raises(InputError, match="may be a counter"):
        queried(server, cpu='sum by (namespace, pod) (container_cpu_usage_seconds_total{container!=""})')


def test_more_points_than_one_request_allows_are_fetched(server):
    fetched = PrometheusSource(server.url()).usage(END_S - 12_000, END_S, "1s", resources=["memory"])
    assert RecordedUsage(fetched).frame["time_s"].tolist() == list(range(12_001))


def test_gpus_of_a_pod_are_added_up(server):
    frame = RecordedUsage(PrometheusSource(server.url()).usage("10m", END_S, resources=["gpu"])).frame
    assert frame[["pod", "gpu"]].to_numpy().tolist() == [["ml/train-0", 1.4]] * 3


def test_selector_without_a_match_is_explained(server):
    with pytest.raises(InputError, match=r'namespace="none".* the result is empty'):
        PrometheusSource(server.url()).usage("1h", selector='namespace="none"')
