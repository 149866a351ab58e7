"""Experiments give the one-thread result on many threads, and leave the settings of the process as they were."""

import gc
import math
import subprocess
import sys
import threading
import warnings
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from types import SimpleNamespace

import pandas as pd
import pytest

import k8slab
from k8slab._collector import gc_paused, infrequent_gc
from k8slab.domain.notices import Notice, collected_warnings, emit_warnings
from k8slab.errors import InputWarning
from k8slab.experiments.execution.job import Job
from k8slab.experiments.execution.pools import ThreadPool
from k8slab.experiments.progress import ProgressBar
from k8slab.kernels._numba import compile_notice, tiers
from k8slab.policies.claims.cel import _evaluate
from k8slab.policies.python_file import load_object
from tests.support.paths import ROOT

THREADS = 3
FIRST_USE = """
import sys
from concurrent.futures import ThreadPoolExecutor
import k8slab

sys.setswitchinterval(1e-5)
names = ["compare", "replay", "sweep", "Cluster"] * 2
with ThreadPoolExecutor(len(names)) as pool:
    print(*(value.__name__ for value in pool.map(lambda name: getattr(k8slab, name), names)))
"""


def at_once(call):
    """Return the results of the same call on threads that start together and take turns as often as possible."""
    barrier = threading.Barrier(THREADS)

    def run(_):
        barrier.wait()
        return call()

    previous = sys.getswitchinterval()
    sys.setswitchinterval(1e-6)
    try:
        with ThreadPoolExecutor(THREADS) as pool:
            return list(pool.map(run, range(THREADS)))
    finally:
        sys.setswitchinterval(previous)


def comparing(nodes, pods, policies):
    cluster, workload = k8slab.Cluster.synthetic(nodes), k8slab.Workload.synthetic(pods)
    return lambda workers: k8slab.compare(cluster, workload, policies, seeds=2, workers=workers).frame


def sweeping(nodes, pods):
    cluster, workload = k8slab.Cluster.synthetic(nodes), k8slab.Workload.synthetic(pods)

    def place(policy, seed):
        return k8slab.schedule(cluster, workload, policy, seed=seed)

    return lambda _: k8slab.sweep(place, {"policy": ["best-fit"]}, seeds=1, workers=1).frame


def replaying(jobs, queues):
    trace = k8slab.datasets.example_trace(jobs=jobs)
    return lambda _: k8slab.replay(trace, queues=queues, workers=1).jobs


def assert_threads_match_one_thread(prepare, *arguments):
    # One thread runs first, because compiling is very slow while threads switch that often.
    expected = prepare(*arguments)(1)
    # The inputs are new, so that the threads are the ones to fill their caches.
    experiment = prepare(*arguments)
    for frame in at_once(lambda: experiment(THREADS)):
        pd.testing.assert_frame_equal(frame, expected, check_exact=True)


@pytest.mark.long
def test_compare_on_threads_matches_one_thread():
    assert_threads_match_one_thread(comparing, 3, 3, ["kube-default"])


@pytest.mark.long
def test_sweep_on_threads_matches_one_thread():
    assert_threads_match_one_thread(sweeping, 3, 3)


@pytest.mark.long
def test_replay_on_threads_matches_one_thread_and_leaves_warnings_on():
    assert_threads_match_one_thread(replaying, 3, ["easy"])
    with pytest.raises(InputWarning):  # The tests turn warnings into errors.
        emit_warnings([Notice("late", "after the replays")])


@pytest.mark.mostly_long
@pytest.mark.parametrize(
    ("prepare", "arguments"),
    [(comparing, (3, 3, ["kube-default"])), (sweeping, (3, 3)), (replaying, (3, ["easy"]))],
    ids=["compare", "sweep", "replay"],
)
def test_experiment_sets_no_filter_for_input_warnings(prepare, arguments, monkeypatch):
    # Filters belong to the process, so a temporary one can stay in place if the blocks of two threads overlap.
    experiment = prepare(*arguments)
    categories = []
    set_filter = warnings.simplefilter

    def record(action, category=Warning, *others, **options):
        categories.append(category)
        set_filter(action, category, *others, **options)

    monkeypatch.setattr(warnings, "simplefilter", record)
    assert len(experiment(1))
    assert [category for category in categories if issubclass(InputWarning, category)] == []


