"""`run.recoveries`, its metrics and its plot, against answers worked out by hand."""

import math

import numpy as np
import pandas as pd
import pytest
from matplotlib.figure import Figure

import k8slab
from k8slab import simulation as sim
from k8slab.analysis.runtime.recovery_frames import Cause, Loss, _Kind, _Tracker
from k8slab.domain.health.probe_times import Probes
from k8slab.domain.health.probes import Probe, ProbeKind
from k8slab.errors import InputError
from tests.support.simulation.incidents import DOWN, incident, random_run, web
from tests.support.timelines import cases, simulation_of

NAN = math.nan
TIMES = ["start_s", "detected_s", "evicted_s", "rescheduled_s", "recovered_s"]


def only_row(run):
    (row,) = run.recoveries.to_dict("records")
    return row


def assert_row(row, cause, times, **others):
    assert row["cause"] == cause
    np.testing.assert_array_equal([row[name] for name in TIMES], times)
    assert {name: row[name] for name in others} == others


def marked_s(run):
    """Return when the first node was marked. It depends on the phase of the heartbeats."""
    at_s = run.frames.health["time_ns"].iloc[0] / 1e9
    assert 140 <= at_s <= 155
    return at_s


@pytest.mark.long
def test_outage_is_split_into_detection_toleration_and_startup():
    run = incident([DOWN])
    seen = marked_s(run)
    times = [100, seen, seen + 300, seen + 300, seen + 320]
    lost_s = seen + 220
    assert_row(only_row(run), "node down", times, desired=3, min_ready=2, failed_pods=1, lost_replica_s=lost_s)
    assert run.metrics["recovery_mean"] == run.metrics["recovery_max"] == (lost_s, "s")
    assert run.metrics["lost_replica_seconds"][0] == lost_s


def test_short_outage_is_never_detected():
    assert_row(only_row(incident([{**DOWN, "duration": 10}])), "node down", [100, NAN, NAN, NAN, 130])


@pytest.mark.long
def test_replacement_waits_for_the_node_in_a_full_cluster():
    run = incident([{**DOWN, "duration": 600}], web(cpu=4))
    row, ready_s = only_row(run), run.frames.health["time_ns"].iloc[-1] / 1e9
    assert row["evicted_s"] == marked_s(run) + 300
    assert 700 <= ready_s <= row["rescheduled_s"] == row["recovered_s"] - 20 <= 720


@pytest.mark.long
def test_stateful_set_does_not_recover_while_its_node_is_down():
    run = incident([DOWN], sim.StatefulSet("db", {"cpu": 1}, replicas=3))
    seen = marked_s(run)
    assert_row(only_row(run), "node down", [100, seen, seen + 300, NAN, NAN], lost_replica_s=800)
    assert math.isnan(run.metrics["recovery_mean"][0])
    assert (run.metrics["recoveries_completed"][0], run.metrics["recoveries_unfinished"][0]) == (0, 1)


@pytest.mark.mostly_long
@pytest.mark.parametrize(("effect", "cause"), [("partition", "partition"), ("silent", "missed heartbeats")])
def test_unreachable_node_loses_replicas_only_from_its_detection(effect, cause):
    run = incident([{**DOWN, "effect": effect}])
    seen = marked_s(run)
    assert_row(only_row(run), cause, [100, seen, seen + 300, seen + 300, seen + 320], lost_replica_s=320)


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("event", "cause", "times"),
    [
        ({"effect": "not_ready", "duration": 60}, "node not ready", [100, 100, NAN, NAN, 160]),
        ({"effect": "taint", "taint": "broken:NoExecute"}, "taint", [100, 100, 100, 100, 120]),
        ({"effect": "delete"}, "node deleted", [100, 100, 160, 160, 180]),
    ],
)
def test_faults_that_the_control_plane_sees_at_once(event, cause, times):
    assert_row(only_row(incident([{**DOWN, **event}])), cause, times)


@pytest.mark.long
def test_overlapping_failures_share_a_row_and_separate_ones_do_not():
    short = {**DOWN, "duration": 10}
    run = incident([short, {**short, "at": 120, "node": "b"}, {**short, "at": 500}])
    first, second = run.recoveries.to_dict("records")
    assert_row(first, "node down", [100, NAN, NAN, NAN, 150], min_ready=1, failed_pods=2, lost_replica_s=60)
    assert second["recovery_s"] == 30
    assert (run.metrics["recovery_mean"][0], run.metrics["recovery_max"][0]) == (40, 50)


def test_crash_lasts_until_the_container_is_ready_again():
    run = incident([], web(replicas=1), faults=[sim.PodCrashes(mtbf=500, shape=0)])
    assert_row(only_row(run), "crash", [500, 500, NAN, NAN, 520], min_ready=0)


