"""The effort of a search, its cooling schedule, and Ctrl-C."""

import time

import pytest

import k8slab
from k8slab.errors import Interrupted
from k8slab.kernels.plans.packing import EFFORT
from k8slab.kernels.plans.search import new_search
from k8slab.operations.plans import effort as module
from k8slab.operations.plans.effort import Effort
from tests.support.scheduling.packings import fleet_of, ints, mask, packing_of, problem_of, record_calls


def improve(monkeypatch, first, *, bound=0.0, spent=0, interrupted=False, **fields):
    """Return the sizes and ejections of the batches to close, and the temperature and effort of each round."""
    problem = problem_of([9] * 4, [1], [0])
    packing = packing_of(problem)
    fleet = fleet_of(problem, [1, 2, 6, 91], **{"is_optional": mask("1110"), **fields})
    closed = []

    def close(*arguments):
        closed.append((len(arguments[-2]), arguments[-1]))
        packing.totals[EFFORT] += spent

    monkeypatch.setattr(module, "_close", close)
    rounds = record_calls(monkeypatch, module, "anneal", [None] * 200)
    effort = Effort(1, 0, progress=False)
    effort.interrupted = interrupted
    packing.totals[EFFORT] = 1000
    effort.improve(problem.model, packing, fleet, new_search(fleet, packing), ints(*range(first)), bound)
    return closed, [(call[-3], call[-2] - packing.totals[EFFORT]) for call in rounds]


@pytest.mark.parametrize(("factor", "pods", "limit"), [(1, 1, 310_000), (2, 100, 62_000_000), (0.5, 1000, 20_000_000)])
def test_limit_grows_with_the_pods(factor, pods, limit):
    assert Effort(factor, 0, progress=False).limit(pods) == limit


@pytest.mark.parametrize(("first", "heat"), [(0, 1), (20, 1), (40, 0.5)])
def test_temperature_falls_to_zero_five_times(first, heat, monkeypatch):
    _, rounds = improve(monkeypatch, first)
    cooling = [0.08 * 2 * heat * left / 20 for left in range(19, -1, -1)]
    assert [temperature for temperature, _ in rounds] == pytest.approx(5 * cooling)
    assert {effort for _, effort in rounds} == {3101}


@pytest.mark.parametrize(
    ("spent", "domains", "closed"),
    [(155_049, 1, [(32, 20), (32, 20)]), (155_050, 0, [(32, 20), (32, 0), (1, 0)]), (155_050, 1, [(32, 20)])],
)
def test_first_pass_ejects_pods_only_during_half_of_the_effort(spent, domains, closed, monkeypatch):
    assert improve(monkeypatch, 65, spent=spent, domains=domains)[0] == closed


@pytest.mark.parametrize(("bound", "rounds"), [(100 - 1e-6, 0), (100 - 1.5e-6, 100)])
def test_annealing_ends_at_the_bound(bound, rounds, monkeypatch):
    assert len(improve(monkeypatch, 1, bound=bound)[1]) == rounds


@pytest.mark.parametrize("fields", [{"interrupted": True}, {"is_optional": mask("0000")}])
def test_nothing_is_tried_after_ctrl_c_or_without_optional_nodes(fields, monkeypatch):
    assert improve(monkeypatch, 1, **fields) == ([], [])


def test_second_ctrl_c_ends_the_question():
    effort = Effort(1, 0, progress=False)
    with effort.interruptible():
        raise KeyboardInterrupt
    assert effort.interrupted
    with pytest.raises(KeyboardInterrupt), effort.interruptible():
        raise KeyboardInterrupt


def test_progress_is_counted_in_percent(monkeypatch):
    bars = record_calls(monkeypatch, module, "progress_bar")
    improve(monkeypatch, 1)
    assert bars == [("searching for a plan (%)", 100)]


def test_calls_are_bounded_by_their_work_and_end_with_an_early_one():
    packing = packing_of(problem_of([9], [1]))
    ends = []
    for end in module.ends_of_calls(packing, 2_500_000):
        ends.append(end)
        packing.totals[EFFORT] = end + 5
    assert ends == [1_000_000, 2_000_005, 2_500_000]
    assert len(list(module.ends_of_calls(packing, 10**12))) == 1


@pytest.mark.long
@pytest.mark.compiled
@pytest.mark.usefixtures("one_order")
def test_length_of_the_calls_does_not_change_a_plan(monkeypatch):
    def plan():
        found = k8slab.ClusterWhatIf(k8slab.datasets.example_snapshot()).consolidate(effort=0.1)
        return found.drainable, found.moves.to_dict()

    expected = plan()
    monkeypatch.setattr(module, "_EFFORT_PER_CALL", 500)
    assert plan() == expected


@pytest.mark.long
@pytest.mark.compiled
def test_plan_has_no_commands_if_ctrl_c_leaves_no_time_to_simulate_them(monkeypatch):
    def slow(*_):
        if not calls:
            calls.append(None)
            raise KeyboardInterrupt
        time.sleep(60)

    calls = []
    monkeypatch.setattr("k8slab._interrupts.WRAP_UP_S", 0)
    monkeypatch.setattr(module, "_UNSIMULATED_S", 600)
    monkeypatch.setattr("k8slab.operations.plans.drains.DrainSearch._simulate", slow)
    plan = k8slab.ClusterWhatIf(k8slab.datasets.example_snapshot()).consolidate(effort=0.01)
    assert (plan.interrupted, plan.ok, plan.commands) == (True, False, [])
    assert plan.headline.startswith(f"The pods of {len(plan.removed)} of 24 nodes fit on the other nodes.")


def test_question_without_a_plan_so_far_is_interrupted(monkeypatch):
    def ask():
        with effort.interruptible():
            raise KeyboardInterrupt
        time.sleep(60)

    monkeypatch.setattr("k8slab._interrupts.WRAP_UP_S", 0)
    effort = Effort(1, 0, progress=False)
    with pytest.raises(Interrupted, match="before a plan was verified"):
        effort.answer(ask)
