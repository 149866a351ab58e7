"""The lists of queue names are derived from the table of built-in queues."""

import re
from dataclasses import replace

import pytest
from typer.testing import CliRunner

import k8slab
from k8slab.application.jobs.queue_policy import PAPERS, QUEUES, Paper, as_queue, queue_names_text
from k8slab.cli import app


def words(text):
    return set(re.findall(r"[\w-]+", text))


def run_all(jobs, capacity):
    return {job: job.max_size for job in jobs}


def test_names_are_listed_by_kind():
    others, preemptive, allocating = map(words, queue_names_text().split(";"))
    assert ("easy" in others, "srtf" in preemptive, "themis" in allocating) == (True, True, True)
    assert sum(len(kind & set(QUEUES)) for kind in (others, preemptive, allocating)) == len(QUEUES)


def test_docstring_of_simulation_names_every_queue():
    assert set(QUEUES) <= words(k8slab.Simulation.__doc__)


@pytest.mark.long
def test_new_queue_is_accepted_listed_and_cited(monkeypatch):
    queue = k8slab.QueuePolicy(name="newest", allocate=run_all)
    monkeypatch.setitem(QUEUES, "newest", queue)
    monkeypatch.setitem(PAPERS, "newest", Paper("A paper", "nothing differs"))
    assert as_queue("newest") is queue
    assert {"newest", "fcfs"} <= words(CliRunner().invoke(app, ["replay", "--help"]).output)
    assert replace(queue, every="1m").describe()["follows"] == "newest"
    assert "follows" not in replace(queue, allocate=lambda jobs, capacity: {}).describe()