def test_hang_begins_before_its_probe_fails():
    probes = Probes(readiness=Probe(ProbeKind.READINESS, period_seconds=10, failure_threshold=3))
    hangs = sim.PodHangs(mtbf=505, shape=0, duration=100)
    run = incident([], web(replicas=1), faults=[hangs], health=sim.Health(probes={"web": probes}))
    assert_row(only_row(run), "hang", [505, 531, NAN, NAN, 610], lost_replica_s=105)


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:1 interrupted node had no node group")
@pytest.mark.parametrize("is_handled", [True, False])
def test_spot_interruption_begins_at_the_drain_or_at_the_termination(is_handled):
    spot = sim.SpotInterruptions(per_hour=60, nodes={"name": "a"}, termination_handler=is_handled)
    run = incident([], faults=[spot])
    row, warned_s = only_row(run), run.frames.faults["start_ns"].min() / 1e9
    assert row["cause"] == "spot interruption"
    assert row["start_s"] == pytest.approx(warned_s if is_handled else warned_s + 120)
    assert row["recovered_s"] == pytest.approx(
        run.frames.healing.query("action == 'evict'")["time_ns"].max() / 1e9 + 20
    )


@pytest.mark.long
def test_scale_down_ends_a_recovery():
    run = incident([DOWN], updates=[sim.WorkloadUpdate("web", at=200, replicas=2)])
    assert_row(only_row(run), "node down", [100, marked_s(run), 200, NAN, 200], lost_replica_s=100)


@pytest.mark.long
def test_scale_up_during_an_outage_adds_no_lost_replicas():
    run = incident([DOWN], updates=[sim.WorkloadUpdate("web", at=200, replicas=5)])
    row = only_row(run)
    assert row["recovered_s"] == marked_s(run) + 320
    assert row["lost_replica_s"] == row["recovery_s"]


def test_replicas_that_never_fitted_do_not_prolong_a_recovery():
    run = incident([{**DOWN, "duration": 10}], web(cpu=4, replicas=5))
    assert_row(only_row(run), "node down", [100, NAN, NAN, NAN, 130], desired=5, min_ready=2, lost_replica_s=30)


def test_pod_that_is_still_starting_can_be_lost():
    assert_row(only_row(incident([{**DOWN, "at": 5, "duration": 10}])), "node down", [5, NAN, NAN, NAN, 35])


@pytest.mark.long
def test_drains_rollouts_and_scale_ups_are_no_failures():
    updates = [sim.WorkloadUpdate("web", at=300, restart=True), sim.WorkloadUpdate("web", at=600, replicas=6)]
    run = incident([], updates=updates, health=sim.Health(drains=[sim.Drain(node="a", at=100)]))
    assert run.metrics["pods_evicted"][0] == 1
    assert run.recoveries.empty
    assert run.metrics["recoveries_completed"][0] == 0


@pytest.mark.long
def test_run_that_cannot_fail_has_an_empty_frame_and_no_metrics():
    run = incident([])
    assert "recovery_mean" not in run.metrics
    assert run.recoveries.dtypes.equals(incident([DOWN]).recoveries.dtypes)
    with pytest.raises(InputError, match="no failure took"):
        run.plot.recoveries()


@pytest.mark.long
def test_plot_has_the_phases_and_marks_an_unfinished_recovery():
    run = incident([DOWN], [web(), sim.StatefulSet("db", {"cpu": 1}, replicas=3)])
    ax = run.plot.recoveries(ax=Figure().subplots())
    detection = marked_s(run) - 100
    widths_s = [[60 * bar.get_width() for bar in bars] for bars in ax.containers]
    np.testing.assert_allclose(widths_s, [[detection] * 2, [300, 300], [0, 500 - detection], [20, 0]], atol=1e-6)
    assert [line.get_ydata().tolist() for line in ax.lines] == [[1]]


@pytest.mark.long
@pytest.mark.usefixtures("undrawn")
def test_loaded_run_has_the_same_recoveries_text_and_report(tmp_path):
    run = incident([DOWN], [web(), sim.StatefulSet("db", {"cpu": 1}, replicas=3)])
    run.save(tmp_path / "run")
    loaded = k8slab.load(tmp_path / "run")
    pd.testing.assert_frame_equal(loaded.recoveries, run.recoveries)
    assert loaded.text == run.text
    report = loaded.to_html(tmp_path / "report.html").read_text(encoding="utf-8")
    assert "Time to recover, by phase" in report
    assert report.count("but 1 workload was still recovering at the end") == 1


@pytest.mark.long
def test_custom_frame_of_the_same_name_does_not_hide_the_recoveries():
    class Own(k8slab.Reporter):
        def frames(self, run):
            return {"recoveries": pd.DataFrame({"mine": [1]})}

    run = incident([DOWN], reporters=[Own()])
    assert list(run.frames["recoveries"]) == ["mine"]
    assert only_row(run)["cause"] == "node down"


def outage(cpu, seed):
    return incident([DOWN], web(cpu=cpu), seed=seed)


