"""Each instance of an Alibaba 2018 task is a job of its own."""

import io

import pytest

import k8slab
from k8slab.datasets import load_trace
from k8slab.errors import InputError

pytestmark = pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")

# Five instances of 100 s, and then two of 10 s that wait for them. Each needs one core.
TASKS = "M1,5,j_1,1,Terminated,1,101,100,0.1\nR2_1,2,j_1,1,Terminated,2,12,100,0.1\n"
NODE = k8slab.Cluster.from_frame({"node": ["a"], "cpu": 4, "memory": "64Gi"})


@pytest.mark.mostly_long
@pytest.mark.parametrize("columns", [None, {"workflow": "job_name"}])
@pytest.mark.parametrize("inputs", [lambda trace: trace.pool(4), lambda trace: (NODE, trace.workload(NODE))])
def test_instances_run_in_waves_and_children_wait_for_all_of_them(inputs, columns):
    trace = load_trace(io.StringIO(TASKS), "alibaba-2018", columns=columns)
    jobs = k8slab.Simulation(*inputs(trace), queue="fcfs").run("completion").frames.jobs
    assert jobs["job"].tolist() == [*(f"j_1/M1/{number}" for number in range(5)), "j_1/R2_1/0", "j_1/R2_1/1"]
    assert jobs["start_s"].tolist() == [0, 0, 0, 0, 100, 200, 200]


def test_trace_with_too_many_instances_loads_and_a_part_of_it_runs():
    trace = load_trace(io.StringIO(f"{TASKS}M1,2000000000,j_2,1,Terminated,900,910,1,0.1\n"), "alibaba-2018")
    with pytest.raises(InputError, match=r"Trace\.window"):
        trace.pool(4)
    assert len(trace.window(0, 500).pool(4)[1]) == 7
