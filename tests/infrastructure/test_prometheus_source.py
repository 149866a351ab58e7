"""PrometheusSource with invalid arguments, and with loopback servers that misbehave. See also tests/servers/."""

import json
import socket
import threading
from contextlib import contextmanager
from copy import copy
from http.server import BaseHTTPRequestHandler, HTTPServer
from urllib.parse import parse_qs, urlsplit

import pytest

from k8slab.domain.ports.object_store import AccessDenied, StoreUnavailable
from k8slab.errors import InputError
from k8slab.infrastructure import PrometheusSource
from k8slab.simulation import RecordedLoad, RecordedUsage


@contextmanager
def answering(*answers, header="Authorization", location="/moved"):
    """Yield the URL of a server that gives these (status, body) answers, and a header of each request.

    Without a header, the parameters of each request are recorded.
    """
    authorizations = []

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            status, body = answers[len(authorizations)]
            authorizations.append(self.headers[header] if header else parse_qs(urlsplit(self.path).query))
            self.send_response(status)
            self.send_header("Location", location)
            self.send_header("Retry-After", "0")
            self.end_headers()
            self.wfile.write(body.encode())

        def log_message(self, *arguments):
            pass

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield f"http://127.0.0.1:{server.server_port}", authorizations
        finally:
            server.shutdown()
            thread.join()


def matrix(*samples):
    return 200, json.dumps({"data": {"resultType": "matrix", "result": [{"values": samples}]}})


def test_token_is_sent_but_does_not_follow_redirects():
    with answering((302, ""), matrix([0, "1"])) as (url, authorizations):
        assert PrometheusSource(url, token="hunter2\n").query_range("up", 0, 0).tolist() == [1]
    assert authorizations == ["Bearer hunter2", None]


def test_token_that_another_origin_did_not_get_is_not_blamed():
    with (
        answering((401, "")) as (other, authorizations),
        answering((302, ""), location=f"{other}/api/v1/query_range?session=1") as (url, _),
        pytest.raises(AccessDenied, match=f"redirected to {other}, where credentials") as error,
    ):
        PrometheusSource(url, token="hunter2").query_range("up", 0, 0)
    assert (authorizations, "token" in str(error.value)) == ([None], False)


def test_token_in_the_reason_of_a_server_is_not_quoted():
    with answering((403, "hunter2 expired")) as (url, _), pytest.raises(AccessDenied, match=r": \*+ expired"):
        PrometheusSource(url, token="hunter2").query_range("up", 0, 0)


def test_gateway_errors_are_retried():
    with answering((502, ""), (504, ""), matrix([0, "1"])) as (url, _):
        assert PrometheusSource(url).query_range("up", 0, 0).tolist() == [1]


@pytest.mark.parametrize(("options", "seconds"), [({}, 125), ({"timeout_s": 30}, 30), ({"query_timeout_s": 30}, 30)])
def test_query_has_over_two_minutes_by_default(options, seconds):
    assert PrometheusSource("http://localhost", **options)._query_timeout_s == seconds


def test_overloaded_server_is_asked_again_with_the_same_headers():
    with answering((429, ""), (503, ""), (302, ""), matrix([0, "1"]), header="X-Scope-OrgID") as (url, tenants):
        assert PrometheusSource(url, headers={"X-Scope-OrgID": "shop"}).query_range("up", 0, 0).tolist() == [1]
    assert tenants == ["shop", "shop", "shop", None]


@pytest.mark.parametrize("headers", [{"A": "hunter2\nB: c"}, {"hunter2": ""}, {"authorization": "hunter2"}, "hunter2"])
def test_invalid_header_is_not_quoted(headers):
    with pytest.raises(InputError, match="header") as error:
        PrometheusSource("http://localhost", token="secret", headers=headers)
    assert "hunter2" not in str(error.value)


def test_times_that_a_proxy_aligned_to_the_step_are_accepted():
    with answering(matrix([0, "1"], [120, "3"])) as (url, _):
        assert PrometheusSource(url).query_range("up", 10, 130).fillna(-1).tolist() == [1, -1, 3]


@pytest.mark.parametrize(
    ("answer", "error", "message"),
    [
        ((200, "<html>"), InputError, "did not answer with JSON"),
        ((503, '{"error": "query timed out"}'), StoreUnavailable, "failed with HTTP 503: query timed out"),
        ((200, '{"isPartial": true}'), InputError, "incomplete"),
        ((502, "<html>"), StoreUnavailable, "failed with HTTP 502$"),
        ((400, "the range\nis too\x1b long"), InputError, "HTTP 400: the range is too long$"),
        ((401, "no org id"), AccessDenied, "no org id.*No password or token was given"),
    ],
)
def test_unusable_answer_is_explained(answer, error, message):
    with answering(*[answer] * 4) as (url, _), pytest.raises(error, match=message):
        PrometheusSource(url).query_range("up", "1h")


@pytest.mark.parametrize(("listens", "message"), [(True, "no answer within 0.05 s"), (False, "refused|no answer")])
def test_silent_or_absent_server_is_an_error_without_the_password(listens, message):
    with socket.socket() as port:
        port.bind(("127.0.0.1", 0))
        if listens:
            port.listen()
        source = PrometheusSource(f"http://me:hunter2@127.0.0.1:{port.getsockname()[1]}", timeout_s=0.05)
        with pytest.raises(StoreUnavailable, match=message) as error:
            source.query_range("up", "1h")
    assert "hunter2" not in f"{error.value} {source!r}"


