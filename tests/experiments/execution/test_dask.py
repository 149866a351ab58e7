"""Experiments on a real Dask scheduler, with worker processes on loopback that do not share the client's folder."""

import importlib
import os
import signal
import sys
import threading
import time
import warnings

import numpy as np
import pandas as pd
import pytest
from typer.testing import CliRunner
lazy import dask

import k8slab
from k8slab.cli import app
from k8slab.errors import InputError, PluginError
from k8slab.experiments.execution.executor import execute
from k8slab.experiments.fgd.reproduce import reproduce_fgd
from k8slab.simulation import ClusterAutoscaler, Deployment, InstanceCatalogue, NodeGroup, cluster_of
from tests.support import batch_algorithms, rotations
from tests.support.servers.processes import wait_until

distributed = pytest.importorskip("distributed")
pytestmark = pytest.mark.servers

NOTEBOOK = """
import numpy as np
import k8slab

cluster, workload = k8slab.Cluster.synthetic(8, seed=1), k8slab.Workload.synthetic(200, seed=1)

@k8slab.node_score
def near_target(node, pod, target=0.5):
    return -abs(node.requested_cpu_milli / node.allocatable_cpu_milli - target)

policy = k8slab.policy("first-fit").with_score(near_target)

def place(target, seed):
    order = np.random.default_rng(seed).permutation(len(workload))
    tuned = k8slab.policy("first-fit").with_score(near_target.with_parameters(target=target))
    return k8slab.schedule(cluster, workload, tuned, order=order)
"""


@pytest.fixture(scope="module")
def client(tmp_path_factory):
    """Two worker processes, which a nanny restarts if they die."""
    folder = str(tmp_path_factory.mktemp("dask"))
    settings = {"temporary-directory": folder, "distributed.scheduler.allowed-failures": 1}
    with (
        dask.config.set(settings),
        distributed.LocalCluster(
            n_workers=2,
            threads_per_worker=1,
            host="127.0.0.1",
            dashboard_address=None,
            memory_limit=None,
            scheduler_kwargs={"dashboard": False, "dashboard_address": "127.0.0.1:0"},
        ) as cluster,
        distributed.Client(cluster, set_as_default=False) as client,
    ):
        yield client


@pytest.fixture(scope="module")
def notebook():
    namespace = {"__name__": "__main__"}
    exec(NOTEBOOK, namespace)
    return namespace


@pytest.mark.parametrize("pool", ["threads", "processes", "dask"])
def test_pool_contract(pool, client):
    where = {"client": client} if pool == "dask" else {"workers": 2, "local": pool}
    assert sorted(execute(lambda task: task**2, range(3, 103), **where)) == [(n, (n + 3) ** 2) for n in range(100)]
    assert list(execute(abs, [], **where)) == []
    with pytest.raises(ZeroDivisionError):
        list(execute(lambda task: 1 / task, range(5), **where))


def test_slow_task_among_batched_ones_loses_and_repeats_nothing(client):
    calls = []

    def run(task):
        time.sleep(0.06 if task % 50 == 49 else 0)
        calls.append(task)
        return task, calls.count(task)

    assert sorted(execute(run, range(400), client=client)) == [(task, (task, 1)) for task in range(400)]


def test_sweep_of_a_notebook_function_is_identical_everywhere(client, notebook):
    here, processes, remote = (
        k8slab.sweep(notebook["place"], {"target": [0.2, 0.9]}, 3, **where).frame
        for where in ({"workers": 1}, {"workers": 2}, {"client": client})
    )
    assert here["imbalance_percent"].nunique() == 6
    pd.testing.assert_frame_equal(processes, here, check_exact=True)
    pd.testing.assert_frame_equal(remote, here, check_exact=True)


def test_compare_gives_the_same_result_and_errors(client, notebook):
    arguments = notebook["cluster"], notebook["workload"], ["best-fit", notebook["policy"]], range(3)
    assert k8slab.compare(*arguments, client=client).content_hash() == k8slab.compare(*arguments).content_hash()
    with pytest.raises(PluginError, match="metric 'broken'"):
        k8slab.compare(*arguments, client=client, metrics={"broken": lambda placement: 1 / 0})


def test_backtest_gives_the_same_result(client):
    groups = [NodeGroup(name="pool", instance_type=InstanceCatalogue.example()["general-4"], initial=1, max_size=9)]
    simulation = k8slab.Simulation(cluster_of(groups), Deployment("web", {"cpu": 1}, replicas=12))
    local, remote = (
        k8slab.backtest(simulation, [ClusterAutoscaler(groups=groups)], seeds=range(2), until="10m", **where).frame
        for where in ({"workers": 1}, {"client": client})
    )
    assert local["nodes_launched"].all()
    pd.testing.assert_frame_equal(remote, local, check_exact=True)


