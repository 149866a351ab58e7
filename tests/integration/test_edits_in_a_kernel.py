"""Edits, interrupts and the compilation notice in a real Jupyter kernel."""

import os
import random
import subprocess
import sys
import time
from itertools import count

import pytest
lazy from jupyter_client.manager import start_new_kernel

from tests.support.cells import FIRST_CELL

MODULE = """
import k8slab, numba
IN_FILE = {in_file}
IN_MEMORY = 0
def plain(): return IN_FILE + IN_MEMORY + {file_helper}
@numba.njit
def imported_helper(): return {file_njit}
@k8slab.node_score
def imported(node, pod): return 1.0 * (node.pod_count < plain() + {file_score})
"""
CELLS = {
    "number": "NUMBER = {}",
    "listed": "LISTED[0] = {}",
    "helper": "def helper(): return NUMBER + {}",
    "in_memory": "settings.IN_MEMORY = {}",
}
KINDS = [*CELLS, "in_file", "file_helper", "file_njit", "file_score"]
# Each policy fills the first node up to a limit, so that the node's pods reveal all values that the policy has read.
STUDY = """
import warnings, settings
from settings import imported, imported_helper
cluster = k8slab.Cluster.from_frame({"node": list("ab"), "cpu": 99, "memory": "99Gi"})
workload = k8slab.Workload.from_frame({"pod": ["p"], "cpu": 1, "memory": "1Gi", "count": 40})
LISTED = [0]

@numba.njit
def compiled(): return NUMBER

def limit(): return compiled() + LISTED[0] + helper() + settings.plain() + imported_helper()

@k8slab.node_score
def per_node(node, pod): return 1.0 * (node.pod_count < limit())

@k8slab.score_plugin
def arrays(requested_cpu_milli, score): score[:] = requested_cpu_milli < 1000 * limit()

class Own:
    name, highest = "own", 1
    def raw(self, decision): return 1.0 * (decision.nodes.requested[0] < 1000 * limit())
    def normalize(self, raw, decision): return raw

policies = {"per_node": per_node, "arrays": arrays, "imported": imported, "own": Own()}
earlier = []

def first_node(placement): return int(placement.node_rows.argmax())

def trial(case, seed):
    return {name: first_node(k8slab.schedule(cluster, workload, policy)) for name, policy in policies.items()}

def swept(workers):
    frame = k8slab.sweep(trial, {"case": [0]}, 1, workers=workers, progress=False).frame
    return [int(frame[name][0]) for name in policies]

def compared():
    options = dict(order="given", metrics={"first": first_node}, workers=2, progress=False)
    new = [k8slab.compare(cluster, workload, {name: policy}, 1, **options) for name, policy in policies.items()]
    earlier.extend(new)
    return [int(result.frame["first"][0]) for result in new]

def check_earlier():
    for result in earlier.copy():
        name = result.policies[0].name
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always", k8slab.errors.InputWarning)
            again = first_node(result.placement(name, 0))
        if any("changed" in str(warning.message) for warning in caught):
            assert name == "own"
            earlier.remove(result)
        else:
            assert again == result.frame["first"][0], name
"""


class Kernel:
    def __init__(self, folder):
        self.manager, self.client = start_new_kernel(cwd=str(folder))

    def messages(self, code, on_stream=lambda: None):
        received = []

        def receive(message):
            received.append({"type": message["msg_type"], **message["content"]})
            if message["msg_type"] == "stream":
                on_stream()

        self.client.execute_interactive(code, output_hook=receive, timeout=300, allow_stdin=False, stop_on_error=False)
        return received

    def run(self, code):
        messages = self.messages(code)
        assert not [line for message in messages for line in message.get("traceback", ())]
        return "".join(message["text"] for message in messages if message["type"] == "stream")


@pytest.fixture
def kernel(tmp_path):
    started = Kernel(tmp_path)
    yield started
    started.client.stop_channels()
    started.manager.shutdown_kernel(now=True)


