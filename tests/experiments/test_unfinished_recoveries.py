"""A recovery that the end of its run cuts off counts with its elapsed time."""

import math

import pytest

import k8slab
from k8slab import simulation as sim
from tests.support.answers import finding, note_with, numbers

QUIET = {"workers": 1, "progress": False}


def compare(first, second):
    """Sweep two settings, each of which maps a seed to the completed recoveries and the elapsed times of the others."""

    def measure(setting, seed):
        completed, elapsed = {"first": first, "second": second}[setting](seed)
        return {
            "recovery_mean": sum(completed) / len(completed) if completed else math.nan,
            "recoveries_unfinished": len(elapsed),
            "recovery_mean_low": sum(completed + elapsed) / len(completed + elapsed),
        }

    result = k8slab.sweep(measure, {"setting": ["first", "second"]}, seeds=8, **QUIET)
    return result.answer("recovery_mean"), result.differences(metric="recovery_mean")


def fast(seed):
    return [100 + seed], []


def slow_and_cut_off_once(seed):
    return [400 + seed], [200] if seed == 0 else []


def test_slower_setting_keeps_its_rank():
    text, differences = compare(fast, slow_and_cut_off_once)
    assert differences[["difference", "verdict"]].to_numpy().tolist() == [[300 - 100 / 8, "higher"]]
    assert numbers(text)[0] == 391
    assert "1 unfinished recovery with second" in text


@pytest.mark.long
def test_slower_baseline_keeps_its_rank():
    _, differences = compare(slow_and_cut_off_once, fast)
    assert differences["verdict"].tolist() == ["lower"]


@pytest.mark.long
def test_setting_that_never_recovers_loses_once_it_has_taken_longer():
    text, differences = compare(fast, lambda seed: ([], [900 + seed]))
    assert differences[["difference", "verdict", "pairs"]].to_numpy().tolist() == [[800, "higher", 8]]
    assert "at least 904" in text


@pytest.mark.long
def test_one_unfinished_recovery_does_not_void_a_lead():
    _, differences = compare(fast, lambda seed: ([10 + seed], [20] if seed == 0 else []))
    assert differences[["difference", "verdict"]].to_numpy().tolist() == [[-90 + 5 / 8, "lower"]]


@pytest.mark.long
def test_settings_that_were_both_cut_off_are_compared():
    text, differences = compare(lambda seed: ([100 + seed], [5] if seed == 1 else []), slow_and_cut_off_once)
    assert differences["verdict"].tolist() == ["higher"]
    assert text.count("elapsed time") == 1


@pytest.mark.long
@pytest.mark.parametrize("second", [lambda seed: ([], [20]), lambda seed: ([100 + seed], [2])], ids=["never", "short"])
def test_setting_cannot_win_by_its_unfinished_recoveries(second):
    text, differences = compare(fast, second)
    assert differences["verdict"].tolist() == ["not ranked"]
    assert "is not ranked with second" in text


@pytest.mark.long
@pytest.mark.parametrize(("real_s", "verdict"), [(100, "not ranked"), (40, "lower")])
def test_setting_cannot_win_by_the_short_recoveries_of_false_alarms(real_s, verdict):
    def measure(false_alarms, seed):
        failure_s = (real_s if false_alarms else 100) + seed
        return {
            "recovery_mean": (failure_s + 5 * false_alarms) / (1 + false_alarms),
            "recoveries_of_false_alarms": false_alarms,
            "recovery_mean_of_failures": failure_s,
        }

    result = k8slab.sweep(measure, {"false_alarms": [0, 3]}, seeds=8, metric="recovery_mean", **QUIET)
    assert result.differences()["verdict"].tolist() == [verdict]
    # The seeds 0 to 7 add 3.5 s on average.
    assert f"24 recoveries from false alarms. Without them, the mean is {real_s + 3.5:.3g} with " in result.text


