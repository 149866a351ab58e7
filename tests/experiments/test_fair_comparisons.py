"""A win that is bought with capacity or by starving a job has a catch, and an honest one has none."""

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab import raft
from k8slab import simulation as sim
from tests.support.answers import finding
from tests.support.bad_designs import QUIET, nodes

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")]
NARROW_FIRST = k8slab.QueuePolicy(lambda job: job.gpus, "skip", name="mine")


def swept(metrics, metric="energy", **grid):
    """Return a sweep over two values, of which the second halves the energy."""
    ((name, values),) = (grid or {"design": ["old", "new"]}).items()

    def trial(seed, **given):
        row = values.index(given[name])
        return {key: (np.resize(pair[row], 6)[seed], "") for key, pair in {"energy": [2, 1], **metrics}.items()}

    return k8slab.sweep(trial, {name: values}, 6, metric=metric, **QUIET)


def service(target=80, startup="2m", **flags):
    web = sim.Deployment("web", {"cpu": 1}, replicas=5, startup=startup, load=sim.Load(cpu=4, swing=0.6, period="30m"))
    hpa = sim.HorizontalAutoscaler("web", 1, 30, target=target, flags=flags)
    return k8slab.Simulation(nodes(), web, autoscalers=[hpa], start_ready=True)


def backtest(old, new, metric="overload_percent"):
    variants = {"old": old.autoscalers, "new": new.autoscalers}
    return k8slab.backtest(old, variants, until="30m", seeds=2, metric=metric, **QUIET)


def replay(rows, queue, metric="wait_mean"):
    table = (
        pd.DataFrame(rows, columns=["submit", "duration", "gpus"]).assign(cpu=1).sort_values("submit", kind="stable")
    )
    cluster, jobs = k8slab.datasets.load_trace(table).pool(gpus=4)
    return k8slab.replay(jobs, cluster, ["fcfs", queue], metric=metric, **QUIET)


@pytest.mark.parametrize(
    ("metrics", "loss"),
    [
        ({"cost": [8, 10], "node_hours": [1, 9], "replica_hours": [1, 9]}, "adds 2 to the cost."),
        ({"cost": [8, 9.9], "node_hours": [1, 9], "replica_hours": [1, 9]}, ""),
        ({"cost": [0, 0], "node_hours": [1, 9], "replica_hours": [1, 9]}, "uses 8 more node-hours."),
        ({"cost": [np.nan] * 2, "node_hours": [4, 4], "replica_hours": [1, 1017]}, "uses 1,016 more replica-hours."),
        ({"cost": [8, [8] * 5 + [80]]}, ""),
        ({"pending_max": [40, 50]}, "adds 10s to the maximum wait time."),
        ({"pending_max": [40, 49]}, ""),
        ({"pending_max": [40, 80], "pending_mean": [4, 8]}, "adds 4s to the mean wait time."),
        ({"wait_max": [40, 90], "unstarted_wait_max": [500, 0]}, ""),
        ({"jct_max": [40, 90], "job_preemptions": [3, 3]}, "adds 50s to the maximum JCT."),
        ({"jct_max": [40, 90], "job_preemptions": [0, 0]}, ""),
    ],
)
def test_price_and_longest_wait_count_if_clearly_a_quarter_worse(metrics, loss):
    assert swept(metrics).text.partition("Trade-off: new ")[2].replace(", compared with old", "") == loss


@pytest.mark.parametrize(
    ("grid", "is_named"), [({"max_size": [3, 50]}, False), ({"n": [2, 4]}, False), ({"window": [3, 50]}, True)]
)
def test_sweep_over_the_capacity_leaves_the_price_to_the_table(grid, is_named):
    result = swept({"node_hours": [5, 10]}, **grid)
    assert ("5 more node-hours" in result.text) is is_named
    assert "node-hours" in result.table()


@pytest.mark.ci_cases(3)
@pytest.mark.parametrize("metric", ["overload_percent", None])
@pytest.mark.parametrize("kind", ["backtest", "sweep", "counterfactual"])
def test_win_bought_with_replicas_names_them(kind, metric):
    if kind == "backtest":
        result = backtest(service(), service(20), None)
    elif kind == "sweep":
        result = k8slab.sweep(lambda target, seed: service(target).run("30m"), {"target": [80, 20]}, 6, **QUIET)
    else:
        result = service().run("30m").counterfactual(autoscalers=service(20).autoscalers)
    assert "more replica-hours" in (result.focus(metric) if metric else result).text


def test_win_by_starving_a_job_names_its_wait():
    # The wide job waits until the last other job ends, for 2,040 s. Under fcfs, the second job waits longest: 650 s.
    result = replay([*((50 * i, 100, 1) for i in range(40)), (10, 600, 4)], NARROW_FIRST)
    assert result.text.endswith("mine adds 23m 10s to the maximum first-start wait, compared with fcfs.")
    assert result.table()["maximum first-start wait (s)"].tolist() == ["650", "2,040"]


def packing():
    pods = pd.DataFrame({"pod": list("abc"), "cpu": [2, 2, 8], "arrival_s": [0, 1, 2], "duration_s": 100})
    run = k8slab.Simulation(nodes(2), k8slab.Workload.from_frame(pods.assign(memory="1Gi"))).run("10m")
    return run.counterfactual(policy="best-fit").focus("pending_mean")


HONEST = {
    "backfilling": lambda: replay([(0, 100, 3), (1, 100, 4), (2, 50, 1)], "easy"),
    "short jobs first": lambda: replay([(0, 100, 4), (1, 500, 4), (2, 10, 4), (3, 10, 4)], "sjf"),
    "packing": packing,
    "more frequent syncs": lambda: backtest(service(period="3m"), service()),
    "less idle headroom": lambda: backtest(service(20), service(30), "replica_hours"),
    "faster startup": lambda: k8slab.sweep(
        lambda up, seed: service(startup=up).run("30m"), {"up": ["3m", "10s"]}, 1, metric="overload_percent", **QUIET
    ),
}


@pytest.mark.parametrize("name", HONEST)
def test_honest_improvement_has_no_catch(name):
    result = HONEST[name]()
    old, new = result.trials.used_means(result.leading_metrics[0])
    assert new < 0.9 * old
    assert "Trade-off" not in result.text
    assert "Side effect" not in result.text


@pytest.mark.parametrize(
    ("values", "expected"),
    [
        ([1004, 1016], [1016, 1004]),
        ([[1004, 1004, 1005], [1016, 1016, 1017]], [1016, 1004]),
        ([81.43, 3456.7], [3457, 81]),
    ],
)
def test_counts_are_not_rounded_to_tens(values, expected):
    assert finding(swept({"mine": values}, "mine")).means == expected


@pytest.mark.parametrize(("gap_ms", "is_limit"), [(5, True), (100, False)])
def test_latency_with_unfinished_writes_is_a_lower_limit(gap_ms, is_limit):
    writes = [raft.Request(f"{at}ms", client=1, kind="put", key="k") for at in range(2000, 2300, gap_ms)]

    def trial(delay, seed):
        lab = raft.RaftLab(3, seed, network=raft.NetworkModel(delay=delay), clients=raft.ClientModel(finds_leader=1))
        return lab.run(*writes, until="2400ms")

    result = k8slab.sweep(trial, {"delay": ["10ms", "40ms"]}, 1, **QUIET)
    for focused in map(result.focus, ["write_latency_median_ms", "write_latency_p99_ms"]):
        assert ("against at least" in focused.text) is is_limit
        assert ("lower limit" in focused.table().to_string()) is is_limit
