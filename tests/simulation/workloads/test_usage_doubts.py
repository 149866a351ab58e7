"""Which column of a table is the usage, and when its unit is in doubt."""

import io
import json
import warnings

import pandas as pd
import pytest

import k8slab
from k8slab.errors import InputError
from k8slab.simulation import Deployment, Job, RecordedLoad, RecordedUsage

RAMP = [10 + 5 * step for step in range(24)]
TIMES = [30 * step for step in range(24)]


def messages(function, *arguments, **keywords):
    with warnings.catch_warnings(record=True, action="always") as caught:
        function(*arguments, **keywords)
    return " ".join(str(item.message) for item in caught)


def table(**columns):
    return pd.DataFrame({"workload": ["web"], **columns})


@pytest.mark.mostly_long
@pytest.mark.parametrize("heading", ["cpu_request", "vCPUs", "max_cpu_requested", "CPU capacity", "num_gpus"])
def test_size_as_usage_is_refused_unless_it_is_confirmed(heading):
    with pytest.raises(InputError, match=f"Found: .*{heading}.*columns="):
        RecordedUsage(table(**{heading: 2}))
    resource = "gpu" if "gpu" in heading else "cpu"
    assert RecordedUsage(table(**{heading: 2}), columns={resource: heading}).frame[resource].tolist() == [2]


@pytest.mark.long
@pytest.mark.parametrize("heading", ["cpu", "CPU(cores)", "cores", "cpu_capacity_used", "cpu_max"])
def test_other_headings_are_usage_without_a_warning(heading):
    assert RecordedUsage(table(**{heading: 2})).notices == ()


@pytest.mark.long
@pytest.mark.parametrize(
    ("source", "units", "advice"),
    [
        (table(cpu=1.5), None, "millicores"),
        (pd.DataFrame({"pod": ["web-0"], "cpu": ["6"]}), None, "millicores"),
        (pd.DataFrame({"job": ["batch"], "cpu": [6]}), None, "millicores"),
        ({"cpu": pd.DataFrame({"time": [0, 60], "web-0": [6, 6]})}, None, "millicores"),
        (table(cpu_fraction=40), None, "percentages"),
        (table(cpu=1.4), None, ""),
        (table(cpu="6000m"), None, ""),
        (table(cpu_cores=6), None, ""),
        (table(cpu=6), {"cpu": "cores"}, ""),
        ({"cpu": pd.DataFrame({"time": [0, 60], "web-0": [6, 6]})}, {"cpu": "cores"}, ""),
    ],
)
def test_plain_number_of_ten_times_the_request_warns(source, units, advice):
    nodes = k8slab.Cluster.from_frame({"node": ["a"], "cpu": 32, "memory": "64Gi"})
    parts = [Deployment("web", {"cpu": "150m"}), Job("batch", {"cpu": "150m"})]
    said = messages(k8slab.Simulation(nodes, parts, usage=RecordedUsage(source, units=units)).run, "1m")
    assert ("exceeds the request tenfold" in said) == bool(advice)
    assert advice in said


@pytest.mark.long
@pytest.mark.parametrize(
    ("heading", "cell", "settings", "is_doubtful"),
    [
        ("millicores", "{}", {}, False),
        ("value", "{}", {}, True),
        ("score", "{}", {"cpu_per_unit": 1}, True),
        ("requests", "{}", {"cpu_per_unit": "5m"}, True),
        ("rps", "{}", {"cpu_per_unit": "5m"}, False),
        ("requests_per_second", "{}", {"cpu_per_unit": "5m"}, False),
        ("CPU (cores)", "{}", {}, False),
        ("value", "{}m", {}, False),
        ("value", "{} req/s", {"cpu_per_unit": "5m"}, False),
        ("value", "{}", {"units": {"value": "cores"}}, False),
    ],
)
def test_rising_load_is_no_counter_if_it_has_the_unit_of_a_rate(heading, cell, settings, is_doubtful):
    text = pd.DataFrame({"time": TIMES, heading: map(cell.format, RAMP)}).to_csv(index=False)
    for read in (RecordedLoad.from_file, RecordedLoad.by_workload):
        assert ("counter" in messages(read, io.StringIO(text), **settings)) == is_doubtful


@pytest.mark.long
def test_rising_or_high_usage_is_not_doubtful_with_a_unit():
    rising = pd.DataFrame({"pod": "web-0", "time": TIMES, "cpu": RAMP})
    assert "counter" in messages(RecordedUsage, rising)
    assert RecordedUsage(rising.rename(columns={"cpu": "cpu (m)"})).notices == ()
    high = {"cpu": pd.DataFrame({"time": [0, 60], "web-0": [256, 256]})}
    assert "millicores" in messages(RecordedUsage, high)
    assert RecordedUsage(high, units={"cpu": "cores"}).notices == ()


@pytest.mark.long
def test_query_may_be_a_frame_or_an_open_file():
    times = pd.date_range("2026-03-02", periods=2, freq="min")
    values = [[time.timestamp(), value] for time, value in zip(times, ["3e8", "4e8"], strict=True)]
    data = {"resultType": "matrix", "result": [{"metric": {"pod": "db-0"}, "values": values}]}
    reply = {"status": "success", "data": data}
    indexed = pd.DataFrame({"db-0": [3e8, 4e8]}, times)
    frame = indexed.reset_index(names="Time")
    for source in (indexed, frame, io.StringIO(frame.to_csv(index=False)), io.StringIO(json.dumps(reply))):
        assert RecordedUsage({"memory": source}) == RecordedUsage({"memory": reply})


@pytest.mark.long
@pytest.mark.parametrize(("heading", "doubts_unit"), [("cpu", True), ("cpu (cores)", False)])
def test_usage_above_the_largest_node_is_no_doubt_of_a_stated_unit(heading, doubts_unit):
    nodes = k8slab.Cluster.from_frame({"node": ["a"], "cpu": 32, "memory": "64Gi"})
    usage = pd.DataFrame({"pod": "web-0", "time": ["2026-01-01", "2026-01-02"], heading: 64})
    said = messages(k8slab.Simulation(nodes, Deployment("web", {"cpu": 1}), usage=usage).run, "1m")
    assert "exceeds the largest node" in said
    assert ("millicores" in said) == doubts_unit
