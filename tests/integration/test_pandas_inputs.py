"""pandas objects as series and as lists of events."""

from dataclasses import replace

import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.datasets.tables.measures import read_carbon_intensity
from k8slab.errors import InputError, InputWarning

CLUSTER = k8slab.Cluster.from_frame({"node": ["a", "b"], "cpu": 16, "memory": "32Gi"})
WEB = sim.Deployment("web", {"cpu": 1})
DATES = pd.to_datetime(["2026-03-01 08:00", "2026-03-01 10:00"])
LOG = pd.DataFrame({"at": DATES, "node": ["a", "b"], "duration": pd.Timedelta("1h")})


def hours(fault):
    return [[ns / 3600e9 for ns in fault.event(number)[:2]] for number in range(len(fault.events))]


@pytest.mark.long
def test_series_is_the_source_of_a_metric():
    metric = sim.Metric(kind="External", name="rps", average=30, source=pd.Series([30, 120], index=[0, 300]))
    hpa = sim.HorizontalAutoscaler("web", 1, 10, metrics=[metric])
    run = k8slab.Simulation(CLUSTER, WEB, autoscalers=[hpa], start_ready=True).run("10m")
    assert run.frames.scaling["desired"].max() == 4


def test_sample_of_a_metric_holds_until_the_next():
    read = sim.Metric(kind="External", name="rps", value=1, source=pd.Series([30, None], index=DATES)).reader()
    assert [read(0), read(7199 * 10**9), read(7200 * 10**9)] == [30, 30, None]


@pytest.mark.long
@pytest.mark.parametrize("log", [LOG, LOG.astype({"at": str}), LOG.drop(columns="at").set_axis(DATES)])
@pytest.mark.parametrize(
    "read", [sim.ListedFailures.from_file, lambda log, **start: sim.ListedFailures(events=log, **start)]
)
def test_dated_failures_count_from_the_first_or_from_the_start(log, read):
    assert hours(read(log)) == [[0, 1], [2, 1]]
    assert hours(replace(read(log, start="2026-03-01"), name="copy")) == [[8, 1], [10, 1]]
    assert hours(read(log, start="2026-03-01 10:30")) == [[0, 0.5]]


def test_start_needs_dates():
    with pytest.raises(InputError, match="because start is given"):
        sim.ListedFailures(events=[{"at": "1h", "node": "a"}], start="2026-03-01")


def test_failures_after_the_end_are_reported():
    fault = sim.ListedFailures(events=[{"at": 1_700_000_000, "node": "a"}])
    with pytest.warns(InputWarning, match="after the end of the run.*start="):
        k8slab.Simulation(CLUSTER, WEB, faults=[fault]).run("1m")
    assert replace(fault, start="2023-11-14 22:13").events[0]["at"] == 20


def test_arrivals_drains_and_carbon_intensity_take_pandas_objects():
    for times in (DATES, pd.Series(DATES.tz_localize("CET")), DATES - DATES[0]):
        assert sim.Replay(times).times(10**15, None).tolist() == [0, 7200e9]
    assert list(sim.Health(drains=pd.DataFrame({"node": ["a"], "at": "1h"})).drains) == [sim.Drain(node="a", at="1h")]
    assert read_carbon_intensity(pd.Series([300, 200], DATES)).frame["time_s"].diff()[1] == 7200


def test_trace_as_workload_shows_the_right_call():
    trace = k8slab.datasets.load_trace(pd.DataFrame({"submit": [0], "duration": 1, "cpu": 1}))
    with pytest.raises(InputError, match=r"Simulation\(cluster, trace.workload\(cluster\)\)"):
        k8slab.Simulation(CLUSTER, trace)


def test_frame_without_the_columns_of_a_load_shows_how_to_name_them():
    with pytest.raises(InputError, match=r"Found: at, node, duration.*columns="):
        sim.RecordedLoad.from_file(LOG)


class QueueReader:
    period = "1m"

    def __init__(self, queue):
        self.metric_sources = {"queue": queue}
        self.seen = []

    def reconcile(self, cluster, actions):
        self.seen.append(cluster.metric("queue"))


def test_series_is_the_source_of_a_controllers_metric():
    reader = QueueReader(pd.Series([3, 7], index=pd.date_range("2026-03-01", periods=2, freq="150s")))
    run = k8slab.Simulation(CLUSTER, WEB, controllers=[reader]).run("270s")
    assert run.controllers["QueueReader"].seen[-4:] == [3, 3, 7, 7]


@pytest.mark.long
def test_frame_of_updates_keeps_the_values_of_empty_cells():
    changes = {"replicas": [3, None], "requests": [None, {"cpu": 2}]}
    updates = pd.DataFrame({"workload": "web", "at": pd.to_timedelta(["1min", "2min"]), **changes})
    pods = k8slab.Simulation(CLUSTER, WEB, updates=updates).run("5m").frames.pods
    assert pods["arrived_s"].tolist()[:4] == [0, 60, 60, 120]
    assert pods.query("outcome == 'running'")["cpu_milli"].tolist() == [2000] * 3
