"""The tables of a call graph, as people and tracing systems write them."""

import io

import pandas as pd
import pytest

from k8slab.datasets.tables.calls import read_calls, read_round_trips
from k8slab.errors import InputError


def rows(text, *columns, read=read_calls):
    return read(io.StringIO(text)).frame[list(columns)].to_numpy().tolist()


def test_typed_table_has_decimal_commas_flags_and_units():
    text = "Caller;Callee;Calls per request;Parallel;CPU time (ms)\nweb;db;0,5;TRUE;2,5\nweb;db;2;;3\n"
    assert rows(text, "per_request", "parallel", "cpu_time_s") == [[0.5, True, 0.0025], [2, False, 0.003]]


def test_totals_of_jaeger_are_divided_by_the_calls_that_the_source_received():
    text = "parent,child,callCount\n,web,100\nweb,cart,40\nweb,api,100\napi,cart,10\ncart,db,150\n"
    assert rows(text, "per_request") == [[1], [0.4], [1], [0.1], [3]]


def test_istio_has_namespaces_and_calls_the_users_unknown():
    text = (
        "source_workload,source_workload_namespace,destination_workload,destination_workload_namespace,Value\n"
        "unknown,unknown,web,shop,2.5\nweb,shop,db,data,5\n"
    )
    assert rows(text, "source", "destination", "per_request") == [["", "shop/web", 1], ["shop/web", "data/db", 2]]


def test_requests_through_two_gateways_are_added_up():
    text = "source_workload,destination_workload,Value #A\nunknown,web,10\n,web,30\nweb,db,80\n"
    assert rows(text, "source", "destination", "per_request") == [["", "web", 1], ["web", "db", 2]]


def test_spans_within_a_service_are_no_calls_but_other_tables_keep_such_rows():
    lines = ",web,100\nweb,web,700\nweb,db,200\ndb,db,200\n"
    table = read_calls(io.StringIO(f"parent,child,callCount\n{lines}"))
    assert table.frame[["destination", "per_request"]].to_numpy().tolist() == [["web", 1], ["db", 2]]
    assert "skipped 2 rows from a service to itself" in table.notices[0].message
    assert len(rows(f"source,destination,total\n{lines}", "destination")) == 4


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("parent,child,callCount\nweb,db,900\n", "no row says how many requests reached 'web'"),
        ("parent,child,callCount\n,web,5\nweb,db,9\nweb,db,1\n", "line 4 repeats a source and a destination"),
        ("parent,child,callCount\n,web,0\nweb,db,9\n", "its source received no calls"),
        ("parent,child,callCount\n,web,0\nweb,db,0\n", "all totals of calls are 0"),
        ("source,destination,weight\nweb,db,3\n", "numbers under 'weight' are unclear"),
        ("source,destination,per_request\n,web,100\n", "because the row has no source"),
        ("source,destination,per_request\nweb,db,\n", "a number of calls"),
        ("source,destination,per_request\nweb,db,-1\n", "0 or more"),
        ("source,destination,parallel\nweb,db,maybe\n", "true or false"),
        ("source,destination,cpu_time\nweb,db,8\n", "a time with a unit"),
    ],
)
def test_unclear_table_of_calls_is_refused(text, message):
    with pytest.raises(InputError, match=message):
        read_calls(io.StringIO(text))


@pytest.mark.parametrize(("heading", "cell"), [("round_trip", "2ms"), ("RTT (ms)", "2"), ("round_trip", "0.002")])
def test_round_trip_has_the_unit_of_its_cell_or_heading(heading, cell):
    assert rows(f"from,to,{heading}\nx,y,{cell}\n", "round_trip_s", read=read_round_trips) == [[0.002]]


@pytest.mark.parametrize(
    ("lines", "message"),
    [("x,y,2", "a time with a unit"), ("x,y,0.3", "a time with a unit"), ("x,y,1ms\nx,y,2ms", "one row for each")],
)
def test_unclear_round_trips_are_refused(lines, message):
    with pytest.raises(InputError, match=message):
        read_round_trips(io.StringIO(f"source,destination,round_trip\n{lines}\n"))


@pytest.mark.parametrize("mark", [".", ","])
def test_one_clear_number_decides_the_decimal_mark(mark):
    text = f"from;to;rtt_ms\nx;y;2{mark}125\nx;z;0{mark}75\n"
    assert rows(text, "round_trip_s", read=read_round_trips) == [[0.002125], [0.00075]]


def test_matrix_of_round_trips_is_refused_with_code_that_converts_it(tmp_path):
    path = tmp_path / "zones.csv"
    path.write_text("Latency (ms),x,y\nx,,2\ny,3,0.25\n")
    with pytest.raises(InputError, match="is a matrix") as error:
        read_round_trips(path)
    converted = eval(str(error.value).partition(", pass ")[2], {"pd": pd, "path": path})
    expected = [["x", "y", 0.002], ["y", "x", 0.003], ["y", "y", 0.00025]]
    assert read_round_trips(converted).frame.to_numpy().tolist() == expected
