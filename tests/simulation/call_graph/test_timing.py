"""Whatever scales on the measurements of a call graph acts as long after them as an HPA does."""

import pandas as pd
import pytest

from k8slab import simulation as sim
from k8slab.errors import InputError
from tests.support.simulation.call_graphs import graph, service, simulate

pytestmark = pytest.mark.long


class Calls:
    def __init__(self, read, period="15s"):
        self.read, self.period, self.times_s = read, period, []

    def reconcile(self, cluster, actions):
        self.times_s.append(cluster.time_s)
        self.read(cluster, actions)


def call_times_s(controller, call_graph):
    return simulate(call_graph, [service("web")], until=70, controllers=[controller]).controllers["Calls"].times_s


@pytest.mark.parametrize(
    "read",
    [
        lambda cluster, actions: cluster.response_time(),
        lambda cluster, actions: cluster.response_time("web"),
        lambda cluster, actions: cluster.workload("web").cpu_usage_milli,
    ],
    ids=["end to end", "service", "usage"],
)
def test_controller_that_reads_measurements_is_called_when_an_hpa_syncs(read):
    assert call_times_s(Calls(read), graph()) == [15, 37, 52, 67]


def test_timetable_and_run_without_a_graph_keep_the_multiples_of_the_period():
    assert call_times_s(Calls(lambda cluster, actions: None), graph()) == [15, 30, 45, 60]
    assert call_times_s(Calls(lambda cluster, actions: cluster.workload("web")), None) == [15, 30, 45, 60]


def test_all_kinds_of_autoscaler_react_to_a_surge_at_the_same_time():
    def follow_usage(cluster, actions):
        if (cluster.workload("web").cpu_usage_milli or 0) > 600:
            actions.scale("web", 2)

    surge = graph(rate=pd.Series([100, 450], index=[0, 60]))
    variants = [
        {"autoscalers": [sim.HorizontalAutoscaler("web", 1, 2, target=60)]},
        {"autoscalers": [sim.ThresholdAutoscaler("web", 1, 2, target_cpu=60)]},
        {"controllers": [Calls(follow_usage)]},
    ]
    for settings in variants:
        changes = simulate(surge, [service("web")], **settings).frames.scaling.query("desired > replicas")
        assert changes["time_ns"].tolist() == [82e9]


def test_controller_just_after_the_samples_of_its_own_metric_is_still_refused():
    controller = Calls(lambda cluster, actions: actions.scale("web", int(cluster.metric("queue"))), period="1m")
    controller.metric_sources = {"queue": pd.Series([1, 2] * 30, index=range(0, 3600, 60))}
    with pytest.raises(InputError, match="in step with the samples"):
        simulate(graph(rate=1), [service("web")], until="1h", controllers=[controller])