@pytest.mark.long
def test_threads_share_the_count_of_interpreted_time(monkeypatch):
    monkeypatch.setenv("K8SLAB_INTERPRET", "")
    monkeypatch.setattr(tiers, "_tiers", tiers.Tiers())
    monkeypatch.setattr(tiers, "BACKGROUND_AFTER_S", math.inf)
    monkeypatch.setattr(tiers, "MAX_LOSS_S", math.inf)
    monkeypatch.setattr("k8slab.kernels._numba.specialization._LINE_S", math.inf)
    assert_threads_match_one_thread(replaying, 3, ["fcfs"])


def test_task_of_a_closed_pool_stops_waiting_for_kernels():
    started, closed = threading.Event(), threading.Event()

    def wait_for_kernels(_):
        started.set()
        closed.wait()
        compile_notice.report_wait(True)

    pool = ThreadPool(Job(wait_for_kernels, [0]), 1)
    (future,) = pool.submit([0])
    started.wait()
    pool.close()
    closed.set()
    assert type(future.exception()).__name__ == "_Cancelled"


@pytest.mark.long
def test_compiled_compare_on_threads_matches_one_thread():
    assert_threads_match_one_thread(comparing, 40, 1000, ["kube-default", "best-fit"])


@pytest.mark.long
def test_compiled_sweep_on_threads_matches_one_thread():
    assert_threads_match_one_thread(sweeping, 40, 1000)


@pytest.mark.long
def test_compiled_replay_on_threads_matches_one_thread():
    assert_threads_match_one_thread(replaying, 30, ["easy", "conservative"])


@pytest.mark.long
def test_threads_can_be_the_first_to_use_the_package():
    done = subprocess.run([sys.executable, "-c", FIRST_USE], cwd=ROOT, capture_output=True, text=True, timeout=120)
    assert done.stdout.split() == ["compare", "replay", "sweep", "Cluster"] * 2, done.stderr


@pytest.mark.long
def test_metric_with_shared_state_runs_on_one_thread():
    threads = set()

    def metric(placement):
        threads.add(threading.get_ident())
        return 0

    cluster, workload = k8slab.Cluster.synthetic(3), k8slab.Workload.synthetic(4)
    k8slab.compare(cluster, workload, ["first-fit"], seeds=6, workers=THREADS, metrics={"mine": metric})
    assert len(threads) == 1


def test_warnings_are_collected_for_one_thread_only():
    with warnings.catch_warnings(record=True) as issued, collected_warnings() as collected:
        warnings.simplefilter("always")
        emit_warnings([Notice("own", "own")])
        at_once(lambda: emit_warnings([Notice("other", "other")]))
    assert collected == ["own"]
    assert [str(warning.message) for warning in issued] == ["other"] * THREADS


@pytest.mark.parametrize("block", [gc_paused, infrequent_gc])
def test_overlapping_blocks_restore_the_garbage_collector(block):
    before = gc.isenabled(), gc.get_threshold()
    first, second = ExitStack(), ExitStack()
    first.enter_context(block())
    second.enter_context(block())
    assert (gc.isenabled(), gc.get_threshold()) != before
    first.close()
    second.close()
    assert (gc.isenabled(), gc.get_threshold()) == before


def test_python_file_is_executed_once(tmp_path):
    (tmp_path / "slow_plugin.py").write_text("import time\ntime.sleep(0.01)\nvalue = object()\n")
    assert len(set(at_once(lambda: load_object("slow_plugin.py:value", "policy", tmp_path)))) == 1


def test_job_is_pickled_while_an_input_gains_a_cached_property():
    shared = SimpleNamespace()

    class Intruder:
        def __reduce__(self):
            shared.cached = 1  # as another thread would
            return int, ()

    shared.first, shared.second = Intruder(), 0
    assert b"cached" in Job(print, [shared]).serialize()


@pytest.mark.long
def test_selectors_of_devices_are_compiled_on_threads():
    pytest.importorskip("celpy")

    def select():
        driver = f"driver-{threading.get_ident()}"
        return [_evaluate(f'device.driver == "{driver}" && {n} >= 0', driver, (), False) for n in range(3)]

    assert at_once(select) == [[True] * 3] * THREADS


def test_bars_of_other_threads_leave_the_streams_alone():
    streams = sys.stdout, sys.stderr
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TTY_COMPATIBLE", "1")
        bars = at_once(lambda: ProgressBar("work", 1))
        for bar in bars:
            bar.print_message("started")
        for bar in bars:
            bar.close()
    assert (sys.stdout, sys.stderr) == streams


def test_late_message_does_not_reopen_a_closed_bar(capsys):
    bar = ProgressBar("work", 1)
    bar.close()
    bar.print_message("compiling")
    assert capsys.readouterr().err == ""