def test_reproduce_gives_the_same_result(client, tmp_path):
    local, remote = (
        reproduce_fgd(None, tmp_path / name, policies=["05-BestFit"], seeds=[42], progress=False, **where).results
        for name, where in (("local", {}), ("remote", {"client": client}))
    )
    pd.testing.assert_frame_equal(remote, local, check_exact=True)


def test_workers_need_neither_the_users_module_nor_the_scenario_files(client, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)  # the workers stay in their folder
    monkeypatch.syspath_prepend(tmp_path)
    (tmp_path / "my_study.py").write_text("def run(x, seed):\n    return {'value': x + seed}\n")
    try:
        swept = k8slab.sweep(importlib.import_module("my_study").run, {"x": [10]}, 2, client=client)
    finally:
        del sys.modules["my_study"]
    assert swept.frame["value"].tolist() == [10, 11]
    (tmp_path / "nodes.csv").write_text("node,cpu,memory\na,8,16Gi\n")
    scenario = 'until = 60\n[cluster]\nfile = "nodes.csv"\n[[deployment]]\nname = "web"\nrequests = {cpu = 1}'
    options = ["--set", "deployment.replicas=2,9", "--seeds", "1", "--scheduler", client.scheduler.address]
    done = CliRunner().invoke(app, ["sweep", "-", *options], input=scenario)
    assert done.exit_code == 0, done.output
    assert k8slab.load("sweep").frame["pods_placed"].tolist() == [2, 8]


def test_comparison_warns_of_a_counter_that_its_runs_share(client):
    inputs = k8slab.Cluster.synthetic(3), k8slab.Workload.synthetic(5)
    with pytest.warns(k8slab.InputWarning, match="changed state .* may not be independent"):
        k8slab.compare(*inputs, [rotations.as_score(rotations.dictionary())], seeds=2, client=client)


def test_inputs_reach_each_worker_once_and_are_released(client):
    def installed():
        return client.run(lambda dask_worker: [name for name in dask_worker.plugins if name.startswith("k8slab")])

    large = np.zeros(2_000_000)

    def count_uses(x, seed):
        large[0] += 1
        return {"process": os.getpid(), "uses": large[0]}

    with pytest.warns(k8slab.InputWarning, match="changed large .* may not be independent"):
        frame = k8slab.sweep(count_uses, {"x": range(40)}, 1, client=client).frame
    for _, runs in frame.groupby("process"):
        assert sorted(runs["uses"]) == list(range(1, len(runs) + 1))
    assert not any(installed().values())


def test_unpicklable_input_is_explained(client):
    lock = threading.Lock()
    with pytest.raises(InputError, match="cannot send the function and its inputs"):
        k8slab.sweep(lambda seed: {"locked": lock.locked()}, {}, 1, client=client)


def test_killed_worker_loses_no_run(client, tmp_path):
    victim = tmp_path / "victim"

    def run(x, seed):
        if (x, seed) == (3, 2) and not victim.exists():
            (tmp_path / "pid").write_text(str(os.getpid()))
            (tmp_path / "pid").rename(victim)
            time.sleep(600)
        return {"value": x * seed}

    def kill():
        wait_until(victim.exists, "the run that is to be killed")
        os.kill(int(victim.read_text()), signal.SIGKILL)

    killer = threading.Thread(target=kill)
    killer.start()
    swept = k8slab.sweep(run, {"x": range(6)}, 5, client=client, out=tmp_path / "out")
    killer.join()
    assert swept.frame["value"].tolist() == [x * seed for x in range(6) for seed in range(5)]
    assert (tmp_path / "out" / "runs.jsonl").read_text().count('{"parameters"') == 30
    client.wait_for_workers(2, timeout=300)
    assert int(victim.read_text()) not in client.run(os.getpid).values()


def test_run_that_always_kills_its_worker_fails_alone(client):
    with pytest.warns(RuntimeWarning, match="1 of 4 runs failed.*the worker process died"):
        swept = k8slab.sweep(lambda x, seed: {"value": x} if x else os._exit(1), {"x": range(4)}, 1, client=client)
    assert swept.frame["value"].tolist()[1:] == [1, 2, 3]


