"""Methods paragraphs state what was done: experiments that differ have paragraphs whose words differ."""

import re
from dataclasses import replace
from functools import partial

import numpy as np
import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.datasets import load_trace
from tests.support.paths import ROOT

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")

QUIET = {"workers": 1, "progress": False}
JOBS = pd.DataFrame(
    {"submit": [0, 100, 200, 300, 400, 500], "duration": [90, 300, 0, 50, 70, 20], "processors": [4, 2, 1, 4, 2, 1]}
)
TRACE = load_trace(JOBS)
STARTED = load_trace(JOBS.assign(started=JOBS["submit"]), columns={"start": "started"})
CLUSTER = k8slab.Cluster.from_frame({"node": ["a", "b"], "cpu": [8, 4], "memory": "64Gi", "gpu": 2})
PODS = k8slab.Workload.from_frame({"pod": ["p", "q", "r"], "cpu": [1, 2, 3], "memory": "1Gi"})


def aging(job, weight=1):
    return job.submit_s - weight * job.pods


def packing(**weights):
    return k8slab.policy("most-allocated", resources=weights).renamed("mine")


def tiresias(threshold):
    return replace(k8slab.QueuePolicy.tiresias([threshold]), name="mine")


def replay(trace=TRACE, queues="fcfs", **settings):
    size = {} if "cluster" in settings else {"processors": 4}
    return k8slab.replay(trace, queues=queues, **(size | settings), **QUIET)


def placement(cluster=CLUSTER, workload=PODS, policy="best-fit", **settings):
    return k8slab.schedule(cluster, workload, policy, progress=False, **settings)


def comparison(cluster=CLUSTER, workload=PODS, policy="best-fit", **settings):
    return k8slab.compare(cluster, workload, ["first-fit", policy], **({"seeds": 1} | settings), **QUIET)


def run(cluster=CLUSTER, workload=PODS, policy="best-fit", until="1m", **settings):
    return k8slab.Simulation(cluster, workload, policy=policy, **settings).run(until, progress=False)


def counterfactual(**settings):
    return run().counterfactual(**settings, **QUIET)


def backtest(cluster=CLUSTER, workload=PODS, policy="best-fit", replicas=3, slo="1m", until="1m", **settings):
    parts = [workload, sim.Deployment("web", {"cpu": 1})]
    simulation = k8slab.Simulation(cluster, parts, policy=policy, **settings)
    scalers = {"hpa": sim.HorizontalAutoscaler("web", max_replicas=replicas)}
    return k8slab.backtest(simulation, scalers, until=until, seeds=1, slo=slo, **QUIET)


def sweep(**settings):
    def measure(size, seed):
        return run(seed=seed, **settings)

    return k8slab.sweep(measure, {"size": [1]}, seeds=1, **QUIET)


