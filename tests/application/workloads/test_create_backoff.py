"""When a workload is synced again after failures. A Job's delay starts at one second and ends at a minute."""

import pytest

from k8slab.application.workloads.create_backoff import CreateBackoff

SECOND = 10**9


def failed_job(*failures_s):
    backoff = CreateBackoff("Job", 0)
    for at_s in failures_s:
        backoff.record_failure(round(at_s * SECOND), [])
    return backoff


@pytest.mark.parametrize(("now_s", "next_s"), [(0, 1), (1, 1), (2, 5), (6, 13), (30, 61), (62, 121), (122, 181)])
def test_change_fails_twice_and_each_retry_once(now_s, next_s):
    assert failed_job(0).next_sync_ns(now_s * SECOND, []) == next_s * SECOND


def test_first_retry_of_a_deployment_is_after_five_milliseconds():
    backoff = CreateBackoff("Deployment", 0)
    backoff.record_failure(0, [])
    assert backoff.next_sync_ns(0, []) == 5_000_000


def test_recorded_retry_counts_once():
    assert failed_job(0, 1).next_sync_ns(6 * SECOND, []) == (5 + 8) * SECOND


def test_change_keeps_the_earlier_retry_and_quadruples_the_delay():
    backoff = failed_job(0, 2)
    assert [backoff.next_sync_ns(now_s * SECOND, []) / SECOND for now_s in (3, 6)] == [5, 5 + 32]


@pytest.mark.parametrize(("ready_s", "next_s"), [(0, 13), (2, 5 + 32), (6, 6), (7, 7), (14, 13)])
def test_pod_that_becomes_ready_causes_a_sync(ready_s, next_s):
    assert failed_job(0).next_sync_ns(6 * SECOND, [ready_s * SECOND]) == next_s * SECOND


@pytest.mark.parametrize("asked_s", [2, 3])
def test_ready_pod_counts_once_however_often_the_time_is_asked_for(asked_s):
    backoff = failed_job(0)
    backoff.next_sync_ns(asked_s * SECOND, [2 * SECOND])
    assert backoff.next_sync_ns(6 * SECOND, [2 * SECOND]) == (5 + 32) * SECOND
