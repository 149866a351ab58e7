"""A call graph, a warm-up and spot capacity through each interface: Python, a scenario file, and `k8slab simulate`.

Python and the scenario are timed up to the run's text, and the command also saves the tables and the report.
All interfaces must give the same metrics.
"""

from collections.abc import Callable
from contextlib import chdir
from pathlib import Path
from typing import NamedTuple

import numpy as np
import pandas as pd
import pytest

import k8slab
from benchmarks.measuring import report
from benchmarks.sizes import SMALL, assert_full_size, check_answer, sized
from benchmarks.test_interfaces import best
from k8slab import simulation as sim
from k8slab.cli import app
from k8slab.experiments.runtime.scenario import parse_scenario

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")

SERVICES = sized(8, 2)
INSTANCE_TYPES = """
[[instance_type]]
name = "box"
price_per_hour = 0.2
resources = { cpu = 5, memory = "16Gi" }

[[instance_type]]
name = "spot"
price_per_hour = 0.07
resources = { cpu = 5, memory = "16Gi" }
labels = { "karpenter.sh/capacity-type" = "spot" }
"""


def deployments(names, **settings):
    """Return the Deployments, and the same as text of a scenario."""
    parts = [sim.Deployment(name, {"cpu": 1}, replicas=4, startup="20s", **settings) for name in names]
    load = ", load = { cpu = 2.5, swing = 0.5, period = '2h' }" if settings else ""
    tables = [f"{{ name = '{name}', requests = {{ cpu = 1 }}, replicas = 4, startup = '20s'{load} }}" for name in names]
    return parts, f"deployment = [{', '.join(tables)}]\n"


def hpas(names):
    limits = "min_replicas = 2, max_replicas = 20"
    tables = [f"{{ kind = 'horizontal', deployment = '{name}', {limits} }}" for name in names]
    return [sim.HorizontalAutoscaler(name, 2, 20) for name in names], f"autoscaler = [{', '.join(tables)}]\n"


def call_graph(names):
    """Each service calls two others, as in a binary tree, and the rate changes every minute."""
    calls = pd.DataFrame({"source": [names[(row - 1) // 2] for row in range(1, len(names))], "destination": names[1:]})
    calls.assign(per_request=1).to_csv("calls.csv", index=False)
    rate = np.random.default_rng(3).uniform(40, 90, 60).round()
    pd.DataFrame({"time_s": 60 * np.arange(60), "requests_per_s": rate}).to_csv("rate.csv", index=False)
    cpu_time = dict.fromkeys(names, "30ms")
    parts, parts_text = deployments(names)
    scalers, scalers_text = hpas(names)
    times = ", ".join(f"{name} = '30ms'" for name in names)
    graph_text = f"call_graph = {{ calls = 'calls.csv', rate = 'rate.csv', cpu_time = {{ {times} }}, goal = '9s' }}"

    def build():
        graph = sim.CallGraph("calls.csv", cpu_time=cpu_time, rate="rate.csv", goal="9s")
        return k8slab.Simulation(k8slab.Cluster.synthetic(len(names)), parts, call_graph=graph, autoscalers=scalers)

    return build, f"cluster = {{ nodes = {len(names)} }}\n{parts_text}{scalers_text}{graph_text}"


def warm_up(names):
    parts, parts_text = deployments(names, load=sim.Load(cpu=2.5, swing=0.5, period="2h"))
    scalers, scalers_text = hpas(names)

    def build():
        return k8slab.Simulation(k8slab.Cluster.synthetic(len(names)), parts, autoscalers=scalers, warmup="5m")

    return build, f"warmup = '5m'\ncluster = {{ nodes = {len(names)} }}\n{parts_text}{scalers_text}"


def spot_capacity(names):
    """Karpenter needs about one node for each service, and the spot nodes on offer change every ten minutes."""
    available = np.random.default_rng(3).integers(len(names) // 3, 2 * len(names), 80)
    pd.DataFrame({"time_s": 600 * np.arange(80), "available": available}).to_csv("capacity.csv", index=False)
    spot_label = {"karpenter.sh/capacity-type": "spot"}
    size = {"cpu": 5, "memory": "16Gi"}
    Path("types.toml").write_text(INSTANCE_TYPES)
    parts, parts_text = deployments(names)

    def build():
        on_demand = sim.InstanceType(name="box", resources=size, price_per_hour=0.2)
        spot = sim.InstanceType(name="spot", resources=size, price_per_hour=0.07, labels=spot_label)
        karpenter = sim.Karpenter(node_pools=[sim.NodePool(instance_types=[on_demand, spot])])
        faults = [sim.SpotCapacity("capacity.csv")]
        return k8slab.Simulation(sim.cluster_of(karpenter.groups), parts, autoscalers=[karpenter], faults=faults)

    return build, (
        f"{parts_text}autoscaler = [{{ kind = 'karpenter', catalogue = 'types.toml' }}]\n"
        "fault = [{ kind = 'spot-capacity', file = 'capacity.csv' }]"
    )


class Feature(NamedTuple):
    """`study` writes its files, and returns a function that builds the simulation, and the same as a scenario."""

    study: Callable
    until: str
    metric: str


FEATURES = {
    "a call graph": Feature(call_graph, sized("15m", "1m"), "end_to_end_p99"),
    "a warm-up": Feature(warm_up, sized("12h", "20m"), "cpu_used_mean"),
    "spot capacity": Feature(spot_capacity, sized("6h", "25m"), "cost_spot"),
}


def answer_of(simulation, feature):
    run = simulation.run(feature.until, progress=False)
    assert run.text
    return run.metrics[feature.metric][0]


def seconds_by_interface(feature, services):
    build, text = feature.study([f"s{number}" for number in range(services)])
    text = f"until = '{feature.until}'\n{text}\n"
    Path("scenario.toml").write_text(text)
    value, python_s = best(lambda: answer_of(build(), feature))
    from_scenario, scenario_s = best(lambda: answer_of(parse_scenario(text, folder=Path()).simulation, feature))
    command = ["simulate", "scenario.toml", "--out", "out", *sized([], ["--no-report"])]
    _, command_s = best(lambda: app(command, standalone_mode=False))
    assert value == from_scenario == pytest.approx(k8slab.load("out").metrics[feature.metric][0])
    assert value > 0
    check_answer(value)
    return {"Python": python_s, "a scenario": scenario_s, "the command": command_s}


@pytest.mark.parametrize("name", FEATURES)
def test_growth_through_each_interface(name, tmp_path):
    feature = FEATURES[name]
    with chdir(tmp_path):
        if not SMALL:
            seconds_by_interface(feature, SERVICES)  # import the modules, and load the kernels
        small, large = (seconds_by_interface(feature, count) for count in (SERVICES, sized(10, 2) * SERVICES))
    for interface, small_s in small.items():
        growth = large[interface] / small_s
        case = f"{SERVICES} services with {name}, through {interface}"
        report(case, f"{small_s:.2f} s, and a growth of {growth:.1f}")
        assert_full_size(growth <= 12)
    assert_full_size(large["a scenario"] <= 1.5 * large["Python"])
