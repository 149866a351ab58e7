"""The reservations of conservative backfilling, one call at a time."""

import numpy as np
import pytest

from k8slab.application.jobs.baselines.conservative import ConservativeBackfilling, _Profile, _Reservation
from tests.support.simulation.allocation_inputs import Job, by_name, cores


def call(policy, jobs, now_s, cpu=4):
    """Call the policy, start the jobs that it chooses, and return each job's reserved interval."""
    for job, size in policy(jobs, cores(cpu, now_s)).items():
        job.size = size
    return {job.name: (item.start_s, item.end_s) for job, item in policy._reserved.items()}


def profile(*reservations, now_s=0.0):
    """Return a profile of two resources with 4 units each. A reservation is (start, end, units of the first)."""
    taken = [_Reservation(start, end, np.array([units, 0])) for start, end, units in reservations]
    return _Profile(now_s, np.array([4.0, 4.0]), taken)


def test_answer_has_the_jobs_that_start_and_the_next_call_is_at_the_first_reservation():
    jobs = [Job("a", cpu=3, pods=3, max_size=3), Job("b", cpu=4), Job("c", cpu=4), Job("d")]
    capacity = cores(4, now_s=10)
    assert by_name(ConservativeBackfilling()(jobs, capacity)) == {"a": 3, "d": 1}
    assert capacity.calls == [110]


def test_running_job_keeps_its_size():
    job = Job("a", cpu=2, pods=2, max_size=4, size=3)
    assert ConservativeBackfilling()([job], cores(4)) == {job: 3}


def test_reservation_covers_the_rest_of_the_estimate():
    assert call(ConservativeBackfilling(), [Job("a", done_s=70)], 5) == {"a": (5, 35)}


@pytest.mark.parametrize(("attained_s", "end_s"), [(100, 200), (10, 160)])
def test_job_past_its_estimate_doubles_its_run_time_or_gets_a_minute(attained_s, end_s):
    policy, jobs = ConservativeBackfilling(), [Job("a", cpu=4), Job("b", cpu=4)]
    call(policy, jobs, 0)
    jobs[0].attained_s = attained_s
    assert call(policy, jobs, 100 - 1.5e-6) == {"a": (0, 100), "b": (100, 200)}
    assert call(policy, jobs, 100) == {"a": (100, end_s), "b": (end_s, end_s + 100)}


@pytest.mark.parametrize("early_s", [1e-6, 0.5e-6])
def test_estimate_ends_within_the_tolerance(early_s):
    policy, jobs = ConservativeBackfilling(), [Job("a")]
    call(policy, jobs, 0)
    assert call(policy, jobs, 100 - early_s)["a"] == pytest.approx((100, 160))


def test_reservations_move_forward_when_a_job_ends_or_the_capacity_grows():
    for remaining, cpu in ((slice(1, None), 4), (slice(None), 8)):
        policy, jobs = ConservativeBackfilling(), [Job("a", cpu=4), Job("b", cpu=4), Job("c", cpu=4)]
        call(policy, jobs, 0)
        found = call(policy, jobs[remaining], 30, cpu)
        assert found["b"] == (30, 130)
        assert found["c"] == ((130, 230) if cpu == 4 else (100, 200))


def test_reservations_stay_while_nothing_is_freed():
    policy = ConservativeBackfilling()
    x, b, c = Job("x", cpu=3), Job("b", cpu=4), Job("c", estimate_s=100)
    call(policy, [x, b], 0)
    b.estimate_s = 5
    assert call(policy, [x, b], 10)["b"] == (100, 200)
    assert call(policy, [x, b, c], 20) == {"x": (0, 100), "b": (100, 200), "c": (200, 300)}


@pytest.mark.parametrize(("estimate_s", "end_s"), [(5, 70), (90, 100)])
def test_job_that_missed_its_reservation_gets_at_least_a_minute(estimate_s, end_s):
    policy, job = ConservativeBackfilling(), Job("a", estimate_s=estimate_s)
    policy([job], cores(4))
    policy([job], cores(4, now_s=1e-6))
    assert policy._reserved[job].start_s == 0
    assert call(policy, [job], 10) == {"a": (10, end_s)}


def test_reservation_is_missed_just_after_the_tolerance():
    policy, job = ConservativeBackfilling(), Job("a", estimate_s=5)
    policy([job], cores(4))
    assert call(policy, [job], 1.5e-6)["a"] == pytest.approx((1.5e-6, 60))


@pytest.mark.parametrize(("early_s", "starts"), [(1.5e-6, False), (1e-6, True)])
def test_job_starts_within_the_tolerance_of_its_reservation(early_s, starts):
    policy, job = ConservativeBackfilling(), Job("a")
    call(policy, [], 0)
    policy._reserved[job] = _Reservation(100, 200, np.array([1000, 0, 0]))
    assert (job in policy([job], cores(4, 100 - early_s))) == starts


def test_profile_is_overbooked_only_beyond_the_capacity():
    assert not profile((0, 10, 4), (10, 20, 4)).is_overbooked()
    assert profile((0, 10, 4), (9, 20, 1)).is_overbooked()


@pytest.mark.parametrize(
    ("length_s", "units", "start_s"),
    [(10, 4, 10), (10 + 1e-6, 4, 10), (10 + 1.5e-6, 4, 30), (99, 1, 0), (99, 2, 30), (1, 5, np.inf)],
)
def test_earliest_interval_is_the_first_gap_that_is_long_and_wide_enough(length_s, units, start_s):
    found = profile((0, 10, 3), (20, 30, 3)).earliest(length_s, np.array([units, 0]))
    assert (found.start_s, found.end_s) == (start_s, start_s + length_s)


def test_job_without_a_length_still_holds_its_resources():
    assert profile().earliest(0, np.array([1, 0])).end_s == pytest.approx(3e-6)


@pytest.mark.parametrize(
    ("end_s", "times"),
    [
        (1e-6, [0, 10]),
        (10 - 1e-6, [0, 10]),
        (10 + 0.9e-6, [0, 10]),
        (10 - 1.5e-6, [0, 10 - 1.5e-6, 10]),
        (10 + 1.5e-6, [0, 10, 10 + 1.5e-6]),
        (np.inf, [0, 10]),
    ],
)
def test_profile_has_one_step_for_times_within_the_tolerance(end_s, times):
    assert profile((0, 10, 1), (0, end_s, 1))._times.tolist() == times


def test_profile_leaves_out_the_past():
    found = profile((0, 60, 1), now_s=50.0)
    assert (found._times.tolist(), found._free[:, 0].tolist()) == ([50, 60], [3, 4])
