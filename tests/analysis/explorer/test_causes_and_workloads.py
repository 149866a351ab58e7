"""The causes of waits and the tracks of workloads in the data of the explorer."""

import numpy as np
import pandas as pd
import pytest
from matplotlib.colors import to_rgba_array

import k8slab
from k8slab.analysis.explain import waits as explained_waits
from k8slab.analysis.explain.cause_colors import cause_color
from k8slab.analysis.explain.causes import MEANINGS, Cause
from k8slab.analysis.explain.checks import WaitChecks, wait_checks
from k8slab.analysis.explorer import document, run_causes, run_timeline
from k8slab.analysis.explorer.timeline import Steps
from k8slab.domain.cluster.columns import NEVER
from k8slab.simulation import Deployment, HorizontalAutoscaler, Load
from tests.support.explorer import page_data, shrinking_run, two_cause_run


@pytest.fixture(scope="module")
def run():
    return two_cause_run()


def causes_of(explorer):
    return page_data(explorer)["variants"][0]["causes"]


def area(steps):
    return np.dot(np.diff(steps["at"]), steps["value"][:-1])


@pytest.mark.long
def test_each_wait_and_the_pending_track_have_their_causes(run):
    data = page_data(run.explore())
    causes = data["variants"][0]["causes"]
    assert causes["periods"] == {"wait": [0, 1], "start": [100, 200], "end": [400, 800], "cause": ["full", "too large"]}
    assert {cause: area(steps) for cause, steps in causes["pending"].items()} == {"full": 300, "too large": 600}
    assert causes["samples"] == 0
    found = [cause for cause in Cause if cause in ("full", "too large")]
    legend = [{"name": cause, "meaning": MEANINGS[cause], "color": cause_color(cause)} for cause in found]
    assert data["causes"] == legend


@pytest.mark.long
def test_longest_waits_name_their_pod_if_the_page_has_it(run, monkeypatch):
    longest = causes_of(run.explore())["longest"]
    assert (longest["name"], longest["wait"], longest["pod"]) == (["huge", "late"], [600, 300], [2, 1])
    assert longest["detail"] == run.longest_waits()["detail"].tolist()
    later = causes_of(run.explore(start=600))
    assert later["longest"]["pod"] == [0, -1]
    assert (later["periods"]["wait"], later["periods"]["cause"]) == ([0], ["too large"])
    monkeypatch.setattr(document, "MAX_BARS", 1)
    aggregated = causes_of(run.explore())
    assert (aggregated["longest"]["pod"], aggregated["periods"]["wait"]) == ([-1, -1], [])
    assert area(aggregated["pending"]["full"]) == 300


def test_longest_wait_belongs_to_the_right_one_of_two_pods_with_a_name():
    pods = pd.DataFrame({"pod": ["db-0", "other", "db-0"], "job": None, "pending_s": [5.0, 90.0, 90.0]})
    longest = pd.DataFrame({"name": ["db-0", "gone"], "wait_s": 90.0, "cause": "full", "detail": ""})
    units = run_causes.Units(np.array([-1, -2, -3]), pods["pending_s"].to_numpy())
    assert run_causes._longest(longest, pods, units, "pod")["pod"].tolist() == [2, -1]


@pytest.mark.long
def test_cause_of_a_gang_applies_to_all_its_pods():
    pods = {"pod": ["first", "a", "b"], "cpu": [4, 2, 2], "memory": "1Gi", "gang": [None, "pair", "pair"]}
    pods |= {"arrival_s": [0, 100, 100], "duration_s": 400}
    cluster = k8slab.Cluster.from_frame({"node": ["n"], "cpu": [4], "memory": "8Gi"})
    causes = causes_of(k8slab.Simulation(cluster, k8slab.Workload.from_frame(pods)).run(900).explore())
    assert (causes["kind"], causes["longest"]["name"], causes["longest"]["pod"]) == ("job", ["pair"], [1])
    assert causes["pending"] == {"full": {"at": [100, 400], "value": [2, 0]}}


def test_cause_holds_until_the_next_check_of_the_same_wait():
    waits = pd.DataFrame({"pod": [0, 0, 1], "start": [1.0, 10.0, 0.0], "end": [10.0, 20.0, 30.0]}, index=[4, 5, 6])
    checks = WaitChecks([0, 0, 0, 0], [3 * 10**9, 5 * 10**9, 6 * 10**9, 10 * 10**9], ["x", "x", "y", "y"], False)
    periods = run_causes.cause_periods(waits, checks, np.array([-1, -2]))
    assert run_causes._merged(periods).to_numpy().tolist() == [[4, 1, 6, "x"], [4, 6, 10, "y"], [5, 10, 20, "y"]]
    pending = run_causes._counted_pending(periods, waits)
    assert {cause: steps.start[steps.value > 0].tolist() for cause, steps in pending.items()} == {
        "x": [1, 5],
        "y": [6, 10],
        "not checked": [0],
    }


