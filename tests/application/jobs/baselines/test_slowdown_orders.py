"""The queues wfp3 and f1."""

from types import SimpleNamespace

import pytest

import k8slab
from k8slab import QueuePolicy
from k8slab.application.jobs.papers import paper_sentences
from k8slab.experiments.sweeps.grid import queue_parameter
from k8slab.simulation import f1, wfp3
from tests.support.simulation.jobs import job, nodes, run, run_stepwise, starts, trace

JOBS = trace(job("a", 0, 2000, 4), job("long", 1000, 1000, 3), job("short", 1001, 10, 3), job("late", 1990, 1, 3))


@pytest.mark.parametrize(("gpus", "width"), [(0, 8), (2, 2)])
def test_scores_follow_the_formulas_of_the_paper(gpus, width):
    waiting = SimpleNamespace(submit_s=1000, wait_s=300, estimate_s=100, cpu=8, gpus=gpus)
    assert wfp3(waiting) == -27 * width
    assert f1(waiting) == pytest.approx(2 * width + 870 * 3)


@pytest.mark.parametrize("simulate", [run, run_stepwise])
@pytest.mark.parametrize(("queue", "expected"), [("wfp3", [0, 2011, 2000, 2010]), ("f1", [0, 2010, 2000, 3010])])
def test_queue_starts_jobs_in_its_order(simulate, queue, expected):
    assert list(starts(simulate(nodes(4), JOBS, queue=queue)).values()) == expected


@pytest.mark.mostly_long
@pytest.mark.parametrize("queue", ["wfp3", "f1"])
def test_jobs_without_length_or_width_are_ordered(queue):
    result = run(nodes(4), trace(job("a", 0, 0, 4), job("b", 0, 5, 4), job("c", 0, None, 0)), until=60, queue=queue)
    assert starts(result).keys() == {"a", "b", "c"}


def test_order_with_backfilling_cites_the_paper():
    assert "SC 2017" in paper_sentences(QueuePolicy(f1, "backfill").describe(), k8slab.__version__)


@pytest.mark.long
def test_queue_of_a_user_keeps_its_order_under_the_name_of_a_built_in_one():
    mine = QueuePolicy(lambda job: -job.estimate_s, name="f1")
    result = k8slab.replay(JOBS, nodes(4), [mine, "f1"], progress=False)
    assert starts(result.runs["f1"])["long"] == 2000
    assert starts(result.runs["f1 #2"])["long"] == 2010
    assert "SC 2017" not in result.runs["f1"].methods()


def test_names_of_queues_make_a_sweep_compare_queues():
    assert queue_parameter({"formula": {"wfp3": "wfp3", "f1": "f1"}}) == "formula"
    assert queue_parameter({"formula": {"wfp3": "wfp3", "mine": "mine"}}) is None