INPUTS = {
    "first pods": {"workload": PODS.take([0, 1])},
    "later pods": {"workload": PODS.take([1, 2])},
    "reversed pods": {"workload": PODS.take([2, 1, 0])},
    "times": {"workload": PODS.with_times([0, 1, 2])},
    "pod arrays": {"workload": PODS.with_arrays(iops=[1, 2, 3])},
    "node arrays": {"cluster": CLUSTER.with_arrays(watts=[1, 2])},
    "empty nodes": {"cluster": CLUSTER.without_pods()},
    "weight 1": {"policy": packing(cpu=1)},
    "weight 2": {"policy": packing(cpu=1, memory=2)},
    "renamed best-fit": {"policy": k8slab.policy("best-fit").renamed("mine")},
    "built-in name": {"policy": k8slab.policy("best-fit", resources={"cpu": 1})},
}
OF_PLACEMENTS = {
    **INPUTS,
    "node order": {"node_order": "largest-first"},
    "GPU model": {"gpu_model": "pooled"},
    "departures": {"departures": np.array([1, -1, -1])},
    "more departures": {"departures": np.array([1, 2, -1])},
}
OF_SIMULATIONS = {
    **INPUTS,
    "load factor": {"workload": PODS.with_times([0, 1, 2]), "load_factor": 2},
    "rare faults": {"faults": [sim.NodeFailures(mtbf="2d")]},
    "frequent faults": {"faults": [sim.NodeFailures(mtbf="1d")]},
    "queue": {"queue": "fcfs"},
    "threshold 60": {"queue": tiresias(60)},
    "threshold 90": {"queue": tiresias(90)},
}
VARIANTS = {
    replay: {
        "load 0.9": {"trace": TRACE.with_load(0.9, processors=4)},
        "load 0.8": {"trace": TRACE.with_load(0.8, processors=4)},
        "window": {"trace": TRACE.window(100, 400)},
        "later window": {"trace": TRACE.window(200, 500)},
        "window with warm-up": {"trace": TRACE.window(200, 500, warmup=100)},
        "cleaned": {"trace": TRACE.cleaned()},
        "selected": {"trace": TRACE.select(TRACE.jobs["duration_s"] > 0)},
        "sample 1": {"trace": TRACE.resample(1, block=84)},
        "sample 2": {"trace": TRACE.resample(2, block=84)},
        "unit": {"trace": load_trace(JOBS, units={"duration": "ms"})},
        "pool": {"processors": 8},
        "assumed pool": {"trace": STARTED, "processors": None},
        "cluster": {"cluster": CLUSTER},
        "load factor": {"load_factor": 2},
        "warm-up": {"warmup": 100},
        "end": {"until": "1h"},
        "policy": {"policy": packing(cpu=2)},
        "checkpoints 1m": {"checkpoints": k8slab.Checkpoints("1m")},
        "checkpoints 2m": {"checkpoints": k8slab.Checkpoints("2m")},
        "threshold 60": {"queues": tiresias(60)},
        "threshold 90": {"queues": tiresias(90)},
        "weight 1": {"queues": partial(aging, weight=1)},
        "weight 2": {"queues": partial(aging, weight=2)},
        "no estimates": {"queues": "sjf"},
        "estimates": {"queues": "sjf", "trace": load_trace(JOBS.assign(estimate=600))},
    },
    placement: {**OF_PLACEMENTS, "ties": {"ties": "random"}, "order": {"order": [2, 1, 0]}, "seed": {"seed": 1}},
    comparison: {**OF_PLACEMENTS, "order": {"order": "given"}, "baseline": {"baseline": "best-fit"}},
    run: {**OF_SIMULATIONS, "end": {"until": "2m"}, "seed": {"seed": 1}},
    counterfactual: OF_SIMULATIONS,
    backtest: {**OF_SIMULATIONS, "replicas": {"replicas": 4}, "SLO": {"slo": "2m"}, "end": {"until": "2m"}},
    sweep: {**OF_SIMULATIONS, "end": {"until": "2m"}},
}


def words(result):
    """The paragraph without its hashes, which would make any two paragraphs differ."""
    return re.sub(r"(checksum|code) [0-9a-f]{8}", "", result.methods())


@pytest.mark.long
@pytest.mark.ci_cases(1)
@pytest.mark.parametrize("experiment", VARIANTS, ids=lambda experiment: experiment.__name__)
def test_experiments_that_differ_have_different_words(experiment):
    seen = {words(experiment()): "base"}
    for name, settings in VARIANTS[experiment].items():
        assert seen.setdefault(words(experiment(**settings)), name) == name


@pytest.mark.long
@pytest.mark.ci_cases(2)
@pytest.mark.parametrize("experiment", VARIANTS, ids=lambda experiment: experiment.__name__)
def test_paragraph_is_repeatable_and_survives_saving(experiment, tmp_path, undrawn):
    settings = {"policy": packing(cpu=3)}
    settings |= {"trace": TRACE.cleaned()} if experiment is replay else {"workload": PODS.take([0, 1])}
    result = experiment(**settings)
    result.save(tmp_path / "result")
    assert re.search("reparation of (the )?workload", result.methods())
    assert k8slab.load(tmp_path / "result").methods() == result.methods() == experiment(**settings).methods()


