"""A sweep over seeds stops at the first run that draws random numbers without a stated seed."""

import pickle
from dataclasses import replace

import pytest

import k8slab
from k8slab import raft
from k8slab import simulation as sim
from k8slab.errors import InputError

NODES = k8slab.Cluster.from_frame({"node": ["a", "b"], "cpu": 4, "memory": "16Gi"})
JOBS = k8slab.Workload.from_frame({"pod": ["x", "y"], "cpu": 1, "memory": "1Gi", "duration_s": 10})
WEB = sim.Deployment("web", {"cpu": 1})
FAILURES = [sim.NodeFailures(mtbf="1d", repair="1m")]
STREAM = sim.PodStream("batch", JOBS, sim.Poisson(every="20s"), sim.Exponential(mean="10s"))


class Gambler:
    period = "30s"

    def reconcile(self, cluster, actions):
        cluster.rng.random()


@k8slab.score_plugin
def by_lot(rng, score):
    score[:] = rng.integers(100, size=len(score))


def as_seeds(seed=None):
    return {} if seed is None else {"seeds": [seed]}


def sweep(call, seeds=2, *, passes_seed=False, workers=1):
    def trial(seed):
        call(**({"seed": seed} if passes_seed else {}))
        return 1.0

    return k8slab.sweep(trial, {}, seeds, workers=workers, progress=False)


RANDOM = {
    "arrivals": lambda **seed: k8slab.Simulation(NODES, STREAM, **seed).run("1m"),
    "failures": lambda **seed: k8slab.Simulation(NODES, WEB, faults=FAILURES, **seed).run("1m"),
    "crashes": lambda **seed: k8slab.Simulation(NODES, WEB, faults=[sim.PodCrashes(mtbf="1d")], **seed).run("1m"),
    "controller": lambda **seed: k8slab.Simulation(NODES, WEB, controllers=[Gambler()], **seed).run("1m"),
    "plugin": lambda **seed: k8slab.Simulation(NODES, WEB, policy=by_lot, **seed).run("1m"),
    "copy": lambda **seed: k8slab.Simulation(NODES, STREAM).replaced(policy="best-fit", **seed).run("1m"),
    "pickle": lambda **seed: pickle.loads(pickle.dumps(k8slab.Simulation(NODES, STREAM, **seed))).run("1m"),
    "steps": lambda **seed: k8slab.Simulation(NODES, WEB, controllers=[Gambler()], **seed).start("1h").advance("1m"),
    "order": lambda **seed: k8slab.schedule(NODES, JOBS, order="shuffled", **seed),
    "random policy": lambda **seed: k8slab.schedule(NODES, JOBS, "random", **seed),
    "replay": lambda **seed: k8slab.replay(JOBS, NODES, "fcfs", faults=FAILURES, **seed),
    "lab": lambda **seed: raft.RaftLab(**seed).run(until="1s"),
    "compare": lambda **seed: k8slab.compare(NODES, JOBS, ["first-fit"], workers=1, **as_seeds(**seed)),
    "backtest": lambda **seed: k8slab.backtest(
        k8slab.Simulation(NODES, [WEB, STREAM]), [sim.HorizontalAutoscaler("web", 1, 2)], until="1m", **as_seeds(**seed)
    ),
}


@pytest.mark.mostly_long
@pytest.mark.filterwarnings("ignore::k8slab.InputWarning")
@pytest.mark.parametrize("call", RANDOM.values(), ids=RANDOM)
def test_random_call_needs_the_seed(call):
    with pytest.raises(InputError, match=r"without a seed.* Pass it seeds?=\[?seed"):
        sweep(call)
    assert sweep(call, passes_seed=True).failures.empty


def test_sweep_stops_at_the_first_such_run():
    calls = []

    def trial(seed):
        calls.append(seed)
        return RANDOM["arrivals"]()

    with pytest.raises(InputError, match="arrivals/batch"):
        k8slab.sweep(trial, {}, 5, workers=1, progress=False)
    assert calls == [0]
    RANDOM["arrivals"]()  # Outside a sweep, the default seed is allowed again.


@pytest.mark.long
def test_worker_stops_the_sweep_too():
    with pytest.raises(InputError, match="without a seed"):
        sweep(lambda: k8slab.Simulation(NODES, STREAM).run("1m"), workers=2)


def autoscaled():
    kind = replace(sim.InstanceCatalogue.example()["general-4"], boot="60s", launch_failure=0)
    scaler = sim.ClusterAutoscaler(groups=[{"name": "g", "instance_type": kind, "min_size": 1, "max_size": 3}])
    web = sim.Deployment("web", {"cpu": 3}, replicas=2)
    assert (
        k8slab.Simulation(sim.cluster_of(scaler.groups), web, autoscalers=[scaler])
        .run("3m")
        .metrics["nodes_launched"][0]
    )


LISTED = [sim.ListedFailures(events=[{"at": "10s", "node": "a"}])]
NOT_RANDOM = {
    "ties": lambda: k8slab.schedule(NODES, JOBS),
    "fixed seed": lambda: RANDOM["failures"](seed=0),
    "listed failures": lambda: k8slab.Simulation(NODES, WEB, faults=LISTED).run("1m"),
    "replay": lambda: k8slab.replay(JOBS, NODES, "fcfs"),
    "fixed boot times": autoscaled,
}


@pytest.mark.mostly_long
@pytest.mark.parametrize("call", NOT_RANDOM.values(), ids=NOT_RANDOM)
def test_other_calls_need_no_seed(call):
    assert sweep(call).failures.empty


def test_one_seed_repeats_nothing():
    assert sweep(RANDOM["order"], seeds=1).failures.empty
