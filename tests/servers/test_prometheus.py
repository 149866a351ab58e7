"""Range queries and scrapes with a real Prometheus server."""

import traceback
import urllib.error

import numpy as np
import pytest

from k8slab import KubernetesOrchestrator
from k8slab.domain.ports.object_store import AccessDenied
from k8slab.errors import InputError, InputWarning
from k8slab.infrastructure import PrometheusExporter, PrometheusSource
from k8slab.simulation import RecordedLoad
from tests.support.orchestrator.orchestrators import pod
from tests.support.servers.processes import wait_until
from tests.support.servers.prometheus import Prometheus

pytestmark = pytest.mark.servers
START_S = 1_767_571_200
TRAFFIC = "sum(rate(http_requests_total[5m]))"


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with Prometheus(tmp_path_factory.mktemp("prometheus")) as started:
        started.store_traffic()
        yield started


@pytest.fixture
def source(server):
    return PrometheusSource(server.url())


def test_server_rejects_long_ranges(server):
    with pytest.raises(urllib.error.HTTPError) as error:
        server.request("/api/v1/query_range", query="vector(1)", start=0, end=12_000, step=1)
    with error.value:
        assert b"11,000 points" in error.value.read()


@pytest.mark.parametrize(("points", "step_s"), [(1, 60), (11_000, 15), (11_001, 15), (40_321, 15), (25_000, 0.25)])
def test_long_range_has_every_point_once(source, points, step_s):
    expected = START_S + step_s * np.arange(points)
    series = source.query_range("vector(time())", START_S, expected[-1], step_s)
    assert series.tolist() == expected.tolist() == (series.index.asi8 // 10**6 / 1000).tolist()


def test_last_week_becomes_a_load(server):
    load = RecordedLoad.from_prometheus(server.url(), TRAFFIC, "7d", step="30s", cpu_per_unit="5m", gaps="hold")
    assert len(load.times_ns) == 7 * 2880 + 1
    assert (load.cpu_milli.min(), load.cpu_milli.max()) == pytest.approx((1000, 5000), rel=0.01)


def test_gaps_keep_their_place_in_the_range(source):
    query, times = f"(vector(time()) - {START_S}) % 180 > 0", ("2026-01-05T01:00+01:00", "2026-01-05 00:06")
    assert source.query_range(query, *times).fillna(-1).tolist() == [-1, 60, 120, -1, 60, 120, -1]
    with pytest.warns(InputWarning, match="3 gaps without data"):
        assert RecordedLoad.from_prometheus(source, query, *times, cpu_per_unit=1).cpu_milli[3] == 120_000


def test_saved_answer_equals_the_query(server, source, tmp_path):
    query = f"60 / (vector(time()) - {START_S + 60}) ^ 2"  # infinite at the second point
    answer = server.request("/api/v1/query_range", query=query, start=START_S, end=START_S + 600, step=60)
    (tmp_path / "load.json").write_bytes(answer)
    queried = RecordedLoad.from_prometheus(source, query, START_S, START_S + 600, cpu_per_unit=1, gaps="zero")
    assert RecordedLoad.from_json(tmp_path / "load.json", gaps="zero") == queried
    assert queried.cpu_milli[:3].tolist() == [17, 0, 17]


@pytest.mark.parametrize(
    ("query", "message"),
    [
        ("no_such_metric", "the result is empty"),
        ("vector(0) / 0", "only NaN"),
        ("sum(", "rejected the query .* parse error"),
        ('vector(1) or label_replace(vector(2), "pod", "a", "", "")', "has 2 series"),
    ],
)
def test_unusable_query_is_explained(source, query, message):
    with pytest.raises(InputError, match=message):
        RecordedLoad.from_prometheus(source, query, "1h")


def test_wrong_password_is_explained_but_not_shown(server):
    url = server.url("hunter2")
    with pytest.raises(AccessDenied, match="denied access") as raised:
        PrometheusSource(url).query_range("up", "1h")
    assert "hunter2" not in "".join(traceback.format_exception(raised.value))


def test_wrong_path_is_explained(server):
    with pytest.raises(InputError, match="Pass the base URL"):
        PrometheusSource(server.url() + "/graph").query_range("up", "1h")


def test_server_scrapes_the_exporter(tmp_path):
    with KubernetesOrchestrator() as orchestrator, PrometheusExporter(orchestrator) as exporter:
        for number in range(3):
            orchestrator.schedule_pod(pod(f"web-{number}"))
        with Prometheus(tmp_path, [exporter.port]) as server:
            assert wait_until(lambda: server.value('scheduler_schedule_attempts_total{result="scheduled"}')) == 3
            assert server.value("leader_election_master_status") == 1
            buckets = "sum by (le) (scheduler_scheduling_attempt_duration_seconds_bucket)"
            assert server.value(f"histogram_quantile(0.5, {buckets})") > 0
