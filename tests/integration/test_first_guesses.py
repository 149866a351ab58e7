"""What a new user is likely to type works, or its error has code that works."""

import abc
import re
from typing import Protocol

import pandas as pd
import pytest

import k8slab
from k8slab import raft
from k8slab import simulation as sim
from k8slab.errors import InputError, InputWarning

CLUSTER = k8slab.Cluster.from_frame({"node": ["a"], "cpu": [4], "memory": ["8Gi"]})
PODS = k8slab.Workload.from_frame({"pod": ["p"], "cpu": [1], "memory": ["1Gi"], "duration_s": [60]})
STATUS = {
    "allocatable": {"cpu": "4", "memory": "8Gi", "pods": "110"},
    "conditions": [{"type": "Ready", "status": "True"}],
}
NODE = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "a"}, "status": STATUS}


@pytest.mark.parametrize(
    ("guess", "expected"),
    [
        (lambda: CLUSTER.total_cpu, "did you mean 'totals'?"),
        (lambda: PODS.to_dataframe, "did you mean 'to_frame'?"),
        (lambda: k8slab.Simulation(CLUSTER, "app.yaml"), "Simulation.from_kubernetes"),
        (lambda: sim.RecordedLoad("load.csv"), "pd.read_csv("),
        (lambda: raft.RaftLab().run([raft.Heal("1s")]), "lab.run(*actions)"),
        (lambda: raft.RaftLab().run(raft.Partition("1s", [raft.LEADER])), "a list of groups"),
        (lambda: sim.Load(pd.Series([1, 2])), "RecordedLoad("),
        (lambda: sim.ListedFailures(events=[{"at": "1m", "zone": "a"}]), "'value': 'a'"),
        (lambda: k8slab.schedule(CLUSTER, PODS).utilization(by=["zone", "node"]), "expected one grouping"),
    ],
)
def test_wrong_guess_gets_the_fix(guess, expected):
    with pytest.raises((AttributeError, TypeError, InputError), match=re.escape(expected)):
        guess()


def test_metrics_remain_a_mapping_for_pandas():
    assert pd.Series(["placed"]).map(k8slab.schedule(CLUSTER, PODS).metrics).tolist() == [1]


def test_subclass_of_an_input_can_be_abstract():
    class Mine(sim.Load, abc.ABC):
        pass

    assert Mine(cpu=2).cpu == 2


@pytest.mark.long
def test_replay_runs_the_queue_that_is_given_as_in_a_simulation():
    assert list(k8slab.replay(PODS, CLUSTER, queue="easy").runs) == ["easy"]
    with pytest.warns(InputWarning, match="ignores queue="):
        assert list(k8slab.replay(PODS, CLUSTER, "fcfs", queue="easy").runs) == ["fcfs"]


def test_cluster_beside_a_dump_is_not_ignored_silently():
    with pytest.warns(InputWarning, match="ignores cluster="):
        k8slab.Simulation.from_kubernetes(NODE, cluster=CLUSTER)


@pytest.mark.long
def test_sweep_records_the_metrics_of_a_raft_run():
    def crash(members, seed):
        return raft.RaftLab(members, seed).run(raft.Crash("500ms", raft.LEADER), until="1s")

    result = k8slab.sweep(crash, {"members": [3]}, seeds=1, workers=1)
    row, run = result.frame.iloc[0], crash(3, 0)
    assert result.metrics == ["ended_ns", *run.metrics]
    assert "ended_ns" not in result.main_metrics
    assert row["leaders_elected"] == 2
    assert row["without_leader_max_ms"] == run.elections()["without_leader_ns"][1] / raft.MS
    spans = run.leadership().query("until_ns <= @run.schedule.faults_until_ns")
    leaderless_ns = (spans["until_ns"] - spans["from_ns"])[spans["leaders"] == 0].sum()
    assert row["availability_percent"] == pytest.approx(100 - 100 * leaderless_ns / run.schedule.faults_until_ns)


def test_raft_metrics_and_text_leave_out_the_final_repair():
    run = raft.RaftLab(3, network=raft.NetworkModel(loss=1)).run(until="1s")
    assert run.availability() > 0
    assert [run.metrics[name] for name in ("availability_percent", "without_leader_max_ms")] == [0, 1000]
    assert pd.isna(run.metrics["write_latency_median_ms"])
    assert run.text == "No rule was violated. In 1,000 ms, 3 members elected no leader."


def test_subclass_of_an_input_can_derive_from_a_protocol():
    class Named(Protocol):
        name: str

    class Service(sim.Deployment, Named):
        pass

    assert isinstance(Service("web", {"cpu": 1}), sim.Deployment)
