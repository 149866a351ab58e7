"""Finish-time fairness, deadline misses, and interruptions in the Gantt chart."""

import io

import matplotlib.pyplot as plt
import pytest

import k8slab
from k8slab.datasets import load_trace
from k8slab.errors import InputError, InputWarning

JOBS = "job,submit,duration,cpu,deadline\nlong,1000,100,4,1110\nshort,1020,10,4,1040\nlate,2000,10,1,\n"


def run_of(text, queue, until="completion", **settings):
    cluster, pods = load_trace(io.StringIO(text)).pool(4)
    return k8slab.Simulation(cluster, pods, queue=queue, **settings).run(until, progress=False)


@pytest.mark.long
def test_fairness_compares_with_an_equal_share_of_the_cluster():
    run = run_of(JOBS, "fcfs")
    # On average, 1.8 jobs are present during "long", and 170 / 90 during "short".
    assert run.frames.jobs["finish_time_fairness"].tolist() == pytest.approx([1 / 1.8, 90 / (10 * 170 / 90), 1])
    assert run.metrics["finish_time_fairness_max"][0] == pytest.approx(81 / 17)


@pytest.mark.long
def test_deadlines_count_from_the_start_of_the_trace_and_keep_their_distance_from_the_submission():
    assert run_of(JOBS, "fcfs").frames.jobs["deadline_s"].fillna(-1).tolist() == [110, 40, -1]
    assert run_of(JOBS, "fcfs", load_factor=2).frames.jobs["deadline_s"].fillna(-1).tolist() == [110, 30, -1]
    earliest = k8slab.QueuePolicy(lambda job: job.submit_s + job["due_in_s"], "skip", preemption="suspend")
    text = JOBS.replace("1,\n", "1,3000\n")
    assert [run_of(text, queue).metrics["deadline_misses"][0] for queue in ("fcfs", earliest)] == [1, 0]


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:The run ended")
@pytest.mark.parametrize(("until", "misses"), [("30s", 0), ("50s", 1)])
def test_unfinished_job_misses_its_deadline_only_when_that_has_passed(until, misses):
    assert run_of(JOBS, "fcfs", until).metrics["deadline_misses"][0] == misses


@pytest.mark.long
def test_deadline_before_the_submission_is_not_guessed():
    relative = JOBS.replace("1110", "110")
    with pytest.warns(InputWarning) as caught:
        assert "deadline_misses" not in run_of(relative, "fcfs").metrics
    assert "line 2: deadline is 110; expected a time that is not before the submission" in str(caught[0].message)
    with pytest.raises(InputError, match="line 2"):
        load_trace(io.StringIO(relative), columns={"deadline": "deadline"})


@pytest.mark.long
def test_gantt_chart_marks_preemptions_also_after_loading(tmp_path):
    result = k8slab.replay(load_trace(io.StringIO(JOBS)), queues=["fcfs", "srtf"], processors=4, progress=False)
    ax = result.runs["srtf"].plot.gantt()
    (mark,) = ax.lines
    assert (mark.get_label(), mark.get_ydata().tolist()) == ("preempted or evicted", [0])
    assert len(ax.collections[-1].get_segments()) == 4
    plt.close("all")
    result.save(tmp_path)
    assert k8slab.load(tmp_path)._report_html() == result._report_html()


@pytest.mark.long
def test_deadline_column_of_elasticflow_is_recognized():
    assert run_of(JOBS.replace("deadline", "ddl"), "fcfs").metrics["deadline_misses"][0] == 1


def test_speed_model_without_effect_on_a_pool_is_reported():
    with pytest.warns(InputWarning, match="LocalitySpeed gave every job the speed 1"):
        run_of(JOBS, "fcfs", speed=k8slab.simulation.LocalitySpeed(across_nodes=0.5))


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:The run ended")
@pytest.mark.parametrize("until", ["completion", "3h"])
def test_total_wait_is_the_time_outside_the_segments(until):
    cluster, pods = k8slab.datasets.example_trace(jobs=60).pool()
    run = k8slab.Simulation(cluster, pods, queue="fcfs", load_factor=4).run(until, progress=False)
    jobs, parts = run.frames.jobs, run.frames.job_segments
    held_s = (parts["end_s"] - parts["start_s"]).groupby(parts["job_row"]).sum().reindex(jobs.index, fill_value=0)
    assert jobs["total_wait_s"].max() > 0
    end_s = jobs["end_s"].fillna(run.until_ns / 1e9)
    assert jobs["total_wait_s"].tolist() == (end_s - jobs["submit_s"] - held_s).tolist()


@pytest.mark.parametrize(
    ("heading", "columns"), [("due_in", {}), ("Relative deadline (s)", {}), ("ddl", {"due_in": "ddl"})]
)
def test_deadlines_can_count_from_the_submission(heading, columns):
    text = f"submit,duration,cpu,{heading}\n1000,100,4,110\n1020,10,4,1m\n2000,10,1,\n"
    assert load_trace(io.StringIO(text), columns=columns).jobs["due_in_s"].fillna(-1).tolist() == [110, 60, -1]


def test_deadline_that_cannot_be_met_suggests_a_relative_one():
    with pytest.warns(InputWarning, match="1 job cannot meet even without waiting.*--column due_in=deadline"):
        load_trace(io.StringIO("submit,duration,cpu,deadline\n0,100,4,110\n20,30,4,40\n"))


def test_mapped_deadline_is_read_without_submit_times():
    with pytest.warns(InputWarning, match="start time as the submit time"):
        trace = load_trace(io.StringIO("start,duration,cpu,by\n10,5,4,30\n"), columns={"deadline": "by"})
    assert trace.jobs["due_in_s"].tolist() == [20]


def test_chronus_deadlines_count_from_the_submission_and_spare_best_effort_jobs():
    text = "job_id,num_gpu,submit_time,duration,expect_time_list,best_effort\n0,1,500,9,20,0\n1,1,600,9,600,1\n"
    with pytest.warns(InputWarning, match="only the first of the deadlines of 1 job"):
        trace = load_trace(io.StringIO(text + "2,1,700,9,30-40-50,0\n"))
    assert trace.jobs["due_in_s"].fillna(-1).tolist() == [20, -1, 30]


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:The cluster is too small")
def test_total_wait_leaves_out_the_jobs_that_never_start():
    metrics = run_of(JOBS + "huge,1000,10,5,\n", "fcfs").metrics
    assert metrics["total_wait_mean"] == metrics["wait_mean"] == (80 / 3, "s")
