"""An HPA follows its metrics in any order, and a metric that cannot follow the load is refused."""

import pickle
from itertools import permutations

import pandas as pd
import pytest

from k8slab import Cluster, Simulation
from k8slab import simulation as sim
from k8slab.errors import InputError, InputWarning

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore:Applied .* to the whole pod")]
RISING = pd.Series([1, 2, 2], index=[0, 60, 120])
NODES = Cluster.from_frame({"node": [f"n{number}" for number in range(12)], "cpu": 4, "memory": "16Gi"})


def dump(*metrics):
    """Return a Deployment of six pods with its HPA. Each metric is its entry in the spec, and in the status or None."""
    metadata = {"name": "api", "namespace": "shop"}
    containers = [{"name": name, "resources": {"requests": {"cpu": "500m", "memory": "1Gi"}}} for name in "ab"]
    template = {"metadata": {"labels": {"app": "api"}}, "spec": {"containers": containers}}
    target = {"kind": "Deployment", "name": "api"}
    hpa = {
        "apiVersion": "autoscaling/v2",
        "kind": "HorizontalPodAutoscaler",
        "metadata": {**metadata, "uid": "1"},
        "spec": {"scaleTargetRef": target, "maxReplicas": 40, "metrics": [spec for spec, _ in metrics]},
        "status": {"currentMetrics": [status for _, status in metrics if status]},
    }
    size = {"cpu": 64, "memory": "128Gi", "pods": 110}
    node = {"kind": "Node", "metadata": {"name": "n"}, "status": {"allocatable": size}}
    spec = {"replicas": 6, "selector": {"matchLabels": {"app": "api"}}, "template": template}
    return [[node, {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": spec}, hpa]]


def entries(kind, identity, field, current, target):
    key = kind[0].lower() + kind[1:]
    goal = {"type": "AverageValue" if field == "averageValue" else "Utilization", field: target}
    status = None if current is None else {"type": kind, key: {**identity, "current": {field: current}}}
    return {"type": kind, key: {**identity, "target": goal}}, status


def resource(current, target, container="", name="cpu", field="averageUtilization"):
    identity = {"name": name, "container": container} if container else {"name": name}
    return entries("ContainerResource" if container else "Resource", identity, field, current, target)


def orders(current, kind="Pods"):
    return entries(kind, {"metric": {"name": "orders"}}, "averageValue", current, 50)


def replicas(simulation, until="3m"):
    return simulation.run(until, progress=False).frames.scaling["desired"].iloc[-1]


@pytest.mark.parametrize(
    "demand",
    [
        {"loads": {"shop/api": RISING}},
        {"loads": {"shop/api": sim.Load(2, swing=0.5)}},
        {"loads": {"shop/api": sim.Load(60)}},
        {"usage": pd.DataFrame({"workload": "shop/api", "time": [0, 90], "cpu": [0.1, 0.4], "memory": "1Gi"})},
    ],
)
def test_custom_metric_that_stays_constant_under_a_changing_load_is_refused(demand):
    simulation = pickle.loads(pickle.dumps(Simulation.from_kubernetes(dump(orders(49)), **demand)))
    for begin in simulation.run, simulation.start:
        with pytest.raises(InputError, match=r"shop/api changes.* stay at 294.*name='orders', average=.*source="):
            begin("3m", progress=False)


def test_constant_load_is_refused_only_if_it_differs_from_the_measured_one():
    objects = dump(orders(49), resource(50, 50))
    assert replicas(Simulation.from_kubernetes(objects, loads={"shop/api": sim.Load(3.1)})) == 6
    with pytest.raises(InputError, match="source="):
        replicas(Simulation.from_kubernetes(objects, loads={"shop/api": sim.Load(1)}))


def test_memory_of_a_status_is_named_only_if_the_load_changes():
    objects = dump(resource(60, 60, name="memory"))
    assert replicas(Simulation.from_kubernetes(objects)) == 6
    with pytest.warns(InputWarning, match="assumed memory usage of 60 %"):
        replicas(Simulation.from_kubernetes(objects, loads={"shop/api": RISING}))


@pytest.mark.parametrize("loads", [{}, {"shop/api": RISING * 0 + 1}, {"shop/api": RISING.set_axis([0, 600, 1200])}])
def test_constant_metric_under_a_constant_load_gives_no_warning(loads):
    assert replicas(Simulation.from_kubernetes(dump(orders(49)), loads=loads)) == 6


def test_metric_whose_values_were_given_gives_no_warning():
    entry = orders(None, "External")
    with pytest.warns(InputWarning, match="on target: orders"):
        Simulation.from_kubernetes(dump(entry))
    own = sim.HorizontalAutoscaler("shop/api", 1, 40, metrics=[{**entry[0], "source": 450}])
    assert replicas(Simulation.from_kubernetes(dump(entry), autoscalers=[own], loads={"shop/api": RISING})) == 9
    usage = {"shop/api": sim.Usage(memory=0.5)}
    assert replicas(Simulation.from_kubernetes(dump(resource(None, 50, name="memory")), usage=usage)) == 6


@pytest.mark.filterwarnings("ignore:Assumed that")
@pytest.mark.parametrize(
    ("metrics", "expected"),
    [
        ([resource(70, 70, "a"), resource(5, 70, "b")], 6),
        ([resource(70, 70, "a"), resource(5, 30, "b")], 6),
        ([resource(70, 70, "a"), resource(0, 30, "b")], 6),
        ([resource(70, 70, "a"), resource(30, 20, "b")], 9),
        ([resource(50, 80), resource(90, 60, "a")], 9),
        ([resource(50, 50), resource("30m", "70m", "b", field="averageValue")], 6),
        ([resource(None, 70, "a"), resource(None, 30, "b")], 6),
        ([resource(70, 70, "a", "memory"), resource(5, 30, "b", "memory")], 6),
        ([orders(75), orders(10, "External")], 9),
    ],
)
def test_largest_proposal_wins_in_any_order_of_the_metrics(metrics, expected):
    for order in permutations(metrics):
        assert replicas(Simulation.from_kubernetes(dump(*order)), "7m") == expected


def backlog_scaler(source):
    metric = sim.Metric(kind="External", name="backlog", average=10, source=source)
    return sim.HorizontalAutoscaler("api", 1, 30, metrics=[metric])


def test_source_that_ends_before_the_run_warns():
    simulation = Simulation(NODES, sim.Deployment("api", {"cpu": 1}), autoscalers=[backlog_scaler(RISING * 20)])
    assert replicas(simulation, "3m") == 4
    with pytest.warns(InputWarning, match="backlog covers 3m of a run of 4m"):
        assert replicas(simulation, "4m") == 4


def test_stateful_set_keeps_its_replicas_when_a_node_fails():
    pods = sim.StatefulSet("api", {"cpu": 3}, replicas=12, parallel=True)
    failure = sim.ListedFailures(events=[{"at": "1m", "node": "n3"}])
    simulation = Simulation(NODES, pods, autoscalers=[backlog_scaler(120)], faults=[failure], start_ready=True)
    assert set(simulation.run("20m", progress=False).frames.scaling["desired"]) == {12}
