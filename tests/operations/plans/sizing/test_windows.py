"""The periods in which a replay runs the HPAs."""

import numpy as np

from k8slab.operations.plans.sizing.measurements import Series
from k8slab.operations.plans.sizing.windows import schedule_of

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
