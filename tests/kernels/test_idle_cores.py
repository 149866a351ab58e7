"""Child processes compile the kernels that a process interprets, and end with that process."""

import os
import signal
import subprocess
import sys
import time

import pytest
from loky import cpu_count

from tests.support.paths import ROOT

pytestmark = [pytest.mark.long, pytest.mark.skipif(sys.platform != "linux", reason="reads the state of processes")]

# One call of a small kernel starts the background compiler, and no run ever waits for it.
PRELUDE = """
import os, sys, time
import numpy as np
from k8slab.kernels._numba import specialization, tiers
from k8slab.kernels.utilization import usage

tiers.BACKGROUND_AFTER_S = 0.0
tiers.MAX_LOSS_S = specialization._LINE_S = 1e9

def call():
    nodes = np.zeros(3, np.int32)
    totals = np.zeros((3, 3, 1), np.int64)
    usage(np.full((3, 3), 7), nodes, nodes, nodes[:1], *totals)
    return totals.tolist()

def wait_for(condition, step=lambda: time.sleep(0.05)):
    deadline = time.monotonic() + 200
    while not condition():
        assert time.monotonic() < deadline
        step()

def children():
    return [child._process.pid for child in tiers._tiers._background._processes]

def compiled_here():
    return sum(usage.stats.cache_misses.values())

expected = call()
"""
# The child never returns from opening this named pipe, so only the end of its parent can end it.
BLOCK_CHILD = """
import os
from k8slab.kernels._numba.compiler_process import CompilerProcess

class Blocking:
    argument_types = ()
    kernel = property(lambda self: self)

    def __reduce__(self):
        return open, ("pipe",)

os.mkfifo("pipe")
send = CompilerProcess.send
sent = []
CompilerProcess.send = lambda self, work: sent.append(send(self, [Blocking()]))
"""


def start(code, folder, cores=2, before="", **variables):
    environment = {**os.environ, "PYTHONPATH": str(ROOT), "K8SLAB_INTERPRET": "", "LOKY_MAX_CPU_COUNT": str(cores)}
    environment |= {"NUMBA_CACHE_DIR": str(folder / "kernels"), "XDG_CACHE_HOME": str(folder), **variables}
    command = [sys.executable, "-c", before + PRELUDE + code]
    return subprocess.Popen(command, cwd=folder, env=environment, stdout=subprocess.PIPE, text=True)


def output_of(code, folder, **settings):
    with start(code, folder, **settings) as process:
        output = process.stdout.read()
    assert process.returncode == 0
    return output.split()


def is_running(pid):
    try:
        with open(f"/proc/{pid}/stat") as file:
            return file.read().rpartition(")")[2].split()[0] != "Z"
    except OSError:
        return False


def test_pause_on_one_core_is_enough_to_compile_and_load_a_kernel(tmp_path):
    code = """
wait_for(lambda: not tiers._tiers.pending())
print(len(usage.signatures), compiled_here(), call() == expected)
"""
    assert output_of(code, tmp_path, cores=1) == ["1", "0", "True"]


@pytest.mark.skipif(os.name == "posix" and cpu_count() < 2, reason="needs an idle core")
def test_busy_process_switches_to_the_kernel_that_a_child_has_compiled(tmp_path):
    code = "wait_for(lambda: usage.signatures, call)\nprint(compiled_here(), call() == expected)"
    assert output_of(code, tmp_path) == ["0", "True"]


def test_no_child_starts_without_a_writable_cache(tmp_path):
    (file := tmp_path / "file").write_text("")
    code = """
from k8slab.kernels._numba import idle_cores
started = []
idle_cores.CompilerProcess = lambda: started.append(1)
wait_for(lambda: tiers._tiers._background._thread is None)
print(len(started), call() == expected)
"""
    folders = dict.fromkeys(["NUMBA_CACHE_DIR", "HOME", "XDG_CACHE_HOME"], str(file))
    assert output_of(code, tmp_path, **folders) == ["0", "True"]


def test_run_compiles_its_kernels_itself_if_the_child_dies(tmp_path):
    code = """
wait_for(children)
os.kill(children()[0], 9)
tiers.MAX_LOSS_S = 0.0
print(call() == expected, compiled_here())
"""
    assert output_of(code, tmp_path) == ["True", "1"]


@pytest.mark.parametrize("ending", ["exit", "kill", "kill after a fork"])
def test_child_ends_with_its_parent(tmp_path, ending):
    code = f"""
wait_for(lambda: sent and children())
pid = children()[0]
if {ending == "kill after a fork"} and os.fork() == 0:
    while not os.path.exists("done"):
        time.sleep(0.05)
    os._exit(0)
print(pid, flush=True)
time.sleep({0 if ending == "exit" else 200})
"""
    with start(code, tmp_path, before=BLOCK_CHILD) as parent:
        child = int(parent.stdout.readline())
        if ending != "exit":
            parent.send_signal(signal.SIGKILL)
    deadline = time.monotonic() + 100
    while is_running(child) and time.monotonic() < deadline:
        time.sleep(0.05)
    has_ended = not is_running(child)
    (tmp_path / "done").touch()
    assert has_ended


def test_child_does_not_read_its_standard_input(tmp_path):
    """On Windows, the child could not load SciPy's BLAS during such a read."""
    code = """
wait_for(children)
wait_for(lambda: os.readlink(f"/proc/{children()[0]}/fd/0") == os.devnull)
print("moved")
"""
    assert output_of(code, tmp_path) == ["moved"]


def test_kernel_that_the_caller_does_without_gets_a_child_only_once_the_process_is_idle(tmp_path):
    code = """
specialization.Specialization.is_optional = property(lambda self: True, lambda self, value: None)
tiers._tiers = tiers.Tiers()
started_s = time.monotonic()
while time.monotonic() < started_s + 1:
    call()
print(len(children()))
wait_for(children)
"""
    assert output_of(code, tmp_path) == ["0"]
