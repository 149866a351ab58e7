"""Utilization of a user's own frames, arrays and clusters."""

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab import Cluster, Workload, analysis
from k8slab.analysis import utilization_over_time
from k8slab.errors import InputError, InputWarning

REQUESTS = [[500, 2**30, 1], [1500, 2**30, 1]]


def cpu(*arguments, **options):
    return utilization_over_time(*arguments, **options)["cpu_requested_milli"].tolist()


@pytest.mark.long
@pytest.mark.parametrize("missing", [np.nan, None, pd.NA, np.inf])
def test_missing_end_is_running_and_missing_start_never_ran(missing):
    assert cpu(REQUESTS, [0, 10], np.array([20, missing]), [0, 10, 20]) == [500, 2000]
    assert cpu(REQUESTS, [0, missing], [15, 20], [0, 10, 20]) == [500, 250]
    assert cpu(REQUESTS, [0, 10], [missing, missing], [0, 10, 20]) == [500, 2000]


def test_large_times_stay_exact_beside_a_missing_one():
    now = 1_800_000_000 * 10**9
    assert cpu(REQUESTS, [now, now + 1], [now + 1, None], [now, now + 2]) == [1000]


@pytest.mark.long
def test_fractions_are_summed_and_leave_no_remainder():
    means = cpu([[0.1, 0, 1], [0.2, 0, 1]], [0, 0], [30, 40], range(0, 60, 10))
    assert means == pytest.approx([0.3, 0.3, 0.3, 0.2, 0], abs=0, rel=1e-12)
    assert cpu(REQUESTS, [0, 0], [0.5, 0], [0, 1]) == [250]
    assert cpu([[2**62, 0, 1]] * 4, [0] * 4, [3] * 4, range(4)) == [2.0**64] * 3


@pytest.mark.parametrize(
    "origin", [pd.Timedelta(0), pd.Timestamp("2026-03-01"), pd.Timestamp("2026-03-01T00:00+02:00")]
)
def test_frame_matches_pandas(origin):
    draw = np.random.default_rng(0)
    pods = pd.DataFrame({"Memory (GiB)": draw.integers(1, 9, 60), "cpu": draw.integers(1, 9, 60) / 4})
    pods["team"] = draw.choice(["b", "a", None], 60)
    pods["replicas"] = draw.integers(1, 4, 60)
    start = pd.Series(draw.integers(-20, 100, 60)).mask(draw.random(60) < 0.2)
    end = (start + draw.integers(0, 80, 60)).mask(draw.random(60) < 0.2)
    edges = pd.Series([0, 30, 60, 90])
    times = ((origin + pd.to_timedelta(seconds, unit="s")).dt.as_unit("ms") for seconds in (start, end, edges))
    frame = utilization_over_time(pods, *times, group=pods["team"], by="team")
    assert frame["team"].tolist() == ["a", "b"] * 3
    assert frame["start_ns"][0] == origin.value
    shares = [(end.fillna(90).clip(at, at + 30) - start.clip(at, at + 30)) / 30 for at in (0, 30, 60)]
    for column, amount in (
        ("cpu_requested_milli", pods["cpu"] * 1000),
        ("memory_requested_bytes", pods["Memory (GiB)"] * 2**30),
    ):
        expected = pd.concat((amount * pods["replicas"] * share).groupby(pods["team"]).sum() for share in shares)
        np.testing.assert_allclose(frame[column], expected)


def test_frame_without_a_required_resource_is_refused():
    with pytest.raises(InputError, match="requests has no column 'memory'"):
        cpu(pd.DataFrame({"cpu": [1], "size": [2]}), [0], [1], [0, 1])


def test_doubtful_times_are_reported():
    dates = pd.to_datetime(["2026-01-01", "2026-01-02"])
    for edges in dates.tz_localize("UTC"), dates - dates[0]:
        with pytest.raises(InputError, match="one kind of time"):
            cpu(REQUESTS, dates, dates, edges)
    with pytest.warns(InputWarning, match="before start_ns for 1 of 2 pods"):
        assert cpu(REQUESTS, [0, 5], [10, 0], [0, 10]) == [500]


def test_series_are_aligned_by_their_index():
    pods = pd.DataFrame({"cpu": [1, 10, 100], "memory": "1Gi", "start": [0, 10, 0], "end": [10, 20, 20]})
    assert cpu(pods.iloc[[1, 0]], pods["start"], pods["end"], [0, 10, 20]) == [1000, 10_000]
    named = pods.set_axis(list("abc"))
    assert cpu(named, pods["start"], pods["end"], [0, 10, 20]) == [101_000, 110_000]
    with pytest.raises(InputError, match="index of start_ns lacks"):
        cpu(pods.iloc[1:], pd.Series([10, 0]), [20, 20], [0, 20])


