"""What the function of a sweep may return."""

import pandas as pd
import pytest

import k8slab

CLUSTER = k8slab.Cluster.from_frame({"node": ["a"], "cpu": [4], "memory": ["8Gi"]})
JOBS = k8slab.Workload.from_frame(
    {"pod": ["long", "short"], "cpu": [4, 4], "memory": ["1Gi"] * 2, "duration_s": [90, 10], "arrival_s": [0, 0]}
)


def swept(function, **options):
    return k8slab.sweep(lambda size, seed: function(), {"size": [1]}, seeds=1, workers=1, progress=False, **options)


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("value", "expected"),
    [(2.5, {"value": 2.5}), (pd.Series({"cost": 3.0}), {"cost": 3.0}), ({"wait": (4.0, "s")}, {"wait": 4.0})],
)
def test_number_series_and_metrics_with_units_are_measured(value, expected):
    result = swept(lambda: value)
    assert result.frame[result.metrics].iloc[0].to_dict() == expected


@pytest.mark.long
def test_any_value_is_accepted_with_custom_metrics():
    assert swept(lambda: [1, 2, 3], metrics={"length": len}).frame["length"].tolist() == [3]


@pytest.mark.long
def test_other_result_gives_its_numeric_members():
    result = swept(lambda: k8slab.pack([[6], [6], [4]], [10]))
    assert result.frame["bins"].tolist() == [2]
    assert "seconds" not in result.metrics


@pytest.mark.long
def test_replay_gives_the_metrics_of_each_queue():
    one = swept(lambda: k8slab.replay(JOBS, CLUSTER, "fcfs"))
    assert one.frame["jct_mean"].tolist() == [95]
    assert one.heading("jct_mean").endswith("(s)")
    two = swept(lambda: k8slab.replay(JOBS, CLUSTER, ["fcfs", "sjf"]))
    assert two.frame[["fcfs.jct_mean", "sjf.jct_mean"]].to_numpy().tolist() == [[95, 55]]
