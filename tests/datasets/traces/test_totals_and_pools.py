"""A job's total requests as a gang that fits the nodes, and the size of a pool."""

import io

import numpy as np
import pandas as pd
import pytest
from hypothesis import given
from hypothesis import strategies as st

import k8slab
from k8slab.datasets import Cluster, load_trace
from k8slab.errors import InputError, InputWarning

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")


def one_job(columns=None, **cells):
    return load_trace(pd.DataFrame([{"submit": 0, "duration": 60, **cells}]), columns=columns)


def nodes(*gpus, cpu=64, memory="512Gi", resource="gpu"):
    names = [f"n{at}" for at in range(len(gpus))]
    return Cluster.from_frame({"node": names, "cpu": cpu, "memory": memory, resource: gpus})


def waits(text, **options):
    return k8slab.replay(load_trace(io.StringIO(text)), None, "fcfs", **options).jobs["wait_s"].tolist()


@pytest.mark.parametrize(
    ("cells", "cluster", "expected"),
    [
        ({"gpus": 20, "cpu": 40}, None, [[16, 8], [16, 8], [8, 4]]),
        ({"gpus": 16, "cpu": 8, "nodes": 1}, None, [[8, 16]]),
        ({"gpus": 8, "cpu": 8, "nodes": 2}, nodes(8, 8), [[4, 4], [4, 4]]),
        ({"gpus": 8, "cpu": 8}, nodes(4, 4, 8), [[8, 8]]),
        ({"gpus": 16, "cpu": 16}, nodes(4, 4, 8), [[4, 4]] * 4),
        ({"gpus": 8, "cpu": 128}, nodes(8, 8), [[64, 4], [64, 4]]),
        ({"gpus": 20, "cpu": 20}, nodes(8), [[8, 8], [8, 8], [4, 4]]),
        ({"gpus": 16}, nodes(8, 8, cpu=0.5), [[0.5, 8], [0.5, 8]]),
        ({"gpus_per_node": 4, "cpu": 6, "num_nodes": 3}, None, [[2, 4]] * 3),
        ({"total_gpus": 4, "cpu": 6, "workers": 2}, None, [[6, 2]] * 2),
        ({"gpus": 16, "cpu": 6, "workers": 2}, nodes(8, 8), [[6, 16]] * 2),
    ],
)
def test_cores_and_gpus_of_the_pods(cells, cluster, expected):
    assert (one_job(**cells).workload(cluster).requests[:, [0, 3]] / 1000).tolist() == expected


def test_node_count_mapped_to_pods_does_not_multiply_the_totals():
    with pytest.warns(InputWarning, match="read gpu_num as totals.*--column gpu_per_pod=gpu_num"):
        trace = one_job({"pods": "node_num"}, node_num=2, gpu_num=16)
    assert trace.workload().requests[:, 3].tolist() == [8000, 8000]
    per_pod = one_job({"pods": "node_num", "gpu_per_pod": "gpu_num"}, node_num=2, gpu_num=16)
    assert per_pod.workload().requests[:, 3].tolist() == [16_000, 16_000]


@pytest.mark.long
@pytest.mark.parametrize("resource", ["nvidia.com/gpu", "amd.com/gpu"])
def test_pods_request_the_gpu_resource_of_the_nodes(resource):
    cluster = nodes(8, 8, resource=resource)
    pods = one_job(gpus=12).workload(cluster)
    assert pods.requests[:, pods.schema.index(resource)].tolist() == [8, 4]
    with pytest.warns(InputWarning, match="rounded the GPUs of 1 job up"):
        assert k8slab.replay(one_job(gpus=0.5), cluster, "fcfs").jobs["status"].tolist() == ["completed"]


@pytest.mark.long
@given(
    st.lists(st.integers(1, 8), min_size=1, max_size=5),
    st.integers(0, 30),
    st.integers(1000, 300_000),
    st.integers(2**30, 2**41),
    st.integers(1, 5),
)
def test_split_keeps_the_totals_and_fits_whenever_single_units_do(sizes, gpus, cpu_milli, memory, recorded):
    cluster = nodes(*sizes)
    pods = one_job(gpus=gpus, cpu_milli=cpu_milli, memory_bytes=memory, nodes=recorded).workload(cluster)
    requests = pods.with_schema(cluster.schema).requests[:, [0, 1, 3]]
    assert requests.sum(axis=0).tolist() == [cpu_milli, memory, gpus * 1000]
    assert (requests[:-1] == requests[0]).all()
    assert (requests[-1] <= requests[0]).all()
    units = gpus or -(-cpu_milli // 1000)
    per_node = [min(64_000 * units // cpu_milli, 2**39 * units // memory, size if gpus else units) for size in sizes]
    if sum(per_node) >= units:
        assert k8slab.schedule(cluster, pods, "first-fit").placed == len(pods)


@pytest.mark.long
def test_resource_that_the_trace_does_not_state_limits_nothing_in_a_pool():
    gpu_jobs = "submit,duration,gpus\n0,10,1\n0,10,1\n0,10,2\n"
    assert waits(gpu_jobs, gpus=2) == [0, 0, 10]
    with pytest.warns(InputWarning, match="processors limits nothing"):
        assert waits(gpu_jobs, gpus=4, processors=1) == [0, 0, 0]
    assert waits("submit,duration\n0,10\n0,10\n") == [0, 0]
    assert waits("submit,duration\n0,10\n0,10\n", processors=1) == [0, 10]


@pytest.mark.long
def test_pool_of_gpus_limits_processors_only_if_they_are_given():
    text = "submit,duration,cpu,gpus\n0,10,4,1\n0,10,4,1\n"
    assert waits(text, gpus=2) == [0, 0]
    assert waits(text, gpus=2, processors=4) == [0, 10]
    with pytest.raises(InputError, match="size of a pool"):
        k8slab.replay(one_job(gpus=1), nodes(8), gpus=8)


def test_pool_has_the_exact_totals_of_a_gang_of_different_pods():
    pods = {"pod": ["a", "b", "c"], "gang": "g", "cpu": [1, 1, 2], "memory": "1Gi", "gpu": [1, 1, 0]}
    cluster, workload = load_trace(pd.DataFrame(pods | {"submit_s": 0, "started_ns": 0, "duration_s": 1})).pool()
    np.testing.assert_array_equal([workload.requests[0, [0, 3]], cluster.allocatable[[0, 3], 0]], [[4000, 2000]] * 2)


def test_assumed_cores_of_gpu_jobs_are_reported_only_on_nodes():
    trace = one_job(gpus=2)
    assert not trace.pool(gpus=4)[1].notices
    assert "assumed up to 1 core per pod for 1 job" in " ".join(map(str, trace.workload(nodes(8)).notices))
