"""RaftLab catches every mutant of the Raft core, and finds no violation in the unmodified core."""

import pytest

from k8slab.simulation.raft import lab as raft_lab
from tests.support.raft.raft_mutants import MUTANTS, mutated, runs

SCHEDULES = 500


def first_violation(lab, family, seeds):
    """Return the seed and violation of the first failing schedule of a family, or None."""
    for run in runs(lab, family, seeds):
        if run.violation is not None:
            return run.schedule.seed, run.violation
    return None


@pytest.mark.long
@pytest.mark.ci_cases(3)
@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda mutant: mutant.name.replace(" ", "-"))
def test_lab_catches_mutant(mutant):
    with mutated(mutant) as lab:
        caught = first_violation(lab, mutant.family, range(mutant.first_seed, SCHEDULES))
        if caught is None:
            caught = first_violation(lab, mutant.family, range(mutant.first_seed))
    assert caught is not None, f"{SCHEDULES} schedules did not catch the mutant: {mutant.name}"


def test_mutant_is_loaded_into_separate_modules():
    with mutated(MUTANTS[0]) as lab:
        assert lab is not raft_lab


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("family", ["figure 8", "swap"])  # test_lab.py runs the random schedules
def test_unmodified_core_has_no_violation(family):
    assert first_violation(raft_lab, family, range(20)) is None
