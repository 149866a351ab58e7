"""The timers of waitForPodsReady, in single nanoseconds."""

import pytest

from k8slab.domain.kueue.config import WaitForPodsReady
from k8slab.domain.kueue.pods_ready import DEACTIVATED, TIMEOUT, PodsReadyTimers
from k8slab.domain.kueue.scheduler import NODE_FAILURES
from tests.support.kueue.queues import admit, queue, scheduler, submit

SETTINGS = {"timeout_ns": 10, "recovery_timeout_ns": 7, "backoff_base_ns": 3, "backoff_max_ns": 20}


def admitted(**settings):
    kueue = scheduler(queue("a", 4))
    timers = PodsReadyTimers(kueue, WaitForPodsReady(**SETTINGS | settings))
    workload = admit(kueue, "a", 4, now_ns=100)
    timers.observe(kueue.log)
    return kueue, timers, workload


def test_backoff_doubles_up_to_its_maximum_until_the_limit():
    kueue, timers, _ = admitted(backoff_limit=4)
    times = []
    while (now_ns := timers.next_ns) is not None:
        times.append(now_ns)
        logged = len(kueue.log)
        timers.run(now_ns - 1)
        assert len(kueue.log) == logged
        timers.run(now_ns)
        assert timers.next_ns != now_ns
        kueue.run(now_ns)
        timers.observe(kueue.log[logged:])
    assert times == [110, 113, 123, 129, 139, 151, 161, 181, 191]
    assert [event.reason for event in kueue.log if event.reason] == [TIMEOUT] * 4 + [DEACTIVATED]


@pytest.mark.parametrize(("recovery", "due_ns"), [(7, 112), (None, None)])
def test_recovery_timeout_begins_when_ready_pods_fail(recovery, due_ns):
    _, timers, workload = admitted(recovery_timeout_ns=recovery)
    timers.set_ready(workload, False, 101)
    assert timers.next_ns == 110
    timers.set_ready(workload, True, 102)
    assert timers.next_ns is None
    timers.set_ready(workload, False, 105)
    assert timers.next_ns == due_ns


def test_readiness_does_not_concern_a_workload_on_its_way_out():
    _, timers, workload = admitted()
    timers.run(110)
    timers.set_ready(workload, True, 111)
    assert timers.next_ns == 113
    _, timers, workload = admitted()
    timers.set_ready(workload, True, 101)
    workload.queue.preempt(workload)
    timers.set_ready(workload, False, 102)
    assert timers.next_ns is None


def test_completion_cancels_the_timeout():
    kueue, timers, workload = admitted()
    kueue.finish(workload, 101)
    timers.observe(kueue.log[-1:])
    assert timers.next_ns is None


def test_lost_node_cancels_the_timeout():
    kueue, timers, workload = admitted()
    kueue.evict(workload, 101, NODE_FAILURES)
    timers.observe(kueue.log[-1:])
    assert timers.next_ns is None


@pytest.mark.parametrize(("recovery", "last_ns"), [(7, 100 + 10 * (10 + 20)), (15, 100 + 10 * (15 + 20))])
def test_waiting_workload_is_given_up_after_ten_rounds(recovery, last_ns):
    kueue, timers, _ = admitted(recovery_timeout_ns=recovery)
    waiting = submit(kueue, "a", 4, now_ns=100)
    assert timers.may_admit_untried([waiting], 50, last_ns)
    assert not timers.may_admit_untried([waiting], 50, last_ns + 1)


def test_only_a_queued_workload_that_can_fit_and_has_had_no_quota_is_untried():
    kueue, timers, first = admitted()
    too_large, gone = (submit(kueue, "a", cpu, now_ns=100) for cpu in (5, 1))
    kueue.finish(gone, 100)
    assert not timers.may_admit_untried([first, too_large, gone], 101, 101)
    timers.run(110)
    assert [timers.may_admit_untried([first], since_ns, 111) for since_ns in (100, 109, 110, 111)] == [0, 0, 1, 1]


def test_rounds_count_from_the_latest_first_admission():
    kueue, timers, _ = admitted()
    admit(kueue, "a", 0, now_ns=200)
    waiting = submit(kueue, "a", 4, now_ns=200)
    assert timers.may_admit_untried([waiting], 100, 500)
