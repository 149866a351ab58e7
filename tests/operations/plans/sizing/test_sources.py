"""The series that each form of usage gives for the workloads of a dump."""

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab.errors import InputError
from k8slab.operations.plans.sizing.assumed_usage import sampled
from k8slab.operations.plans.sizing.measurements import Measurements, _is_assumed, measure
from k8slab.simulation import RandomUsage, RecordedUsage, Usage
from tests.support.simulation.measured_usage import GIB, autoscaler, container, deployment, node, series

pytestmark = pytest.mark.filterwarnings("ignore:The controllers of")
POD = "web-5c8d7-bcdf4"
SECOND_NS = 10**9


@pytest.fixture(scope="module")
def baseline():
    """The two pods of web request 2 cores and 1Gi each. Its HPA has seen them use 20% of their CPU."""
    web = deployment("web", ["ash", "ash"], [container(requests={"cpu": "2", "memory": "1Gi"})])
    objects = [node(), *web, autoscaler("web"), *deployment("db"), *deployment("idle", [])]
    return k8slab.ClusterWhatIf(objects, progress=False)._baseline()


def rows_of(measured):
    return [(item.workload, item.pods, item.container, item.resource, item.values.tolist()) for item in measured.series]


@pytest.mark.parametrize(
    ("subject", "name", "pods", "cores"),
    [
        ("workload", "web", 2, 3),
        ("workload", "shop/web", 2, 3),
        ("pod", POD, 1, 3),
        ("pod", "web-7f9b6-x7k2p", 1, 3),  # a pod of an earlier ReplicaSet
        ("job", "web", 2, 1.5),
    ],
)
@pytest.mark.parametrize("times", [{}, {"time": [0, 300]}], ids=["constant", "history"])
def test_row_is_the_usage_of_one_pod_of_each_pod_or_of_all_pods(subject, name, pods, cores, times, baseline):
    samples = 2 if times else 1
    measured = measure(baseline, pd.DataFrame({subject: [name] * samples, "cpu": "3", **times}))
    assert rows_of(measured) == [("shop/web", pods, "", "cpu", [cores] * samples)]
    assert (measured.history is not None, measured.unused) == (bool(times), [])


@pytest.mark.parametrize(("subject", "name"), [("workload", "web"), ("job", "web"), ("pod", POD)])
def test_fraction_is_of_the_current_request_also_beside_an_amount(subject, name, baseline):
    measured = measure(baseline, pd.DataFrame({subject: [name], "cpu_fraction": 0.25, "memory": "1Gi"}))
    assert [item.resource for item in measured.series] == ["cpu", "memory"]
    assert measured.series[0].values.tolist() == [0.5]


def test_one_name_with_two_samples_makes_a_history(baseline):
    table = pd.DataFrame({"workload": ["db", "web", "web"], "time": [0, 0, 300], "cpu": "1", "memory": ["1Gi", "", ""]})
    usage = RecordedUsage(table)
    assert measure(baseline, usage).history is usage


def test_unknown_names_and_containers_and_workloads_without_pods_are_unused(baseline):
    names = [("gone-0", "main"), (POD, "main"), (POD, "other"), ("idle-5c8d7-bcdf4", "main")]
    measured = measure(baseline, {"cpu": [series([1, 2], pod=pod, container=name) for pod, name in names]})
    assert rows_of(measured) == [("shop/web", 1, "main", "cpu", [1, 2])]
    assert sorted(measured.unused) == ["shop/gone-0", "shop/idle-5c8d7-bcdf4", f"shop/{POD} other"]


def test_rows_without_a_container_or_an_amount_are_unused(baseline):
    rows = [("gone", "", "1"), ("web", "other", "1"), ("db", "main", ""), ("web", "main", "2")]
    measured = measure(baseline, pd.DataFrame(rows, columns=["workload", "container", "cpu"]))
    assert rows_of(measured) == [("shop/web", 2, "main", "cpu", [2])]
    assert measured.unused == ["gone", "web other", "db main"]


def test_warning_of_prometheus_is_a_reason_not_to_confirm(baseline):
    data = {"resultType": "matrix", "result": [series([1, 2], pod=POD)]}
    measured = measure(baseline, {"cpu": {"status": "success", "data": data, "warnings": ["PromQL warning"]}})
    assert [notice.code for notice in measured.unevaluated] == ["prometheus-warning"]
    with pytest.raises(InputError, match="incomplete"):
        measure(baseline, {"cpu": {"status": "success", "data": data, "warnings": ["partial response"]}})


def test_times_span_all_resources_at_the_shortest_step():
    rows = [(600, "1", ""), (900, "1", "1Gi"), (1200, "1", ""), (1500, "", "1Gi")]
    history = RecordedUsage(pd.DataFrame(rows, columns=["time", "cpu", "memory"]).assign(workload="web"))
    assert (Measurements(history=history).times_ns // SECOND_NS).tolist() == [600, 900, 1200, 1500]


def test_long_history_is_thinned_to_fifty_thousand_steps():
    history = RecordedUsage(pd.DataFrame({"workload": "web", "time": [50_000, 50_001, 50_002, 150_000], "cpu": "1"}))
    assert set(np.diff(Measurements(history=history).times_ns)) == {2 * SECOND_NS}


def test_file_with_unreadable_times_is_an_error(baseline, tmp_path):
    (tmp_path / "usage.csv").write_text("workload,time,cpu\ndb,noon,200m\n")
    with pytest.raises(InputError, match="line 2: time is 'noon'"):
        measure(baseline, tmp_path / "usage.csv")


@pytest.mark.parametrize(
    ("source", "message"),
    [
        (3, 'expected "vpa", a file'),
        (pd.DataFrame({"workload": ["db"], "time": 0, "cpu_fraction": "much"}), "much"),
        (pd.DataFrame({"owner": ["db"], "cpu": "1"}), "expected rows with pod, job or workload"),
    ],
)
def test_invalid_source_gets_the_error_of_the_form_that_it_was_meant_as(source, message, baseline):
    with pytest.raises(InputError, match=message):
        measure(baseline, source)


def test_fractions_and_keywords_are_assumed_usage_unless_a_file_has_that_name(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assert all(map(_is_assumed, [Usage(), RandomUsage(), {"web": Usage()}, "workloads", "trace"]))
    (tmp_path / "trace").touch()
    assert not any(map(_is_assumed, [{}, {"web": Usage(), "cpu": []}, "usage.csv", "trace", tmp_path]))


def test_assumed_usage_of_one_workload_gives_series_only_for_its_pods(baseline):
    measured = measure(baseline, {"shop/db": Usage(cpu=0.25, memory=0.5)})
    assert rows_of(measured) == [("shop/db", 1, "", "cpu", [0.25]), ("shop/db", 1, "", "memory", [GIB / 2])]
    assert ([notice.code for notice in measured.notices], measured.history) == (["assumed-usage"], None)


def test_own_usage_of_a_workload_is_the_load_that_its_hpa_has_seen(baseline):
    frame = sampled(baseline, "workloads").set_index("pod")
    assert frame.loc[f"shop/{POD}", ["time", "cpu (cores)"]].tolist() == pytest.approx([0, 0.4])


def test_random_usage_is_sampled_at_each_step_of_a_day(baseline):
    frame = sampled(baseline, RandomUsage(cpu=0.5, cpu_variation=0, step="8h"))
    own = frame[frame["pod"] == f"shop/{POD}"]
    assert (own["time"].tolist(), own["cpu (cores)"].tolist()) == ([0, 28_800, 57_600], [1, 1, 1])