def test_sampled_causes_are_pooled_but_not_across_a_time_without_waits(monkeypatch):
    monkeypatch.setattr(run_causes, "_POOLED_MOMENTS", 2)
    waits = pd.DataFrame({"start": [0.0, 100.0], "end": [30.0, 110.0]})
    periods = pd.DataFrame({"at": [5.0, 15.0, 20.0, 105.0], "cause": ["x", "y", "y", "z"]})
    pending = run_causes.estimated_pending(periods, waits)
    assert {cause: (steps.start.tolist(), steps.value.tolist()) for cause, steps in pending.items()} == {
        "x": ([0, 20], [0.5, 0]),
        "y": ([0, 20, 30], [0.5, 1, 0]),
        "z": ([100, 110], [1, 0]),
    }


@pytest.mark.long
def test_sampled_causes_add_up_to_those_of_the_report(monkeypatch):
    monkeypatch.setattr(explained_waits, "default_samples", lambda _: 3)
    run = two_cause_run()
    causes = causes_of(run.explore())
    assert causes["samples"] == 3
    totals = dict(run.wait_causes()[["cause", "wait_s"]].to_numpy())
    assert {cause: area(steps) for cause, steps in causes["pending"].items()} == pytest.approx(totals, rel=1e-4)


def test_each_cause_has_its_own_color_on_which_white_is_readable():
    colors = [cause_color(cause) for cause in Cause]
    assert len(set(colors)) == len(Cause)
    # The contrast ratio of WCAG 2.
    linear = ((to_rgba_array(colors)[:, :3] + 0.055) / 1.055) ** 2.4
    assert (1.05 / (linear @ [0.2126, 0.7152, 0.0722] + 0.05)).min() >= 4.5
    assert cause_color("an earlier name") == cause_color(Cause.UNKNOWN)


def test_checks_skip_pods_that_never_arrived():
    checked = pd.DataFrame({"pod": [0, 2], "at_ns": [1, 2], "cause": ["dependency", "full"], "sampled": False})
    assert wait_checks(checked, np.array([NEVER, 0, 0])) == WaitChecks([1], [2], ["full"], False)


@pytest.mark.long
def test_run_saved_without_checks_has_only_its_longest_waits(run, tmp_path):
    run.save(tmp_path)
    earlier = k8slab.load(tmp_path)
    assert earlier.explore().html == run.explore().html
    earlier.wait_checks = None
    earlier.wait_tables.longest_waits.loc[0, "cause"] = "an earlier name"
    data = page_data(earlier.explore())
    assert data["variants"][0]["causes"]["pending"] == {}
    assert [cause["name"] for cause in data["causes"]] == ["full", "an earlier name"]


@pytest.mark.long
def test_autoscaled_workload_has_its_replicas_and_load():
    run = shrinking_run()
    (web,) = page_data(run.explore())["variants"][0]["workloads"]
    assert (web["name"], web["desired"]["value"], web["ready"]["value"][-1]) == ("web", [4, 2], 2)
    assert web["desired"]["at"][1] == run.frames.scaling.query("desired == 2")["time_ns"].iloc[0] / 1e9
    (load,) = web["metrics"]
    assert (load["name"], load["target"], load["observed"]["value"][-1]) == ("CPU", 50, 50)
    (later,) = page_data(run.explore(start="50m"))["variants"][0]["workloads"]
    assert later["desired"]["value"] == [2]


@pytest.mark.long
def test_autoscaled_workloads_come_first_and_the_others_are_counted(monkeypatch):
    monkeypatch.setattr(run_timeline, "MAX_WORKLOADS", 2)
    workloads = [Deployment(name, {"cpu": "100m"}, replicas=1, load=Load(cpu=0.05)) for name in "abc"]
    simulation = k8slab.Simulation(
        k8slab.Cluster.synthetic(1), workloads, autoscalers=[HorizontalAutoscaler("c", 1, 1)]
    )
    (variant,) = page_data(simulation.run(60).explore())["variants"]
    assert [(item["name"], item["desired"] is None) for item in variant["workloads"]] == [("c", False), ("a", True)]
    assert variant["workloadCount"] == 3


def test_unavailable_metric_is_null():
    steps = Steps(np.array([0.0, 1.0]), np.array([np.nan, 2.0]))
    assert document._steps(steps) == {"at": [0, 1], "value": [None, 2]}
