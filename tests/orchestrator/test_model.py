"""Random operations keep the invariants in memory, in a user's repositories, in SQLite and on Raft."""

import pytest

from tests.support.orchestrator.model import PROFILES, draw, run

# CI runs short sequences of the profiles that together have every operation and every mode.
CASES = [("basic", 0), ("threshold", 0), ("kubernetes", 0), ("rules", 0), ("outages", 0), ("quotas", 0)]
CASES += [pytest.param(name, seed, marks=pytest.mark.release) for name in PROFILES for seed in range(1, 10)]


@pytest.mark.mostly_long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("name", PROFILES)
def test_orchestrator_in_memory_follows_the_model(name):
    assert run(PROFILES[name], draw(PROFILES[name], name, 25), ["Memory"]) is None


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize(("name", "seed"), CASES)
def test_all_modes_follow_the_model(name, seed):
    assert run(PROFILES[name], draw(PROFILES[name], f"{name}{seed}", 50 if seed else 25)) is None
