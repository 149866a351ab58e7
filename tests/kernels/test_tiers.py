"""When a process interprets its kernels, and when it compiles them. The clock is simulated, and no core is idle."""

import itertools
import sys
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import numpy as np
import pytest
from filelock import FileLock

from k8slab.kernels._numba import interpreter, specialization, tiers, versions
from k8slab.kernels._numba.argument_types import describe
from k8slab.kernels._numba.lost_time import add_lost_time
from tests.support import example_kernels

pytestmark = pytest.mark.skipif(
    versions.is_newer_than_tested(), reason="counts specializations of the tested dispatcher"
)


@pytest.fixture
def new_process(tmp_path, monkeypatch):
    """A function that forgets all calls, as a new process does, and returns a new kernel. A call takes one second."""
    monkeypatch.delenv("K8SLAB_INTERPRET")
    monkeypatch.setattr(tiers, "MAX_LOSS_S", 5.0)
    monkeypatch.setattr(specialization, "_LINE_S", 100.0)
    # A periodic check reads the clock too, so the calls of earlier tests must not decide when one is due.
    monkeypatch.setattr(interpreter._running, "calls", 0)
    ticks = itertools.count()
    monkeypatch.setattr(tiers, "time", SimpleNamespace(thread_time=lambda: next(ticks)))
    create = example_kernels.factory(tmp_path, monkeypatch)

    def start():
        monkeypatch.setattr(tiers, "_tiers", tiers.Tiers())
        tiers._tiers._background = SimpleNamespace(start=lambda: None)
        return create()

    return start


def call(count, times=1, dtype=np.int64):
    """Call the kernel, and return the number of its compiled specializations."""
    for _ in range(times):
        assert count(np.array([0, 3], dtype), 2) == (2, 9)
    return len(count.signatures)


def specialization_of(count):
    return tiers._tiers.specialization(count, describe((np.array([0, 3]), 2), []))


@pytest.mark.long
def test_each_kernel_is_compiled_once_it_has_lost_its_time_to_compile(new_process, monkeypatch):
    count = new_process()
    assert call(count, 3) == 0
    monkeypatch.setattr(specialization, "_LINE_S", 0.2)
    assert call(count, 2, np.float64) == 0
    assert call(count, 1, np.float64) == 1
    assert call(count, 2) == 1
    assert call(count) == 2


@pytest.mark.long
def test_long_call_is_undone_compiled_and_then_cached(new_process):
    assert new_process()(np.array([0, 3]), 10**7) == (10**7, 9)
    again = new_process()
    assert call(again) == 1
    assert again.stats.cache_hits


@pytest.mark.long
@pytest.mark.parametrize(("calls", "first_compiled"), [(2, 2), (4, 1)])
def test_repeated_script_is_compiled_once_its_earlier_runs_add_up(new_process, calls, first_compiled):
    compiled = [call(new_process(), calls) for _ in range(first_compiled + 1)]
    assert compiled == [0] * first_compiled + [1]


@pytest.mark.long
def test_always_compiles_nothing_and_ignores_the_cache(new_process, monkeypatch):
    assert call(new_process(), 6) == 1
    monkeypatch.setenv("K8SLAB_INTERPRET", "always")
    assert call(new_process(), 20) == 0


@pytest.mark.long
def test_claim_of_a_suspended_process_is_ignored_after_a_while(new_process, monkeypatch):
    monkeypatch.setattr(specialization, "MAX_WAIT_S", 0.0)
    count = new_process()
    with FileLock(specialization_of(count).entry.lock_file()):
        assert call(count, 6) == 1


@pytest.mark.long
def test_large_run_is_compiled_without_a_writable_cache(new_process, tmp_path, monkeypatch):
    (file := tmp_path / "file").write_text("")
    monkeypatch.setattr("numba.core.config.CACHE_DIR", str(file))
    monkeypatch.setenv("HOME", str(file))
    monkeypatch.setenv("XDG_CACHE_HOME", str(file))
    count = new_process()
    assert [call(count, 5), call(count)] == [0, 1]


@pytest.fixture
def frequent_switches():
    interval_s = sys.getswitchinterval()
    sys.setswitchinterval(1e-6)
    yield
    sys.setswitchinterval(interval_s)


@pytest.mark.long
def test_threads_get_right_results_while_their_kernel_changes_tier(new_process, frequent_switches, monkeypatch):
    monkeypatch.setattr(tiers, "MAX_LOSS_S", 300.0)
    count = new_process()
    with ThreadPoolExecutor(8) as threads:
        assert [*threads.map(lambda _: call(count, 400), range(8))] == [1] * 8


def test_lost_time_goes_to_the_first_writable_file(tmp_path):
    (tmp_path / "not-a-folder").touch()
    files = [tmp_path / "not-a-folder" / "time", tmp_path / "new" / "time", tmp_path / "unused"]
    assert [add_lost_time(files, 50) for _ in range(2)] == pytest.approx([0.5, 1])
    assert not files[2].exists()


def test_unknown_mode_warns_and_keeps_the_default(new_process, monkeypatch):
    count = new_process()
    monkeypatch.setenv("K8SLAB_INTERPRET", "never")
    with pytest.warns(RuntimeWarning, match='K8SLAB_INTERPRET=never is ignored. Expected "0"'):
        assert call(count) == 0


@pytest.mark.long
def test_optional_kernel_follows_the_same_rule(new_process):
    def ask(lost_s):
        return tiers.is_worth_calling(new_process(), (np.array([0, 3]), 2), lost_s)

    assert not ask(2.0)
    assert len(tiers._tiers.pending()) == 1  # for the idle cores
    assert [ask(2.0), ask(2.0), ask(0.0)] == [False, True, True]
