"""Gavel's fractions of time, and the rounds that realize them."""

import numpy as np
import pytest

from k8slab.application.jobs.baselines.gavel import GavelLas, _Account, _speed, time_shares
from tests.support.simulation.allocation_inputs import Job, Offer, by_name, node

FAST, SLOW = node("fast", gpus=1, model="A"), node("slow", gpus=1, model="B")


def rounds(policy, jobs, capacity, count):
    """Return the names of the jobs that run in each round."""
    names = []
    for _ in range(count):
        answer = policy(jobs, capacity)
        for job in jobs:
            job.size = int(job in answer)
        names.append("".join(by_name(answer)))
    return names


@pytest.mark.parametrize(
    ("owed", "got", "priority"),
    [(0, 0, (0, 0)), (1e-9, 0, (np.inf, 1e-9)), (0.5, 0, (np.inf, 0.5)), (3, 2, (1.5, 3))],
)
def test_priority_is_the_time_owed_per_round_received(owed, got, priority):
    assert _Account(owed=owed, got=got).priority() == priority


def test_equal_jobs_take_turns():
    assert rounds(GavelLas(), [Job("a", gpus=1), Job("b", gpus=1)], Offer([FAST]), 4) == list("abab")


def test_round_in_which_a_job_found_no_nodes_does_not_count():
    policy, jobs = GavelLas(), [Job("a", gpus=1), Job("b", gpus=1)]
    assert [list(by_name(policy(jobs, Offer([FAST])))) for _ in range(2)] == [["a"], ["a"]]


def test_new_job_changes_the_fractions_and_keeps_the_accounts():
    policy, jobs = GavelLas(), [Job("a", gpus=1), Job("b", gpus=1)]
    rounds(policy, jobs[:1], Offer([FAST]), 2)
    assert rounds(policy, jobs, Offer([FAST]), 1) == ["b"]
    assert [(item.owed, item.got) for item in policy._rounds.accounts.values()] == [(2.5, 2), (0.5, 0)]


def test_job_runs_on_one_type_and_prefers_the_fast_one():
    job = Job("a", gpus=1, speed_on=lambda names: 2 if names == ["fast"] else 1)
    assert GavelLas()([job], Offer([SLOW, FAST])) == {job: (1, FAST.labels)}


def test_job_needs_its_gpus_within_one_type():
    # The second job would fit the GPUs of both types together.
    jobs = [Job("a", gpus=2), Job("b", gpus=2)]
    assert len(GavelLas()(jobs, Offer([node(gpus=3, model="A"), SLOW]))) == 1


def test_job_needs_its_cores_as_well_as_its_gpus():
    jobs = [Job("a", cpu=3, gpus=1), Job("b", cpu=3, gpus=1)]
    assert list(by_name(GavelLas()(jobs, Offer([node(gpus=2, model="A")])))) == ["a"]


def test_jobs_without_gpus_get_the_rest_and_wide_jobs_are_placed_first():
    jobs = [Job("large", cpu=3), Job("fits", cpu=2), Job("late"), Job("one", gpus=1), Job("two", gpus=2)]
    assert list(by_name(GavelLas()(jobs, Offer([node(gpus=3, model="A")])))) == ["two", "one", "fits"]


def test_cluster_without_gpus_runs_jobs_in_order():
    assert by_name(GavelLas()([Job("a", cpu=4), Job("b")], Offer([node()]))) == {"a": 1}


def test_speed_is_zero_on_a_type_that_cannot_hold_the_job():
    kind = tuple(FAST.labels.items())
    assert _speed(Job("a", gpus=1), kind, [FAST], Offer([FAST])) == 1
    assert _speed(Job("a", gpus=2, pods=2, max_size=2), kind, [FAST], Offer([FAST])) == 0
    assert _speed(Job("a", gpus=1), kind, [FAST], Offer([SLOW])) == 0


@pytest.mark.parametrize(
    ("speeds", "job_gpus", "type_gpus", "expected"),
    [
        # The mean speeds are 2 and 1. The first job has a service of 1.5 on the fast type, and needs only 1.
        ([[3, 1], [1, 1]], [1, 1], [1, 1], [[2 / 3, 0], [None, None]]),
        # A job that can run nowhere does not hold the others at a service of 0.
        ([[0], [5]], [1, 1], [1], [[0], [1]]),
        # The service can exceed 1: both have 2 with half of the time on all four GPUs.
        ([[1], [1]], [4, 4], [4], [[0.5], [0.5]]),
        # The mean speeds are 1 / 4 and 1, by the number of GPUs of each type. A quarter of the time equals the other.
        ([[1, 0], [1, 1]], [1, 1], [1, 3], [[0.25, 0], [None, None]]),
    ],
)
def test_fractions_of_time(speeds, job_gpus, type_gpus, expected):
    shares = time_shares(*(np.array(values, dtype=float) for values in (speeds, job_gpus, type_gpus)))
    is_unique = np.not_equal(expected, None)
    assert shares[is_unique].tolist() == pytest.approx(np.array(expected)[is_unique].tolist())


def test_tie_break_does_not_outweigh_fairness_among_many_jobs():
    # All of the GPU time costs 1e-3, and gives each job a service of 1.
    assert time_shares(np.ones((50, 1)), np.ones(50), np.array([50.0])).ravel() == pytest.approx(np.ones(50))
