"""Every result of a public function can be read in one way: as `.text`."""

import re

import pytest

import k8slab
from k8slab import raft
from k8slab.errors import InputError
from tests.support.results import result_classes


@pytest.mark.long
def test_every_result_class_has_text():
    results = result_classes()
    names = {result.__name__ for result in results}
    assert names >= {"Placement", "Run", "Counterfactual", "RoomPlan", "LabRun", "Conformance", "SavedTables"}
    with_property = {result for result in results if isinstance(getattr(result, "text", None), property)}
    with_field = {result for result in results if "text" in getattr(result, "__dataclass_fields__", ())}
    assert results - with_property - with_field == set()


@pytest.fixture
def inputs():
    cluster = k8slab.Cluster.from_frame({"node": ["a", "b"], "cpu": [4, 4], "memory": ["8Gi", "8Gi"]})
    pods = {"pod": ["p", "q", "r"], "cpu": [3, 3, 3], "memory": ["2Gi"] * 3, "duration_s": [60] * 3}
    return cluster, k8slab.Workload.from_frame(pods)


@pytest.mark.long
def test_text_of_placement_survives_saving(inputs, tmp_path):
    placement = k8slab.schedule(*inputs, policy="first-fit")
    assert placement.text.startswith(
        "first-fit placed 2 of 3 pods on 2 of 2 nodes. Allocated: cpu 75.0 %, memory 25.0 %"
    )
    placement.save(tmp_path)
    assert k8slab.load(tmp_path).text == placement.text


@pytest.mark.long
def test_text_of_stepped_and_finished_run(inputs):
    stepped = k8slab.Simulation(*inputs).start("5m")
    stepped.advance("30s")
    assert stepped.text == "The run is at 30s: 2 nodes, 2 pods bound, 1 pending."
    run = stepped.finish()
    assert run.text == run.answer()
    assert "3 pods arrived in 5m;" in run.text


def test_text_of_raft_run():
    text = raft.RaftLab(members=3, seed=1).run().text
    assert re.fullmatch(r"No rule was violated\. In [\d,]+ ms, 3 members elected 1 leader, and had one .*", text)


@pytest.mark.long
def test_replay_takes_trace_and_cluster_in_either_order(inputs):
    cluster, jobs = inputs
    expected = k8slab.replay(trace=jobs, cluster=cluster, queues="fcfs")
    for result in (k8slab.replay(jobs, cluster, "fcfs"), k8slab.replay(cluster, jobs, "fcfs")):
        assert result.jobs.equals(expected.jobs)
        assert result.text == expected.answer()
    with pytest.raises(InputError, match="two clusters"):
        k8slab.replay(cluster, cluster)
    with pytest.raises(InputError, match="two traces"):
        k8slab.replay(jobs, jobs)