@pytest.mark.long
def test_suites_that_differ_have_different_words(tmp_path):
    JOBS.to_csv(tmp_path / "jobs.csv", index=False)

    def suite(option, queue):
        file = tmp_path / "suite.toml"
        file.write_text(f'[inputs.jobs]\ntrace = "jobs.csv"\n{option}\n')
        return k8slab.replay(suite=file, queues=[queue, "fcfs"], seeds=1, **QUIET)

    options = ("processors = 4", "processors = 8")
    results = [suite(option, tiresias(threshold)) for option in options for threshold in (60, 90)]
    assert len(set(map(words, results))) == 4


def test_checksum_tells_apart_inputs_that_were_edited_by_hand():
    edited = replace(PODS, requests=PODS.requests * [2, 1, 1])
    assert placement(workload=edited).methods() != placement().methods()


@pytest.mark.long
def test_changes_to_a_trace_are_listed_in_order():
    trace = TRACE.cleaned().window(100, 500).with_load(0.9, processors=4)
    # The jobs of 100 s to 400 s have 940 processor-seconds: a load of 0.7833, and 0.9 / 0.7833 = 1.149.
    assert (
        "Preparation of the workload: cleaned the trace (skipped 1 job with a run time of 0, the run time is the "
        "estimate of 5 jobs without one); kept the jobs submitted from 1m 40s to 8m 20s; divided the submit times by "
        "1.149, for an offered load of 0.9 on 4 processors."
    ) in replay(trace).methods()
    assert "load factor" not in replay(trace).methods()


def test_unchanged_inputs_and_built_in_policies_get_no_sentence():
    loaded = k8slab.Workload.from_frame(PODS.with_arrays(iops=[1, 2, 3]).to_frame())
    assert not re.search("Preparation|The policy", placement(workload=loaded.take([0, 1, 2])).methods())


def test_changes_leave_the_content_hash_alone():
    assert PODS.take([2, 1, 0]).take([2, 1, 0]).content_hash() == PODS.content_hash()
    assert CLUSTER.without_pods().content_hash() == CLUSTER.content_hash()


@pytest.mark.long
@pytest.mark.parametrize(
    ("queue", "estimate", "expected"),
    [
        ("sjf", np.nan, "used the true run times as estimates"),
        ("easy", np.nan, "used the true run times as estimates"),
        ("conservative", 600, "used the trace's run-time estimates."),
        ("sjf", [600] * 4 + [np.nan] * 2, "which were the true run times for 2 of 6 jobs"),
        ("srtf", 600, "knew the true run times"),
    ],
)
def test_paragraph_says_what_a_queue_knew_of_run_times(queue, estimate, expected):
    assert expected in replay(load_trace(JOBS.assign(estimate=estimate)), queue).methods()


def test_queue_that_ignores_run_times_gets_no_sentence_on_them():
    assert "run times" not in replay().methods()


@pytest.mark.long
def test_renamed_policies_have_their_parameters():
    assert (
        "MostAllocated (weight = 1, resources = (cpu = 1, gpu = 5))"
        in placement(policy=packing(cpu=1, gpu=5)).methods()
    )
    assert (
        "policy aging orders jobs by a custom function (weight = 2, "
        in replay(queues=partial(aging, weight=2)).methods()
    )


@pytest.mark.long
def test_replay_of_an_earlier_release_has_a_paragraph():
    assert "We replayed" in k8slab.load(ROOT / "tests/compat/v0_2/stored/replay").methods()


def test_record_of_changes_keeps_the_compiled_queue_loop():
    paths = replay(TRACE.cleaned()).runs["fcfs"].placement_paths
    assert [use.path for use in paths] == ["fast-forward"]