def random_edits(seed, size):
    """Return rounds of `size` edits, in which each kind occurs once."""
    rng = random.Random(seed)
    kinds = rng.sample(KINDS, len(KINDS))
    return [{kind: rng.randint(2, 4) for kind in kinds[first : first + size]} for first in range(0, len(kinds), size)]


def test_random_edits_cover_every_kind():
    assert sorted(kind for edits in random_edits(0, 3) for kind in edits) == sorted(KINDS)


@pytest.mark.long
@pytest.mark.parametrize(("seed", "size"), [(0, 4), pytest.param(1, 1, marks=pytest.mark.release)])
def test_new_results_equal_a_fresh_process_and_earlier_ones_stay_or_warn(kernel, tmp_path, seed, size):
    values = dict.fromkeys(KINDS, 1)
    times = count(int(time.time()), 10)

    def write_module():
        (tmp_path / "settings.py").write_text(MODULE.format(**values))
        os.utime(tmp_path / "settings.py", (next(times),) * 2)

    def cells(kinds):
        return "".join(CELLS[kind].format(values[kind]) + "\n" for kind in kinds if kind in CELLS)

    write_module()
    kernel.run("%load_ext autoreload\n%autoreload 2")
    kernel.run(FIRST_CELL + STUDY + cells(KINDS) + "compared()")
    for edits in random_edits(seed, size):
        values |= edits
        if edits.keys() - CELLS:
            write_module()
        kernel.run(cells([*edits, "in_memory"]))  # A reload resets the value in memory.
        script = FIRST_CELL + STUDY + cells(KINDS) + "print(list(trial(0, 0).values()))"
        fresh = subprocess.check_output([sys.executable, "-c", script], cwd=tmp_path, text=True)
        assert fresh.startswith(f"[{sum(values.values()) + values['number'] - values['file_score']},")
        for call in "swept(2)", "swept(1)", "compared()":
            assert kernel.run(f"print({call})") == fresh, (call, edits)
        kernel.run("check_earlier()")


@pytest.mark.long
def test_notebook_shows_one_notice_and_a_short_interrupt(kernel):
    shown = kernel.messages("from k8slab.kernels._numba import compile_notice\ncompile_notice.notify()")
    outputs = [(item["type"], bool(item.get("data"))) for item in shown if "data" in item or "text" in item]
    assert outputs == [("display_data", True)]

    # `prepare` stands for a compilation or a kernel: it does not end when the cell is interrupted.
    cell = """
import contextlib, time
def wait(workload):
    print("placing", flush=True)
    while True:
        with contextlib.suppress(KeyboardInterrupt):
            time.sleep(1)
k8slab.schedule(cluster, workload, k8slab.node_score(lambda node, pod: 0.0, prepare=wait))
"""
    [error] = [item for item in kernel.messages(FIRST_CELL + cell, kernel.manager.interrupt_kernel) if "ename" in item]
    assert error["traceback"][-1] == "Interrupted: interrupted after 0 of 4 pods"
    assert len(error["traceback"]) == 3


@pytest.mark.long
def test_batch_policy_follows_a_reloaded_module(kernel, tmp_path):
    kernel.run("%load_ext autoreload\n%autoreload 2")
    for node in 0, 1:
        (tmp_path / "solver.py").write_text(f"import k8slab\n@k8slab.batch_policy\ndef solve():\n    return [{node}]\n")
        os.utime(tmp_path / "solver.py", (time.time() + 10 * node,) * 2)
        if node == 0:
            kernel.run("import k8slab\nfrom solver import solve\nkept = solve.renamed('kept')")
        call = "k8slab.schedule(k8slab.Cluster.synthetic(2), k8slab.Workload.synthetic(1), kept)"
        assert kernel.run(f"print({call}.node_rows)") == f"[{node}]\n"
