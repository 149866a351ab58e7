"""What the name of a recorded load says about its unit."""

import io

import pandas as pd
import pytest

from k8slab.domain.notices import observed_notices
from k8slab.errors import InputError, InputWarning
from k8slab.simulation import RecordedLoad


def read(heading, *cells, **options):
    rows = "".join(f"{60 * step},{cell}\n" for step, cell in enumerate(cells))
    return RecordedLoad.from_file(io.StringIO(f"time_s,{heading}\n{rows}"), **options).cpu_milli.tolist()


def range_query(labels, *values):
    samples = [[1767571200 + 60 * step, str(value)] for step, value in enumerate(values)]
    return {"data": {"resultType": "matrix", "result": [{"metric": labels, "values": samples}]}}


@pytest.mark.parametrize(
    ("heading", "cell"),
    [
        ("cpu_milli", 250),
        ("CPU (m)", 250),
        ("mCPU", 250),
        ("web [m]", 250),
        ("web (millicores)", 250),
        ("usageNanoCores", 250_000_000),
        ("web_cpu_micro", 250_000),
        ("CPU (cores)", 0.25),
        ("cpu_total", 0.25),
        ("cpu_milli", "250m"),
        ("cpu_milli", "0.25 cores"),
        ("cpu_milli", "0.25K"),
    ],
)
def test_unit_of_the_heading_applies_unless_the_cell_has_one(heading, cell):
    assert read(heading, cell) == [250]


def test_name_of_a_series_has_the_unit_too():
    assert RecordedLoad(pd.Series([250], index=[0.0], name="cpu_milli")).cpu_milli.tolist() == [250]
    assert RecordedLoad.from_file(io.StringIO("Series,Time,Value\ncpu_milli,0,250\n")).cpu_milli.tolist() == [250]


def test_given_unit_replaces_that_of_the_heading():
    assert read("cpu_milli", 250, cpu_per_unit="1m") == [250]
    with pytest.warns(InputWarning, match="instead of the unit in that name"):
        assert read("cpu_milli", 250, cpu_per_unit="2m") == [500]


def test_counter_becomes_its_rate_across_restarts_and_gaps():
    response = range_query({"__name__": "http_requests_total"}, 86400, 86460, "NaN", 86700, 86700, 30)
    with pytest.warns(InputWarning, match="is a counter"):
        load = RecordedLoad.from_json(response, cpu_per_unit="100m", gaps="hold")
    assert load.cpu_milli.tolist() == [100, 200, 200, 0, 50, 50]


def test_counter_in_a_table_needs_two_samples():
    with pytest.warns(InputWarning, match="is a counter"):
        assert read("container_cpu_usage_seconds_total", 86400, 86430) == [500, 500]
    with pytest.raises(InputError, match="has one sample"):
        read("container_cpu_usage_seconds_total", 86400)


def test_unnamed_series_that_keeps_rising_beyond_1000_cores_gives_a_warning():
    for values in ([1, 2, 1001], [1, 2, 3, 4, 1001, 5]):
        with pytest.warns(InputWarning, match="If it is a counter"):
            RecordedLoad.from_json(range_query({}, *values))
    for values in ([1, 2, 1000], [1, 1001], [1, 2, 3, 1001, 1001]):
        assert RecordedLoad.from_json(range_query({}, *values)).cpu_milli[0] == 1000


def test_counters_by_workload_are_refused():
    with pytest.raises(InputError, match="http_requests_total is a counter"):
        RecordedLoad.by_workload(range_query({"__name__": "http_requests_total", "workload": "web"}, 1, 2))


@pytest.mark.parametrize(
    ("line", "kind"), [("Total,3", "total"), ("# exported,by hand,today", "comment"), ("Time,cpu", "repeated header")]
)
def test_rows_without_data_are_skipped_as_in_other_tables(line, kind):
    notices = []
    with observed_notices(notices):
        load = RecordedLoad.from_file(io.StringIO(f"Time,cpu\n0,1\n60,2\n{line}\n"))
    assert f"skipped 1 {kind} row: line 4" in notices[0].message
    assert load.cpu_milli.tolist() == [1000, 2000]
