"""The replies of Jaeger and Prometheus as the calls of a graph."""

import gzip
import json

import pytest

from k8slab import simulation as sim
from k8slab.errors import InputError


def jaeger(*links):
    data = [{"parent": parent, "child": child, "callCount": count} for parent, child, count in links]
    return {"data": data, "total": 0, "limit": 0, "offset": 0, "errors": None}


def series(*links):
    return [
        {"metric": {"source_workload": source, "destination_workload": destination}, "value": [1.7e9, value]}
        for source, destination, value in links
    ]


def prometheus(result, kind="vector"):
    return {"status": "success", "data": {"resultType": kind, "result": result}}


def calls_of(source):
    frame = sim.CallGraph(source, cpu_time="1ms", rate=1, goal="1s").calls.frame
    return frame[["source", "destination", "per_request"]].to_numpy().tolist()


def saved(reply, folder):
    path = folder / "reply.json"
    path.write_text(json.dumps(reply))
    return path


JAEGER = jaeger(("", "web", 50), ("web", "db", 125))
ISTIO = series(("unknown", "web", "0.5"), ("web", "db", "1.25"))
EXPECTED = [["", "web", 1], ["web", "db", 2.5]]


@pytest.mark.parametrize("reply", [JAEGER, JAEGER["data"], prometheus(ISTIO), ISTIO])
def test_saved_reply_gives_the_calls_per_request(reply, tmp_path):
    assert calls_of(saved(reply, tmp_path)) == EXPECTED


@pytest.mark.parametrize("reply", [JAEGER, prometheus(ISTIO)])
def test_parsed_reply_gives_the_calls_per_request(reply):
    assert calls_of(reply) == EXPECTED


def test_compressed_table_is_still_a_table(tmp_path):
    path = tmp_path / "calls.csv.gz"
    path.write_bytes(gzip.compress(b"source,destination,per_request\nweb,db,2\n"))
    assert calls_of(path) == [["web", "db", 2]]


def test_load_generator_is_refused_until_its_name_is_replaced_as_the_error_says(tmp_path):
    path = saved(jaeger(("locust", "web", 50), ("web", "db", 125)), tmp_path)
    with pytest.raises(InputError, match=r"reply\.json: .* reached 'locust'.* under parent with an empty one"):
        calls_of(path)
    path.write_text(path.read_text().replace("locust", ""))
    assert calls_of(path) == EXPECTED


@pytest.mark.parametrize(
    ("reply", "message"),
    [
        (jaeger(), "Jaeger found no calls"),
        ({"data": None, "errors": [{"code": 500, "msg": "storage is down"}]}, "storage is down"),
        ({"data": [{"traceID": "1", "spans": []}]}, "/api/dependencies"),
        ({"apiVersion": "v1", "items": []}, "has no calls between services"),
        ({"status": "error", "errorType": "bad_data", "error": "parse error"}, "the query failed: parse error"),
        (prometheus([]), "the result is empty"),
        (prometheus([{"metric": {}, "values": [[60, "1"]]}], "matrix"), "not the result of an instant query"),
        (prometheus([60, "1"], "scalar"), "not the result of an instant query"),
        (prometheus(series(("unknown", "web", "NaN"))), "a number of calls"),
    ],
)
def test_reply_without_calls_is_refused(reply, message, tmp_path):
    with pytest.raises(InputError, match=message):
        calls_of(saved(reply, tmp_path))
