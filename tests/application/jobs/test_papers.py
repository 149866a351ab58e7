"""Methods paragraphs cite the paper of a queue policy, and say where the policy differs."""

import pytest

import k8slab
from k8slab import QueuePolicy
from k8slab.application.jobs.papers import paper_sentences
from k8slab.application.jobs.queue_policy import PAPERS, QUEUES, runtime_estimate
from k8slab.simulation import Themis
from tests.support.simulation.allocation_inputs import nodes_of, pods_of


@pytest.mark.parametrize(
    ("queue", "paper"),
    [
        *((QUEUES[name], name) for name in PAPERS),
        (QueuePolicy(allocate=Themis(lease="1m")), "themis"),
        (QueuePolicy.tiresias([60]), "tiresias"),
        (QueuePolicy(when_blocked="backfill", name="mine"), "easy"),
        (QueuePolicy(runtime_estimate, "skip", name="easy"), None),
        (QUEUES["fcfs"], None),
    ],
)
def test_queue_cites_the_paper_that_it_follows(queue, paper):
    text = paper_sentences(queue.describe(), k8slab.__version__)
    assert all(part in text for part in PAPERS[paper]) if paper else text == ""


def test_result_of_an_earlier_release_is_described_as_it_ran():
    assert "in total and not by node" in paper_sentences({"name": "conservative"}, "0.3.0")
    assert PAPERS["easy"].differences in paper_sentences({"name": "easy"}, "0.3.0")


@pytest.mark.long
@pytest.mark.usefixtures("undrawn")
def test_methods_and_report_of_a_replay_and_a_run_state_the_differences():
    result = k8slab.replay(pods_of(duration=[100, 50], gpu=1), nodes_of([1]), ["fcfs", "themis"], progress=False)
    for text in (result.methods(), result._report_html(), result.runs["themis"].methods()):
        assert "NSDI 2020. Unlike in the paper, there is no auction" in text
    assert "paper" not in result.runs["fcfs"].methods()