@pytest.mark.long
def test_finding_quotes_a_condition_without_false_alarms():
    def measure(grace, alarms, seed):
        count = alarms * (grace == 10)
        return {
            "recovery_mean": (grace + seed) * (0.9 if count else 1),
            "recoveries_of_false_alarms": count,
            "recovery_mean_of_failures": grace + seed,
        }

    grid = {"grace": [10, 20, 40], "alarms": [1, 0]}
    result = k8slab.sweep(measure, grid, seeds=8, metric="recovery_mean", baseline={"grace": 40}, **QUIET)
    assert (finding(result).condition, finding(result).means) == ("alarms=0", [13.5, 43.5])


@pytest.mark.long
def test_mean_of_mostly_unfinished_recoveries_is_a_lower_limit():
    def measure(grace, seed):
        is_cut = grace == 40
        return {
            "recovery_mean": math.nan if is_cut else grace + seed,
            "recoveries_unfinished": int(is_cut),
            "recovery_mean_low": grace + seed,
        }

    result = k8slab.sweep(measure, {"grace": [10, 20, 40]}, seeds=8, metric="recovery_mean", **QUIET)
    assert "at least 43.5" in result.text
    assert "We include recoveries that the end of a run cut short" in result.methods()


@pytest.mark.long
def test_figure_marks_the_means_without_false_alarms():
    def measure(alarms, seed):
        return {"recovery_mean": 50 - alarms, "recoveries_of_false_alarms": alarms, "recovery_mean_of_failures": 50}

    ax = k8slab.sweep(measure, {"alarms": [0, 5, 9]}, seeds=2, metric="recovery_mean", **QUIET).plot()
    (marks,) = (line for line in ax.lines if line.get_marker() == "+")
    assert marks.get_xydata()[1:].tolist() == [[5, 50], [9, 50]]
    assert "+: without false alarms" in ax.figure.get_supxlabel().replace("\n", " ")


@pytest.mark.long
def test_result_without_elapsed_times_keeps_its_veto():
    def measure(setting, seed):
        return {"recovery_mean": setting + seed, "recoveries_unfinished": int(seed == 0 and setting == 400)}

    result = k8slab.sweep(measure, {"setting": [100, 400]}, seeds=8, metric="recovery_mean", **QUIET)
    assert result.differences()["verdict"].tolist() == ["not ranked"]
    assert "is not ranked with setting=400" in result.text
    assert numbers(note_with(result, "leaves out", "unfinished", "setting=400")) == [1]


def outage(timeout_s, seed=0):
    cluster = k8slab.Cluster.from_frame({"node": list("abc"), "cpu": 8, "memory": "32Gi"})
    toleration = f"node.kubernetes.io/unreachable:NoExecute@{timeout_s}"
    web = sim.Deployment("web", {"cpu": 1}, replicas=3, tolerations=[toleration])
    events = [{"at": 60 + seed, "node": "a"}, *([{"at": 480, "node": "b"}] if seed == 0 else [])]
    simulation = k8slab.Simulation(cluster, web, faults=[sim.ListedFailures(events=events)], seed=seed)
    return simulation.run("10m", progress=False)


@pytest.mark.long
def test_run_gives_the_elapsed_time_of_an_unfinished_recovery():
    run = outage(300)
    completed_s = run.recoveries["recovery_s"][0]
    limits = [run.metrics[name][0] for name in ("recovery_mean", "recovery_mean_low", "recovery_max_low")]
    assert limits == [completed_s, (completed_s + 120) / 2, completed_s]
    assert "1 workload was still recovering at the end, after 2m" in run.text


@pytest.mark.long
def test_late_failure_does_not_void_a_sweep():
    result = k8slab.sweep(outage, {"timeout_s": [30, 300]}, seeds=7, **QUIET)
    assert result.frame["recoveries_unfinished"].sum() == 1
    assert result.differences(metric="recovery_mean")["verdict"].tolist() == ["higher"]
    assert result.text.count("elapsed time") == 1
    assert finding(result).variant == "timeout=300 s"
    assert "chance" not in result.text