def test_name_of_a_series_gives_its_unit():
    pods = pd.DataFrame({"cpu": [4, 2], "memory": "1Gi", "start_s": [0, 1800], "end_min": [30, None]})
    for edges in pd.to_timedelta([0, 1], unit="h"), [0, 3600 * 10**9], pd.Series([0, 3600], name="edges_s"):
        assert cpu(pods, pods["start_s"], pods["end_min"], edges) == [3000]
    with pytest.raises(InputError, match="edges_ns has plain numbers"):
        cpu(pods, pods["start_s"], pods["end_min"], [0, 3600])
    with pytest.raises(InputError, match="too large for that unit"):
        cpu(pods, pods["start_s"] * 10**9, pods["end_min"], [0, 3600 * 10**9])


def test_cluster_has_the_utilization_of_its_running_pods():
    pods = Workload.from_frame(
        {"pod": list("xyz"), "cpu": [1, 2, 4], "memory": "1Gi", "namespace": ["a", "a", "default"]}
    )
    nodes = ["n0", "n1"], [[8000] * 2, [2**33] * 2, [9] * 2]
    cluster = Cluster.of(*nodes, bound=pods, bound_node=[0, 1, 1])
    assert analysis.utilization(cluster)["cpu_utilization_percent"].tolist() == [12.5, 75]
    assert analysis.utilization(cluster, by="namespace")["cpu_requested_milli"].tolist() == [3000, 4000]
    assert analysis.utilization(Cluster.of(*nodes), by="zone")["cpu_requested_milli"].tolist() == [0]
    placement = k8slab.Placement.from_assignment(Cluster.of(*nodes), pods, [0, 1, 1])
    pd.testing.assert_frame_equal(analysis.stranded(cluster), analysis.stranded(placement))
    with pytest.raises(InputError, match="expected a Placement or a Cluster"):
        analysis.utilization("dump.json")


@pytest.mark.parametrize(("by", "heading"), [("node", "Node"), ("namespace", "ns"), ("team", "label:team")])
def test_by_alone_groups_by_a_column(by, heading):
    pods = pd.DataFrame({heading: ["b", "a"], "cpu": [1, 3], "memory": "1Gi"})
    times = [0, 0], [1, 1], [0, 1]
    frame = utilization_over_time(pods, *times, by=by)
    assert frame[[by, "cpu_requested_milli"]].to_numpy().tolist() == [["a", 3000], ["b", 1000]]
    assert utilization_over_time(pods, *times)["cpu_requested_milli"].tolist() == [4000]
    assert utilization_over_time(pods, *times, group=["x", "x"])["namespace"].tolist() == ["x"]


def test_only_namespace_gives_the_total_without_its_column():
    pods = pd.DataFrame({"cpu": [1, 3], "memory": "1Gi"})
    times = [0, 0], [1, 1], [0, 1]
    assert utilization_over_time(np.ones((2, 3)), *times, by="namespace")["cpu_requested_milli"].tolist() == [2]
    with pytest.warns(InputWarning, match="counted as one group"):
        assert utilization_over_time(pods, *times, by="namespace")["cpu_requested_milli"].tolist() == [4000]
    for requests in (pods, np.ones((2, 3))):
        with pytest.raises(InputError, match="as group="):
            utilization_over_time(requests, *times, by="node")


def test_unknown_requests_of_a_trace_count_as_zero():
    jobs = pd.DataFrame({"submit_s": 0, "pods": [2, 1], "cpu_milli": 500, "memory_bytes": np.nan})
    times = [0, 0], [1, 1], [0, 1]
    (window,) = utilization_over_time(jobs, *times).itertuples()
    assert (window.cpu_requested_milli, window.memory_requested_bytes) == (1500, 0)
    with pytest.warns(InputWarning, match="memory_bytes is unknown for 1 of 2 jobs"):
        assert utilization_over_time(jobs.assign(memory_bytes=[8, None]), *times)["memory_requested_bytes"][0] == 16
    with pytest.raises(InputError, match="write 0"):
        utilization_over_time(jobs.drop(columns=["submit_s", "pods"]), *times)


def test_rows_without_a_group_are_reported_or_in_the_default_namespace():
    pods = pd.DataFrame({"node": ["a", None], "namespace": ["a", None], "cpu": [1, 3], "memory": "1Gi"})
    times = [0, 0], [1, 1], [0, 1]
    assert utilization_over_time(pods, *times, by="namespace")["namespace"].tolist() == ["a", "default"]
    with pytest.warns(InputWarning, match="node is missing in 1 of 2 rows"):
        assert utilization_over_time(pods, *times, by="node")["cpu_requested_milli"].tolist() == [1000]


def test_over_a_hundred_million_rows_are_refused():
    rows = np.arange(5000)
    with pytest.raises(InputError, match="100,005,000 rows exceed the limit of 100,000,000"):
        utilization_over_time(np.ones((5000, 3)), rows, rows + 1, np.arange(20_002), group=rows)
