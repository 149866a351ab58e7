"""Scores with plain helpers, lists and random numbers."""

import numpy as np
import pytest

import k8slab
from k8slab.errors import InputWarning, PluginError
from tests.support.cells import Cells

TABLE = {"cpu": 1.0}
HELPERS = """
W, ROWS, PAIRS, LONG = [1, 0.5], [[1, 2], [3, 4.5]], [(0, 2.0), (1, 3.0)], list(range(2000))
def share(part, whole=8000): return part / whole
def factorial(n): return 1 if n < 2 else n * factorial(n - 1)
def pairs():
    total = 0.0
    for index, weight in PAIRS: total += W[index] * weight
    return total
def stub(): pass
numba.extending.overload(stub)(lambda: lambda: 7)
double = lambda x: 2 * x
"""


@pytest.mark.long
@pytest.mark.parametrize(
    ("expression", "expected"),
    [
        ("double(share(pod.cpu_milli)) + factorial(3) + stub()", 13.25),
        ("W[int(pod.cpu_milli) % 3] + ROWS[1][int(node.pod_count) % 2] + len(W + W) + pairs() + LONG[1500]", 1511),
        ("np.sum(W)", 1.5),
    ],
)
def test_score_uses_plain_helpers_and_lists(expression, expected):
    cells = Cells(HELPERS, f"mine = k8slab.node_score(lambda node, pod: {expression})")
    assert cells["k8slab.schedule(cluster, workload, mine).evaluate(0).total"].tolist() == [expected] * 4


def from_table(amount):
    return TABLE["cpu"] * amount


def mean_of(amount):
    return np.mean([amount, 1.0])


@pytest.mark.long
@pytest.mark.parametrize(("helper", "line"), [(from_table, 'return TABLE["cpu"]'), (mean_of, "return np.mean([")])
def test_error_shows_the_line_and_a_working_form_for_arrays(helper, line):
    cells = Cells()
    with pytest.raises(PluginError) as raised:
        k8slab.schedule(*cells["cluster, workload"], k8slab.node_score(lambda node, pod: helper(node.pod_count)))
    message = str(raised.value)
    assert line in message
    assert "NumPy" not in message
    cells.run(message[message.index("    @k8slab") :])
    assert cells["used(k8slab.schedule(cluster, workload, my_score))"] == 4


@pytest.mark.parametrize(
    ("expression", "draws"),
    [
        *((call, True) for call in ("random.random()", "np.random.rand()", "uniform(0, 1)", "rand()", "noise()")),
        ("np.sqrt(pod.random)", False),
    ],
)
def test_random_numbers_are_detected(expression, draws):
    cells = Cells("from random import uniform, random as r\nfrom numpy.random import rand\ndef noise(): return r()")
    assert cells[f"k8slab.node_score(lambda node, pod: {expression}).source.draws_random_numbers"] is draws


@pytest.mark.long
@pytest.mark.parametrize(
    "plugin",
    [
        "k8slab.node_score(lambda node, pod: np.random.random())",
        "k8slab.score_plugin(lambda score: np.copyto(score, rng.random(len(score))))",
    ],
)
@pytest.mark.parametrize(
    "call",
    [
        "k8slab.schedule(cluster, workload, mine)",
        "k8slab.Simulation(cluster, workload, policy=mine).run('20m')",
        "k8slab.Simulation(cluster, workload, policy=mine, queue='fcfs').run('20m')",
    ],
)
def test_random_score_is_drawn_for_each_pod(plugin, call):
    cells = Cells(f"""
        cluster = k8slab.Cluster.from_frame(dict(node=["n"], cpu=64, memory="256Gi", count=60))
        pods = dict(pod=["p"], cpu=1, memory="1Gi", count=600, duration_s=9000, arrival_s=0)
        workload = k8slab.Workload.from_frame(pods)
        rng = np.random.default_rng(0)
        numba.njit(lambda: np.random.seed(0))()
        mine = {plugin}
    """)
    with pytest.warns(InputWarning, match='`seed` does not control.*"random" or ties="random"'):
        nodes = cells[call].to_frame()["node"]
    # A pod follows its predecessor with a probability of 1 / 60. With kept draws, nearly every pod does.
    assert nodes.notna().all()
    assert (nodes == nodes.shift()).sum() < 30