def assert_warnings_reach_the_caller(client):
    def run(size, seed):
        warnings.warn(f"size {size} is doubtful", UserWarning, stacklevel=1)
        time.sleep(0.01 * size)
        return k8slab.simulation.RecordedLoad(pd.Series([1, None, 1], index=[0, 60, 120])).duration_ns

    with pytest.warns(UserWarning, match="doubtful|1 gap") as warned:
        k8slab.sweep(run, {"size": [1, 2, 3]}, 3, client=client, progress=False)
    assert sorted(str(one.message)[:6] for one in warned) == ["The lo", "size 1", "size 2", "size 3"]


def test_each_warning_of_a_sweep_reaches_the_caller_once(client):
    assert_warnings_reach_the_caller(client)


def test_warnings_of_a_worker_with_several_threads_reach_the_caller(tmp_path):
    options = {"host": "127.0.0.1", "dashboard_address": None, "memory_limit": None, "local_directory": str(tmp_path)}
    scheduler = {"dashboard": False, "dashboard_address": "127.0.0.1:0"}
    with (
        distributed.LocalCluster(n_workers=1, threads_per_worker=3, scheduler_kwargs=scheduler, **options) as cluster,
        distributed.Client(cluster, set_as_default=False) as threaded,
    ):
        assert_warnings_reach_the_caller(threaded)


def test_batch_policies_return_their_assignments(client):
    inputs = batch_algorithms.instance(0)
    result = k8slab.compare(*inputs, batch_algorithms.POLICIES, 2, order="given", client=client)
    for name in batch_algorithms.URGENCY:
        assert result.placement(name, 1).node_rows.tolist() == batch_algorithms.plain_placement(name, *inputs)


DRAWING_NOTEBOOK = """
import random, threading, time
from random import uniform
import k8slab

def draw_beside_the_tasks(dask_worker):
    def draw():
        while dask_worker.is_drawing:
            time.sleep(random.uniform(0, 0.0001))
    dask_worker.is_drawing = True
    threading.Thread(target=draw, daemon=True).start()

def stop_drawing(dask_worker):
    dask_worker.is_drawing = False

@k8slab.score_plugin
def steady(free_cpu_milli, score):
    time.sleep(0.001)
    score[:] = free_cpu_milli

@k8slab.score_plugin
def by_input(rng, score):
    time.sleep(0.001)
    score[:] = rng.random(len(score))

@k8slab.score_plugin
def by_import(free_cpu_milli, score):
    import random as local
    score[:] = free_cpu_milli * local.uniform(0, 1)

@k8slab.score_plugin
def by_module(free_cpu_milli, score):
    score[:] = free_cpu_milli * random.random()

@k8slab.score_plugin
def by_function(free_cpu_milli, score):
    score[:] = free_cpu_milli * uniform(0, 1)
"""


def test_draws_of_a_workers_other_threads_are_not_attributed_to_a_plugin(client):
    code = {"__name__": "__main__"}
    exec(DRAWING_NOTEBOOK, code)
    inputs = k8slab.Cluster.synthetic(4, seed=1), k8slab.Workload.synthetic(10, seed=1)
    client.run(code["draw_beside_the_tasks"])
    try:
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always")
            names = "steady", "by_input", "by_import", "by_module", "by_function"
            k8slab.compare(*inputs, [code[name] for name in names], 2, client=client)
    finally:
        client.run(code["stop_drawing"])
    drawing = {str(item.message).split("'")[1] for item in caught if "draws random numbers" in str(item.message)}
    assert drawing == {"by_import", "by_module", "by_function"}


def test_sweep_checks_its_stored_runs_on_the_workers(client, tmp_path):
    price = tmp_path / "price"

    def bills(value):
        price.write_text(str(value))
        options = {"out": tmp_path / "out", "resume": True, "client": client}
        return (
            k8slab.sweep(lambda x, seed: x * int(price.read_text()), {"x": [1, 2]}, 2, **options)
            .frame["value"]
            .tolist()
        )

    assert bills(1) == bills(1) == [1, 1, 2, 2]
    with pytest.warns(k8slab.InputWarning, match="Repeating 4 stored runs"):
        assert bills(3) == [3, 3, 6, 6]


def test_sweep_refuses_an_outside_generator_and_warns_of_a_counter(client):
    generator, counts = np.random.default_rng(0), [0]

    def counting(seed):
        counts[0] += 1
        return counts[0]

    with pytest.raises(InputError, match=r"default_rng\(seed\)"):
        k8slab.sweep(lambda seed: generator.random(), {}, 4, client=client)
    with pytest.warns(k8slab.InputWarning, match="counts.*may not be independent"):
        caveats = [k8slab.sweep(counting, {}, 4, **where).caveats() for where in ({"client": client}, {"workers": 1})]
    assert caveats[0] == caveats[1] != []
