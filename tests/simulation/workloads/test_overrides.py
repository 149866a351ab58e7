"""Loads by workload name, from Python objects, tables, range queries and scenarios."""

import io
import json

import pandas as pd
import pytest

import k8slab
from k8slab.errors import InputError, InputWarning, UnknownName
from k8slab.simulation import HorizontalAutoscaler, Load, Metric, RecordedLoad, StatefulSet, WorkloadUpdate
from tests.support.kubernetes.cluster_objects import node, running
from tests.support.simulation.scenarios import load_scenario

DUMP = [
    node("a", cpu="64"),
    *running("Deployment", "web", ["a"], namespace="shop"),
    *running("StatefulSet", "db", ["a"], namespace="shop"),
    *running("DaemonSet", "agent", ["a"], namespace="shop"),
]
CORES = {"shop/web": [1, 4], "shop/db": [1, 2]}
SCALERS = [HorizontalAutoscaler(name, metrics=[Metric(utilization=50)]) for name in CORES]


def response(*series):
    result = [{"metric": labels, "values": [[at, str(value)] for at, value in values]} for labels, values in series]
    return {"status": "success", "data": {"resultType": "matrix", "result": result}}


QUERY = response(
    ({"namespace": "shop", "workload": "web"}, [(600, 1), (900, 4)]),
    ({"namespace": "shop", "statefulset": "db"}, [(600, 1), (900, 2)]),
)


def final_replicas(simulation):
    return simulation.run("10m", progress=False).frames.scaling.groupby("workload")["desired"].last().to_dict()


@pytest.mark.long
@pytest.mark.parametrize(
    "loads",
    [
        {"shop/web": pd.Series([1, 4], index=[0, 300]), "shop/db": Load(cpu=2)},
        pd.DataFrame(CORES, index=[0, 300]),
        RecordedLoad.by_workload(QUERY),
        QUERY,
    ],
)
def test_workloads_of_a_dump_follow_their_loads(loads):
    simulation = k8slab.Simulation.from_kubernetes(DUMP, loads=loads, autoscalers=SCALERS)
    assert final_replicas(simulation) == {"shop/web": 8, "shop/db": 4}


@pytest.mark.parametrize(
    "text",
    [
        json.dumps(QUERY),
        "Time,shop/web,shop/db\n0,1,1\n300,4,2",
        "Series,Time,Value\nshop/web,0,1\nshop/web,300,4\nshop/db,0,1\nshop/db,300,2",
    ],
)
def test_files_give_the_same_loads(text):
    assert RecordedLoad.by_workload(io.StringIO(text)) == RecordedLoad.by_workload(pd.DataFrame(CORES, index=[0, 300]))


def test_series_that_begins_later_keeps_its_place_in_time():
    late = response(({"workload": "web"}, [(0, 1), (60, 1), (120, 1)]), ({"workload": "db"}, [(120, 2)]))
    assert RecordedLoad.by_workload(late, gaps="zero")["db"].cpu_milli.tolist() == [0, 0, 2000]
    with pytest.warns(InputWarning, match="1 workload have gaps without data: db"):
        RecordedLoad.by_workload(late)


@pytest.mark.parametrize(
    ("labels", "message"),
    [([{"pod": "web-1"}], "names no workload"), ([{"workload": "web", "pod": pod} for pod in "ab"], "several series")],
)
def test_query_needs_one_series_per_workload(labels, message):
    with pytest.raises(InputError, match=message):
        RecordedLoad.by_workload(response(*((one, [(0, 1)]) for one in labels)))


def test_unknown_or_unsuitable_workload_is_an_error():
    with pytest.raises(UnknownName, match="shop/web"):
        k8slab.Simulation.from_kubernetes(DUMP, loads={"shop/wbe": Load(cpu=1)})
    with pytest.raises(UnknownName, match="In startups"):
        k8slab.Simulation.from_kubernetes(DUMP, startups={"web": 5})
    with pytest.raises(InputError, match="not a Deployment or a StatefulSet"):
        k8slab.Simulation.from_kubernetes(DUMP, loads={"shop/agent": Load(cpu=1)})


def test_scenario_has_loads_and_startups(tmp_path):
    (tmp_path / "dump.json").write_text(json.dumps({"kind": "List", "items": DUMP}))
    (tmp_path / "week.json").write_text(json.dumps(QUERY))
    (tmp_path / "run.toml").write_text("""
    cluster = {file = "dump.json", adopt = true}
    loads = {file = "week.json", "shop/db" = {cpu = 3}}
    startups = {"shop/web" = "45s"}
    """)
    simulation = load_scenario(tmp_path / "run.toml").simulation
    assert simulation.loads == {**RecordedLoad.by_workload(QUERY), "shop/db": Load(cpu=3)}
    assert simulation.startups == {"shop/web": "45s"}


@pytest.mark.long
def test_hpa_scales_a_declared_stateful_set_down_one_grace_period_at_a_time():
    db = StatefulSet("db", {"cpu": 1}, replicas=4, load=Load(cpu=1), spec={"terminationGracePeriodSeconds": 20})
    scaler = HorizontalAutoscaler("db", metrics=[Metric(utilization=50)])
    run = k8slab.Simulation(k8slab.Cluster.synthetic(nodes=3), db, autoscalers=[scaler]).run("10m", progress=False)
    # The first recommendation, at 7 s, expires one window later.
    assert run.frames.pods["ended_s"].dropna().tolist() == [347, 327]
    assert run.metrics["pods_evicted"][0] == 0


def test_update_changes_the_grace_period_of_new_pods():
    db = StatefulSet("db", {"cpu": 1})
    updates = [
        WorkloadUpdate("db", 100, spec={"terminationGracePeriodSeconds": 5}),
        WorkloadUpdate("db", 200, replicas=0),
    ]
    run = k8slab.Simulation(k8slab.Cluster.synthetic(nodes=3), db, updates=updates).run("10m", progress=False)
    assert run.frames.pods["ended_s"].tolist() == [130, 205]


def test_error_names_every_unknown_workload():
    loads = pd.DataFrame({"shop/old": [1], "shop/web": [1], "shop/older": [1], "shop/oldest": [1]})
    with pytest.raises(UnknownName, match=r"'shop/old'.*Also unknown: shop/older, shop/oldest\."):
        k8slab.Simulation.from_kubernetes(DUMP, loads=loads)


def test_nothing_is_assumed_about_the_cpu_of_a_workload_with_a_load():
    def hpa(kind, name):
        spec = {"scaleTargetRef": {"kind": kind, "name": name}, "maxReplicas": 5}
        metadata = {"name": name, "namespace": "shop"}
        return {"apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler", "metadata": metadata, "spec": spec}

    dump = [*DUMP, hpa("Deployment", "web"), hpa("StatefulSet", "db")]
    with pytest.warns(InputWarning, match=r"1 autoscaler metric .* will start on target: cpu of shop/db\.$"):
        k8slab.Simulation.from_kubernetes(dump, loads={"shop/web": Load(cpu=2)})
