"""Too short a step is refused before it takes memory."""

import pytest

import k8slab
from k8slab.analysis import Energy, ResponseTime, Traffic
from k8slab.analysis.runtime.record import RunRecord
from k8slab.analysis.runtime.time_steps import check_reporter_steps
from k8slab.errors import InputError, PluginError
from k8slab.simulation import Deployment, Load

POWER = {"node_type": ["*"], "idle_watts": [100], "max_watts": [200]}
FLOWS = {"source": ["web"], "destination": ["web"], "bytes_per_second": [1]}
REPORTERS = {
    "Energy": lambda step: Energy(POWER, step=step),
    "ResponseTime": lambda step: ResponseTime("web", cpu_time="10ms", goal="1s", step=step),
    "Traffic": lambda step: Traffic(FLOWS, step=step),
}


def simulation(reporter):
    web = Deployment("web", {"cpu": 1}, load=Load(1))
    return k8slab.Simulation(k8slab.Cluster.synthetic(3), web, reporters=[reporter])


@pytest.mark.parametrize("name", REPORTERS)
def test_too_many_steps_are_refused_before_the_run(name, monkeypatch):
    monkeypatch.delattr(k8slab.Simulation, "_simulate")
    message = f"{name}, 1d in steps of 1ms: 86,400,000 steps exceed the limit of 20,000,000. Use a longer step."
    with pytest.raises(InputError, match=message):
        simulation(REPORTERS[name]("1ms")).run("1d")


def test_limit_itself_is_accepted():
    check_reporter_steps([REPORTERS["Energy"](1)], 20_000_000 * 10**9)
    with pytest.raises(InputError, match="20,000,001 steps"):
        check_reporter_steps([REPORTERS["Energy"](1)], 20_000_000 * 10**9 + 1)


@pytest.mark.long
@pytest.mark.parametrize("name", ["Energy", "ResponseTime"])
def test_too_many_rows_of_nodes_are_refused_before_the_usage_of_pods_is_built(name, monkeypatch):
    monkeypatch.delattr(RunRecord, "pod_usage")
    with pytest.raises(PluginError, match="30,000,000 rows exceed the limit of 20,000,000"):
        simulation(REPORTERS[name]("1us")).run("10s")
