"""An orchestrator on a database behaves as one in memory does, across restarts, processes and failed commits."""

import pytest

from k8slab.infrastructure import SqlStorage, compaction
from k8slab.infrastructure.sql import cache, object_store
from tests.support.orchestrator.durable import Crash, Lab, calls, view

CASES = [(1, False), (2, True), *(pytest.param(seed, seed % 2 == 0, marks=pytest.mark.long) for seed in range(3, 7))]


def compare(script, next_orchestrator, lab):
    reference_lab = Lab()
    reference = reference_lab.open()
    for number, call in enumerate(script):
        orchestrator = next_orchestrator(number)
        # Which terminating pods a nominated pod waits for is not stored, but derived as a new Raft leader derives it.
        reference.scheduler.preemption.take_over()
        orchestrator.scheduler.preemption.take_over()
        assert lab.apply(orchestrator, call) == reference_lab.apply(reference, call), number
        found, expected = view(orchestrator), view(reference)
        for key in expected:
            assert found[key] == expected[key], (number, key)
        assert list(found["pods"]) == list(expected["pods"]), number


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize(("seed", "healing"), CASES)
def test_restart_after_every_call_changes_nothing(sqlite_url, seed, healing):
    lab = Lab()
    with SqlStorage(sqlite_url) as storage:
        compare(calls(seed, 60, healing), lambda number: lab.open(storage), lab)


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("healing", [False, True])
def test_two_orchestrators_take_turns_through_compactions_and_pruning(url, healing, monkeypatch):
    monkeypatch.setattr(compaction, "MIN_JOURNAL_ROWS", 10)
    monkeypatch.setattr(compaction, "JOURNAL_ROWS_PER_OBJECT", 1)
    monkeypatch.setattr(cache, "_QUIET_TRANSACTIONS", 0)  # each placement is first tried on the outdated cache
    monkeypatch.setattr(object_store, "DELETIONS_KEPT", 20)
    lab = Lab()
    with SqlStorage(url) as storage:
        both = lab.open(storage), lab.open(storage)
        compare(calls(7, 100, healing), lambda number: both[number % 2 if number < 50 else number // 15 % 2], lab)
        assert storage.open_objects().head().pruned > 0


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize(("seed", "healing"), CASES)
def test_failed_transaction_leaves_the_cache_equal_to_the_database(sqlite_url, seed, healing):
    lab = Lab()
    with SqlStorage(sqlite_url) as storage:
        orchestrator, observer = lab.open(storage), lab.open(storage)
        for number, call in enumerate(calls(seed, 50, healing)):
            before = view(observer)
            with pytest.raises(Crash), orchestrator.nodes.write_lock:  # noqa: PT012
                lab.apply(orchestrator, call)
                raise Crash
            assert view(orchestrator) == before == view(observer), number
            lab.apply(orchestrator, call)
            assert view(orchestrator) == view(observer), number