@pytest.mark.parametrize(
    ("url", "token"),
    [
        ("me:hunter2@localhost:9090", None),
        ("http://me:hunter2/x@localhost", None),
        ("file:///hunter2", None),
        ("http://me:1/hunter2@localhost", None),
        ("http://localhost?token=hunter2", None),
        ("http://me:hunter2@localhost", "hunter2"),
        ("http://localhost", "hunter2\nmore"),
        (None, None),
    ],
)
def test_invalid_url_or_token_is_not_quoted(url, token):
    with pytest.raises(InputError, match=r"URL|token") as error:
        PrometheusSource(url, token=token)
    assert "hunter2" not in str(error.value)


@pytest.mark.parametrize(
    ("times", "message"),
    [
        ((60, 0), "after the end"),
        (("01/02/2026",), "start='01/02/2026'; expected"),
        (("1h", "soon"), "end='soon'"),
        ((1.7e12,), "start=1700000000000.0; expected"),
        (("1h", None, 0), "step: 0 is too short"),
        (("365d", None, "1s"), "Use a longer step"),
    ],
)
def test_invalid_range_is_rejected_before_any_request(times, message):
    with answering() as (url, requests), pytest.raises(InputError, match=message):
        PrometheusSource(url).query_range("up", *times)
    assert requests == []


def test_query_that_timed_out_is_not_repeated():
    failures = [(503, json.dumps({"errorType": kind, "error": kind})) for kind in ("unavailable", "timeout")]
    with answering(*failures) as (url, requests), pytest.raises(StoreUnavailable, match=r"timeout\. Query a shorter"):
        PrometheusSource(url).query_range("up", 0, 0)
    assert len(requests) == 2


@pytest.mark.parametrize(
    "reply",
    [
        (504, "context deadline exceeded"),
        (503, json.dumps({"errorType": "internal", "error": "rpc error: code = DeadlineExceeded"})),
    ],
)
def test_query_that_a_frontend_has_ended_at_its_deadline_is_not_repeated(reply):
    with answering(reply) as (url, requests), pytest.raises(StoreUnavailable, match="Query a shorter range"):
        PrometheusSource(url).query_range("up", 0, 0)
    assert len(requests) == 1


@pytest.mark.parametrize("secret", [{"_authorization": "Bearer a"}, {"_headers": {"Authorization": "Bearer a"}}])
def test_source_with_the_attributes_of_an_earlier_pickle_can_query(secret):
    with answering(matrix([0, "1"])) as (url, authorizations):
        earlier = object.__new__(PrometheusSource)
        vars(earlier).update(secret, url=url, _timeout_s=30.0, _opener=vars(PrometheusSource(url))["_opener"])
        assert copy(earlier).query_range("up", 0, 0).tolist() == [1]  # `copy` restores the state as pickle does.
    assert authorizations == ["Bearer a"]


def labeled(*labels, **more):
    """Return an answer with one sample of 2 for each set of labels."""
    result = [{"metric": own, "values": [[0, "2"]]} for own in labels]
    return 200, json.dumps({"data": {"resultType": "matrix", "result": result}, **more})


def test_complete_answer_is_asked_for_and_a_partial_one_is_refused():
    with (
        answering(labeled({}, warnings=["store is unavailable"]), header=None) as (url, asked),
        pytest.raises(InputError, match=r"incomplete.*store is unavailable"),
    ):
        PrometheusSource(url).query_range("up", 0, 0)
    assert asked[0]["partial_response"] == ["false"]


def test_usage_of_several_clusters_is_refused_with_a_selector():
    prod, staging = ({"cluster": name, "namespace": "shop", "pod": f"{name}-0"} for name in ("prod", "staging"))
    with answering(labeled(prod, staging), labeled(prod), header=None) as (url, asked):
        source = PrometheusSource(url)
        with pytest.raises(InputError, match="2 clusters: prod and staging") as error:
            source.usage(0, 0, selector='{namespace="shop"}', resources=["cpu"])
        selector = str(error.value).split("selector='")[1].split("'")[0]
        usage = RecordedUsage(source.usage(0, 0, selector=selector, resources=["cpu"]))
    assert usage.frame["cpu"].tolist() == [2]
    assert asked[1]["query"][0].startswith("max by (cluster, namespace, pod, container)")
    assert 'namespace="shop",cluster="prod"}' in asked[1]["query"][0]
    with pytest.raises(InputError, match="2 clusters"):
        RecordedUsage({"cpu": json.loads(labeled(prod, staging)[1])})


def test_query_says_whether_the_loads_of_workloads_are_cores():
    with answering(*[labeled({"namespace": "shop", "workload": "web"})] * 2) as (url, _):
        cores = PrometheusSource(url).query_workloads("sum(rate(container_cpu_usage_seconds_total[5m]))", 0, 0)
        requests = PrometheusSource(url).query_workloads("sum(rate(http_requests_total[5m]))", 0, 0)
    assert RecordedLoad.by_workload(cores)["shop/web"] == RecordedLoad(cores["shop/web"])
    with pytest.raises(InputError, match=r"http_requests_total.*cpu_per_unit"):
        RecordedLoad.by_workload(requests)
    assert RecordedLoad.by_workload(requests, cpu_per_unit="5m")["shop/web"].cpu_milli.tolist() == [10]
    assert RecordedLoad((requests["shop/web"] / 2).rename("cores")).cpu_milli.tolist() == [1000]
