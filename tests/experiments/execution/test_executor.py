"""`execute`: results, errors, cancellation and cleanup of worker processes."""

import multiprocessing
import os
import pickle
import signal
import subprocess
import sys
import threading
import time

import pytest

from k8slab import errors
from k8slab.errors import InputError, Interrupted, K8slabError, UnknownName
from k8slab.experiments.execution import executor as module
from k8slab.experiments.execution.executor import execute


def square_with_pid(number):
    return number**2, os.getpid()


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("workers", [1, 2])
def test_each_task_runs_once(workers):
    found = dict(execute(square_with_pid, range(5), workers))
    assert {number: square for number, (square, _) in found.items()} == {number: number**2 for number in range(5)}
    assert (os.getpid() in {process for _, process in found.values()}) == (workers == 1)


@pytest.mark.long
def test_pool_starts_after_the_delay(monkeypatch):
    monkeypatch.setattr(module, "POOL_START_DELAY_S", 0.2)
    monkeypatch.setattr(module, "cpu_count", lambda: 2)
    here = os.getpid()

    def slow(number):
        time.sleep(0.5 if os.getpid() == here else 0)
        return os.getpid()

    found = dict(execute(slow, range(4)))
    assert sorted(found) == [0, 1, 2, 3]
    assert found[0] == here
    assert here not in {found[number] for number in (1, 2, 3)}


@pytest.mark.skipif(not hasattr(os, "sched_setaffinity"), reason="needs CPU affinity")
@pytest.mark.parametrize("local", ["threads", "processes"])
def test_default_workers_are_the_cpus_that_the_process_may_use(local, monkeypatch):
    def worker(task):
        time.sleep(0.002)
        return os.getpid(), threading.get_ident()

    monkeypatch.setattr(os, "cpu_count", lambda: 64)
    allowed = os.sched_getaffinity(0)
    os.sched_setaffinity(0, {min(allowed)})
    try:
        assert len({found for _, found in execute(worker, range(8), local=local)}) == 1
        assert len({found for _, found in execute(worker, range(8), 2, local="threads")}) == 2
    finally:
        os.sched_setaffinity(0, allowed)


def test_unpicklable_tasks_run_in_the_calling_process():
    locks = [threading.Lock(), threading.Lock()]
    assert dict(execute(lambda lock: lock.locked(), locks, 2)) == {0: False, 1: False}


@pytest.mark.long
def test_task_and_worker_errors_propagate():
    def fails(number):
        raise UnknownName("policy", "best-fitt", ["best-fit"])

    with pytest.raises(UnknownName, match="did you mean 'best-fit'"):
        list(execute(fails, range(2), 2))
    with pytest.raises(K8slabError, match="a worker process ran out of memory or was killed"):
        list(execute(os._exit, range(1, 3), 2))
    with pytest.raises(InputError, match="workers=0: expected 1 or more"):
        list(execute(square_with_pid, range(2), 0))


@pytest.mark.long
def test_closing_the_iterator_cancels_running_tasks(tmp_path):
    def finish_after(seconds):
        time.sleep(seconds)
        (tmp_path / str(seconds)).touch()
        return os.getpid()

    results = execute(finish_after, [0, 60, 60], 2)
    _, worker = next(results)
    results.close()
    for process in multiprocessing.active_children():
        if process.pid == worker:
            process.join(120)
    assert [file.name for file in tmp_path.iterdir()] == ["0"]


SCRIPT = """
from k8slab.experiments.execution.executor import execute

class Mine:
    def __call__(self, number):
        return 10 * number

print(sorted(execute(Mine(), range(3), 2)))
"""


@pytest.mark.long
def test_script_needs_no_main_guard(tmp_path):
    (tmp_path / "mine.py").write_text(SCRIPT)
    run = subprocess.run([sys.executable, tmp_path / "mine.py"], capture_output=True, text=True, check=True)
    assert run.stdout == "[(0, 0), (1, 10), (2, 20)]\n"


def test_errors_survive_pickling():
    unknown = UnknownName("node", "nod-1", ["node-1"], "In this cluster.")
    for error in (unknown, Interrupted("stopped", partial=3), errors.OutputError("no room"), InputError("x", 1)):
        again = pickle.loads(pickle.dumps(error))
        assert (type(again), str(again), again.partial) == (type(error), str(error), error.partial)


INTERRUPTED_SCRIPT = """
import time
from k8slab.experiments.execution.executor import execute

print("begins", flush=True)
try:
    list(execute(time.sleep, [60, 60, 60], 2))
except KeyboardInterrupt:
    print("stopped")
"""


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("after_s", [0.3, 1.5])
def test_ctrl_c_stops_workers_silently(after_s, tmp_path):
    (tmp_path / "mine.py").write_text(INTERRUPTED_SCRIPT)
    run = subprocess.Popen(
        [sys.executable, tmp_path / "mine.py"],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        start_new_session=True,
        preexec_fn=lambda: signal.signal(signal.SIGINT, signal.default_int_handler),
    )
    assert run.stdout.readline() == "begins\n"
    time.sleep(after_s)
    # Like a terminal, signal the whole process group.
    os.killpg(run.pid, signal.SIGINT)
    assert run.communicate(timeout=30) == ("stopped\n", "")


BUSY_WORKERS = """
import os
from k8slab.experiments.execution.executor import execute

def work(_):
    os.write(1, b"working\\n")
    while True:
        pass

list(execute(work, range(2), 2))
"""


@pytest.mark.long
def test_workers_exit_when_the_parent_is_killed():
    command = [sys.executable, "-c", BUSY_WORKERS]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, start_new_session=True) as parent:
        assert [parent.stdout.readline() for _ in range(2)] == [b"working\n"] * 2
        parent.kill()
        try:
            parent.communicate(timeout=60)  # the pipes close when the last process that inherited them has exited
        except subprocess.TimeoutExpired:
            os.killpg(parent.pid, signal.SIGKILL)
            raise
