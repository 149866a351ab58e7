"""The periods in which a replay runs the HPAs."""

import numpy as np
import pytest

from k8slab.operations.plans.sizing.measurements import Series
from k8slab.operations.plans.sizing.replay import Window
from k8slab.operations.plans.sizing.windows import _grid, _on_grid, merged, schedule_of, total_usage

HOUR_NS = 3600 * 10**9


def hourly(workload, resource, values, first=0):
    return Series(workload, "pod", 1, "", resource, (first + np.arange(len(values))) * HOUR_NS, np.array(values, float))


def minutes(windows):
    return [(60 * window.start_ns // HOUR_NS, 60 * window.end_ns // HOUR_NS) for window in windows]


def test_windows_are_the_busiest_day_and_each_peak():
    busy = hourly("batch", "cpu", [1] * 48 + [9] * 24 + [1] * 96)
    scaled = hourly("web", "cpu", [1] * 100 + [3] + [1] * 67)
    memory = hourly("db", "memory", [1] * 150 + [np.nan, 2] + [1] * 16)
    schedule = schedule_of([busy, scaled, memory], ["web"])
    assert minutes(schedule.windows) == [(48 * 60 - 15, 72 * 60), (5985, 6005), (151 * 60, 151 * 60 + 5)]
    assert (minutes([schedule.busiest]), schedule.end_ns) == ([(5985, 6005)], 168 * HOUR_NS)


def test_replaced_pod_does_not_count_after_its_last_sample():
    pods = [hourly("web", "cpu", [3] * 24), hourly("web", "cpu", [2] * 48, first=24)]
    assert minutes(schedule_of(pods, ["web"]).windows) == [(0, 24 * 60)]


def test_load_counts_each_pod_of_a_series():
    # The three pods of web use 6 cores in hour 1, and the pod of db uses 5 in hour 2.
    web = hourly("web", "cpu", [0, 2, 0])._replace(pods=3)
    assert minutes([schedule_of([web, hourly("db", "cpu", [0, 0, 5])], []).busiest]) == [(45, 65)]


def test_load_is_the_memory_only_without_samples_of_cpu():
    memory = hourly("db", "memory", [1, 1, 9])
    assert minutes([schedule_of([memory], ["db"]).busiest]) == [(105, 125)]
    assert minutes([schedule_of([memory, hourly("db", "cpu", [1, 2, 1])], []).busiest]) == [(45, 65)]


def test_each_autoscaled_workload_and_the_whole_cluster_have_a_window_at_their_own_peak():
    peaks = {"batch": (30, 9), "web": (40, 3), "api": (50, 2)}
    series = [hourly(name, "cpu", [0] * hour + [cores, 0]) for name, (hour, cores) in peaks.items()]
    series.append(hourly("steady", "cpu", [2] * 24))
    windows = schedule_of(series, ["web", "api"]).windows
    assert minutes(windows) == [(0, 1440), (1785, 1805), (2385, 2405), (2985, 3005)]


def test_most_pods_are_replayed_at_their_highest_load_and_extend_the_history():
    web = hourly("web", "cpu", [5] * 24 + [1] * 6 + [2, 1])
    schedule = schedule_of([web], ["web"], [np.array([28, 30, 40]) * HOUR_NS, np.array([HOUR_NS])])
    assert (minutes(schedule.windows), schedule.end_ns) == ([(0, 1440), (1785, 1805)], 41 * HOUR_NS)


def test_memory_peak_of_a_workload_is_that_of_its_largest_pod():
    pods = [hourly("db", "memory", values, first=30) for values in ([1, 2, 1], [1, 1, 3], [2, 1, 1])]
    assert minutes(schedule_of([hourly("db", "cpu", [1] * 24), *pods], []).windows) == [(0, 1440), (1920, 1925)]


@pytest.mark.parametrize(
    ("times_s", "step_s", "end_s", "spacing_s"),
    [
        ([0], 300, 300, 300),
        ([0, 60], 60, 360, 60),  # The last sample is held for five minutes.
        ([0, 600, 1200, 6000], 600, 6600, 300),
        ([0, 5_000_000], 5_000_000, 10_000_000, 1000),  # The grid has at most 10,000 points.
    ],
)
def test_grid_follows_the_usual_step_of_the_longest_series(times_s, step_s, end_s, spacing_s):
    longest = hourly("web", "cpu", [1] * len(times_s))._replace(at_ns=np.array(times_s) * 10**9)
    step_ns, end_ns, grid_ns = _grid([longest, hourly("db", "cpu", [1])])
    assert (step_ns, end_ns) == (step_s * 10**9, end_s * 10**9)
    assert grid_ns.tolist() == list(range(0, end_ns, spacing_s * 10**9))


@pytest.mark.parametrize(
    ("values", "first", "pods", "expected"),
    [
        ([2, 3], 1, 1, [0, 2, 3, 0]),
        ([2, 3], 0, 1, [2, 3, 0, 0]),
        ([2, 3], 1, 2, [2, 2, 3, 3]),
        ([2], 1, 1, [0, 2, 0, 0]),
        ([2], 0, 1, [2, 2, 2, 2]),
        ([2, np.nan, 3], 0, 1, [2, 0, 3, 0]),
    ],
)
def test_only_the_history_of_a_single_pod_begins_and_ends(values, first, pods, expected):
    series = hourly("web", "cpu", values, first)._replace(pods=pods)
    assert _on_grid(series, np.arange(4) * HOUR_NS, HOUR_NS).tolist() == expected


def test_total_adds_containers_and_pods_and_the_average_counts_only_running_pods():
    main = hourly("web", "cpu", [1, 2, 0])._replace(container="main")
    repeated = main._replace(values=np.array([3.0, 1, 0]))
    log = hourly("web", "cpu", [1, 0, 0])._replace(container="log")
    pair = hourly("web", "cpu", [1, 0, 0])._replace(pod="pair", pods=2)
    total, average = total_usage([main, repeated, log, pair])
    # The grid has 12 points in an hour. In the first, one pod uses max(1, 3) + 1 cores, and two pods use 1 each.
    assert (total[::12].tolist(), average[::12].tolist()) == ([6, 2, 0], [2, 2, 0])


def test_windows_that_touch_are_merged_and_end_with_the_history():
    windows = [Window(8, 12), Window(0, 4), Window(1, 2), Window(4, 5)]
    assert merged(windows, 10) == [(0, 5), (8, 10)]
    assert merged(windows, 8) == [(0, 5)]