@pytest.mark.long
def test_sweep_counts_unfinished_recoveries_with_their_elapsed_time():
    result = k8slab.sweep(outage, {"cpu": [1, 4]}, seeds=2, workers=1, progress=False)
    assert "elapsed time" in result.answer("recovery_mean")
    assert result.leading_metrics[0] == "recoveries_unfinished"
    assert "In 2 of 4 runs, a workload was still recovering at the end." in result.answer("pending_p95")
    assert result.table("recovery_mean").iloc[1, 1] == "800; unfinished, lower limit"
    for plot in (result.plot.line, result.plot.means):
        ax = plot("recovery_mean", ax=Figure().subplots())
        assert "left out" not in " ".join(ax.texts[-1].get_text().split())


@pytest.mark.long
def test_counterfactual_gives_the_elapsed_time_of_the_side_that_was_still_recovering():
    repaired = sim.ListedFailures(events=[{**DOWN, "duration": 10}])
    result = incident([DOWN], web(cpu=4)).counterfactual(faults=[repaired], progress=False)
    assert result.table("recovery_mean").iloc[0, 1:3].tolist() == ["13m 20s (unfinished, lower limit)", "30s"]


def shortfalls(run, workload, desired):
    """Return the start, the end and the replica-seconds of each shortfall after the first pods had started."""
    steps = run.frames.availability.query("workload == @workload")
    edges_s = [*steps["time_s"], run.until_ns / 1e9]
    found, was_short = [], None
    for start_s, end_s, serving in zip(edges_s, edges_s[1:], steps["serving"], strict=False):
        if serving >= desired:
            was_short = False
        elif was_short is not None:
            if not was_short:
                found.append([start_s, end_s, 0.0])
            found[-1][1:] = end_s, found[-1][2] + (desired - serving) * (end_s - start_s)
            was_short = True
    return found


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
def test_random_failures_explain_every_shortfall_of_a_steady_workload():
    compared = 0
    for seed in range(12):
        run = random_run(seed, is_steady=True)
        for workload, desired in (("web", 6), ("db", 2)):
            expected = np.reshape(shortfalls(run, workload, desired), (-1, 3))
            rows = run.recoveries.query("workload == @workload")
            ends_s = rows["recovered_s"].fillna(run.until_ns / 1e9)
            # A failure can hit before all of the first pods have started.
            all_started_s = run.frames.availability.query("workload == @workload and serving == @desired")["time_s"]
            rows = rows.assign(end_s=ends_s)[ends_s > all_started_s.min()]
            np.testing.assert_allclose(rows[["end_s", "lost_replica_s"]], expected[:, 1:], err_msg=f"seed {seed}")
            assert (rows["start_s"] <= expected[:, 0]).all()
            compared += len(rows)
    assert compared > 40


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
@pytest.mark.parametrize(
    "name",
    ["heal/one-node", "heal/slow-start", "heal/reboot-after-eviction", "heal/node-object-deleted", "heal/flapping",
     "heal/rollout-during-outage", "zone/five-of-twelve", "zone/hard-spread", "blackout/all-return", "hpa/node-fails"],
)  # fmt: skip
def test_recoveries_match_a_real_control_plane(name):
    case = cases()[name]
    offset_s, tolerance_s = case.get("warm_up", 0), case["tolerance"]["seconds"]
    run = simulation_of(case, 0).run(offset_s + case["until"], progress=False)
    timeline = case["recordings"][0]["timeline"]
    for workload in {"web", "db"} & {key.removesuffix(" ready") for key in timeline}:
        steps = pd.DataFrame(timeline[f"{workload} ready"], columns=["time_s", "ready"])
        is_full = steps["ready"] >= steps["ready"].iloc[0]
        drops_s = steps.loc[~is_full & is_full.shift(fill_value=False), "time_s"]
        returns_s = steps.loc[is_full & ~is_full.shift(fill_value=True), "time_s"]
        rows = run.recoveries[run.recoveries["workload"].str.endswith(workload)]
        np.testing.assert_allclose(rows["detected_s"] - offset_s, drops_s, atol=tolerance_s)
        np.testing.assert_allclose(rows["recovered_s"].dropna() - offset_s, returns_s, atol=tolerance_s)
        assert rows["min_ready"].min() == steps["ready"].min()


def test_recovery_ends_when_the_replacement_serves_although_a_scale_up_is_under_way():
    """Pod 0 is lost at 10 and replaced by pod 7, which serves at 30. The fourth replica is new, and not lost."""
    tracker = _Tracker([Loss(10, 0, Cause.TAINT, 10, 10)])
    for kind, subject in [(_Kind.LOST, 0), (_Kind.REPLACEABLE, 0), (_Kind.BOUND, 7)]:
        tracker.handle(kind, subject)
    tracker.end_instant(10, counted_ns=20, desired=3, serving=2)
    tracker.handle(_Kind.SERVING, 7)
    tracker.end_instant(30, counted_ns=20, desired=4, serving=3)
    assert [(item.recovered_ns, item.lost_replica_ns) for item in tracker.recoveries] == [(30, 20)]
