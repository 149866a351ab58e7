"""The evidence for the longest waits, and its table in reports."""

import pandas as pd
import pytest

import k8slab
from k8slab.analysis.explain.evidence import Evidence
from k8slab.analysis.explain.sections import longest_section, longest_table

LONGEST = pd.DataFrame({"name": ["a", "b"], "wait_s": [7200.0, 60.0], "cause": ["full", "dependency"]})


def test_table_has_a_column_for_each_number_that_any_wait_has():
    evidence = [Evidence("1h", requested="2 cores", pending="3", subject="pool"), Evidence("5m", pending="1")]
    shown = longest_section(longest_table(LONGEST, evidence, "pod"))
    assert shown["columns"] == ["pod", "wait time", "main cause", "checked at", "requested", "pending pods"]
    assert shown["rows"] == [["a", "2h", "full", "1h", "2 cores", "3"], ["b", "1m", "dependency", "5m", "-", "1"]]


def test_table_of_an_earlier_release_has_the_waits_and_their_causes():
    assert longest_section(longest_table(LONGEST, None, "job"))["columns"] == ["job", "wait time", "main cause"]


@pytest.mark.long
def test_evidence_of_a_fragmented_cluster_survives_saving(tmp_path):
    cluster = k8slab.Cluster.from_frame({"node": ["a", "b"], "cpu": 4, "memory": "8Gi"})
    pods = {"pod": ["x", "y", "late"], "cpu": [1, 2, 4], "memory": "1Gi", "arrival_s": [0, 0, 60], "duration_s": 600}
    run = k8slab.Simulation(cluster, k8slab.Workload.from_frame(pods)).run(900, progress=False)
    expected = Evidence("1m", requested="4 cores", free="5 cores", most_free="3 cores", usable="2", pending="1")
    assert run.wait_evidence == [expected]
    run.save(tmp_path)
    assert k8slab.load(tmp_path).wait_evidence == [expected]


@pytest.mark.long
@pytest.mark.usefixtures("undrawn")
def test_evidence_of_a_job_has_its_place_in_the_queue_and_survives_saving(tmp_path):
    cluster = k8slab.Cluster.from_frame({"node": ["a"], "cpu": 4, "memory": "8Gi"})
    pods = {"pod": ["x", "large", "small"], "cpu": [3, 4, 1], "arrival_s": [0, 10, 20], "duration_s": 600}
    workload = k8slab.Workload.from_frame({**pods, "memory": "1Gi"})
    replay = k8slab.replay(workload, cluster=cluster, queues=["fcfs"], progress=False)
    replay.save(tmp_path)
    for result in replay, k8slab.load(tmp_path):
        small, large = result.runs["fcfs"].wait_evidence
        assert (large.requested, large.free, large.place, large.head) == ("4 cores", "1 core", "1", "")
        assert small.requested == "1 core"
