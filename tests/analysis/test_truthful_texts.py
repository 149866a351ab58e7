"""A methods paragraph states the settings that took effect, and a text calls a metric what its table calls it."""

import re

import pandas as pd
import pytest

import k8slab
from k8slab import simulation as sim
from k8slab.domain.metrics.study_metrics import SOURCES
from k8slab.simulation.runtime.ineffective import shared_settings

NODE = k8slab.Cluster.from_frame({"node": ["n"], "cpu": 16, "memory": "32Gi"})
PODS = k8slab.Workload.from_frame({"pod": ["a", "b"], "cpu": 1, "memory": "1Gi", "submit_s": [0, 1], "duration_s": 9})
WEB = sim.Deployment("web", {"cpu": 1})
RATES = pd.Series([154.0, 146.0, 176.0], index=[0, 60, 120])
QUIET = {"workers": 1, "progress": False}


def methods(workload=WEB, cluster=NODE, **settings):
    return k8slab.Simulation(cluster, workload, **settings).run("1m", progress=False).methods()


def start_all(jobs, capacity):
    return dict.fromkeys(jobs, 1)


@pytest.mark.long
def test_blocked_jobs_are_described_only_if_the_queue_decides_on_them():
    assert "starts no job behind" in methods(PODS, queue=k8slab.QueuePolicy(lambda job: -job.submit_s))
    assert "does not fit" not in methods(PODS, queue=k8slab.QueuePolicy(allocate=start_all))
    text = methods(PODS, queue=k8slab.QueuePolicy(allocate=start_all, when_blocked="skip", every="1m"))
    assert "lets a job wait if its allocation does not fit the nodes and decides every 1 min." in text


@pytest.mark.long
@pytest.mark.parametrize("argument", ["controllers", "autoscalers"])
def test_series_and_node_groups_of_a_controller_are_in_words(argument):
    machine = sim.InstanceType(name="m", resources={"cpu": 1, "memory": "4Gi"}, price_per_hour=1, boot="47s")
    pool = sim.NodeGroup(name="pool", instance_type=machine, initial=1, max_size=3)

    class Scaler:
        period, scaled_workloads, node_groups = "70s", "web", (pool,)

        def __init__(self):
            self.metric_sources, self.table = {"rate": RATES}, RATES.to_frame()

        def reconcile(self, cluster, actions):
            pass

    text = methods(cluster=sim.cluster_of([pool]), **{argument: [Scaler()]})
    assert "> = a series of 3 values from 146 to 176)" in text
    assert "table = a table of 3 rows and 1 column)" in text
    assert "a boot time of 47 s" in text


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:.*calls")
def test_series_of_a_built_in_autoscaler_is_in_words():
    metric = sim.Metric(kind="External", name="rate", average=100, source=RATES)
    text = methods(autoscalers=[sim.HorizontalAutoscaler("web", 1, 5, metrics=[metric])])
    assert "source set to a series of 3 values from 146 to 176," in text


@pytest.mark.long
def test_workload_is_described_with_the_settings_that_replaced_its_own():
    web = sim.Deployment("web", {"cpu": 1}, startup="5s", usage=sim.Usage(cpu=0.3, memory=0.25))
    assert "a startup time of 5 s, a CPU usage of 0.3 times" in methods(web)
    text = methods(web, loads={"web": sim.Load(cpu=3)}, startups={"web": "20s"})
    assert "a startup time of 20 s, a mean CPU demand of 3 cores and a memory usage of 0.25" in text
    assert "times the request" not in methods(web, usage=sim.Usage(cpu=0.9))


@pytest.mark.long
def test_setting_that_has_nothing_to_act_on_is_not_stated_as_used(tmp_path, undrawn):
    run = k8slab.Simulation(NODE, PODS, gpu_model="pooled", start_ready=True, load_factor=2).run("1m", progress=False)
    run.save(tmp_path / "run")
    assert k8slab.load(tmp_path / "run").methods() == run.methods()
    assert re.findall("pooled|ready from the start|a load factor|no effect", run.methods()) == ["a load factor"]
    gpus = k8slab.Cluster.from_frame({"node": ["n"], "cpu": 4, "memory": "8Gi", "gpu": 1})
    with shared_settings():  # as for a scenario file
        text = methods(sim.Deployment("web", {"cpu": 1}, startup=5), gpus, gpu_model="pooled", load_factor=2)
    assert re.findall("pooled|ready from|a load factor|no effect", text) == ["pooled", "ready from", "no effect"]


@pytest.mark.long
@pytest.mark.parametrize("usage", ["workloads", None])
def test_load_that_pods_can_receive_is_not_called_unserved(usage):
    def simulate(request, seed):
        web = sim.Deployment("web", {"cpu": request}, load=sim.Load(cpu=2))
        return k8slab.Simulation(NODE, web, usage=usage, start_ready=True).run("1m", progress=False)

    result = k8slab.sweep(simulate, {"request": [2, 1]}, 1, metric="cpu_requested_mean", better="lower", **QUIET)
    assert "adds 50 percentage points to the CPU demand above requests, compared with" in result.text


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
def test_killed_pods_are_not_only_called_evicted():
    def simulate(limit, seed):
        web = sim.Deployment("web", {"cpu": limit, "memory": "1Gi"}, limits={"memory": f"{limit}Gi"})
        return k8slab.Simulation(NODE, web, usage=sim.Usage(memory=1.5)).run("1m", progress=False)

    result = k8slab.sweep(simulate, {"limit": [2, 1]}, 1, metric="cpu_requested_mean", better="lower", **QUIET)
    assert re.search(r"evicts or kills \d+ more running pod", result.text)


def test_name_of_a_metric_in_a_sentence_has_the_words_of_its_label():
    def stems(text):
        return {word[:5] for word in re.findall(r"[a-z]{4,}", text.partition(" (")[0].lower())} - {"mean"}

    metrics = [metric for source in SOURCES.values() for metric in source.values()]
    differing = {metric.name for metric in metrics if not stems(metric.label) <= stems(metric.subject)}
    assert differing == {"ended_ns"}
