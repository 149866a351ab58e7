"""The rule "hold", under which a blocked job keeps its turn."""

import pytest

from k8slab import QueuePolicy
from k8slab import simulation as sim
from k8slab.analysis.methods.policy_text import queue_sentence
from tests.support.simulation.jobs import job, nodes, run, run_stepwise, starts, trace

# The order of the first is fixed. The second reads the time, so the compiled loop sorts in each pass.
ORDERS = [lambda job: job.estimate_s, lambda job: job.estimate_s - job.wait_s / 1000]
HOLD = QueuePolicy(ORDERS[0], "hold", name="mine")
JOBS = trace(job("a", 0, 100, 3), job("wide", 1, 50, 4), job("mid", 2, 30, 2), job("short", 3, 20, 1))
IN_TURN = {"a": 0, "wide": 100, "mid": 150, "short": 150}


@pytest.mark.parametrize("simulate", [run, run_stepwise])
@pytest.mark.parametrize("order", ORDERS)
def test_blocked_job_keeps_its_turn(simulate, order):
    assert starts(simulate(nodes(4), JOBS, queue=QueuePolicy(order, "hold"))) == IN_TURN


def test_blocked_job_loses_its_turn_under_wait():
    assert starts(run(nodes(4), JOBS, queue=QueuePolicy(ORDERS[0]))) == {"a": 0, "short": 3, "mid": 100, "wide": 130}


@pytest.mark.mostly_long
@pytest.mark.parametrize("simulate", [run, run_stepwise])
def test_next_turn_goes_to_the_first_job_in_the_order(simulate):
    jobs = trace(job("a", 0, 100, 4), job("b", 1, 50, 4), job("c", 2, 40, 4), job("d", 3, 30, 4), job("e", 110, 1, 4))
    assert starts(simulate(nodes(4), jobs, queue=HOLD)) == {"a": 0, "b": 100, "d": 150, "e": 180, "c": 181}


@pytest.mark.long
def test_turn_lasts_while_another_controller_acts():
    result = run(nodes(4), [JOBS, sim.Job("late", {"cpu": 1}, at=2.5, durations=1)], queue=HOLD)
    assert starts(result) == IN_TURN | {"late-0": 150}
    assert any(use.attempts for use in result.placement_paths if use.path == "fast-forward")


@pytest.mark.filterwarnings("ignore::k8slab.errors.InputWarning")
@pytest.mark.parametrize("simulate", [run, run_stepwise])
def test_job_larger_than_the_cluster_gets_no_turn(simulate):
    jobs = trace(job("a", 0, 100, 3), job("huge", 1, 10, 5), job("b", 2, 20, 1))
    assert starts(simulate(nodes(4), jobs, queue=HOLD)) == {"a": 0, "b": 2}


def test_methods_name_the_rule():
    assert queue_sentence(HOLD).endswith("lets a job that does not fit keep its turn.")


@pytest.mark.long
def test_explanation_names_the_blocked_job():
    text = str(run(nodes(4), JOBS, queue=HOLD).explain("short", at=10))
    assert "queue mine protects the first job that does not, and job wide did not fit" in " ".join(text.split())
